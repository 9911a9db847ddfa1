//! The daemon's local APIs: the node's own socket, Docker's API, and the web page.

mod control;
pub(crate) mod docker;
mod gate;
mod metrics;
pub(crate) mod mounted;
mod networks;
mod node_service;
pub(crate) mod page;
pub(crate) mod socket;
pub(crate) mod users;

use std::sync::Arc;

use swarm_node_services::LocalNode;
use swarm_proto::v1::node_local_server::NodeLocalServer;
use tonic::service::Routes;

use crate::NodeError;
use crate::command::Handle;
use crate::daemon::Daemon;
use control::ControlGate;
pub(crate) use gate::Api;
use node_service::NodeService;

/// Maximum size of a request; a backup comes in smaller pieces.
const MAX_REQUEST: usize = 16 << 20;

/// Serves the node, its containers, and the control API of its manager, until the daemon stops.
pub(crate) async fn serve(
    daemon: &Arc<Daemon>,
    lifecycle: &Handle,
    containers: &LocalNode,
    users: tokio::sync::mpsc::Receiver<swarm_manager::UserConnection>,
) -> Result<(), NodeError> {
    let node = NodeService { daemon: daemon.clone(), lifecycle: lifecycle.clone() };
    let node = NodeLocalServer::new(node).max_decoding_message_size(MAX_REQUEST);
    let control = ControlGate(lifecycle.view.clone());
    containers.record_usage(daemon.dir.path().join(crate::state_dir::USAGE));
    containers.maintain_logs();
    containers.maintain_builders();
    let services = containers.add_services(Routes::new(node)).add_service(control);
    let api = Api { services, daemon: daemon.clone(), view: lifecycle.view.clone() };
    // Open Docker's API first, so that it is available as soon as the node's own socket answers.
    docker::open(daemon).await?;
    socket::serve(&api)?;
    let docker = docker::start(&api);
    users::serve(users, &api, docker.clone());
    page::serve(api.clone());
    mounted::serve(api, docker);
    Ok(())
}
