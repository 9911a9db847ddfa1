//! The state of a node as `swarm info --format` shows it.

use serde_json::Value;
use swarm_client::Info;
use swarm_types::Timestamp;

use crate::schema::node_info::{Cluster, Membership, NodeInfo, RemoteManager};
use crate::schema::{Time, encode};

/// Translates the node's state to Docker's `Swarm` section; `expires` is the end of the node's
/// certificate.
pub fn info(info: &Info, expires: Option<Timestamp>) -> Value {
    let remote = info.manager_addresses.iter().map(|addr| RemoteManager { addr: addr.clone() });
    let swarm = Membership {
        node_id: info.node.map(|id| id.to_string()).unwrap_or_default(),
        node_addr: info.host(),
        local_node_state: info.state.to_string(),
        control_available: info.is_manager,
        drill: info.is_drill,
        error: info.error.clone(),
        nodes: info.nodes,
        managers: info.managers,
        remote_managers: remote.collect(),
        cluster: Cluster {
            id: info.cluster.map(|id| id.to_string()).unwrap_or_default(),
            data_path_port: info.data_path_port,
            spec: info.settings.as_ref().map(super::cluster::spec),
            https: info.settings.as_ref().and_then(super::cluster::https_settings),
        },
        leader: info.leader.map(|id| id.to_string()).unwrap_or_default(),
        reachable: info.reachable.iter().map(ToString::to_string).collect(),
        certificate_expires_at: expires.map(Time::from),
        raft_index: info.applied_index,
    };
    encode(&NodeInfo {
        swarm,
        server_version: info.version.clone(),
        containerd_version: info.containerd_version.clone(),
    })
}
