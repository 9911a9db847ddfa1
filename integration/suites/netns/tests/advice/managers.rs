//! Advice about managers that do not agree on who is a member.

use std::fs;
use std::process::Command;

use netns_test::Cluster;
use node_test::Ran;

use crate::{Rig, output, repeat};

const MANAGERS: &str = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
const AHEAD: &str = "holds newer data than the current leader";
/// More entries than the restored manager has lost. With a shorter log it might elect the other one.
const LATER_WRITES: u32 = 80;

/// A manager calls a new member only after that one has asked to be added. From that call on, the
/// member gets no answers, but still gets the log.
const LOSE_ANSWERS: &str = "
    set callers { type ipv4_addr; flags dynamic; size 16; }
    chain input {
        type filter hook input priority 0;
        iifname != \"lo\" tcp dport 2377 add @callers { ip saddr }
        ip saddr @callers tcp sport 2377 drop
    }";
/// The node reaches the managers, but they cannot call it.
const LOSE_CALLS: &str = "
    chain input {
        type filter hook input priority 0;
        iifname != \"lo\" tcp dport 2377 drop
    }";

#[test]
#[ignore = "needs root"]
fn advice_ends_a_join_whose_answer_is_lost() {
    let rig = Rig(Cluster::up(1));
    let _ = rig.on("w1", "leave").ok();
    rig.retry("m1", "node rm --force w1");
    let token = rig.on("m1", "join-token -q manager");
    filter(&rig, LOSE_ANSWERS);
    let joined = rig.on("w1", &format!("join --token {} {}:2377", token.ok(), rig.0.address("m1")));
    assert!(joined.refusal().contains("this node is not confirmed as a voting"), "{joined}");

    let listed = rig.run_advised("m1", &joined, "node ls", &[]);
    assert_eq!(listed.rows().len(), 2, "{listed}");
    // The answers are still lost, so the command also warns that the managers may count this node.
    let left = rig.run_advised("w1", &joined, "leave --force", &[]);
    assert!(left.stdout.contains("Node left the cluster."), "{left}");

    assert_eq!(rig.on("w1", "info --format {{.Swarm.LocalNodeState}}").ok(), "inactive");
}

#[test]
#[ignore = "needs root"]
fn advice_keeps_the_data_of_a_restored_leader() {
    let rig = Rig(Cluster::up(1));
    let log = diverge(&rig);

    let _ = rig.run_advised("m1", &log, "--force-new-cluster", &[]).ok();

    rig.until("m1", MANAGERS, |ran| ran.stdout.lines().any(|it| it.trim_end() == "w1:"));
    rig.retry("m1", "config rm later-0");
}

#[test]
#[ignore = "needs root"]
fn advice_keeps_the_data_of_a_manager_that_is_ahead() {
    let rig = Rig(Cluster::up(1));
    let log = diverge(&rig);
    // While m1 answers, w1 counts a quorum and refuses the command.
    let _ = rig.0.dev(&["kill", "m1"]).ok();

    let _ = rig.run_advised("w1", &log, "--force-new-cluster", &[]).ok();

    rig.retry("w1", "config rm newer");
}

/// Puts back a state of m1 in which w1 is promoted, but no member yet. Only w1 has the config `newer`
/// then. Returns the log of w1, from the refusal on.
fn diverge(rig: &Rig) -> Ran {
    let dev = |verb: &str, node: &str| {
        let _ = rig.0.dev(&[verb, node]).ok();
    };
    let logs = |text: &str| repeat(|| rig.0.dev(&["logs", "w1"]), |ran| ran.stdout.contains(text));
    let state = rig.path("m1/state");
    let saved = rig.path("saved");
    let file = rig.write("config", "x");
    filter(rig, LOSE_CALLS);
    rig.run("node promote w1");
    logs("not a manager");
    dev("kill", "m1");
    let _ = output(Command::new("cp").args(["--archive", &state, &saved])).ok();
    dev("start", "m1");

    nft(rig, &["delete", "table", "ip", "fault"]);
    rig.until("m1", MANAGERS, |ran| ran.stdout.contains("w1:Reachable"));
    rig.retry("m1", &format!("config create newer {file}"));
    rig.retry("w1", "config inspect newer");

    dev("kill", "w1");
    dev("kill", "m1");
    fs::remove_dir_all(&state).unwrap();
    fs::rename(&saved, &state).unwrap();
    dev("start", "m1");
    for number in 0..LATER_WRITES {
        rig.retry("m1", &format!("config create later-{number} {file}"));
    }
    dev("start", "w1");

    let mut log = logs(AHEAD);
    log.stdout = log.stdout.split_once(AHEAD).unwrap().1.to_owned();
    log
}

/// Gives w1 the table `fault` with this content.
fn filter(rig: &Rig, content: &str) {
    nft(rig, &["--file", &rig.write("fault.nft", &format!("table ip fault {{{content}\n}}\n"))]);
}

fn nft(rig: &Rig, arguments: &[&str]) {
    let _ = rig.0.netns("w1").run(|| output(Command::new("nft").args(arguments))).ok();
}
