//! A task's links to the routing mesh.

use std::net::Ipv4Addr;

use ipnetwork::Ipv4Network;

use crate::cluster::ClusterNetwork;

/// A task's connection to the mesh.
#[derive(Clone, Debug)]
pub(crate) struct TaskSide<'a> {
    /// The ingress network.
    pub(crate) network: &'a ClusterNetwork,
    /// The task's address on it.
    pub(crate) address: Ipv4Addr,
    /// The task's link to it.
    pub(crate) link: String,
    pub(crate) gateway: Option<GatewayLink>,
    /// Whether it gets clients with IPv6, see [`super::ipv6::is_on`].
    pub(crate) ipv6: bool,
    /// Whether its link to the gateway bridge has IPv6, with the default route.
    pub(crate) routes_ipv6: bool,
    /// Subnets of the task's other networks, each with the task's address there.
    pub(crate) neighbours: Vec<(Ipv4Network, Ipv4Addr)>,
}

/// A task's link to the gateway bridge, which has the default route.
#[derive(Clone, Debug)]
pub(crate) struct GatewayLink {
    pub(crate) link: String,
    pub(crate) address: Ipv4Addr,
    /// Address of the bridge.
    pub(crate) router: Ipv4Addr,
}
