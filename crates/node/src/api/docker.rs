//! Docker's API on a socket of its own, and under the name where clients look for it.
//!
//! The socket file outlives the daemon, as those of containers do: see [`super::mounted`].

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use swarm_client::Client;
use swarm_docker::{Installation, Server};
use swarm_runtime::sockets::{Binding, Owner, Protocol};
use swarm_types::Principal;

use super::Api;
use crate::daemon::Daemon;
use crate::options::{DOCKER_SOCKET, ENGINE_SOCKET};
use crate::{NodeError, Options};

/// Opens the host's socket of the API. From now on, clients can connect.
pub(super) async fn open(daemon: &Daemon) -> Result<(), NodeError> {
    let Some(path) = &daemon.options.docker_socket else { return Ok(()) };
    let binding = Binding { path: path.clone(), protocol: Protocol::Docker, owner: Owner::Host };
    let sockets = daemon.sockets.clone();
    let opened = tokio::task::spawn_blocking(move || sockets.open(&binding)).await;
    opened.unwrap_or_else(|error| Err(error.into())).map_err(NodeError::io("open", path))?;
    if path == Path::new(DOCKER_SOCKET) {
        claim_usual(path);
    }
    Ok(())
}

/// Starts the API. `None` if the options turn it off.
pub(super) fn start(api: &Api) -> Option<Server> {
    let Daemon { options, tracker, stopping, .. } = &*api.daemon;
    options.docker_socket.as_ref()?;
    Some(Server::start(api.clone(), tracker.clone(), stopping.clone()))
}

impl swarm_docker::Node for Api {
    fn client(&self, principal: Principal) -> Client {
        Self::client(self, principal)
    }

    fn is_admin(&self, principal: &Principal) -> bool {
        self.gate(principal.clone()).caller().is_ok_and(|caller| caller.is_admin())
    }

    fn bridge_mtu(&self) -> Option<u32> {
        swarm_net::small_uplink_mtu()
    }

    fn installation(&self) -> Installation {
        let options = &self.daemon.options;
        Installation {
            state_dir: options.state_dir.clone(),
            containerd: options.containerd.clone(),
            namespace: options.containerd_namespace.clone(),
            cdi_spec_dirs: options.cdi_spec_dirs.clone(),
        }
    }
}

fn claim_usual(socket: &Path) {
    match claim(socket, Path::new(ENGINE_SOCKET)) {
        Ok(true) => {}
        Ok(false) => {
            tracing::info!("{ENGINE_SOCKET} belongs to a Docker Engine and stays as it is")
        }
        Err(error) => tracing::warn!(%error, "cannot serve the Docker API at {ENGINE_SOCKET}"),
    }
}

/// Removes the socket, and its other name, permanently.
pub(crate) fn remove(options: &Options) {
    let Some(path) = &options.docker_socket else { return };
    if file(path).is_some() && file(path) == file(Path::new(ENGINE_SOCKET)) {
        let _ = fs::remove_file(ENGINE_SOCKET);
    }
    let _ = fs::remove_file(path);
}

fn file(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).map(|it| (it.dev(), it.ino())).ok()
}

/// Gives the socket a second name; false when another socket of that name answers.
fn claim(socket: &Path, name: &Path) -> io::Result<bool> {
    if file(socket) == file(name) {
        return Ok(true);
    }
    match UnixStream::connect(name) {
        Ok(_) => return Ok(false),
        // A Docker Engine that has ended left this file.
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(name)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    // Both names lead to the same socket, because a connection follows the inode.
    fs::hard_link(socket, name)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn only_a_free_name_is_claimed() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let _ours = UnixListener::bind(at("ours")).unwrap();
        let _engine = UnixListener::bind(at("engine")).unwrap();
        drop(UnixListener::bind(at("stale")).unwrap());

        assert!(!claim(&at("ours"), &at("engine")).unwrap());
        for free in ["stale", "free", "free"] {
            assert!(claim(&at("ours"), &at(free)).unwrap());
            UnixStream::connect(at(free)).unwrap();
        }
    }
}
