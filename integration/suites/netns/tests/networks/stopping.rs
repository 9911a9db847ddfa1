//! Daemons and hosts that stop in order, under load.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use netns_test::{Cluster, Load};
use node_test::until;
use rustix::process::{Pid, Signal, kill_process};

use crate::service::{create, persist};

/// A node was down after 6 s without a heartbeat before it could announce its stop.
const OFF: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);

/// Waits until the manager shows w1 in that state.
fn awaits(cluster: &Cluster, wanted: &str) {
    until(&format!("w1 is {wanted}"), || {
        let listed = cluster.swarm("m1", &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        let row = format!("w1 {wanted}");
        if listed.stdout.lines().any(|it| it == row) { Ok(()) } else { Err(listed.to_string()) }
    });
}

/// The daemon of w1.
fn daemon(cluster: &Cluster) -> i32 {
    cluster.status("w1")["Pid"].as_i64().unwrap().try_into().unwrap()
}

/// Runs `swarm daemon --stop-tasks` on w1, with the settings of that daemon.
fn stop_tasks(cluster: &Cluster, daemon: &[String]) {
    let command: Vec<&str> = daemon.iter().map(String::as_str).collect();
    let stop = [&["exec", "w1", "--"], &command[..], &["--stop-tasks"]].concat();
    let _ = cluster.dev(&stop).ok();
    assert!(cluster.tasks("w1").is_empty());
}

/// Freezes the only container of w1, as `docker pause` does.
fn pause_container(cluster: &Cluster) {
    let socket = cluster.dir().join("w1/containerd.sock");
    let ctr = |arguments: &[&str]| {
        let ran =
            Command::new("ctr").arg("--address").arg(&socket).args(arguments).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");
        String::from_utf8(ran.stdout).unwrap().trim().to_owned()
    };
    let namespace = ctr(&["namespaces", "ls", "--quiet"]);
    let id = ctr(&["--namespace", &namespace, "tasks", "ls", "--quiet"]);
    ctr(&["--namespace", &namespace, "tasks", "pause", &id]);
}

fn command_line(pid: i32) -> Vec<String> {
    let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    line.trim_end_matches('\0').split('\0').map(str::to_owned).collect()
}

/// Requests from m1, to the port on both nodes.
fn requests(cluster: &Cluster) -> Load {
    let to = |node| (cluster.netns("m1"), SocketAddr::from((cluster.address(node), 8080)));
    Load::start(vec![to("m1"), to("w1")])
}

#[test]
#[ignore = "needs root"]
fn a_daemon_that_is_off_keeps_its_tasks() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    create(&cluster, "web", &["--publish", "8080:8080", "--constraint", "node.hostname==w1"]);
    let before = cluster.tasks("w1");

    let load = requests(&cluster);
    for availability in ["active", "pause"] {
        persist(&cluster, "m1", &["node", "update", "--availability", availability, "w1"]);
        load.during(format!("without the daemon, {availability}"));
        kill_process(Pid::from_raw(daemon(&cluster)).unwrap(), Signal::TERM).unwrap();
        awaits(&cluster, "Disconnected");
        let stopped = Instant::now();
        while stopped.elapsed() < OFF {
            let _ = load.served();
            thread::sleep(PAUSE);
        }
        load.during(format!("with the daemon back, {availability}"));
        let _ = cluster.dev(&["start", "w1"]).ok();
        awaits(&cluster, "Ready");
        // The manager compares the tasks again within that time.
        let back = Instant::now();
        while back.elapsed() < OFF / 5 {
            let _ = load.served();
            thread::sleep(PAUSE);
        }
        assert_eq!(cluster.tasks("w1"), before, "the same processes");
    }
    assert!(load.served() > 1000);
    drop(load);

    let command = command_line(daemon(&cluster));
    let _ = cluster.dev(&["kill", "w1"]).ok();
    awaits(&cluster, "Down");
    assert_eq!(cluster.tasks("w1"), before);
    pause_container(&cluster);
    stop_tasks(&cluster, &command);
}

#[test]
#[ignore = "needs root"]
fn a_host_that_shuts_down_moves_its_tasks_first() {
    let cluster = Cluster::up(1);
    cluster.load_image();
    create(&cluster, "web", &["--publish", "8080:8080", "--replicas", "2"]);
    let own = ["--constraint", "node.hostname==w1", "--restart-condition", "none"];
    create(&cluster, "pinned", &own);

    let to = (cluster.netns("m1"), SocketAddr::from((cluster.address("m1"), 8080)));
    let load = Load::start(vec![to]);
    load.during("while the host shuts down");
    stop_tasks(&cluster, &command_line(daemon(&cluster)));

    assert!(cluster.status("w1")["Pid"].is_null());
    awaits(&cluster, "Down");
    until("both tasks run on m1", || {
        let run = ["service", "ps", "--filter", "desired-state=running", "--format"];
        let listed =
            cluster.swarm("m1", &[&run[..], &["{{.Node}} {{.CurrentState}}", "web"]].concat());
        let here = listed.stdout.lines().filter(|it| it.starts_with("m1 Running")).count();
        if here == 2 { Ok(()) } else { Err(listed.to_string()) }
    });
    assert!(load.served() > 100);
}
