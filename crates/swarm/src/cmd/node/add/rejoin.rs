//! Brings back workers that cannot reconnect by themselves, as after their certificates have expired.

use swarm_client::{Client, Consistency, Joining, RefusalCode};
use swarm_types::Node;
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::{Availability, NodeRole};

use super::host::Host;
use super::report::each_host;
use crate::output::Printer;

/// Lets each worker that the cluster lists as down join again. It stays the same node, and renews its
/// certificate if it must.
pub(super) async fn reconnect(
    hosts: &[Host],
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let node_of = |host: &Host| nodes.iter().find(|node| Some(node.id) == host.node());
    let is_cut_off = |host: &&Host| {
        let is_worker = host.info.as_ref().is_some_and(|it| !it.is_manager);
        is_worker && node_of(host).is_some_and(|it| it.status.state != NodeState::Ready)
    };
    let join = async |host: &Host| {
        let is_promoted = node_of(host).is_some_and(Node::is_manager);
        let role = if is_promoted { NodeRole::Manager } else { NodeRole::Worker };
        let token = client.join_token(role).await?;
        let joining = Joining {
            token: token.token,
            managers: vec![token.manager],
            advertise: String::new(),
            listen: String::new(),
            data_path: String::new(),
            availability: Availability::Active,
        };
        match host.client.join(&joining).await {
            Ok(_) => Ok(()),
            // The node has connected meanwhile.
            Err(error) if error.refusal_code() == Some(RefusalCode::Member) => Ok(()),
            Err(error) => Err(error.into()),
        }
    };
    each_host(hosts.iter().filter(is_cut_off), "joining again", out, join).await
}
