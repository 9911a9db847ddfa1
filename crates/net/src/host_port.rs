//! A port that the host publishes for one task.

use std::net::IpAddr;

use swarm_types::spec::service::Protocol;

/// One port of this host that leads to one port of a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostPort {
    /// Protocol of both.
    pub protocol: Protocol,
    /// Port the task listens on.
    pub target: u16,
    /// Port of the host. In a request, 0 means any free port. A result never has 0.
    pub published: u16,
    /// In a request, the last port of the range that begins with `published`: the first free one is
    /// taken. 0 for a single port, and in a result.
    pub last: u16,
    /// The address of the host at which the port is published; `None` for all addresses. An
    /// unspecified address means all addresses of its IP version.
    pub address: Option<IpAddr>,
}

impl HostPort {
    /// Whether clients with IPv4 can use the port.
    pub(crate) fn takes_ipv4(&self) -> bool {
        self.address.is_none_or(|address| address.is_ipv4())
    }

    /// Whether clients with IPv6 can use the port, if the task has IPv6.
    pub(crate) fn takes_ipv6(&self) -> bool {
        self.address.is_none_or(|address| address.is_ipv6())
    }

    /// The single address at which the port is published.
    pub(crate) fn only_at(&self) -> Option<IpAddr> {
        self.address.filter(|address| !address.is_unspecified())
    }
}
