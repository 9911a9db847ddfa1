//! IPv6 of the gateway bridge. The bridge has it only while a task needs it.

use std::collections::BTreeMap;
use std::io;
use std::sync::PoisonError;

use super::rules::{self, Published};
use super::{Neighbours, is_routed, lead_out, on_bridge, sync_link};
use crate::error::NetError;
use crate::host::HostNetwork;
use crate::lease::Lease;
use crate::mesh::ipv6::{is_switched_off, switch};
use crate::names::INGRESS_LINK;
use crate::netlink::conntrack::{self, Filter, UDP};
use crate::netlink::ipv6::counterpart;
use crate::netlink::nft::{self, Family};
use crate::netlink::{Socket, route};
use crate::observe::{self, Kernel};
use crate::{apply, diff, host_settings, ruleset};

fn failed(source: io::Error) -> NetError {
    NetError::kernel("set up IPv6 on the gateway bridge", source)
}

impl HostNetwork {
    /// The tasks with IPv6 on the gateway bridge, each with the ports that may take such clients.
    pub(crate) fn routed_tasks(&self) -> Vec<Lease> {
        let routed = |mut lease: Lease| {
            let networks = self.networks.resolve(&lease.networks).ok()?;
            // One port at `::` must not open the other ports of its container.
            lease.ports.retain(|port| lead_out(&networks) || !port.takes_ipv4());
            (is_routed(&lease, &networks) && !is_switched_off()).then_some(lease)
        };
        self.leases_now().into_iter().filter_map(routed).collect()
    }

    /// Whether the gateway bridge has its IPv6 address.
    pub(crate) fn bridge_has_ipv6(&self, kernel: &mut Kernel) -> Result<bool, NetError> {
        let all = route::ipv6_addresses(&mut kernel.route).map_err(failed)?;
        Ok(all.contains(&counterpart(self.gateway.ip()).into()))
    }

    /// [`HostNetwork::sync_ipv6`] after a change of these leases. Costs nothing without IPv6.
    pub(crate) fn sync_ipv6_if_used<'a>(
        &self,
        changed: impl IntoIterator<Item = &'a Lease>,
    ) -> Result<(), NetError> {
        let is_used = self.networks.have_ipv6() || changed.into_iter().any(Lease::has_ipv6_port);
        if is_used { self.sync_ipv6() } else { Ok(()) }
    }

    /// Corrects the bridge, its rules and `ip6tables` for the present leases. The calling thread is in
    /// the host's namespace.
    pub(crate) fn sync_ipv6(&self) -> Result<(), NetError> {
        let _turn = self.networks.ipv6_turn.lock().unwrap_or_else(PoisonError::into_inner);
        let tasks = self.routed_tasks();
        self.with(|kernel| self.sync_bridge(kernel, &tasks).map_err(failed))?;
        if tasks.is_empty() { Ok(()) } else { host_settings::forward_ipv6(&self.state) }
    }

    /// Adds the rules before the address and removes them after it, so the bridge is never unprotected.
    fn sync_bridge(&self, kernel: &mut Kernel, tasks: &[Lease]) -> io::Result<()> {
        let bridge = self.bridge();
        let own = on_bridge(self.gateway.ip(), self.gateway);
        if tasks.is_empty() {
            switch(bridge, false)?;
        }
        let is_changed = rules::table(bridge, own, tasks).sync(&mut kernel.nft)?;
        let links = [(bridge, !tasks.is_empty()), (INGRESS_LINK, self.networks.serve_ipv6())];
        let links: Vec<&str> = links.iter().filter(|(_, on)| *on).map(|(link, _)| *link).collect();
        sync_firewall(&mut kernel.nft, &links)?;
        if tasks.is_empty() {
            return Ok(());
        }
        let neighbours: Neighbours =
            rules::senders(tasks).into_iter().map(|(mac, address)| (address, mac)).collect();
        sync_link(&mut kernel.route, bridge, own, &neighbours)?;
        if is_changed { redirect(kernel, &rules::published(tasks)) } else { Ok(()) }
    }
}

/// [`crate::datagrams::redirect`] for IPv6.
fn redirect(kernel: &mut Kernel, published: &Published) -> io::Result<()> {
    if published.values().flat_map(BTreeMap::keys).all(|(protocol, _)| *protocol != UDP) {
        return Ok(());
    }
    let own = route::ipv6_addresses(&mut kernel.route)?;
    conntrack::forget(&mut kernel.nft, Filter::UdpIpv6, |flow| {
        let (to, port) = flow.call.to;
        let receiver = [Some(to), None].iter().find_map(|at| published.get(at)?.get(&(UDP, port)));
        own.contains(&to) && receiver.is_some_and(|(address, _)| flow.reply.from.0 != *address)
    })
}

/// Opens the chain `FORWARD` of `ip6tables` for exactly these links.
fn sync_firewall(socket: &mut Socket, links: &[&str]) -> io::Result<()> {
    let chain = observe::iptables(socket, Family::Ip6)?;
    let changes = diff::guests(Family::Ip6, ruleset::guest_rules(links), chain.as_ref());
    if changes.is_empty() {
        return Ok(());
    }
    nft::batch(socket, changes.iter().map(apply::message).collect())
}

/// Removes the table, and the rules in `ip6tables`.
pub(crate) fn remove(kernel: &mut Kernel) -> Result<(), NetError> {
    rules::none().sync(&mut kernel.nft).map_err(failed)?;
    sync_firewall(&mut kernel.nft, &[]).map_err(failed)
}
