//! Facts about a host that its node reports to the managers: ports, subnets, the firewall, disks and memory.
//!
//! A node may lie, so its reports are limited: how many ports and subnets it can name, and how much of an
//! address pool its subnets can take from new networks.

use ipnetwork::Ipv4Network;

use crate::spec::service::Protocol;
use crate::{TaskId, Timestamp};

/// Maximum number of listening ports of one protocol that a node can name.
pub const MAX_PORTS: usize = 256;
/// Maximum number of subnets that a node can name.
pub const MAX_SUBNETS: usize = 64;
/// Maximum number of disks that a node can name.
pub const MAX_DISKS: usize = 4;
/// Maximum number of [`OomKill`], of [`ExposedPort`] and of [`CrashingContainer`] that a node can name.
pub const MAX_FINDINGS: usize = 16;
/// Usage at which a disk counts as nearly full.
pub const NEARLY_FULL_PERCENT: u32 = 90;
/// Lowest MTU of an underlay that counts for new networks, the minimum of IPv6.
pub const MIN_UNDERLAY_MTU: u32 = crate::defaults::IPV6_MTU;
/// Advice for a host whose kernel cannot encrypt networks.
pub const ENCRYPTION_REMEDY: &str = "run `modprobe -a esp4 xfrm_user seqiv gcm` there";
/// Size of Docker's default address pool, 10.0.0.0/8.
const DEFAULT_POOL_SIZE: u64 = 1 << 24;

/// Facts about a host, as its node reports them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HostFacts {
    /// TCP ports on which processes of the host listen, other than on loopback addresses. Sorted.
    pub tcp_ports: Vec<u16>,
    /// The same for UDP.
    pub udp_ports: Vec<u16>,
    /// IPv4 subnets that the host has an address in or a route to. Default routes and subnets of
    /// the cluster are left out.
    pub subnets: Vec<Ipv4Network>,
    /// Whether a firewall of the host drops the packets of tasks that it forwards.
    pub drops_forwarded: bool,
    /// Whether the kernel can encrypt networks.
    pub encrypts: bool,
    /// Newest generation of [`DataPathKey`](super::cluster::DataPathKey) with which the host has sent
    /// half of the packets that a key can encrypt; 0 for none.
    pub worn_key: u64,
    /// The disks that have reached [`NEARLY_FULL_PERCENT`]. The use of other disks changes too often for
    /// the replicated state.
    pub nearly_full_disks: Vec<DiskUse>,
    /// When the node's certificate expires.
    pub certificate_expires_at: Option<Timestamp>,
    /// Whether the node should have renewed that certificate by now.
    pub is_renewal_overdue: bool,
    /// Whether the host has been short of memory for a minute.
    pub has_memory_pressure: bool,
    /// Roughly how many more bytes of memory containers can use; `None` if the node cannot tell. It follows
    /// only large changes, and is more exact when little is free.
    pub free_memory_bytes: Option<u64>,
    /// Running containers that have lost a process to the OOM killer within the last hour.
    pub oom_kills: Vec<OomKill>,
    /// Published ports that pass the host's firewall, although it closes them for the host's processes.
    pub exposed_ports: Vec<ExposedPort>,
    /// Plain containers in a crash loop.
    pub crashing_containers: Vec<CrashingContainer>,
}

/// A plain container that its restart policy starts again and again. It has no exit code or counter,
/// because each change would be an entry in the Raft log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CrashingContainer {
    /// The name that `docker ps` shows.
    pub name: String,
}

impl CrashingContainer {
    /// What is wrong, without the node's name.
    #[must_use]
    pub fn text(&self) -> String {
        format!("container {} is in a crash loop", self.name)
    }

    /// What to do on its node.
    #[must_use]
    pub fn advice(&self) -> String {
        format!("see `docker logs {}` on that node", self.name)
    }
}

/// Whose memory had run out when the kernel killed a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OomCause {
    /// The container had reached its own limit.
    Limit,
    /// The host had no memory left for containers.
    Host,
}

/// A container that runs on after the kernel has killed one of its processes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OomKill {
    /// The task, or the plain container.
    pub container: TaskId,
    /// Whose memory had run out.
    pub cause: OomCause,
}

/// A published port that any client reaches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ExposedPort {
    /// Its number on the host.
    pub port: u16,
    /// Its protocol.
    pub protocol: Protocol,
    /// Firewalls have separate rules for each IP version.
    pub is_ipv6: bool,
}

/// How full a disk is.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskUse {
    /// A directory of the node on that disk.
    pub dir: String,
    /// As `df` shows it.
    pub percent_used: u32,
}

/// The subnets of one node, by their effect on new networks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HostSubnets {
    /// New networks do not overlap these.
    pub avoided: Vec<Ipv4Network>,
    /// Too wide to be avoided, such as a route to a VPN that covers a whole address pool.
    pub wide: Vec<Ipv4Network>,
}

