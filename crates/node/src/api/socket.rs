//! The node's own socket: `swarm.sock` in the run directory, with mode 0660 and group `swarm`, if that
//! group exists. Its clients are the local admin.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{Group, chown};
use swarm_types::Principal;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Server;

use super::Api;
use crate::{NodeError, Options};

pub(crate) const SOCKET: &str = "swarm.sock";
const GROUP: &str = "swarm";
/// Owner and group may connect.
const MODE: u32 = 0o660;
/// Pause after the system had no file left for a connection.
const PAUSE: Duration = Duration::from_millis(100);

/// Serves the socket until the daemon stops.
pub(super) fn serve(
    options: &Options,
    api: &Api,
    tracker: &TaskTracker,
    stopping: &CancellationToken,
) -> Result<(), NodeError> {
    let path = path(options);
    let listener = listen(&path).map_err(NodeError::io("open", &path))?;
    let connections = futures::stream::unfold(listener, |listener| async {
        Some((Ok::<_, io::Error>(accept(&listener).await), listener))
    });
    // tonic's server passes the user id of the connected process on, for the history.
    let server = Server::builder().serve_with_incoming_shutdown(
        api.gate(Principal::LocalAdmin),
        connections,
        stopping.clone().cancelled_owned(),
    );
    let stopping = stopping.clone();
    tracker.spawn(async move {
        // Open calls are dropped, because they could delay the stop of the daemon.
        if let Some(Err(error)) = stopping.run_until_cancelled(server).await {
            tracing::error!(%error, "the node's socket is closed");
        }
    });
    Ok(())
}

async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => tracing::warn!(%error, "the node's socket cannot accept a connection"),
        }
        sleep(PAUSE).await;
    }
}

/// Removes the socket after the node has stopped.
pub(crate) fn remove(options: &Options) {
    let _ = fs::remove_file(path(options));
}

pub(crate) fn path(options: &Options) -> PathBuf {
    options.run_dir.join(SOCKET)
}

/// Opens a socket with the rights of [`MODE`] and [`GROUP`].
pub(crate) fn listen(path: &Path) -> io::Result<UnixListener> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    // Only one daemon runs on this host, so a daemon that crashed left this socket.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, Permissions::from_mode(MODE))?;
    if let Some(group) = Group::from_name(GROUP)? {
        chown(path, None, Some(group.gid))?;
    }
    Ok(listener)
}
