use swarm_client::node_check::{HostFinding, NodePath, Silent};
use swarm_types::fault::HostFault;
use swarm_types::problem::{ProblemKind, Severity};
use swarm_types::spec::node::NodeRole;

use super::*;
use crate::view::fixture;

/// Three nodes without faults. Their addresses are 192.0.2.1 to 192.0.2.3.
fn healthy() -> Facts {
    let node = |number: u64| {
        let name = format!("n{number}");
        let mut node = fixture::node(&name, number);
        node.status.addr = format!("192.0.2.{number}");
        node.role = NodeRole::Worker;
        let others = (1..=3).filter(|other| *other != number);
        let mut check = NodeCheck::default();
        check.found.paths = others.map(|other| path(other, true, true)).collect();
        NodeFacts { name, node: Some(node), check: Ok(check) }
    };
    Facts { nodes: (1..=3).map(node).collect(), ..Facts::default() }
}

fn path(to: u64, answers: bool, takes_large: bool) -> NodePath {
    NodePath { node: format!("192.0.2.{to}"), port: 4789, answers, takes_large }
}

fn check(facts: &mut Facts, node: usize) -> &mut NodeCheck {
    facts.nodes[node].check.as_mut().unwrap()
}

fn silent(address: &str) -> Silent {
    Silent { address: address.to_owned(), why: "no answer".to_owned(), is_refused: false }
}

/// Sets the way in both directions.
fn set_way(facts: &mut Facts, [a, b]: [u64; 2], answers: bool, takes_large: bool) {
    for (from, to) in [(a, b), (b, a)] {
        let from = usize::try_from(from - 1).unwrap();
        let paths = &mut check(facts, from).found.paths;
        let node = format!("192.0.2.{to}");
        paths.retain(|path| path.node != node);
        paths.push(path(to, answers, takes_large));
    }
}

#[test]
fn each_fault_has_one_finding_with_fix() {
    type Break = fn(&mut Facts);
    let cases: [(Break, &str, &str, &str); 10] = [
        (|it| it.nodes[0].check = Err("it broke".into()), "fault n1", "it broke", "journalctl"),
        (
            |it| check(it, 1).clock_ahead_ms = -90_500,
            "fault n2",
            "its clock is 1m30s behind that of the other nodes",
            "timedatectl set-ntp true",
        ),
        (
            // Only this host's clock is wrong.
            |it| (1..3).for_each(|other| check(it, other).clock_ahead_ms = 5000),
            "fault n1",
            "its clock is 5s behind",
            "timedatectl set-ntp true",
        ),
        (
            |it| {
                let what = "runc 0.9: too old".to_owned();
                let fix = "install runc 1.0".to_owned();
                check(it, 2).found.findings = vec![HostFinding { what, fix }];
            },
            "fault n3",
            "runc 0.9: too old",
            "install runc 1.0",
        ),
        (
            // A node that does not answer gets one finding, and no second finding for its manager.
            |it| {
                let [leader, lost] = [0, 2].map(|index| it.nodes[index].node.as_ref().unwrap().id);
                it.managers.leader = Some(leader);
                it.managers.addrs = [(lost, "192.0.2.3:2377".to_owned())].into();
                it.nodes[2].node.as_mut().unwrap().role = NodeRole::Manager;
                it.nodes[2].check = Err("it does not answer in time".into());
                check(it, 0).found.silent_managers = vec![silent("192.0.2.3:2377")];
            },
            "fault n3",
            "the node did not check itself: it does not answer in time",
            "systemctl start swarm",
        ),
        (
            |it| check(it, 1).found.silent_managers = vec![silent("192.0.2.1:2377")],
            "fault n2",
            "no connection to the manager at 192.0.2.1:2377",
            "ufw allow proto tcp from ADDRESS to any port 2377",
        ),
        (
            |it| check(it, 1).found.silent_name_servers = vec![silent("192.0.2.53")],
            "warning n2",
            "the name server 192.0.2.53",
            "/etc/resolv.conf",
        ),
        (
            |it| set_way(it, [1, 2], false, false),
            "fault n1",
            "do not reach those on n2: no answer over 4789/udp",
            "ufw allow proto udp from ADDRESS to any port 4789",
        ),
        (
            // The finding names n3, which is part of both broken paths.
            |it| {
                set_way(it, [1, 3], false, false);
                set_way(it, [2, 3], false, false);
            },
            "fault n3",
            "those on n1, n2",
            "4789/udp",
        ),
        (
            |it| set_way(it, [1, 2], true, false),
            "fault n1",
            "large packets to containers on n2 are lost",
            "ip link set dev LINK mtu",
        ),
    ];
    assert_eq!(findings(&healthy()), []);
    for (break_it, whose, problem, fix) in cases {
        let mut facts = healthy();
        break_it(&mut facts);

        let found = findings(&facts);

        let [one] = found.as_slice() else { panic!("{problem}: {found:?}") };
        let severity = if one.is_fault { "fault" } else { "warning" };
        assert_eq!(format!("{severity} {}", one.nodes.join(", ")), whose, "{one:?}");
        assert!(one.problem.contains(problem) && one.fix.contains(fix), "{one:?}");
    }
}

