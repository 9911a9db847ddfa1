//! Serves the connections of users, which this node's manager has authenticated.

use std::sync::Arc;

use swarm_docker::Server;
use swarm_http::hangup::Hangup;
use swarm_manager::UserConnection;
use swarm_types::Principal;
use tokio::sync::{Mutex, mpsc};
use tonic::transport::server::Connected;

use super::Api;
use super::gate::Source;

/// Connections that the manager has accepted, and that the API has not taken yet.
pub(crate) const BACKLOG: usize = 64;

/// Serves each connection in a task of its own, until the daemon stops. The manager limits their number.
pub(super) fn serve(
    connections: mpsc::Receiver<UserConnection>,
    api: &Api,
    docker: Option<Server>,
) {
    let connections = Arc::new(Mutex::new(connections));
    let own = api.clone();
    api.daemon
        .keep("server for users", move || run(connections.clone(), own.clone(), docker.clone()));
}

async fn run(
    connections: Arc<Mutex<mpsc::Receiver<UserConnection>>>,
    api: Api,
    docker: Option<Server>,
) {
    let tracker = &api.daemon.tracker;
    let mut connections = connections.lock().await;
    while let Some(accepted) = connections.recv().await {
        let stream = accepted.stream;
        let principal = Principal::User(accepted.user);
        let address = Some(stream.connect_info().addr.ip());
        let source = Source { address, ..Source::default() };
        let gate = api.gate(principal.clone());
        if !stream.is_docker() {
            tracker.spawn(gate.with_source(source).serve(stream));
        } else if let (Some(docker), Some((_, closed))) = (docker.clone(), stream.user()) {
            let client = gate.with_source(source.docker()).client();
            let hangup = Hangup::of_tcp(&stream);
            // HTTP/1 does not read during an answer, so it would not notice a revoked connection.
            tracker.spawn(
                async move { docker.serve(stream, hangup, principal, client, closed).await },
            );
        }
    }
}
