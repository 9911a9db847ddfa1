//! Decides which cluster networks must be compared with the kernel after a change, and which
//! connections end. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use swarm_types::spec::service::Protocol;

use crate::cluster::{ClusterNetwork, Endpoint};
use crate::lease::Lease;
use crate::netlink::conntrack::{Connection, Filter, Flow, TCP, UDP};
use crate::netlink::ipv6;
use crate::peers::Peer;

/// Every network by its id.
pub(crate) type Named = BTreeMap<String, Arc<ClusterNetwork>>;

/// The difference between the previous and the new networks.
#[derive(Debug)]
pub(crate) struct Scope {
    pub(crate) named: Named,
    /// Ids of the networks to compare with the kernel.
    pub(crate) changed: BTreeSet<String>,
    /// Whether a local network is among them, or was removed.
    pub(crate) has_local_changes: bool,
    pub(crate) stale: Stale,
    /// Tasks that stopped serving and receive datagrams through a published port.
    pub(crate) leaving_mesh: BTreeSet<Ipv4Addr>,
}

/// Addresses that connections should no longer use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stale {
    /// Tasks that have ended. Connections with them end, too.
    pub(crate) ended: BTreeSet<Ipv4Addr>,
    /// Those of `ended` that served until their end, as the tasks of a lost node do. Connections that
    /// they never answered leave entries without a socket.
    pub(crate) lost: BTreeSet<Ipv4Addr>,
    /// Networks in which every address without an endpoint is stale, because tasks may have ended
    /// while no daemon was running.
    pub(crate) unlisted: Named,
    /// Running tasks that stopped serving. Their connections stay, but each client's next datagram
    /// goes to a serving task.
    pub(crate) leaving: BTreeSet<Ipv4Addr>,
    /// Tasks that have begun to fail their readiness check. Connections through their service are reset.
    pub(crate) not_ready: BTreeSet<Ipv4Addr>,
    /// In the namespace that is being searched: addresses of tasks in `not_ready` that only the clients
    /// of their service use. See [`Stale::enter`].
    pub(crate) entrances: BTreeSet<Ipv4Addr>,
    /// The IPv6 addresses of the tasks in these sets, each with the task's IPv4 address.
    pub(crate) ipv6: BTreeMap<Ipv6Addr, Ipv4Addr>,
    /// Connections to tasks that are gone, which IPVS has forgotten. Their clients do not know yet.
    pub(crate) ended_by_ipvs: Vec<Connection>,
}

/// Effect of a network change on one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Stays,
    /// The kernel forgets it. The next packet goes to another task.
    Moves,
    /// Its sockets get an error.
    Ends,
    /// Its sockets get an error, and send a reset to the peer, which still runs.
    Resets,
}

/// Where to search for a namespace's stale connections. Ordered by cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Search {
    Nowhere,
    /// Among the connections of its TCP sockets.
    Sockets,
    /// In the conntrack table, which all namespaces share.
    Table,
}

impl Stale {
    pub(crate) fn is_empty(&self) -> bool {
        self.ended.is_empty()
            && self.unlisted.is_empty()
            && self.leaving.is_empty()
            && self.not_ready.is_empty()
            && self.ended_by_ipvs.is_empty()
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.ended.extend(other.ended);
        self.lost.extend(other.lost);
        self.unlisted.extend(other.unlisted);
        self.leaving.extend(other.leaving);
        self.not_ready.extend(other.not_ready);
        self.ipv6.extend(other.ipv6);
        self.ended_by_ipvs.extend(other.ended_by_ipvs);
    }

    /// Takes everything for a sweep. `ended` stays here too until the sweep is over, see
    /// [`without_reused`].
    pub(crate) fn begin_sweep(&mut self) -> Self {
        let ended = self.ended.clone();
        std::mem::replace(self, Self { ended, ..Self::default() })
    }

    /// Sets `entrances` for the namespace of a task.
    ///
    /// The proxy connects to tasks without a translation. Clients of published ports reach a task at its
    /// address on the ingress network, or from its own node at that on the gateway bridge.
    pub(crate) fn enter(&mut self, lease: &Lease, named: &Named) {
        self.entrances.clear();
        for own in &lease.networks {
            let Some(network) = named.get(&own.network) else { continue };
            let is_not_ready =
                |address: &Ipv4Addr| network.endpoints.get(address).is_some_and(|it| it.not_ready);
            for address in self.not_ready.iter().copied().filter(is_not_ready) {
                if network.ingress && address == own.address {
                    self.entrances.extend(lease.address.into_iter().chain([address]));
                } else if network.is_proxy() && network.proxies().any(|it| *it.0 == own.address) {
                    self.entrances.insert(address);
                }
            }
        }
    }

