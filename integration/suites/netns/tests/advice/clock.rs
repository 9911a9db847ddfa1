//! Advice that is given after a long time.

use std::fs;
use std::process::{Command, ExitStatus, Output};
use std::time::Duration;

use node_test::{Node, Ran, wire};

use crate::{CREATE, SLEEP, advised, on, repeat};

const DAY: Duration = Duration::from_secs(24 * 3600);

#[test]
#[ignore = "needs root"]
fn advice_brings_back_a_node_whose_certificate_expired_long_ago() {
    let [manager, worker] = [(); 2].map(|()| Node::start_with(&["--listen-addr", "0.0.0.0:2377"]));
    wire((manager.netns(), "10.77.0.1/24"), (worker.netns(), "10.77.0.2/24"));
    let _ = on(&manager, "init --cert-expiry 1h").ok();
    let token = on(&manager, "join-token -q worker");
    let join = format!("join -q --token {} 10.77.0.1:2377", token.ok());
    let id = on(&worker, &join).ok().to_owned();
    let _ = worker.stop_daemon();
    restart(&manager, 40 * DAY);
    worker.set_clock(40 * DAY);
    worker.start_daemon();
    let log = || {
        let status = ExitStatus::default();
        let stderr = worker.log().into_bytes();
        Ran::new("the log of the worker".to_owned(), &Output { status, stdout: Vec::new(), stderr })
    };
    let refused = repeat(log, |ran| ran.stderr.contains("expired more than 30 days ago"));

    let values = [("TOKEN", token.ok()), ("ADDRESS", "10.77.0.1:2377")];
    let _ = on(&worker, &advised(&refused, "join --token", &values)).ok();

    let states = || on(&manager, "node ls --format {{.Status}}");
    repeat(states, |ran| ran.stdout.matches("Ready").count() == 2);
    assert_eq!(on(&worker, "info --format {{.Swarm.NodeID}}").ok(), id);
}

/// The repository hangs when the backups are due, so the leader cannot catch up by itself. If it failed
/// instead, `doctor` would give the advice for that failure.
#[test]
#[ignore = "needs root"]
fn advice_about_overdue_backups_saves_the_data() {
    let node = Node::ready();
    let succeed = |line: &str| on(&node, line).ok().to_owned();
    let [repository, away, env, file] = ["repository", "away", "env", "cluster.backup"]
        .map(|name| node.dir().join(name).display().to_string());
    fs::create_dir(&repository).unwrap();
    fs::write(&env, "RESTIC_PASSWORD=correct-horse\n").unwrap();
    succeed(&format!("secret create env {env}"));
    succeed(&format!("update --backup-repository {repository} --backup-secret env"));
    succeed(&format!("{CREATE} --name db --mount source=pg,target=/data {SLEEP}"));
    let _ = node.running("db", 1);
    let schedule = "swarm.backup.schedule=0 3 * * *";
    let _ = node.swarm(&["volume", "update", "--label-add", schedule, "pg"]).ok();
    repeat(|| on(&node, "volume backup pg"), |ran| ran.code == Some(0));
    let _ = node.stop_daemon();
    // Each job reads this key first, and opening a pipe waits for a writer.
    let mut keys = fs::read_dir(format!("{repository}/owner/keys")).unwrap();
    let key = keys.next().unwrap().unwrap().path();
    fs::rename(&key, &away).unwrap();
    assert!(Command::new("mkfifo").arg(&key).status().unwrap().success());
    node.lose_uptime();
    node.set_clock(3 * DAY);
    node.start_daemon();
    let doctor = || on(&node, "doctor");
    let overdue = repeat(doctor, |ran| {
        ran.advice("volume backup").is_some() && ran.advice("backup FILE").is_some()
    });

    let files = format!("--key-file {env} {file}");
    succeed(&advised(&overdue, "backup FILE", &[("FILE", files.as_str())]));
    assert!(fs::metadata(&file).unwrap().len() > 0);

    node.kill_daemon();
    fs::rename(&away, &key).unwrap();
    node.start_daemon();
    let backup = advised(&overdue, "volume backup", &[]);
    repeat(|| on(&node, &backup), |ran| ran.code == Some(0));
    repeat(doctor, |ran| !ran.stdout.contains("volume pg is overdue"));
}

/// Restarts the daemon with a clock that is so far ahead.
fn restart(node: &Node, ahead: Duration) {
    let _ = node.stop_daemon();
    node.set_clock(ahead);
    node.start_daemon();
}
