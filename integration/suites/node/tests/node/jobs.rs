//! Jobs run until their tasks have completed.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use node_test::{Node, until};

/// Mode and replicas of the only service, as `service ls` shows them.
fn replicas(node: &Node) -> String {
    node.swarm(&["--format", "{{.Mode}}: {{.Replicas}}", "service", "ls"]).ok().to_owned()
}

/// Returns when the daemon leads again.
pub(crate) fn restart(node: &Node) {
    node.kill_daemon();
    node.start_daemon();
    until("the manager leads", || {
        let listed = node.swarm(&["service", "ls"]);
        if listed.code == Some(0) { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn a_job_runs_to_completion_and_again_when_it_is_forced() {
    let node = Node::ready();
    let job = ["--name", "job", "--mode", "replicated-job", "--replicas", "3"];
    let rest = ["--max-concurrent", "2", "--network", "host", "busybox:test", "cat", "/page"];
    let job = [&job[..], &["--config", "page"]].concat();
    let page = tempfile::NamedTempFile::new().unwrap();
    let write_page = |verb: &str, text: &str| {
        std::fs::write(&page, text).unwrap();
        node.swarm(&["config", verb, "page", page.path().to_str().unwrap()])
    };
    let _ = write_page("create", "done\n").ok();

    let _ = node.swarm(&[&["service", "create"], &job[..], &rest].concat()).ok();

    assert_eq!(replicas(&node), "replicated job: 0/2 (3/3 completed)");
    let ended = node.history("job");
    assert!(ended.len() == 3 && ended.iter().all(|row| row.current == "Complete"), "{ended:?}");
    let logs = node.swarm(&["service", "logs", "--raw", "job"]);
    assert_eq!(logs.ok(), "done\ndone\ndone");

    let rotated = write_page("rotate", "again\n");
    assert!(rotated.ok() == "job" && rotated.stderr.contains("with its next run"), "{rotated}");
    let _ = node.swarm(&["service", "update", "--force", "job"]).ok();

    assert_eq!(replicas(&node), "replicated job: 0/2 (3/3 completed)");
    assert_eq!(node.history("job").len(), 6);
    let logs = node.swarm(&["service", "logs", "--raw", "job"]);
    assert_eq!(logs.ok().matches("again").count(), 3, "{logs}");
}

#[test]
#[ignore = "needs root"]
fn a_job_that_fails_ends_the_command_with_its_reason() {
    let node = Node::ready();
    let job = ["service", "create", "--mode", "replicated-job", "--restart-max-attempts", "1"];
    let rest = ["--restart-delay", "0s", "--network", "host", "--name", "job", "busybox:test"];

    let failed = node.swarm(&[&job[..], &rest, &["sh", "-c", "echo why; exit 3"]].concat());

    assert_eq!(failed.code, Some(1), "{failed}");
    assert!(failed.stderr.contains("exit (3)") && failed.stderr.contains("why"), "{failed}");
    assert_eq!(node.history("job").len(), 2);

    let hang = ["--job-timeout", "1s", "--stop-grace-period", "0s", "--args", "sleep 1000", "job"];
    let late = node.swarm(&[&["service", "update"], &hang[..]].concat());

    assert!(late.code == Some(1) && late.stderr.contains("the run timed out"), "{late}");
    let listed = node.swarm(&["service", "ls"]);
    assert!(listed.ok().contains("timed out") && listed.ok().contains("(2 in a row)"), "{listed}");
    let runs = node.swarm(&["--format", "{{.Run}}", "service", "ps", "job"]);
    assert_eq!(runs.ok(), "1\n0\n0");
    let doctor = node.swarm(&["doctor"]);
    assert!(doctor.stdout.contains("the last run of job job timed out"), "{doctor}");
    let follow = |part| doctor.follow(part, |words| node.swarm(words));
    let _ = (follow("service ps").ok(), follow("service logs").ok());
    assert!(follow("service run").refusal().contains("the run timed out"));
}

#[test]
#[ignore = "needs root"]
fn scheduled_job_runs_when_due_and_on_demand() {
    let node = Node::ready();
    // The daemon follows a clock that was there when it was started.
    node.set_clock(Duration::ZERO);
    restart(&node);
    let hours = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() / 3600;
    let in_half_a_day = format!("0 {} * * *", (hours + 12) % 24);
    let job = ["service", "create", "--name", "job", "--schedule", &in_half_a_day];
    let rest = ["--network", "host", "busybox:test", "echo", "done"];

    let created = node.swarm(&[&job[..], &rest].concat());

    assert!(created.ok().len() == 25 && created.stderr.contains("next run: "), "{created}");
    assert_eq!(replicas(&node), "replicated job: 0/1 (0/1 completed)");
    let _ = node.swarm(&["service", "run", "job"]).ok();
    assert_eq!(node.history("job").len(), 1);

    // No task would show this mistake before the next run.
    let mistyped = ["service", "update", "--constraint-add", "node.labels.typo==1"];
    for rest in [&["job"][..], &["--force", "job"]] {
        let refused = node.swarm(&[&mistyped[..], rest].concat());
        assert!(refused.refusal().contains("no node satisfies the constraint"), "{refused}");
    }

    node.set_clock(Duration::from_secs(18 * 3600));
    let _ = node.history_when("the next run has completed", "job", |rows| {
        rows.len() == 2 && rows.iter().all(|row| row.current == "Complete")
    });

    // Another leader does not repeat it.
    restart(&node);
    let _ = node.swarm(&["service", "run", "job"]).ok();
    assert_eq!(node.history("job").len(), 3);
    let output = node.swarm(&["service", "inspect", "--pretty", "job"]);
    assert!(output.ok().contains(" Next Run:") && !output.ok().contains("Missed"), "{output}");

    // The clock is corrected. A schedule then follows the wall clock, and not the cluster's.
    node.set_clock(Duration::ZERO);
    let in_two_hours = format!("0 {} * * *", (hours + 2) % 24);
    let _ = node.swarm(&["service", "update", "--schedule", &in_two_hours, "job"]).ok();
    let doctor = node.swarm(&["doctor"]);
    assert!(!doctor.stdout.contains("clock"), "{doctor}");
    // Shown times follow the wall clock, too.
    let _ = node.swarm(&["network", "create", "later"]).ok();
    let updated = node.swarm(&["service", "inspect", "--format", "{{.UpdatedAt}}", "job"]);
    let created = node.swarm(&["network", "inspect", "--format", "{{.Created}}", "later"]);
    for shown in [updated, created] {
        let shown: jiff::Timestamp = shown.ok().parse().unwrap();
        assert!(shown.duration_since(jiff::Timestamp::now()).as_secs().abs() < 600, "{shown}");
    }
    node.set_clock(Duration::from_secs(2 * 3600));
    let _ = node.history_when("the run has started at its time", "job", |rows| rows.len() == 4);
}
