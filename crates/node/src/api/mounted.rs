//! Serves the sockets of [`swarm_runtime::sockets`]: those that containers mount, and the host's socket
//! of Docker's API. The socket that a client connects to settles its principal.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swarm_docker::Server;
use swarm_http::hangup::Hangup;
use swarm_runtime::sockets::{ApiAccess, Owner, Protocol, Socket, SocketTable, Sockets};
use swarm_supervisor::supervise;
use swarm_types::{ContainerPrincipal, Principal, Rights, Role, Stacks};
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio_util::io::InspectReader;
use tokio_util::sync::CancellationToken;

use super::gate::Source;
use super::{Api, socket};
use crate::Options;

/// Maximum number of connections to a container's socket. Further ones wait in its backlog.
const MAX_CONTAINER_CONNECTIONS: usize = 128;
/// The same for the host's socket.
const MAX_HOST_CONNECTIONS: usize = 4096;
/// Interval at which a holder that was killed is replaced.
const HOLDER_INTERVAL: Duration = Duration::from_secs(2);

/// Serves each socket from its creation to its removal, until the daemon stops.
pub(super) fn serve(api: Api, docker: Option<Server>) {
    let daemon = api.daemon.clone();
    let sockets = daemon.sockets.clone();
    daemon.keep("socket holder monitor", move || keep_holder(sockets.clone()));
    let servers = Servers { api, docker };
    daemon.keep("socket list", move || follow(servers.clone()));
}

#[derive(Clone)]
struct Servers {
    api: Api,
    docker: Option<Server>,
}

async fn keep_holder(sockets: Sockets) {
    loop {
        tokio::time::sleep(HOLDER_INTERVAL).await;
        let sockets = sockets.clone();
        // A panic is in the log.
        let _ = tokio::task::spawn_blocking(move || sockets.supervise()).await;
    }
}

async fn follow(servers: Servers) {
    let daemon = &servers.api.daemon;
    let mut changes = daemon.sockets.subscribe();
    let mut served = SocketTable::new();
    // A restart serves all sockets again.
    let listening = daemon.stopping.child_token();
    let _stop_listening = listening.clone().drop_guard();
    loop {
        let table = changes.borrow_and_update().clone();
        for (path, socket) in &table {
            if served.get(path).is_some_and(|known| Arc::ptr_eq(known, socket)) {
                continue;
            }
            if is_obsolete(socket, &daemon.options) {
                remove(path);
                continue;
            }
            let servers = servers.clone();
            let socket = socket.clone();
            let closed = listening.child_token();
            daemon.tracker.spawn(async move {
                let accepting = supervise("socket server", || accept(&servers, &socket, &closed));
                closed.run_until_cancelled(socket.closed.run_until_cancelled(accepting)).await;
                closed.cancel();
            });
        }
        served = table;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Whether only an earlier daemon's options asked for this socket of the host.
fn is_obsolete(socket: &Socket, options: &Options) -> bool {
    socket.binding.owner == Owner::Host
        && options.docker_socket.as_ref() != Some(&socket.binding.path)
}

fn remove(path: &Path) {
    if let Err(error) = std::fs::remove_file(path) {
        tracing::warn!(%error, path = %path.display(), "cannot remove a former socket");
    }
}

/// Serves connections. They end when `closed` is cancelled.
async fn accept(servers: &Servers, socket: &Socket, closed: &CancellationToken) -> io::Result<()> {
    let listener = socket.listener.try_clone().and_then(UnixListener::from_std)?;
    let protocol = socket.binding.protocol;
    let principal = principal(&socket.binding.owner);
    let slots = Arc::new(Semaphore::new(match socket.binding.owner {
        Owner::Host => MAX_HOST_CONNECTIONS,
        Owner::Container { .. } => MAX_CONTAINER_CONNECTIONS,
    }));
    while let Ok(slot) = slots.clone().acquire_owned().await {
        let stream = socket::accept(&listener).await;
        let hangup =
            if protocol == Protocol::Docker { Hangup::of(&stream) } else { Hangup::default() };
        let uid = stream.peer_cred().ok().map(|it| it.uid());
        let source = Source { uid, ..Source::default() };
        // The stream owns its slot, because `exec` and `attach` keep it after HTTP has ended.
        let stream = InspectReader::new(stream, move |_| {
            let _held = &slot;
        });
        let Servers { api, docker } = servers.clone();
        let principal = principal.clone();
        let closed = closed.clone();
        servers.api.daemon.tracker.spawn(async move {
            let gate = api.gate(principal.clone());
            match (protocol, docker) {
                (Protocol::Grpc, _) => {
                    _ = closed.run_until_cancelled(gate.with_source(source).serve(stream)).await
                }
                (Protocol::Docker, Some(docker)) => {
                    let client = gate.with_source(source.docker()).client();
                    docker.serve(stream, hangup, principal, client, closed).await
                }
                // The API was turned off after the container had started.
                (Protocol::Docker, None) => {}
            }
        });
    }
    Ok(())
}

fn principal(owner: &Owner) -> Principal {
    let Owner::Container { name, access } = owner else { return Principal::LocalAdmin };
    let rights = match access {
        ApiAccess::Admin => Rights::admin(),
        ApiAccess::Read => Rights::new(Role::Viewer, Stacks::All),
        // The name comes from a label, and must not act as a pattern.
        ApiAccess::Deploy { stack } if stack.contains('*') => Rights::default(),
        ApiAccess::Deploy { stack } => {
            Rights::new(Role::Deployer, Stacks::Only([stack.clone()].into()))
        }
    };
    Principal::Container(Box::new(ContainerPrincipal { name: name.clone(), rights }))
}
