//! The routing mesh with IPVS: a virtual service in the ingress namespace for each published port.
//!
//! A leaving task gets the weight 0 and keeps its connections until it has ended. With UDP, a
//! client that keeps sending would stay with this task forever, so the task is removed from the
//! service shortly after.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use swarm_types::spec::service::Protocol;

use super::{Backend, INNER, Mesh, number};
use crate::netlink::conntrack::{Connection, TCP};
use crate::netlink::ipvs::{Change, Destinations, Ipvs, connections};
use crate::netlink::nft::expr::Port;
use crate::sysctl;

/// Timeout of idle TCP connections, the same as that of conntrack. It is longer than the interval
/// of TCP keepalives.
const TCP_TIMEOUT: u32 = 5 * 24 * 60 * 60;

/// Settings of the namespace.
const SETTINGS: [(&str, &str); 3] = [
    // IPVS has its own table of connections and does not need conntrack.
    ("net/ipv4/vs/conntrack", "0"),
    // Replies leave through the host, whatever their destination.
    ("net/ipv4/vs/snat_reroute", "0"),
    // The connection ends with the next packet to a removed task.
    ("net/ipv4/vs/expire_nodest_conn", "1"),
];

/// Whether this kernel has IPVS, with the scheduler of our services, which is a module of its own.
pub(super) fn is_available() -> bool {
    let port = (number(Protocol::Tcp), 1);
    let tried = [Change::AddService(port), Change::DeleteService(port)];
    Ipvs::open(INNER).and_then(|mut ipvs| ipvs.apply(&tried)).is_ok()
}

/// Applies the desired virtual services in the calling thread's namespace. Returns the connections to
/// tasks that are gone: IPVS forgets them.
pub(super) fn sync(mesh: &Mesh) -> io::Result<Vec<Connection>> {
    let mut ipvs = Ipvs::open(INNER)?;
    let found = ipvs.services()?;
    if found.is_empty() {
        SETTINGS.iter().try_for_each(|(name, value)| sysctl::write(name, value))?;
        ipvs.set_tcp_timeout(TCP_TIMEOUT)?;
    }
    let changes = diff(&mesh.behind_ingress(), &found);
    let mut ended = Vec::new();
    if may_strand_clients(&changes, &found, |port| ipvs.active(port))? {
        ended = connections()?;
    }
    ended.retain(|connection| {
        let tasks = mesh.ports.get(&(connection.protocol, connection.call.to.1));
        let is_task = |task: &Backend| task.address == connection.reply.from.0;
        !tasks.is_some_and(|tasks| tasks.iter().any(is_task))
    });
    ipvs.apply(&changes)?;
    Ok(ended)
}

