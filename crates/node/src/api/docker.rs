//! Docker's API on a socket of its own, and under the name where clients look for it; on request
//! over TCP too.
//!
//! The socket file outlives the daemon, because containers mount it:
//! [`swarm_docker::socket_holder`].

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use swarm_client::Client;
use swarm_docker::socket_holder::{self, Held};
use swarm_docker::{Listeners, TcpPort};
use swarm_types::spec_warnings::ENGINE_VOLUMES;
use swarm_types::{ContainerPrincipal, Principal, Rights};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Api, socket};
use crate::options::DOCKER_SOCKET;
use crate::{NodeError, Options};

/// Where clients and most stack files look for a Docker Engine.
const USUAL: &str = "/var/run/docker.sock";
/// The same socket where `/var/run` is a link.
const USUAL_LINKED: &str = "/run/docker.sock";
/// Longest wait for the process that holds the socket.
const START: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(10);

/// Opens the port of the API if the options ask for one.
pub(crate) async fn open_port(options: &Options) -> Result<Option<TcpPort>, NodeError> {
    let Some(options) = options.docker_tcp.clone() else { return Ok(None) };
    Ok(Some(TcpPort::open(options).await?))
}

/// What the API is served on.
pub(super) struct Sockets {
    listeners: Listeners,
    /// Open connections to the processes that hold the sockets. While its connection is open, a holder
    /// knows that a daemon serves its socket.
    alive: Vec<Option<UnixStream>>,
}

/// Opens the sockets of the API. From now on, clients can connect.
pub(super) async fn open(options: &Options, port: Option<TcpPort>) -> Result<Sockets, NodeError> {
    let containers = options.cgroup_parent.clone();
    let mut listeners = Listeners { port, containers, ..Listeners::default() };
    let mut alive = Vec::new();
    if let Some(path) = &options.docker_socket {
        let (socket, holder) = open_socket(path).await?;
        let (read_only, second_holder) = open_socket(&read_only(path)).await?;
        alive.extend([holder, second_holder]);
        (listeners.socket, listeners.read_only) = (Some(socket), Some(read_only));
        if path == Path::new(DOCKER_SOCKET) {
            claim_usual(path);
        }
    }
    Ok(Sockets { listeners, alive })
}

/// Serves the API until the daemon stops. The API calls `services`, the services of the node's own
/// socket.
pub(super) fn serve(
    Sockets { listeners, alive }: Sockets,
    options: &Options,
    api: Api,
    tracker: &TaskTracker,
    stopping: &CancellationToken,
) {
    if listeners.socket.is_none() && listeners.port.is_none() {
        return;
    }
    let client = Client::unix(&socket::path(options));
    let client_of = move |name: &str| {
        let caller = ContainerPrincipal { name: name.to_owned(), rights: Rights::admin() };
        api.client(Principal::Container(Box::new(caller)))
    };
    let contained = client_of("of this node");
    let served = swarm_docker::serve(listeners, [client, contained], client_of, stopping.clone());
    tracker.spawn(async move {
        served.await;
        drop(alive);
    });
}

/// Path of the socket for containers that may only read: the path of the main socket and `.read`.
fn read_only(socket: &Path) -> PathBuf {
    let mut name = socket.as_os_str().to_owned();
    name.push(".read");
    name.into()
}

/// Returns the socket, and a connection to its holder that must stay open while the daemon serves.
async fn open_socket(
    path: &Path,
) -> Result<(tokio::net::UnixListener, Option<UnixStream>), NodeError> {
    let (listener, alive) = listen(path).await.map_err(NodeError::io("open", path))?;
    listener.set_nonblocking(true).map_err(NodeError::io("open", path))?;
    let listener = tokio::net::UnixListener::from_std(listener);
    Ok((listener.map_err(NodeError::io("open", path))?, alive))
}

fn claim_usual(socket: &Path) {
    match claim(socket, Path::new(USUAL)) {
        Ok(true) => {}
        Ok(false) => tracing::info!("{USUAL} belongs to a Docker Engine and stays as it is"),
        Err(error) => tracing::warn!(%error, "cannot serve the Docker API at {USUAL}"),
    }
}

/// Host paths for containers that bind the socket or the volumes of a Docker Engine: a tool in a
/// service, such as Traefik or Portainer's agent, is about the node that runs it.
pub(crate) fn bind_aliases(options: &Options, volumes: &Path) -> BTreeMap<PathBuf, PathBuf> {
    let Some(socket) = &options.docker_socket else { return BTreeMap::new() };
    [(USUAL.into(), socket.clone()), (ENGINE_VOLUMES.into(), volumes.to_owned())].into()
}

/// The same for containers that may only read: every usual path of the socket leads to the
/// read-only socket.
pub(crate) fn read_only_aliases(options: &Options, volumes: &Path) -> BTreeMap<PathBuf, PathBuf> {
    let Some(socket) = &options.docker_socket else { return BTreeMap::new() };
    let names = [USUAL.into(), USUAL_LINKED.into(), socket.clone()];
    let names = names.map(|name: PathBuf| (name, read_only(socket)));
    names.into_iter().chain([(ENGINE_VOLUMES.into(), volumes.to_owned())]).collect()
}

/// Sockets through which a container would control this host.
pub(crate) fn control_sockets(options: &Options) -> Vec<PathBuf> {
    let own = [socket::path(options), options.containerd.clone(), USUAL.into()];
    own.into_iter().chain(options.docker_socket.clone()).collect()
}

/// The socket that an earlier daemon served, or a new one with a process that holds it.
async fn listen(path: &Path) -> io::Result<(UnixListener, Option<UnixStream>)> {
    // A socket whose file was deleted gets no callers. Its holder ends a few seconds after that.
    if file(path).is_some()
        && let Ok(Held { listener, alive }) = socket_holder::take(path)
    {
        return Ok((listener, Some(alive)));
    }
    let listener = socket::listen(path)?.into_std()?;
    match hold(path, &listener).await {
        Ok(alive) => Ok((listener, Some(alive))),
        Err(error) => {
            let why = "containers that mount it lose it when the daemon restarts";
            tracing::warn!(%error, "cannot hold the Docker API's socket: {why}");
            Ok((listener, None))
        }
    }
}

async fn hold(path: &Path, listener: &UnixListener) -> io::Result<UnixStream> {
    let mut command = std::process::Command::new(std::env::current_exe()?);
    command.arg(socket_holder::COMMAND).arg(path).current_dir("/");
    command.stdin(Stdio::from(socket_holder::input(listener)?));
    command.stdout(Stdio::null()).stderr(Stdio::null());
    // Signals for the daemon's process group must not end it.
    command.process_group(0);
    // Tokio reaps the process, also after this handle is dropped.
    let _holder = tokio::process::Command::from(command).spawn()?;
    let taken = async {
        loop {
            if let Ok(held) = socket_holder::take(path) {
                return held.alive;
            }
            tokio::time::sleep(STEP).await;
        }
    };
    Ok(tokio::time::timeout(START, taken).await?)
}

/// Removes the socket, and its other name, for good.
pub(crate) fn remove(options: &Options) {
    let Some(path) = &options.docker_socket else { return };
    if file(path).is_some() && file(path) == file(Path::new(USUAL)) {
        let _ = fs::remove_file(USUAL);
    }
    socket_holder::remove(path);
    socket_holder::remove(&read_only(path));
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
