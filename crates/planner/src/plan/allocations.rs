//! What the present plan has allocated.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnetwork::Ipv4Network;
use swarm_types::NetworkId;
use swarm_types::spec::service::Protocol;

/// Allocations of the present plan, which are not in the snapshot yet.
#[derive(Debug, Default)]
pub(crate) struct Allocations {
    pub(crate) addresses: BTreeSet<(NetworkId, IpAddr)>,
    /// The addresses that specs of services ask for; `None` until the plan needs them.
    pub(crate) fixed: Option<BTreeSet<(NetworkId, IpAddr)>>,
    /// The networks that get their subnets.
    pub(crate) networks: BTreeSet<NetworkId>,
    pub(crate) ports: BTreeSet<(Protocol, u16)>,
    pub(crate) subnets: Vec<Ipv4Network>,
    pub(crate) vnis: BTreeSet<u32>,
}