/// Whether `changes` remove a task that may have TCP clients. A task that left and then closed its
/// connections has none. `active` counts the open connections to each task of a port.
fn may_strand_clients(
    changes: &[Change],
    found: &BTreeMap<Port, Destinations>,
    mut active: impl FnMut(Port) -> io::Result<BTreeMap<Ipv4Addr, u32>>,
) -> io::Result<bool> {
    let mut removed = BTreeMap::<Port, Vec<&Ipv4Addr>>::new();
    for change in changes {
        match change {
            Change::DeleteDestination(port, task) => removed.entry(*port).or_default().push(task),
            Change::DeleteService(port) => {
                removed.entry(*port).or_default().extend(found[port].keys())
            }
            _ => {}
        }
    }
    for (port, tasks) in removed.into_iter().filter(|((protocol, _), _)| *protocol == TCP) {
        let weights = &found[&port];
        let active = active(port)?;
        if tasks.into_iter().any(|task| weights[task] > 0 || active.get(task) != Some(&0)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Ends the datagram flows to leaving tasks, so that the next datagram reaches a serving task.
pub(super) fn move_datagrams() -> io::Result<()> {
    let mut ipvs = Ipvs::open(INNER)?;
    let services = ipvs.services()?;
    let services = services.iter().filter(|((protocol, _), _)| *protocol == number(Protocol::Udp));
    let leaving = services.flat_map(|(port, tasks)| {
        let leaving = tasks.iter().filter(|(_, weight)| **weight == 0);
        leaving.map(move |(task, _)| Change::DeleteDestination(*port, *task))
    });
    ipvs.apply(&leaving.collect::<Vec<_>>())
}

/// Compares the virtual services with the published ports, and returns the changes.
fn diff(ports: &BTreeMap<Port, Vec<Backend>>, found: &BTreeMap<Port, Destinations>) -> Vec<Change> {
    let mut changes = Vec::new();
    for (port, tasks) in ports {
        let known = found.get(port);
        if known.is_none() && tasks.iter().any(|task| task.serving) {
            changes.push(Change::AddService(*port));
        }
        for task in tasks {
            let weight = known.and_then(|known| known.get(&task.address)).copied();
            match (task.serving, weight) {
                (true, None) => changes.push(Change::AddDestination(*port, task.address)),
                (true, Some(0)) => changes.push(Change::SetWeight(*port, task.address, 1)),
                (false, Some(1..)) => changes.push(Change::SetWeight(*port, task.address, 0)),
                _ => {}
            }
        }
        let is_listed = |address: &Ipv4Addr| tasks.iter().any(|task| task.address == *address);
        let ended = known.into_iter().flat_map(BTreeMap::keys).filter(|it| !is_listed(it));
        changes.extend(ended.map(|task| Change::DeleteDestination(*port, *task)));
    }
    let surplus = found.keys().filter(|port| !ports.contains_key(port));
    changes.extend(surplus.map(|port| Change::DeleteService(*port)));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: Port = (6, 8080);
    const ONE: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 1);
    const TWO: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 2);

    fn changes(tasks: &[(Ipv4Addr, bool)], found: &[(Ipv4Addr, u32)]) -> Vec<Change> {
        let task = |(address, serving): &(Ipv4Addr, bool)| Backend {
            address: *address,
            local: None,
            serving: *serving,
        };
        let ports = (!tasks.is_empty()).then(|| (PORT, tasks.iter().map(task).collect()));
        let found = (!found.is_empty()).then(|| (PORT, found.iter().copied().collect()));
        diff(&ports.into_iter().collect(), &found.into_iter().collect())
    }

    #[test]
    fn connections_are_read_only_for_a_task_that_served_or_left_some_open() {
        let is_read = |change, weight, open| {
            let found = BTreeMap::from([(PORT, Destinations::from([(ONE, weight), (TWO, 1)]))]);
            may_strand_clients(&[change], &found, |_| Ok([(ONE, open), (TWO, 9)].into())).unwrap()
        };
        let end = Change::DeleteDestination(PORT, ONE);

        assert!(!is_read(end, 0, 0) && !is_read(Change::SetWeight(PORT, ONE, 0), 1, 1));
        assert!(is_read(end, 1, 0) && is_read(end, 0, 1));
        assert!(is_read(Change::DeleteService(PORT), 0, 0));
    }

    #[test]
    fn a_task_leaves_by_weight_and_is_removed_after_its_end() {
        let both = [(ONE, true), (TWO, true)];
        let add = [ONE, TWO].map(|task| Change::AddDestination(PORT, task));
        assert_eq!(changes(&both, &[]), [&[Change::AddService(PORT)], &add[..]].concat());
        assert_eq!(changes(&both, &[(ONE, 1), (TWO, 1)]), []);

        let leaving = [(ONE, false), (TWO, true)];
        let weight = |weight| [Change::SetWeight(PORT, ONE, weight)];
        assert_eq!(changes(&leaving, &[(ONE, 1), (TWO, 1)]), weight(0));
        assert_eq!(changes(&leaving, &[(ONE, 0), (TWO, 1)]), []);
        assert_eq!(changes(&both, &[(ONE, 0), (TWO, 1)]), weight(1));

        let ended = changes(&both[1..], &[(ONE, 0), (TWO, 1)]);
        assert_eq!(ended, [Change::DeleteDestination(PORT, ONE)]);
        assert_eq!(changes(&[], &[(TWO, 1)]), [Change::DeleteService(PORT)]);
    }
}
