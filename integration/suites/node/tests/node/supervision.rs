//! No part of the daemon dies unnoticed, and no failed part ends the daemon.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use node_test::{DEADLINE, Hardship, Node, until};
use rustix::process::{Pid, Signal, kill_process};
use testbed::Format;
use testkit::built;

use crate::managers::{join, statuses, writes};
use crate::workers::strangers;

/// Restarts the daemon as the program that can inject panics, which an optimized one cannot.
fn with_injection(mut node: Node) -> Node {
    node.set_program(&built("swarm"));
    node.restart_daemon_with(&[]);
    node
}

fn panics(node: &Node, part: &str) -> Hardship {
    Hardship::panics(&node.dir().join("run"), part)
}

fn failures(node: &Node, part: &str) -> usize {
    node.log().matches(&format!("has failed part={part:?}")).count()
}

/// Waits until the part has failed that many more times.
fn fails(node: &Node, part: &str, times: usize) -> Hardship {
    let wanted = failures(node, part) + times;
    let hardship = panics(node, part);
    until(&format!("the {part} fails"), || match failures(node, part) {
        count if count >= wanted => Ok(()),
        count => Err(count.to_string()),
    });
    hardship
}

fn create(node: &Node, name: &str, flags: &[&str]) {
    let line = ["service", "create", "--name", name, "--restart-delay", "0s"];
    let _ = node.swarm(&[&line[..], flags, &["busybox:test", "sleep", "100000"]].concat()).ok();
}

/// Waits until `doctor` names that fault, or no longer does.
fn doctor(node: &Node, text: &str, is_named: bool) {
    until(&format!("doctor names `{text}`: {is_named}"), || match node.swarm(&["doctor"]) {
        ran if ran.stdout.contains(text) == is_named && ran.stderr.contains("checked") => Ok(()),
        ran => Err(ran.to_string()),
    });
}

