//! Virtual addresses of services, in the namespace of one task.
//!
//! DNAT happens in the task's own namespace. So there is no extra hop, the callee sees the caller's
//! address, and a task can reach itself. Established connections keep their backend when the rules
//! change.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use crate::balance;
use crate::cluster::ClusterNetwork;
use crate::names::digest;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};

const TABLE: &str = "swarm-vip";

/// The table of a task on these networks.
pub(crate) fn table(task: &str, networks: &[Arc<ClusterNetwork>]) -> Table {
    let networks = networks.iter().filter(|network| !network.ingress);
    let services: BTreeMap<_, _> = networks.flat_map(|network| backends(task, network)).collect();
    let (idle, busy): (Vec<_>, Vec<_>) =
        services.into_iter().partition(|(_, backends): &(_, Vec<IpAddr>)| backends.is_empty());
    let mut refuse = Vec::new();
    let mut leads = Vec::new();
    for (version, is_ipv6) in [(Expr::Ipv4, false), (Expr::Ipv6, true)] {
        let of = |all: &[(IpAddr, Vec<IpAddr>)]| -> Vec<IpAddr> {
            all.iter().map(|(address, _)| *address).filter(|it| it.is_ipv6() == is_ipv6).collect()
        };
        let idle = of(&idle);
        let busy = of(&busy);
        if !idle.is_empty() {
            refuse.push(Rule(vec![Expr::New, version.clone(), Expr::ToOneOf(idle), Expr::Reject]));
        }
        if !busy.is_empty() {
            let chains = busy.into_iter().map(|address| (address, chain_of(address))).collect();
            leads.push(Rule(vec![version, Expr::ByDestination(chains)]));
        }
    }
    let mut chains = Vec::new();
    for (hook, word) in [(Hook::Prerouting, "prerouting"), (Hook::Output, "output")] {
        if !refuse.is_empty() {
            let name = format!("refuse-{word}");
            chains.push(RuleChain::base(&name, "filter", hook, -150, refuse.clone()));
        }
        if !leads.is_empty() {
            chains.push(RuleChain::base(word, "nat", hook, -100, leads.clone()));
        }
    }
    chains.extend(busy.into_iter().map(|(address, backends)| RuleChain {
        name: chain_of(address),
        hook: None,
        rules: round(task, address, backends),
    }));
    Table { family: Family::Inet, name: TABLE, chains }
}

/// `nft` cannot parse a colon in a name.
fn chain_of(address: IpAddr) -> String {
    address.to_string().replace(':', "-")
}

/// The table of a namespace without cluster networks.
pub(crate) fn none() -> Table {
    Table { family: Family::Inet, name: TABLE, chains: Vec::new() }
}

/// A table with every kind of rule that [`table`] makes.
pub(crate) fn sample() -> Table {
    let address = Ipv4Addr::new(10, 0, 0, 1);
    let balance = vec![Rule(vec![Expr::balance("output", vec![address.into()])])];
    let refuse = vec![Rule(vec![Expr::New, Expr::ToOneOf(vec![address.into()]), Expr::Reject])];
    let chains = vec![
        RuleChain::base("output", "nat", Hook::Output, -100, balance),
        RuleChain::base("refuse-output", "filter", Hook::Output, -150, refuse),
    ];
    Table { family: Family::Inet, name: TABLE, chains }
}

/// Each virtual address of a network, with the addresses to which it leads from `task`.
fn backends(task: &str, network: &ClusterNetwork) -> Vec<(IpAddr, Vec<IpAddr>)> {
    let mut backends = network.backends(task);
    let mut all = Vec::new();
    for (id, service) in &network.services {
        let tasks = backends.remove(id.as_str()).unwrap_or_default();
        for address in service.virtual_ips() {
            let tasks = tasks.iter().flat_map(|(key, endpoint)| endpoint.addresses(*key));
            all.push((address, tasks.filter(|it| it.is_ipv6() == address.is_ipv6()).collect()));
        }
    }
    // The proxy reloads its routes later than its connections are closed, and would open them again.
    if network.is_proxy() && network.proxies().any(|(_, it)| it.task.as_deref() == Some(task)) {
        let not_ready = network.endpoints.iter().filter(|(_, it)| it.not_ready);
        all.extend(not_ready.map(|(address, _)| (IpAddr::V4(*address), Vec::new())));
    }
    all
}