    /// Removes addresses that belong to a new task now, so that its connections are kept.
    pub(crate) fn update(&mut self, named: &Named) {
        let is_used =
            |address: &Ipv4Addr| named.values().any(|it| it.endpoints.contains_key(address));
        self.ended.retain(|address| !is_used(address));
        for (address, endpoint) in named.values().flat_map(|it| &it.endpoints) {
            if !endpoint.not_ready {
                self.not_ready.remove(address);
            }
            if let Some(task) = endpoint.ipv6.and_then(|ipv6| self.ipv6.get_mut(&ipv6)) {
                *task = *address;
            }
        }
        self.unlisted.retain(|id, _| named.contains_key(id));
        for (id, network) in &mut self.unlisted {
            network.clone_from(&named[id]);
        }
    }

    /// The search in the namespace of a task with these peers; `None` if they are not known.
    pub(crate) fn search(&self, peers: Option<&[Peer]>) -> Search {
        if !self.unlisted.is_empty() || !self.entrances.is_empty() {
            return Search::Table;
        }
        let Some(peers) = peers else { return Search::Table };
        let search = |&(address, protocol): &Peer| {
            if self.has_ended(address) {
                if protocol == TCP && !self.is_in(&self.lost, address) {
                    Search::Sockets
                } else {
                    Search::Table
                }
            } else if protocol == UDP && self.is_in(&self.leaving, address) {
                Search::Table
            } else if self.is_in(&self.not_ready, address) {
                if protocol == TCP { Search::Sockets } else { Search::Table }
            } else {
                Search::Nowhere
            }
        };
        peers.iter().map(search).max().unwrap_or(Search::Nowhere)
    }

    /// Whether the address belongs to a task in `ended`.
    pub(crate) fn has_ended(&self, address: IpAddr) -> bool {
        self.is_in(&self.ended, address)
    }

    /// Filters that find every stale connection, in a namespace with `count` entries.
    pub(crate) fn filters(&self, count: usize, with_ipv6: bool) -> Vec<Filter> {
        /// For each filter the kernel walks its whole table. That costs about as much as reading
        /// this many entries.
        const WALK: usize = 1000;
        /// More walks take longer than reading every entry, however many there are.
        const MAX_WALKS: usize = 8;
        let ended =
            self.ended.iter().flat_map(|it| [Filter::CalledBy(*it), Filter::AnsweredBy(*it)]);
        let not_ready = self.not_ready.iter().map(|it| Filter::AnsweredBy(*it));
        let filters =
            ended.chain(not_ready).chain((!self.leaving.is_empty()).then_some(Filter::Udp));
        let filters: Vec<_> = filters.chain(with_ipv6.then_some(Filter::AllIpv6)).collect();
        let finds_all = self.unlisted.is_empty() && self.entrances.is_empty();
        if finds_all && filters.len() <= MAX_WALKS.min(count / WALK) {
            filters
        } else {
            vec![Filter::All]
        }
    }

    pub(crate) fn fate(&self, connection: &Connection) -> Fate {
        let translated = connection.reply.from != connection.call.to;
        let leaves = self.is_in(&self.leaving, connection.reply.from.0);
        let Flow { from: (caller, _), to: (called, _) } = connection.call;
        let is_misdirected = translated && self.is_in(&self.not_ready, connection.reply.from.0)
            || caller != called && self.is_in(&self.entrances, called);
        if self.ends(connection) {
            Fate::Ends
        } else if is_misdirected {
            Fate::Resets
        } else if connection.protocol == UDP && translated && leaves {
            Fate::Moves
        } else {
            Fate::Stays
        }
    }

    /// Whether the remote end of a connection is gone.
    fn ends(&self, connection: &Connection) -> bool {
        let caller = connection.call.from.0;
        let callee = connection.reply.from.0;
        self.has_ended(caller)
            || self.has_ended(callee)
            // A caller outside the cluster may have an address from the same subnet, so check only
            // the callee.
            || self.unlisted.values().any(|network| lacks(network, callee))
    }

    fn is_in(&self, tasks: &BTreeSet<Ipv4Addr>, address: IpAddr) -> bool {
        let known = match address {
            IpAddr::V6(address) => self.ipv6.get(&address).copied(),
            IpAddr::V4(_) => None,
        };
        known.or(ipv6::original(address)).is_some_and(|address| tasks.contains(&address))
    }
}

impl Scope {
    /// Compares all networks, for the first call after a start.
    pub(crate) fn first(named: Named) -> Self {
        let mut stale = Stale { unlisted: named.clone(), ..Stale::default() };
        let endpoints = named.values().flat_map(|network| &network.endpoints);
        for (address, endpoint) in endpoints.filter(|(_, it)| it.not_ready) {
            stale.not_ready.insert(*address);
            stale.ipv6.extend(endpoint.ipv6.map(|own| (own, *address)));
        }
        Self { stale, ..Self::same(named) }
    }

