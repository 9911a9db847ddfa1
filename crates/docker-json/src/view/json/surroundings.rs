//! The objects of a node that its containers refer to.

use std::collections::BTreeMap;

use swarm_client::{Image, LocalVolume};
use swarm_types::NetworkId;

/// Names of the networks of the cluster and of the node.
pub type NetworkNames = BTreeMap<NetworkId, String>;

/// Objects of the node that a container is shown with. They may be missing for a container of another node.
#[derive(Debug, Default)]
pub struct Surroundings {
    pub networks: NetworkNames,
    pub images: Vec<Image>,
    pub volumes: Vec<LocalVolume>,
    pub host_name: String,
    /// The cgroup namespace that containers get by default.
    pub cgroupns_mode: &'static str,
}