/// The order of the backends differs between tasks. Otherwise the first connection of every task
/// would go to the same backend.
fn round(task: &str, address: IpAddr, mut backends: Vec<IpAddr>) -> Vec<Rule> {
    let seed = match address {
        IpAddr::V4(address) => digest(&[task.as_bytes(), &address.octets()].concat()),
        IpAddr::V6(address) => digest(&[task.as_bytes(), &address.octets()].concat()),
    };
    let first = seed % u64::try_from(backends.len()).unwrap_or(1);
    backends.rotate_left(usize::try_from(first).unwrap_or_default());
    balance::rules(&chain_of(address), &backends)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{DataPath, Endpoint, NetworkService};

    fn network(serving: [bool; 2]) -> Arc<ClusterNetwork> {
        let endpoint = |serving| Endpoint {
            node_addr: Ipv4Addr::new(192, 0, 2, 1),
            other_node_addrs: Vec::new(),
            ipv6: None,
            mac: None,
            task: Some("t".to_owned()),
            service: Some("web".to_owned()),
            names: Vec::new(),
            serving,
            running: true,
            awaits_health: false,
            not_ready: false,
            speaks_tls: false,
            stack: String::new(),
            ports: Vec::new(),
        };
        let at = |last| Ipv4Addr::new(10, 0, 1, last);
        let service = NetworkService {
            name: "web".to_owned(),
            virtual_ip: Some(at(2)),
            virtual_ipv6: None,
            aliases: Vec::new(),
            stack: String::new(),
        };
        Arc::new(ClusterNetwork {
            id: "n".to_owned(),
            name: "back".to_owned(),
            vni: 70_000,
            subnet: "10.0.1.0/24".parse().unwrap(),
            gateway: at(1),
            mtu: 1450,
            internal: false,
            macvlan: None,
            encrypted: false,
            ingress: false,
            ipv6: false,
            ipv6_gateway: None,
            data_path: DataPath::default(),
            own_address: None,
            endpoints: BTreeMap::from([
                (at(3), endpoint(serving[0])),
                (at(4), endpoint(serving[1])),
            ]),
            services: BTreeMap::from([("web".to_owned(), service)]),
        })
    }

    /// The first rule for a backend.
    fn rule(table: &Table) -> &Rule {
        &table.chains.last().unwrap().rules[0]
    }

    #[test]
    fn only_serving_tasks_are_in_the_round() {
        let table = table("a", &[network([true, false])]);

        assert_eq!(*rule(&table), Rule(vec![Expr::TranslateTo([10, 0, 1, 3].into())]));
    }

    #[test]
    fn task_that_awaits_health_is_reached_by_itself_and_as_the_last_resort() {
        for (caller, other_serves, runs, expected) in [
            ("new", true, true, Some(4)),
            ("new", false, false, Some(4)),
            ("peer", true, true, Some(3)),
            ("peer", false, true, Some(4)),
            ("peer", false, false, None),
        ] {
            let mut network = ClusterNetwork::clone(&network([other_serves, false]));
            let new = network.endpoints.get_mut(&Ipv4Addr::new(10, 0, 1, 4)).unwrap();
            new.task = Some("new".to_owned());
            new.awaits_health = true;
            new.running = runs;

            let backends = network.backends(caller).remove("web").unwrap_or_default();

            let found = Vec::from_iter(backends.iter().map(|(address, _)| address.octets()[3]));
            assert_eq!(found, Vec::from_iter(expected), "{caller} {other_serves} {runs}");
        }
    }

    #[test]
    fn a_service_without_a_serving_task_refuses() {
        let table = table("a", &[network([false, false])]);

        let refuses = |chain: &RuleChain| chain.rules[0].0.last() == Some(&Expr::Reject);
        assert!(table.chains.len() == 2 && table.chains.iter().all(refuses), "{table:?}");
    }

    #[test]
    fn tasks_begin_their_rounds_at_different_places() {
        let first = |task: &str| rule(&table(task, &[network([true, true])])).clone();
        let starts: std::collections::HashSet<_> =
            (0..20).map(|task| first(&task.to_string())).collect();

        assert_eq!(starts.len(), 2);
    }
}
