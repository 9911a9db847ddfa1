//! The two load balancers of the routing mesh: IPVS and nftables.

/// The part of the kernel that distributes connections for a published port to tasks of other
/// nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balancer {
    /// Virtual services of IPVS.
    Ipvs,
    /// NAT rules of nftables.
    Nftables,
}

impl Balancer {
    /// Its name: `ipvs` or `nftables`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ipvs => "ipvs",
            Self::Nftables => "nftables",
        }
    }
}