/// Replaces the task of `web`, which needs the manager, the session, the runners and the networks.
fn releases(node: &Node, release: &str) {
    let variable = format!("RELEASE={release}");
    until("the manager takes the release", || {
        let ran = node.swarm(&["service", "update", "-d", "--env-add", &variable, "web"]);
        if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
    });
    until(&format!("{variable} runs"), || {
        let processes = node.processes();
        let runs = processes.iter().any(|(_, it)| it.environment().contains(&variable));
        if runs { Ok(()) } else { Err(node.swarm(&["service", "ps", "web"]).to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn story_daemon_outlives_a_time_without_threads_or_descriptors() {
    let node = Node::ready();
    let _ = node.swarm(&["update", "--autolock"]).ok();
    create(&node, "web", &["--init", "--publish", "8080:80"]);
    create(&node, "leased", &["--stop-after-disconnect", "30s"]);
    let leased = node.running("leased", 1);

    let no_threads = Hardship::no_threads(node.pid());
    no_threads.endure();
    until("the kernel refuses a thread", || {
        no_threads.has_refused_thread().then_some(()).ok_or_else(String::new)
    });
    drop(no_threads);
    releases(&node, "after threads");
    Hardship::no_descriptors(node.pid()).endure();
    releases(&node, "after descriptors");

    assert_eq!(node.running("leased", 1), leased);
    assert!(!node.log().contains("panicked"), "{}", node.log());
}

#[test]
#[ignore = "needs root"]
fn every_part_returns_after_a_panic() {
    let node = with_injection(Node::ready());
    let _ = node.swarm(&["update", "--autolock"]).ok();
    create(&node, "web", &["--init", "--publish", "8080:80"]);
    create(&node, "leased", &["--stop-after-disconnect", "2m"]);
    let _ = node.docker("run -d busybox:test sleep 100000", &[]).ok();
    let leased = node.running("leased", 1);
    let run_dir = node.dir().join("run");
    let mut parts = Hardship::parts(&run_dir);
    // It would not notice the end of its own fault.
    parts.retain(|part| part != "panic injection");
    assert!(parts.len() > 50, "{parts:?}");

    for part in &parts {
        drop(fails(&node, part, 1));
        until(&format!("all parts run after a panic of the {part}"), || {
            let running = Hardship::parts(&run_dir);
            let missing = Vec::from_iter(parts.iter().filter(|it| !running.contains(it)));
            if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
        });
    }

    releases(&node, "after all panics");
    assert_eq!(node.running("leased", 1), leased);
    assert_eq!(node.docker("ps -q", &[]).ok().lines().count(), 3);
    doctor(&node, "has failed, and is restarted", false);
}

#[test]
#[ignore = "needs root"]
fn repeated_panic_on_all_managers_costs_neither_the_quorum_nor_the_unlock_key() {
    let (first, second) = strangers();
    let managers = [first, second].map(with_injection);
    let [first, second] = &managers;
    let _ = first.swarm(&["init", "--autolock", "--advertise-addr", "10.77.0.1"]).ok();
    let _ = join(first, second).ok();
    for node in &managers {
        let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    }
    create(first, "leased", &["--network", "host", "--stop-after-disconnect", "2m"]);
    let leased = first.running("leased", 1);

    for part in ["alert sender", "control loop", "autolock", "image cleanup"] {
        let _hardships = managers.each_ref().map(|node| fails(node, part, 4));

        writes(second, &part.replace(' ', "-"));
        doctor(first, &format!("the daemon's {part} has failed"), true);
    }
    // No quorum works without these, but it returns without the unlock key.
    for part in ["Raft proposer", "agent"] {
        drop(managers.each_ref().map(|node| fails(node, part, 2)));

        writes(second, &part.replace(' ', "-"));
    }

    statuses(first, &["Leader", "Reachable"]);
    assert_eq!(first.running("leased", 1), leased);
    doctor(first, "has failed, and is restarted", false);
}

#[test]
#[ignore = "needs root"]
fn lease_ends_on_time_while_the_session_panics() {
    let node = with_injection(Node::ready());
    create(&node, "leased", &["--init", "--stop-after-disconnect", "10s"]);
    let leased = node.process(&node.running("leased", 1)[0].id);

    let hardship = fails(&node, "session", 2);

    doctor(&node, "the daemon's session has failed", true);
    until("the lease ends", || if leased.lives() { Err(String::new()) } else { Ok(()) });
    drop(hardship);
    until("another task runs", || match node.processes() {
        all if all.iter().any(|(_, it)| it.lives()) => Ok(()),
        all => Err(format!("{all:?}")),
    });
}

#[test]
#[ignore = "needs root"]
fn watchdog_is_fed_unless_a_main_loop_hangs() {
    let (mut node, other) = strangers();
    node.set_program(&built("swarm"));
    let path = node.dir().join("notify");
    let systemd = UnixDatagram::bind(&path).unwrap();
    let variables = [("NOTIFY_SOCKET", path.to_str().unwrap()), ("WATCHDOG_USEC", "3000000")];
    node.restart_daemon_with(&variables);
    let _ = node.swarm(&["init", "--advertise-addr", "10.77.0.1"]).ok();
    let _ = join(&node, &other).ok();
    statuses(&node, &["Leader", "Reachable"]);
    let is_fed_within = |limit| {
        systemd.set_read_timeout(Some(limit)).unwrap();
        systemd.recv(&mut [0; 16]).is_ok()
    };
    let containerd = Pid::from_raw(node.containerd_pid().cast_signed()).unwrap();

    other.kill_daemon();
    kill_process(containerd, Signal::STOP).unwrap();
    let hardships = [Hardship::no_threads(node.pid()), Hardship::no_descriptors(node.pid())];
    // The socket's queue holds at most 11 of them.
    let is_fed = (0..30).all(|_| is_fed_within(DEADLINE));
    drop(hardships);
    kill_process(containerd, Signal::CONT).unwrap();
    assert!(is_fed);

    let _hang = panics(&node, "hang session");
    until("the watchdog expires", || {
        if is_fed_within(Duration::from_secs(3)) { Err(node.log()) } else { Ok(()) }
    });
    assert!(node.log().contains("main loops hang"), "{}", node.log());
    node.kill_daemon();
}
