//! Logs and usage that outlive their tasks.

use std::fs;
use std::time::Duration;

use node_test::{Node, Ran, until};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use swarm_proto::v1;
use testkit::wanted;

use crate::tasks::client;

const DAY: Duration = Duration::from_secs(24 * 3600);

fn swarm(node: &Node, line: &str) -> Ran {
    node.swarm(&Vec::from_iter(line.split(' ')))
}

/// Runs a script in a service, and removes the service. Returns the id of its task.
fn run_and_remove(node: &Node, name: &str, script: &str) -> String {
    node.serve(name, &["--restart-condition", "none"], &["sh", "-c", script]);
    let rows =
        node.history_when("it ends", name, |it| it.iter().any(|it| it.current == "Complete"));
    remove(node, name);
    rows[0].id.clone()
}

fn remove(node: &Node, service: &str) {
    let _ = node.swarm(&["service", "rm", service]).ok();
    until("its containers are removed", || wanted(node.containers(), Vec::is_empty));
}

fn stored_logs(node: &Node) -> usize {
    let entries = fs::read_dir(node.dir().join("state/logs")).unwrap();
    entries.flatten().filter(|it| it.path().is_dir()).count()
}

#[test]
#[ignore = "needs root"]
fn crash_loop_keeps_its_first_crash_and_the_logs_of_others() {
    let node = Node::ready_with(&["--log-retention-size", "400k"]);
    let _ = swarm(&node, "update --task-history-limit 1").ok();
    let quiet = run_and_remove(&node, "quiet", "echo hello");
    let script = "echo >>/data/runs; seq 5000; echo Traceback $(wc -l </data/runs); exit 1";
    let flags = ["--restart-max-attempts", "5", "--mount", "source=data,target=/data"];
    node.serve("web", &flags, &["sh", "-c", script]);
    let search = || swarm(&node, "logs --raw --since 24h --grep ^Trace web");
    until("it has crashed six times", || wanted(search().stdout, |it| it.contains("back 6")));

    remove(&node, "web");
    until("the logs fit", || wanted(stored_logs(&node), |count| *count == 4));
    node.kill_daemon();
    node.start_daemon();

    let found = search();
    assert_eq!(found.ok(), "Traceback 1\nTraceback 5\nTraceback 6");
    assert!(found.stderr.contains("Lines of web are missing between"), "{found}");
    for name in ["quiet", "quiet.1", &quiet[..12], "--follow quiet", "--tail 1 quiet"] {
        let read = swarm(&node, &format!("logs --raw {name}"));
        assert_eq!((read.ok(), read.stderr.as_str()), ("hello", ""));
    }
    assert!(swarm(&node, "logs --grep (a{999}){999} web").refusal().contains("too large"));
}

#[test]
#[ignore = "needs root"]
fn advice_of_a_rollback_shows_the_log_of_the_removed_service() {
    let node = Node::ready();
    let in_project = |arguments: &[&str]| {
        let output = node.command(arguments).current_dir(node.dir()).output().unwrap();
        Ran::new(arguments.join(" "), &output)
    };
    let up = |more: &str| {
        let web = "web: {image: 'busybox:test', command: sleep 9999}";
        let file = format!("name: shop\nservices: {{{web}, {more}}}");
        fs::write(node.dir().join("compose.yaml"), file).unwrap();
        in_project(&["up"])
    };
    let _ = up("").ok();

    let failed = up(
        "api: {image: 'busybox:test', restart: always, command: sh -c 'echo no database; exit 1'}",
    );
    until("only web is left", || wanted(node.containers(), |it| it.len() == 1));

    assert!(failed.follow("logs", in_project).ok().contains("| no database"));
    assert!(in_project(&["logs", "api"]).ok().starts_with("shop_api.1."));
}

#[test]
#[ignore = "needs root"]
fn logs_end_after_a_week_and_with_the_cluster() {
    let node = Node::ready();
    node.set_clock(Duration::ZERO);
    node.restart_daemon_with(&[]);
    run_and_remove(&node, "old", "echo hello");
    let _ = swarm(&node, "leave --force").ok();
    let _ = swarm(&node, "init").ok();
    assert!(swarm(&node, "logs old").refusal().contains("no such"));
    run_and_remove(&node, "web", "echo hello");

    node.set_clock(6 * DAY);
    node.restart_daemon_with(&[]);
    let read = swarm(&node, "logs --raw --since 720h web");
    assert!(read.ok() == "hello" && read.stderr.contains("have expired"), "{read}");

    node.set_clock(8 * DAY);
    until("all logs are deleted", || wanted(stored_logs(&node), |count| *count == 0));
}

#[test]
#[ignore = "needs root"]
fn filling_disk_takes_old_logs_before_new_lines() {
    let node = Node::ready();
    let logs = node.dir().join("state/logs");
    fs::create_dir_all(&logs).unwrap();
    mount("tmpfs", &logs, "tmpfs", MountFlags::empty(), c"size=770m").unwrap();
    let _mounted = Mounted(&logs);
    run_and_remove(&node, "old", "echo hello");
    assert_eq!(swarm(&node, "logs --raw old").ok(), "hello");

    fs::write(logs.join("foreign"), vec![1; 4 << 20]).unwrap();

    until("the old log is deleted", || wanted(stored_logs(&node), |count| *count == 0));
    assert!(swarm(&node, "logs old").stderr.contains("deleted them to save space"));
    node.serve("new", &[], &["sh", "-c", "echo hello; sleep 9999"]);
    until("it logs", || wanted(swarm(&node, "logs --raw new").stdout, |it| it == "hello\n"));
}

struct Mounted<'a>(&'a std::path::Path);

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        let _ = unmount(self.0, UnmountFlags::DETACH);
    }
}

#[test]
#[ignore = "needs root"]
fn usage_of_a_service_survives_its_tasks_and_the_daemon() {
    let node = Node::ready();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let memory = |week| {
        let stack = Some(String::new());
        let service = "web".to_owned();
        let request = v1::UsageRequest { stack, service, week, ..Default::default() };
        let answer = runtime.block_on(async { client(&node).usage(request).await });
        answer.unwrap().into_inner().usage.remove(0).memory_kib
    };
    node.serve("web", &[], &["sleep", "9999"]);
    let _ = node.running("web", 1);
    node.set_clock(Duration::ZERO);
    node.restart_daemon_with(&[]);
    testkit::Wait::at_most(Duration::from_secs(90))
        .until("it is measured", || wanted(memory(false), |it| !it.is_empty()));
    remove(&node, "web");
    let week = memory(true);

    node.kill_daemon();
    node.set_clock(3 * DAY);
    node.start_daemon();

    until("the week is back", || wanted(memory(true), |it| *it == week && it[0] > 0));
    until("the hour has passed", || wanted(memory(false), Vec::is_empty));
}
