//! The table `swarm-isolation`, for drills and forks.
//!
//! In a drill, containers open no connection to this host or through it. Replies pass, so published ports
//! work. The family `inet` covers IPv4 and IPv6.
//!
//! A task with [`crate::Mode::Outbound`] reaches no node, and so no published port and no route. The rules
//! know it by its source address, which the table `swarm` doesn't let it forge.
//!
//! Overlay networks are not affected, because the host itself sends their VXLAN packets.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use crate::error::NetError;
use crate::host::HostNetwork;
use crate::lease::Lease;
use crate::names::{INGRESS_LINK, LOCAL_LINK};
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
use crate::observe::Kernel;

const TABLE: &str = "swarm-isolation";

impl HostNetwork {
    /// Writes the table, or removes it if no container is isolated.
    pub(crate) fn sync_isolation(&self, kernel: &mut Kernel) -> Result<(), NetError> {
        let _turn = self.networks.isolation_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let mut chains = Vec::new();
        if self.is_isolated.load(Ordering::Relaxed) {
            chains.extend(drill_chains(self.bridge()));
        }
        let tasks = self.outbound_only_tasks();
        if !tasks.is_empty() {
            chains.extend(fork_chains(self.bridge(), tasks, self.node_addresses()));
        }
        write(kernel, chains)
    }

    /// [`Self::sync_isolation`] after nodes may have joined. Costs nothing without a fork.
    pub(crate) fn isolate_from_new_nodes(&self) -> Result<(), NetError> {
        if self.outbound_only_tasks().is_empty() {
            return Ok(());
        }
        self.with(|kernel| self.sync_isolation(kernel))
    }

    /// [`Self::sync_isolation`] before the task of this lease gets its link, and after its release.
    pub(crate) fn sync_isolation_of(&self, lease: &Lease) -> Result<(), NetError> {
        if lease.is_outbound_only {
            self.with(|kernel| self.sync_isolation(kernel))
        } else {
            Ok(())
        }
    }

    fn outbound_only_tasks(&self) -> Vec<Ipv4Addr> {
        let leases = self.leases();
        leases.all().values().filter(|it| it.is_outbound_only).filter_map(|it| it.address).collect()
    }

    /// Empty while this daemon doesn't have the ingress network, which lists all nodes.
    fn node_addresses(&self) -> Vec<IpAddr> {
        let mut addresses = BTreeSet::new();
        for network in self.networks.all().iter().filter(|it| it.ingress) {
            for endpoint in network.endpoints.values() {
                addresses.insert(endpoint.node_addr);
                addresses.extend(endpoint.other_node_addrs.iter().copied());
            }
        }
        addresses.into_iter().map(IpAddr::V4).collect()
    }
}

fn drill_chains(bridge: &str) -> [RuleChain; 2] {
    use Expr::{Accept, From, FromPrefix, New, Reply, To};
    let mut input = Vec::new();
    // Traffic between containers passes here, because Swarm's other nftables tables filter it.
    let allowed = [Reply, To(bridge.to_owned()), To(INGRESS_LINK.to_owned())];
    let mut forward = Vec::from(allowed.map(|it| Rule(vec![it, Accept])));
    for link in [From(bridge.to_owned()), From(INGRESS_LINK.to_owned()), FromPrefix(LOCAL_LINK)] {
        // The neighbour discovery of IPv6 passes, because conntrack does not track it.
        input.extend(reject(&[link.clone(), New]));
        forward.extend(reject(&[link]));
    }
    [
        RuleChain::base("input", "filter", Hook::Input, 0, input),
        RuleChain::base("forward", "filter", Hook::Forward, 0, forward),
    ]
}

/// While no node is known, the tasks open no connection at all.
fn fork_chains(bridge: &str, tasks: Vec<Ipv4Addr>, nodes: Vec<IpAddr>) -> [RuleChain; 2] {
    use Expr::{Accept, Ipv4, Ipv6, New, NotFrom, NotFromOneOf, Reply, To, ToOneOf, Translated};
    let others = vec![
        Rule(vec![NotFrom(bridge.to_owned()), Accept]),
        // The table `swarm-ipv6` drops the IPv6 packets of these tasks.
        Rule(vec![Ipv6, Accept]),
        Rule(vec![Ipv4, NotFromOneOf(tasks), Accept]),
    ];
    let mut input = others.clone();
    input.push(Rule(vec![Reply, Accept]));
    input.extend(reject(&[]));
    let mut forward = others;
    // This host has already translated the destination of a packet to one of its published ports.
    forward.extend(reject(&[Translated]));
    forward.extend(reject(&[To(INGRESS_LINK.to_owned())]));
    forward.extend(if nodes.is_empty() { reject(&[New]) } else { reject(&[Ipv4, ToOneOf(nodes)]) });
    [
        RuleChain::base("fork-input", "filter", Hook::Input, 0, input),
        RuleChain::base("fork-forward", "filter", Hook::Forward, 0, forward),
    ]
}

/// The kernel limits the rate of ICMP errors. With a reset, each connect fails at once.
fn reject(packets: &[Expr]) -> [Rule; 2] {
    let rule = |action: &[Expr]| Rule([packets, action].concat());
    [rule(&[Expr::Tcp, Expr::Reset]), rule(&[Expr::Reject])]
}

/// Removes the table if it exists.
pub(crate) fn remove(kernel: &mut Kernel) -> Result<(), NetError> {
    write(kernel, Vec::new())
}

fn write(kernel: &mut Kernel, chains: Vec<RuleChain>) -> Result<(), NetError> {
    let written = Table { family: Family::Inet, name: TABLE, chains }.sync(&mut kernel.nft);
    written.map(drop).map_err(|source| NetError::kernel(format!("write the table {TABLE}"), source))
}
