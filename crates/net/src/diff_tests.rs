use std::collections::BTreeSet;

use super::*;
use crate::mac;
use crate::netlink::nft::{FoundChain, FoundRule, Hook};

fn lease() -> Lease {
    Lease { address: Some(Ipv4Addr::new(172, 29, 0, 2)), ..Lease::default() }
}

fn gateway() -> Ipv4Network {
    "172.29.0.1/16".parse().unwrap()
}

fn whole() -> Task {
    let address = Ipv4Addr::new(172, 29, 0, 2);
    let link = Link { index: 2, up: true, mac: Some(mac::of(address)), ..Link::default() };
    let port =
        Link { name: link_of("a"), master: 7, isolated: true, forwarding: true, ..link.clone() };
    Task {
        netns: true,
        loopback_up: true,
        link: Some(link),
        addresses: vec!["172.29.0.2/16".parse().unwrap()],
        gateway: Some(Ipv4Addr::new(172, 29, 0, 1)),
        port: Some(port),
        bridge: 7,
        elements: BTreeMap::new(),
    }
}

fn ops(seen: &Task) -> Vec<Op> {
    let lease = lease();
    let gateway = gateway();
    task(&DesiredTask { id: "a", lease: &lease, gateway, mtu: None, dropped: &[] }, seen)
}

#[test]
fn converged_host_needs_no_changes() {
    assert_eq!(ops(&whole()), []);
}

#[test]
fn a_pair_without_its_inside_is_made_again() {
    let seen = Task { link: None, ..whole() };

    let ops = ops(&seen);

    assert_eq!(ops.first(), Some(&Op::DeleteLink(link_of("a"))));
    assert!(ops.contains(&Op::CreatePair(mac::of(Ipv4Addr::new(172, 29, 0, 2)), None)), "{ops:?}");
}

#[test]
fn a_port_of_a_new_bridge_is_isolated_again() {
    let seen = Task { bridge: 8, ..whole() };

    let ops = ops(&seen);

    assert_eq!(ops.first(), Some(&Op::Enslave(link_of("a"))));
    let address = Ipv4Addr::new(172, 29, 0, 2);
    assert_eq!(
        ops[1..],
        [Op::Isolate(link_of("a")), Op::Pin(link_of("a"), address, mac::of(address))]
    );
}

#[test]
fn settings_of_a_running_task_are_its_own() {
    let seen = Task { gateway: None, ..whole() };

    assert_eq!(ops(&seen), [Op::DefaultRoute(Ipv4Addr::new(172, 29, 0, 1))]);
}

#[test]
fn a_port_taken_over_by_another_task_is_not_removed() {
    let port = crate::HostPort { target: 80, published: 8080, ..crate::HostPort::default() };
    let own = Lease { ports: vec![port], ..lease() };
    let other = Lease {
        address: Some(Ipv4Addr::new(172, 29, 0, 3)),
        ports: vec![port],
        ..Lease::default()
    };
    let seen =
        Task { elements: ruleset::elements(&other).into_iter().collect(), ..Task::default() };

    assert_eq!(gone("a", Some(&own), &seen, Ending::Delete), [Op::RemoveNetns]);
}

/// A host with all shared objects, and without tasks.
fn whole_host() -> ObservedHost {
    let bridge = Link { name: "swarm0".to_owned(), index: 7, up: true, ..Link::default() };
    let chain = |chain: &Chain| {
        let found = FoundChain {
            table: names::TABLE.to_owned(),
            name: chain.name.to_owned(),
            hook: Some((chain.hook as u32, chain.priority)),
            kind: chain.kind.to_owned(),
            drops: false,
        };
        let rules = ruleset::rules(chain.name, "swarm0", "172.29.0.0/16".parse().unwrap());
        (found, rules.iter().map(Rule::comment).collect())
    };
    let set = |(name, value): (String, &str)| (name, Some(value.to_owned()));
    ObservedHost {
        bridge: Some(bridge),
        ports: Vec::new(),
        other_bridges: false,
        addresses: vec![gateway()],
        neighbours: BTreeSet::new(),
        forwardings: BTreeSet::new(),
        settings: settings("swarm0").map(set).into(),
        chains: ruleset::CHAINS.iter().map(chain).collect(),
        elements: Some(Vec::new()),
        iptables: None,
    }
}

fn changes(seen: &ObservedHost) -> Vec<Change> {
    let subnet = "172.29.0.0/16".parse().unwrap();
    let leases = BTreeMap::new();
    let desired = DesiredHost { bridge: "swarm0", subnet, gateway: gateway(), leases: &leases };
    match host(&desired, seen).pop() {
        None => Vec::new(),
        Some(Op::Tables(changes)) => changes,
        Some(other) => panic!("{other:?}"),
    }
}

#[test]
fn a_chain_of_another_version_is_replaced_with_the_whole_table() {
    assert_eq!(changes(&whole_host()), []);
    let edits: [fn(&mut FoundChain); 4] = [
        |chain| chain.hook = chain.hook.map(|(hook, priority)| (hook, priority + 1)),
        |chain| "route".clone_into(&mut chain.kind),
        |chain| chain.drops = true,
        |chain| "old".clone_into(&mut chain.name),
    ];
    for edit in edits {
        let mut seen = whole_host();
        edit(&mut seen.chains[1].0);

        let changes = changes(&seen);

        assert_eq!(changes[..2], [Change::AddTable, Change::DeleteTable], "{:?}", seen.chains[1]);
        let made = changes.iter().filter(|change| matches!(change, Change::AddChain(_)));
        assert_eq!(made.count(), ruleset::CHAINS.len());
    }
}

#[test]
fn the_rules_among_those_of_iptables_are_written_once_and_stay_last() {
    let chain = FoundChain {
        table: "filter".to_owned(),
        name: "FORWARD".to_owned(),
        hook: Some((Hook::Forward as u32, 0)),
        kind: "filter".to_owned(),
        drops: true,
    };
    let own = ruleset::guest_rules(&["swarm0", "sw-ing"]);
    let own: Vec<String> = own.iter().map(Rule::comment).collect();
    let operator = || vec!["operator".to_owned()];
    let with = |comments: Vec<String>| {
        let rule = |(handle, comment)| FoundRule { handle, comment, drops_all: false, jump: None };
        let rules = (1..).zip(comments).map(rule).collect();
        changes(&ObservedHost { iptables: Some((chain.clone(), rules)), ..whole_host() })
    };
    let count = |changes: &[Change]| {
        let is = |admits: bool| {
            let is = move |change: &&Change| matches!(change, Change::Admit(..)) == admits;
            changes.iter().filter(is).count()
        };
        (is(false), is(true))
    };

    assert_eq!(with([operator(), own.clone()].concat()), []);
    assert_eq!(count(&with(operator())), (0, 4));
    assert_eq!(count(&with([own.clone(), operator()].concat())), (4, 4));
    assert_eq!(count(&with([own.clone(), own].concat())), (8, 4));
}