fn node(facts: &mut Facts, index: usize) -> &mut Node {
    facts.nodes[index].node.as_mut().unwrap()
}

#[test]
fn checks_do_not_repeat_what_the_managers_list() {
    let mut facts = healthy();
    let closed = HostFault::FirewallDrops { chain: "forward".into(), remedy: "".into() };
    let what = closed.to_string();
    node(&mut facts, 0).description.warnings = vec![closed];
    let fix = String::new();
    check(&mut facts, 0).found.findings = vec![HostFinding { what, fix }];
    set_way(&mut facts, [1, 2], false, false);
    facts.nodes[1].check = Err("it is down".into());
    let down = Problem {
        key: "node/2".to_owned(),
        kind: ProblemKind::NodeDown,
        severity: Severity::Fault,
        object: "n2".to_owned(),
        node: Some(node(&mut facts, 1).id),
        stack: String::new(),
        since: None,
        text: "node n2 is down".to_owned(),
        advice: "".into(),
        cause: None,
        fault: None,
    };
    assert_eq!(findings(&facts).len(), 1);

    facts.problems.push(down);

    assert_eq!(findings(&facts), []);
}

#[test]
fn last_resort_is_advised_only_if_most_managers_accept_no_connection() {
    for (silent_count, is_advised) in [(0, false), (1, false), (2, true)] {
        let mut facts = healthy();
        for index in 0..3 {
            let id = node(&mut facts, index).id;
            let addr = format!("192.0.2.{}:2377", index + 1);
            if index >= 3 - silent_count {
                check(&mut facts, 0).found.silent_managers.push(silent(&addr));
            }
            facts.managers.addrs.insert(id, addr);
        }
        (1..3).for_each(|index| facts.nodes[index].check = Err("no answer".into()));

        let found = findings(&facts);

        assert_eq!(found[0].fix.contains("--force-new-cluster"), is_advised, "{found:?}");
        for remedy in found[0].fix.remedies() {
            let is_forced = remedy.action.contains("--force-new-cluster");
            assert_eq!(remedy.loss != Loss::Nothing, is_forced, "{remedy:?}");
        }
    }
}

#[test]
fn a_path_to_a_former_node_is_no_finding() {
    let mut facts = healthy();
    check(&mut facts, 0).found.paths.push(path(9, false, false));

    assert_eq!(findings(&facts), []);

    // A worker cannot know whether that node exists.
    facts.nodes.truncate(1);
    facts.nodes[0].node = None;
    assert!(findings(&facts)[0].fix.starts_with("run `swarm doctor` on a manager"));
}

#[test]
fn problem_of_several_nodes_is_reported_once() {
    let mut facts = healthy();
    for node in 0..3 {
        check(&mut facts, node).found.silent_name_servers = vec![silent("192.0.2.53")];
    }

    let found = findings(&facts);

    assert_eq!(found.len(), 1);
    assert_eq!(found[0].nodes, ["n1", "n2", "n3"]);
}

#[test]
fn faults_come_before_warnings() {
    let mut facts = healthy();
    check(&mut facts, 0).found.silent_name_servers = vec![silent("192.0.2.53")];
    check(&mut facts, 2).clock_ahead_ms = 5000;

    let faults: Vec<bool> = findings(&facts).iter().map(|finding| finding.is_fault).collect();

    assert_eq!(faults, [true, false]);
}

#[test]
fn clear_text_is_a_warning_only_between_hosts_with_a_public_address() {
    for (addresses, has_clear_text, expected) in [
        (vec!["192.0.2.1", "10.0.0.2", "203.0.113.3"], true, vec!["n1", "n3"]),
        (vec!["192.0.2.1", "192.0.2.2"], false, vec![]),
        (vec!["192.0.2.1"], true, vec![]),
        (vec!["192.0.2.1", "192.0.2.1"], true, vec![]),
        (vec!["10.0.0.1", "100.64.0.2", "198.18.0.3"], true, vec![]),
    ] {
        let mut facts = Facts { has_clear_text, ..healthy() };
        facts.nodes.truncate(addresses.len());
        for (node, address) in facts.nodes.iter_mut().zip(&addresses) {
            node.node.as_mut().unwrap().status.addr = (*address).to_owned();
        }

        let found = findings(&facts);

        assert!(found.iter().all(|it| !it.is_fault), "{found:?}");
        let named: Vec<String> = found.into_iter().flat_map(|it| it.nodes).collect();
        assert_eq!(named, expected, "{addresses:?}");
    }
}

#[test]
fn outdated_program_is_one_warning_for_all_its_nodes() {
    let mut facts = healthy();
    for node in [0, 2] {
        let finding = HostFinding { what: "Traefik is old".to_owned(), fix: "update".to_owned() };
        facts.nodes[node].check.as_mut().unwrap().found.warnings.push(finding);
    }

    let found = findings(&facts);

    assert_eq!(found.len(), 1);
    assert!(!found[0].is_fault);
    assert_eq!(found[0].nodes, ["n1", "n3"]);
}
