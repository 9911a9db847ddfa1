//! The rows for swarm mode, on a cluster of one node. Each time ends when the API shows all tasks running.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use node_test::{DEADLINE, until};
use serde_json::{Map, Value, json};

use super::Row;
use super::engine::{ADDRESS, Engine, timed};

/// Shortest time between two reads of the tasks.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) const ROWS: &[Row] = &[
    Row::new("service_create", 9, init, create_one),
    Row::new("service_scale", 3, init, scale),
    Row::new("service_update", 3, create_ten, update),
    Row::new("stack_deploy", 3, init, deploy),
    Row { unit: "MB", ..Row::new("memory_100", 1, create_hundred, |it| it.memory()) },
];

fn init(engine: &Engine<'_>) {
    if engine.list("/nodes").is_empty() {
        engine.run(&format!("swarm init --advertise-addr {ADDRESS}"));
    }
    until("the node is ready", || match engine.list("/nodes").first() {
        Some(node) if node["Status"]["State"] == "ready" => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// The ids of the tasks that run.
fn running(engine: &Engine<'_>) -> BTreeSet<String> {
    let tasks = engine.list("/tasks");
    let running = tasks.iter().filter(|task| task["Status"]["State"] == "running");
    running.map(|task| task["ID"].to_string()).collect()
}

/// Seconds from the start of a command until `count` new tasks run.
fn until_running(engine: &Engine<'_>, command: &str, count: usize) -> f64 {
    let before = running(engine);
    timed(|| {
        let start = Instant::now();
        engine.run(command);
        while running(engine).difference(&before).count() < count {
            assert!(start.elapsed() < DEADLINE, "{command}: the tasks do not run");
            // Frequent reads of many tasks would slow the daemon down.
            thread::sleep(MIN_POLL_INTERVAL.max(start.elapsed() / 32));
        }
    })
}

fn create(engine: &Engine<'_>, replicas: usize) -> f64 {
    let command = format!(
        "service create --detach --no-resolve-image --name web --stop-signal SIGKILL \
         --replicas {replicas} busybox:test sleep 100000"
    );
    until_running(engine, &command, replicas)
}

fn create_one(engine: &Engine<'_>) -> f64 {
    let time = create(engine, 1);
    engine.clear();
    time
}

fn scale(engine: &Engine<'_>) -> f64 {
    create(engine, 0);
    let replicas = engine.size(100, 2);
    let time = until_running(engine, &format!("service scale --detach web={replicas}"), replicas);
    engine.clear();
    time
}

fn create_ten(engine: &Engine<'_>) {
    init(engine);
    create(engine, engine.size(10, 1));
}

/// Replaces ten tasks, one after the other.
fn update(engine: &Engine<'_>) -> f64 {
    let command = "service update --detach --no-resolve-image --force web";
    until_running(engine, command, engine.size(10, 1))
}

/// Deploys five services with two tasks each, on a new overlay network.
fn deploy(engine: &Engine<'_>) -> f64 {
    let count = engine.size(5, 1);
    let service = json!({
        "image": "busybox:test",
        "command": ["sleep", "100000"],
        "stop_signal": "SIGKILL",
        "deploy": { "replicas": 2 },
    });
    let services: Map<String, Value> =
        (0..count).map(|number| (format!("part{number}"), service.clone())).collect();
    let file = engine.dir.join("stack.yml");
    let written =
        std::fs::write(&file, json!({ "version": "3.8", "services": services }).to_string());
    written.unwrap_or_else(|why| panic!("write {file:?}: {why}"));
    // Each round has its own stack, and with it a network that is new.
    let stack = engine.list("/networks").len();
    let command =
        format!("stack deploy --detach --resolve-image never -c {} shop{stack}", file.display());
    let time = until_running(engine, &command, 2 * count);
    engine.clear();
    time
}

fn create_hundred(engine: &Engine<'_>) {
    init(engine);
    create(engine, engine.size(100, 2));
}
