//! A network of the cluster.

use std::collections::BTreeMap;

use super::Meta;
use crate::NetworkId;
use crate::spec::network::{ENCRYPTED, IpamConfig, NetworkSpec};

/// A network that tasks on all nodes can attach to.
///
/// Users write [`spec`](Self::spec), and the allocator fills in the other fields with
/// [`Change::SetNetwork`](crate::Change::SetNetwork). A network cannot be removed while it is in
/// use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Network {
    /// Stored service specs refer to the network by this id, not by name.
    pub id: NetworkId,
    /// Versions and times.
    pub meta: Meta,
    /// The settings at creation. Only the labels can change afterwards.
    pub spec: NetworkSpec,
    /// The reserved subnets. Until the allocator has run, these are the subnets of the spec, if it
    /// has any.
    pub ipam: Vec<IpamConfig>,
    /// VXLAN network identifiers, one per IPv4 subnet.
    pub vnis: Vec<u32>,
    /// Computed driver options: the MTU, and `encrypted`.
    pub driver_options: BTreeMap<String, String>,
}

impl Network {
    /// A network as a user creates it. It reserves the subnets of its spec at once, so that its creation
    /// fails if one of them overlaps another network.
    #[must_use]
    pub fn new(id: NetworkId, spec: NetworkSpec) -> Self {
        let ipam = spec.ipam.as_ref().map(|ipam| ipam.configs.clone()).unwrap_or_default();
        let meta = Meta::default();
        let driver_options = BTreeMap::new();
        Self { id, meta, spec, ipam, vnis: Vec::new(), driver_options }
    }

    /// Whether its traffic between nodes is encrypted. The allocator decides that from the network's
    /// option and the cluster's setting.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.driver_options.contains_key(ENCRYPTED)
    }
}
