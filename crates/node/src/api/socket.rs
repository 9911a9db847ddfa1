//! The node's own socket: `swarm.sock` in the run directory, with mode 0660 and group `swarm`, if that
//! group exists. Its clients are the local admin.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use swarm_runtime::sockets;
use swarm_supervisor::Part;
use swarm_types::Principal;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;
use tonic::transport::Server;

use super::Api;
use crate::{NodeError, Options};

/// Pause after accepting a connection fails for lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// Serves the socket until the daemon stops. Open calls are dropped then, because they could delay the stop.
pub(super) fn serve(api: &Api) -> Result<(), NodeError> {
    let path = api.daemon.options.socket();
    let mut first = Some(listen(&path).map_err(NodeError::io("open", &path))?);
    let own = api.clone();
    api.daemon.keep(Part::main_loop("API socket"), move || run(own.clone(), first.take()));
    Ok(())
}

/// Only one daemon runs on this host, so a file at this path is left from a crash.
fn listen(path: &Path) -> io::Result<UnixListener> {
    sockets::listen(path).and_then(UnixListener::from_std)
}

/// Opens the socket again if a failure has closed `listener`.
async fn run(api: Api, listener: Option<UnixListener>) -> io::Result<()> {
    let listener = listener.map_or_else(|| listen(&api.daemon.options.socket()), Ok)?;
    let connections = futures::stream::unfold(listener, |listener| async {
        Some((Ok::<_, io::Error>(accept(&listener).await), listener))
    });
    // tonic's server passes the user id of the connected process on, for the history.
    let server = Server::builder()
        .max_frame_size(swarm_client::MAX_FRAME_BYTES)
        .serve_with_incoming_shutdown(
            api.gate(Principal::LocalAdmin),
            connections,
            api.daemon.stopping.clone().cancelled_owned(),
        );
    server.await.map_err(io::Error::other)
}

pub(super) async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => tracing::warn!(%error, "a socket of the API cannot accept a connection"),
        }
        sleep(PAUSE).await;
    }
}

/// Removes the socket after the node has stopped.
pub(crate) fn remove(options: &Options) {
    let _ = fs::remove_file(options.socket());
}