    /// Compares all networks, although they have not changed.
    pub(crate) fn same(named: Named) -> Self {
        let changed = named.keys().cloned().collect();
        let (stale, leaving_mesh) = Default::default();
        Self { named, changed, has_local_changes: true, stale, leaving_mesh }
    }

    pub(crate) fn between(before: &Named, named: Named) -> Self {
        let differs = |(id, network): &(&String, &Arc<ClusterNetwork>)| {
            before.get(*id).is_none_or(|old| old != *network)
        };
        let changed = named.iter().filter(differs).map(|(id, _)| id.clone()).collect();
        let mut ended = BTreeSet::new();
        let mut lost = BTreeSet::new();
        let mut leaving = BTreeSet::new();
        let mut leaving_mesh = BTreeSet::new();
        let mut ipv6 = BTreeMap::new();
        let mut not_ready = BTreeSet::new();
        for (id, old) in before {
            let Some(new) = named.get(id).filter(|new| *new != old) else { continue };
            for (address, endpoint) in &old.endpoints {
                match new.endpoints.get(address) {
                    None => {
                        ended.insert(*address);
                        lost.extend(endpoint.serving.then_some(*address));
                    }
                    Some(now) if now.not_ready && !endpoint.not_ready => {
                        not_ready.insert(*address);
                    }
                    Some(now) if endpoint.serving && !now.serving => {
                        leaving.insert(*address);
                        leaving_mesh.extend(gets_datagrams(now).then_some(*address));
                    }
                    Some(_) => continue,
                }
                ipv6.extend(endpoint.ipv6.map(|own| (own, *address)));
            }
        }
        let stale = Stale { ended, lost, leaving, not_ready, ipv6, ..Stale::default() };
        let local = |all: &Named| -> Vec<Arc<ClusterNetwork>> {
            all.values().filter(|network| network.is_local()).cloned().collect()
        };
        let has_local_changes = local(before) != local(&named);
        Self { named, changed, has_local_changes, stale, leaving_mesh }
    }
}

/// `named` without the new tasks whose address may still have connections of an earlier task; `None` if
/// there is no such task. `unswept` are the addresses of ended tasks that no sweep has finished.
pub(crate) fn without_reused(
    before: &Named,
    named: &Named,
    unswept: &BTreeSet<Ipv4Addr>,
) -> Option<Named> {
    let mut vacated: Option<Named> = None;
    for (id, network) in named {
        let Some(old) = before.get(id).filter(|old| !Arc::ptr_eq(old, network)) else { continue };
        for (address, new) in network.endpoints.iter().filter(|(_, it)| it.task.is_some()) {
            let is_reused = match old.endpoints.get(address) {
                Some(old) => old.task.is_some() && old.task != new.task,
                None => unswept.contains(address),
            };
            if is_reused && let Some(it) = vacated.get_or_insert_with(|| named.clone()).get_mut(id)
            {
                Arc::make_mut(it).endpoints.remove(address);
            }
        }
    }
    vacated
}

fn gets_datagrams(endpoint: &Endpoint) -> bool {
    endpoint.ports.iter().any(|port| port.protocol == Protocol::Udp)
}