impl HostFacts {
    /// Whether a process of the host listens on the port.
    #[must_use]
    pub fn listens(&self, protocol: Protocol, port: u16) -> bool {
        match protocol {
            Protocol::Tcp => self.tcp_ports.binary_search(&port).is_ok(),
            Protocol::Udp => self.udp_ports.binary_search(&port).is_ok(),
            Protocol::Sctp => false,
        }
    }

    /// Sorts the lists and applies the limits: the lowest ports and the first subnets stay.
    pub fn limit(&mut self) {
        for ports in [&mut self.tcp_ports, &mut self.udp_ports] {
            ports.sort_unstable();
            ports.dedup();
            ports.truncate(MAX_PORTS);
        }
        self.nearly_full_disks.truncate(MAX_DISKS);
        self.oom_kills.truncate(MAX_FINDINGS);
        self.exposed_ports.truncate(MAX_FINDINGS);
        self.crashing_containers.truncate(MAX_FINDINGS);
        self.subnets.retain(|subnet| subnet.prefix() > 0);
        self.subnets.truncate(MAX_SUBNETS);
        for subnet in &mut self.subnets {
            *subnet = Ipv4Network::new(subnet.network(), subnet.prefix()).unwrap_or(*subnet);
        }
        self.subnets.sort_unstable();
        self.subnets.dedup();
    }

    /// Splits the subnets into those that new networks avoid, and those that are too wide.
    ///
    /// Narrow subnets come first, until the avoided ones cover three quarters of an address pool.
    /// So one node leaves a quarter of each pool to new networks, whatever it reports.
    #[must_use]
    pub fn subnets_beside(&self, pools: &[Ipv4Network]) -> HostSubnets {
        let budget = |size: u64| size / 4 * 3;
        let mut pools: Vec<_> = pools.iter().map(|pool| (*pool, budget(size(*pool)))).collect();
        let mut elsewhere = budget(DEFAULT_POOL_SIZE);
        let mut subnets = self.subnets.clone();
        subnets.sort_by_key(|subnet| std::cmp::Reverse(subnet.prefix()));
        let mut split = HostSubnets::default();
        for subnet in subnets {
            let overlap = |pool: Ipv4Network| {
                if pool.overlaps(subnet) { size(pool).min(size(subnet)) } else { 0 }
            };
            let fits = pools.iter().all(|(pool, left)| overlap(*pool) <= *left);
            if !fits || size(subnet) > elsewhere {
                split.wide.push(subnet);
                continue;
            }
            elsewhere -= size(subnet);
            pools.iter_mut().for_each(|(pool, left)| *left -= overlap(*pool));
            split.avoided.push(subnet);
        }
        split
    }
}

fn size(subnet: Ipv4Network) -> u64 {
    1 << (32 - subnet.prefix())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(subnets: &[&str]) -> HostFacts {
        let subnets = subnets.iter().map(|subnet| subnet.parse().unwrap()).collect();
        HostFacts { subnets, ..HostFacts::default() }
    }

    #[test]
    fn a_node_cannot_take_a_whole_address_pool() {
        let pools = ["10.0.0.0/8".parse().unwrap(), "192.168.8.0/24".parse().unwrap()];
        for (reported, wide) in [
            (vec!["10.0.3.0/24", "172.17.0.0/16"], vec![]),
            (vec!["10.0.0.0/8", "10.0.3.0/24"], vec!["10.0.0.0/8"]),
            (vec!["10.0.0.0/9", "10.128.0.0/9"], vec!["10.128.0.0/9"]),
            (vec!["10.0.0.0/9", "10.200.0.0/16"], vec![]),
            (vec!["192.168.8.0/24", "192.168.9.0/24"], vec!["192.168.8.0/24"]),
            (vec!["0.0.0.0/1", "128.0.0.0/1"], vec!["0.0.0.0/1", "128.0.0.0/1"]),
        ] {
            let split = facts(&reported).subnets_beside(&pools);

            assert_eq!(split.wide, facts(&wide).subnets, "{reported:?}");
            assert_eq!(split.avoided.len() + wide.len(), reported.len(), "{reported:?}");
        }
    }

    #[test]
    fn reported_facts_are_limited_and_sorted() {
        let mut facts = facts(&["10.0.3.7/24", "0.0.0.0/0", "10.0.3.0/24"]);
        facts.tcp_ports = (1..=u16::MAX).rev().collect();
        facts.limit();

        assert_eq!(facts.tcp_ports, Vec::from_iter(1..=256));
        assert_eq!(facts.subnets, ["10.0.3.0/24".parse().unwrap()]);
        assert!(facts.listens(Protocol::Tcp, 22) && !facts.listens(Protocol::Udp, 22));
    }
}
