use swarm_client::node_check::{Disk, HostFinding, NodePath, Silent};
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
    Silent { address: address.to_owned(), why: "no answer".to_owned() }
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
    let cases: [(Break, &str, &str, &str); 18] = [
        (
            |it| it.nodes[1].node.as_mut().unwrap().status.state = NodeState::Down,
            "fault n2",
            "the node is down",
            "journalctl",
        ),
        (
            |it| {
                let warning = "a firewall drops packets; open it: nft insert rule".to_owned();
                it.nodes[0].node.as_mut().unwrap().description.warnings = vec![warning];
                // The node finds the same.
                let (what, fix) = ("a firewall drops packets".to_owned(), String::new());
                check(it, 0).found.findings = vec![HostFinding { what, fix }];
            },
            "fault n1",
            "a firewall drops packets",
            "open it: nft insert rule",
        ),
        (
            |it| it.managers.behind = [it.nodes[2].node.as_ref().unwrap().id].into(),
            "fault n3",
            "network changes",
            "journalctl",
        ),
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
                let (what, fix) = ("runc 0.9: too old".to_owned(), "install runc 1.0".to_owned());
                check(it, 2).found.findings = vec![HostFinding { what, fix }];
            },
            "fault n3",
            "runc 0.9: too old",
            "install runc 1.0",
        ),
        (
            |it| {
                it.managers.leader = Some(it.nodes[0].node.as_ref().unwrap().id);
                let node = it.nodes[2].node.as_mut().unwrap();
                node.role = NodeRole::Manager;
                it.managers.addrs = [(node.id, "192.0.2.3:2378".to_owned())].into();
            },
            "fault n3",
            "do not reach its manager",
            "open 2378/tcp",
        ),
        (
            |it| {
                let manager = it.nodes[0].node.as_ref().unwrap().id;
                it.managers.addrs = [(manager, "192.0.2.1:2377".to_owned())].into();
            },
            "fault n1",
            "no manager leads",
            "overloaded CPU",
        ),
        (
            // A node that does not answer gets one finding, and no second finding for its manager.
            |it| {
                let [leader, lost] = [0, 2].map(|index| it.nodes[index].node.as_ref().unwrap().id);
                it.managers.leader = Some(leader);
                it.managers.addrs = [(lost, "192.0.2.3:2377".to_owned())].into();
                it.nodes[2].node.as_mut().unwrap().role = NodeRole::Manager;
                it.nodes[2].check = Err("node n3: it does not answer in time".into());
                check(it, 0).found.silent_managers = vec![silent("192.0.2.3:2377")];
            },
            "fault n3",
            "the node did not check itself: it does not answer in time",
            "systemctl start swarm",
        ),
        (
            // The node reports a full disk itself.
            |it| {
                let dir = "/var/lib/swarm".to_owned();
                let warning =
                    format!("the disk is full: less than 512 MiB are free in {dir}; remove images");
                it.nodes[1].node.as_mut().unwrap().description.warnings = vec![warning];
                let disk = Disk { dir, free_bytes: 1000, percent_used: 100 };
                check(it, 1).found.disks = vec![disk];
            },
            "fault n2",
            "the disk is full",
            "remove images",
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
            |it| {
                let dir = "/var/lib/swarm".to_owned();
                let disk = Disk { dir, free_bytes: 5_000_000_000, percent_used: 93 };
                check(it, 1).found.disks = vec![disk];
            },
            "warning n2",
            "93 % full, 5GB are free",
            "swarm image prune",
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
        (
            // Paths to a node that is down are not reported as broken.
            |it| {
                set_way(it, [1, 2], false, false);
                set_way(it, [2, 3], false, false);
                it.nodes[1].node.as_mut().unwrap().status.state = NodeState::Down;
                it.nodes[1].check = Err("it is down".into());
            },
            "fault n2",
            "the node is down",
            "systemctl start swarm",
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
fn removal_advice_fits_the_lost_node() {
    type Change = fn(&mut Facts);
    let cases: [(Change, &str); 7] = [
        (|_| {}, ": `swarm node rm n2`"),
        (|it| node(it, 1).role = NodeRole::Manager, "`swarm node demote n2 && swarm node rm n2`"),
        (|it| node(it, 1).status.state = NodeState::Disconnected, "`swarm node rm --force n2`"),
        (|it| node(it, 2).description.hostname = "n2".to_owned(), "`swarm node rm ID`"),
        (
            |it| {
                it.volumes = crate::view::volumes::tests::cluster().volumes;
                it.volumes[0].node = Some(node(it, 1).id);
            },
            "volumes pg: `swarm node rm --force n2`",
        ),
        (|it| it.managers.leader = None, "on it"),
        (|it| node(it, 1).status.state = NodeState::Ready, "on it"),
    ];
    for (change, end) in cases {
        let mut facts = healthy();
        facts.managers.leader = Some(node(&mut facts, 0).id);
        facts.nodes[1].check = Err("no answer".into());
        let lost = node(&mut facts, 1);
        (lost.status.state, lost.spec.role) = (NodeState::Down, NodeRole::Worker);
        let end = end.replace("ID", lost.id.as_str());
        change(&mut facts);

        let found = findings(&facts);

        assert!(found[0].fix.ends_with(&end), "{end}: {found:?}");
    }
}

#[test]
fn last_resort_is_advised_only_if_most_managers_accept_no_connection() {
    for (silent_count, is_advised) in [(0, false), (1, false), (2, true)] {
        let mut facts = healthy();
        for index in 0..3 {
            let (id, addr) = (node(&mut facts, index).id, format!("192.0.2.{}:2377", index + 1));
            if index >= 3 - silent_count {
                check(&mut facts, 0).found.silent_managers.push(silent(&addr));
            }
            facts.managers.addrs.insert(id, addr);
        }
        (1..3).for_each(|index| facts.nodes[index].check = Err("no answer".into()));

        let found = findings(&facts);

        assert!(found[0].problem.starts_with("no manager leads"), "{found:?}");
        assert_eq!(found[0].fix.contains("--force-new-cluster"), is_advised, "{found:?}");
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
fn volume_problem_is_a_fault_only_while_a_service_mounts_the_volume() {
    let mut facts = healthy();
    facts.volumes = crate::view::volumes::tests::cluster().volumes;
    facts.volumes[0].problem = "volume pg is on w1, which is down: start w1 again".to_owned();

    let found = findings(&facts);

    assert_eq!((found.len(), found[0].is_fault), (1, true));
    assert_eq!(found[0].problem, "volume pg is on w1, which is down (services: db)");
    assert_eq!(found[0].fix, "start w1 again");
    facts.volumes[0].services.clear();
    assert_eq!(findings(&facts), []);
}

#[test]
fn failed_backup_is_a_fault_and_missing_backup_a_warning() {
    let mut facts = healthy();
    facts.volumes = crate::view::volumes::tests::cluster().volumes;
    let fault = "the backup of volume pg failed 2 hours ago: Fatal: wrong password; exit code 12";
    (facts.volumes[0].faults, facts.volumes[0].lacks_backup) = (vec![fault.to_owned()], true);

    let found = findings(&facts);

    let found: Vec<_> = found.iter().map(|it| (it.is_fault, it.problem.as_str())).collect();
    assert_eq!(found, [(true, fault), (false, "these volumes have no backup: pg")]);
}

#[test]
fn stale_copy_is_a_warning() {
    let (mut facts, cluster) = (healthy(), crate::view::volumes::tests::cluster());
    for (facts, node) in facts.nodes.iter_mut().zip(cluster.nodes) {
        facts.node.as_mut().unwrap().volumes = node.volumes;
    }
    facts.volumes = cluster.volumes;

    let found = findings(&facts);

    assert_eq!((found.len(), found[0].is_fault), (1, false));
    assert!(found[0].fix.contains("swarm volume rm --node n3 pg"), "{found:?}");

    // A host that has joined again is listed twice.
    facts.nodes[0].node.as_mut().unwrap().description.hostname = "n3".to_owned();
    let by_id = format!("swarm volume rm --node {} pg", facts.nodes[2].node.as_ref().unwrap().id);
    assert!(findings(&facts).iter().any(|it| it.fix.contains(&by_id)));
    facts.nodes[2].check = Err("no answer".to_owned());
    assert!(findings(&facts).iter().all(|it| !it.fix.contains("volume rm")));
}