fn lacks(network: &ClusterNetwork, address: IpAddr) -> bool {
    if let (IpAddr::V6(address), Some(gateway)) = (address, network.ipv6_gateway) {
        return gateway.contains(address)
            && address != gateway.ip()
            && network.endpoints.values().all(|it| it.ipv6 != Some(address))
            && network.services.values().all(|it| it.virtual_ipv6 != Some(address));
    }
    let Some(address) = ipv6::original(address) else { return false };
    let is_virtual = || network.services.values().any(|one| one.virtual_ip == Some(address));
    network.subnet.contains(address)
        && address != network.gateway
        && !network.endpoints.contains_key(&address)
        && !is_virtual()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::tests::{add_service, add_task, network};

    const A: [u8; 4] = [10, 0, 1, 10];
    const B: [u8; 4] = [10, 0, 1, 11];
    const OUTSIDE: [u8; 4] = [198, 51, 100, 2];

    fn named(tasks: &[([u8; 4], bool)]) -> Named {
        let mut back = network("back", 1);
        add_service(&mut back, "web", Some([10, 0, 1, 2]), &[]);
        tasks.iter().for_each(|(address, serving)| add_task(&mut back, "web", *address, *serving));
        BTreeMap::from([(back.id.clone(), Arc::new(back))])
    }

    fn connection(protocol: u8, from: [u8; 4], to: [u8; 4], callee: [u8; 4]) -> Connection {
        let flow = |from: ([u8; 4], u16), to: ([u8; 4], u16)| Flow {
            from: (from.0.into(), from.1),
            to: (to.0.into(), to.1),
        };
        let call = flow((from, 1), (to, 2));
        let reply = flow((callee, 2), (from, 1));
        Connection::new(protocol, call, reply)
    }

    #[test]
    fn tasks_leave_before_they_end() {
        let both = named(&[(A, true), (B, true)]);
        let one = named(&[(A, true), (B, false)]);
        let fates = |scope: &Scope| {
            let virtual_ip = [10, 0, 1, 2];
            let calls =
                [(6, A, virtual_ip, B), (17, A, virtual_ip, B), (17, A, B, B), (6, OUTSIDE, A, A)];
            calls.map(|(protocol, from, to, callee)| {
                scope.stale.fate(&connection(protocol, from, to, callee))
            })
        };

        let left = Scope::between(&both, one.clone());
        let ended = Scope::between(&one, named(&[(A, true)]));

        assert!(!left.stale.is_empty() && !ended.stale.is_empty());
        assert_eq!(fates(&left), [Fate::Stays, Fate::Moves, Fate::Stays, Fate::Stays]);
        assert_eq!(fates(&ended), [Fate::Ends, Fate::Ends, Fate::Ends, Fate::Stays]);
        let of_b = [Filter::CalledBy(B.into()), Filter::AnsweredBy(B.into())];
        assert_eq!(left.stale.filters(5000, false), [Filter::Udp]);
        assert_eq!(ended.stale.filters(5000, false), of_b);
        assert_eq!(ended.stale.filters(50, false), [Filter::All]);
        assert_eq!(Scope::first(one.clone()).stale.filters(5000, false), [Filter::All]);
        let same = Scope::between(&one, one.clone());
        assert!(same.changed.is_empty() && same.stale.is_empty());
    }

    #[test]
    fn only_peers_that_sockets_cannot_show_cost_a_walk() {
        use Search::{Nowhere, Sockets, Table};
        let both = named(&[(A, true), (B, true)]);
        let one = named(&[(A, true), (B, false)]);
        let searches = |before: &Named, after: Named| {
            let stale = Scope::between(before, after).stale;
            assert_eq!(stale.search(None), Table);
            [(A, TCP), (A, UDP), (B, TCP), (B, UDP)]
                .map(|(address, protocol)| stale.search(Some(&[(address.into(), protocol)])))
        };

        assert_eq!(searches(&both, one.clone()), [Nowhere, Nowhere, Nowhere, Table]);
        assert_eq!(searches(&one, named(&[(A, true)])), [Nowhere, Nowhere, Sockets, Table]);
        assert_eq!(searches(&both, named(&[(A, true)])), [Nowhere, Nowhere, Table, Table]);
        assert_eq!(Scope::first(one).stale.search(Some(&[])), Table);
    }

    #[test]
    fn many_ended_tasks_cost_one_walk() {
        let tasks: Vec<_> = (10..20).map(|last| ([10, 0, 1, last], true)).collect();

        let stale = Scope::between(&named(&tasks), named(&[])).stale;

        assert_eq!(stale.filters(200_000, true), [Filter::All]);
    }

    #[test]
    fn a_task_that_got_a_stale_address_keeps_its_connections() {
        let none = named(&[]);
        let one = named(&[(A, true)]);
        let ended = Scope::between(&one, none.clone()).stale;
        for mut stale in [ended, Scope::first(none).stale] {
            let fate = |stale: &Stale| stale.fate(&connection(6, B, A, A));
            assert_eq!(fate(&stale), Fate::Ends);

            stale.update(&one);

            assert_eq!(fate(&stale), Fate::Stays);
        }
    }

    #[test]
    fn a_reused_address_is_vacated_until_it_is_swept() {
        let one = named(&[(A, true)]);
        let both = named(&[(A, true), (B, true)]);
        let mut replaced = both.clone();
        let back = Arc::make_mut(replaced.values_mut().next().unwrap());
        back.endpoints.get_mut(&B.into()).unwrap().task = Some("other".to_owned());
        let mut pending = Scope::between(&both, one.clone()).stale;
        let _sweeping = pending.begin_sweep();
        let none = BTreeSet::new();

        assert_eq!(without_reused(&both, &replaced, &none), Some(one.clone()));
        assert_eq!(without_reused(&one, &both, &pending.ended), Some(one.clone()));
        assert_eq!(without_reused(&one, &both, &none), None);
        assert_eq!(without_reused(&both, &one, &pending.ended), None);
    }

    #[test]
    fn a_first_look_ends_connections_with_addresses_that_nothing_has() {
        let scope = Scope::first(named(&[(A, true)]));
        let fate = |from, to| scope.stale.fate(&connection(6, from, to, to));

        assert_eq!(fate(A, B), Fate::Ends);
        for (from, to) in [(A, A), (OUTSIDE, A), (A, OUTSIDE), (B, A), (A, [10, 0, 1, 2])] {
            assert_eq!(fate(from, to), Fate::Stays, "{from:?} to {to:?}");
        }
    }
}
