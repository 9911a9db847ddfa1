//! A step of the wall clock moves no deadline, and brings no abandoned data back.

use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant, SystemTime};

use node_test::{Node, Ran, until};

use crate::jobs::restart;
use crate::payloads::create;

const TWO_HOURS: Duration = Duration::from_secs(2 * 3600);

/// A node whose daemon follows [`Node::set_clock`].
fn node_with_clock() -> Node {
    let node = Node::ready();
    node.set_clock(Duration::ZERO);
    restart(&node);
    node
}

fn shown(node: &Node, field: &str, service: &str) -> jiff::Timestamp {
    let time = node.swarm(&["service", "inspect", "--format", field, service]);
    time.ok().parse().unwrap()
}

#[test]
#[ignore = "needs root"]
fn story_healthy_release_survives_a_step_of_the_leaders_clock() {
    let node = node_with_clock();
    let file = node.dir().join("compose.yaml");
    let up = |release: &str, check: &str| {
        let compose = format!(
            "name: shop
services:
  web:
    image: busybox:test
    command: sleep 100000
    network_mode: host
    environment: [RELEASE={release}]
    stop_grace_period: 0s
    healthcheck: {{test: '{check}', interval: 1s, retries: 1000}}
"
        );
        fs::write(&file, compose).unwrap();
        node.command(&["up", "-f", file.to_str().unwrap()])
    };
    let _ = Ran::new("up".to_owned(), &up("1", "true").output().unwrap()).ok();
    let created_at = shown(&node, "{{.CreatedAt}}", "shop_web");

    let mut second = up("2", "test -e /dev/shm/ready");
    let second = second.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let rows = node.history_when("the new task starts", "shop_web", |rows| {
        rows.iter().any(|row| row.current == "Starting")
    });
    let task = &rows.iter().find(|row| row.current == "Starting").unwrap().id;
    node.set_clock(TWO_HOURS);
    until("the leader has noticed the step", || {
        let log = node.log();
        if log.contains("this host's clock was set") { Ok(()) } else { Err(log) }
    });
    let _ = node.swarm(&["network", "create", "after-the-step"]).ok();
    until("the task becomes healthy", || {
        let touched = node.inside(task, "touch /dev/shm/ready");
        if touched.code == Some(0) { Ok(()) } else { Err(touched.to_string()) }
    });

    let _ = Ran::new("up".to_owned(), &second.wait_with_output().unwrap()).ok();
    assert_eq!(&node.running("shop_web", 1)[0].id, task);
    assert_eq!(shown(&node, "{{.CreatedAt}}", "shop_web"), created_at);
    assert!(shown(&node, "{{.UpdatedAt}}", "shop_web") > created_at + TWO_HOURS);
}

#[test]
#[ignore = "needs root"]
fn job_times_out_after_its_timeout_despite_steps_and_a_restart() {
    const TIMEOUT: Duration = Duration::from_secs(20);
    let node = node_with_clock();
    let job = ["service", "create", "-d", "--name", "job", "--mode", "replicated-job"];
    let rest = ["--job-timeout", "20s", "--network", "host", "--stop-grace-period", "0s"];
    let began = Instant::now();
    let _ = node.swarm(&[&job[..], &rest, &["busybox:test", "sleep", "100000"]].concat()).ok();
    let _ = node.history_when("the run has a task", "job", |rows| !rows.is_empty());

    node.kill_daemon();
    node.set_clock(2 * TWO_HOURS);
    node.start_daemon();
    until("the manager accepts a change", || {
        let updated = node.swarm(&["update", "--task-history-limit", "6"]);
        if updated.code == Some(0) { Ok(()) } else { Err(updated.to_string()) }
    });
    node.set_clock(TWO_HOURS);

    until("the run times out", || {
        let listed = node.swarm(&["service", "ls"]);
        if listed.stdout.contains("timed out") { Ok(()) } else { Err(listed.to_string()) }
    });
    assert!(began.elapsed() >= TIMEOUT, "{:?}", began.elapsed());
}

/// Sets the clock, and waits until the leader has noticed that.
fn step_clock(node: &Node, time: SystemTime) {
    let steps = || node.log().matches("this host's clock was set").count();
    let before = steps();
    node.set_clock_to(time);
    until("the leader has noticed the step", || {
        if steps() > before { Ok(()) } else { Err(node.log()) }
    });
}

fn restores_after_a_restore_at(wrong_time: fn(SystemTime) -> SystemTime) {
    let node = node_with_clock();
    let run = |line: &str| node.swarm(&Vec::from_iter(line.split_whitespace()));
    let repository = tempfile::tempdir().unwrap();
    create(&node, &["secret", "create", "env", "-"], "RESTIC_PASSWORD=p4ss\n");
    let flags = ["--network", "host", "--mount", "source=pg,target=/data"];
    node.serve("db", &flags, &["sleep", "100000"]);
    let _ = node.running("db", 1);
    // A clock that goes back makes a nightly backup due, which would then be the latest one.
    let _ = run("volume update --label-add swarm.backup.schedule=off pg").ok();
    let address = repository.path().display();
    let _ = run(&format!("update --backup-repository {address} --backup-secret env")).ok();
    let inside = |command: &str| {
        let _ = node.running("db", 1);
        node.inside("db.1", command).ok().to_owned()
    };
    let save = |rows: &str| {
        inside(&format!("echo {rows} >/data/table"));
        let _ = run("volume backup pg").ok();
        run("volume inspect --format {{.Cluster.LastBackup.Snapshot}} pg").ok().to_owned()
    };
    let restored = |flags: &str| {
        let _ = run(&format!("volume restore --yes {flags} pg")).ok();
        inside("cat /data/table")
    };
    let good = save("good");
    save("mistake");

    step_clock(&node, wrong_time(SystemTime::now()));
    assert_eq!(restored(&format!("--snapshot {good}")), "good");
    assert_eq!(restored("--at now"), "good");
    step_clock(&node, SystemTime::now());

    let latest = run("volume restore --yes pg");
    assert!(latest.refusal().contains("in doubt"), "{latest}");
    assert_eq!(restored("--at now"), "good");
    save("repaired");
    inside("rm /data/table");
    assert_eq!(restored(""), "repaired");
}

#[test]
#[ignore = "needs root"]
fn story_restore_under_a_slow_clock_still_abandons_the_mistake() {
    restores_after_a_restore_at(|now| now - Duration::from_mins(20));
}

#[test]
#[ignore = "needs root"]
fn restore_under_a_fast_clock_still_abandons_the_mistake() {
    restores_after_a_restore_at(|now| now + Duration::from_mins(20));
}
