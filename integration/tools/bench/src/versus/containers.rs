//! The rows for containers without a service.

use super::Row;
use super::engine::{Engine, timed};
use crate::containers::{IMAGE, at_once};

/// Image and command of a container that stays.
const SLEEPER: &str = "busybox:test sleep 100000";

pub(super) const ROWS: &[Row] = &[
    Row { unit: "MB", ..Row::new("memory_idle", 1, |_| {}, |it| it.memory()) },
    Row { floor: Some(|it| by_ctr(it, 1)), ..Row::new("run", 15, |_| {}, |it| run(it, 1)) },
    Row {
        floor: Some(|it| by_ctr(it, many(it))),
        ..Row::new("run_30", 5, |_| {}, |it| run(it, many(it)))
    },
    Row::new("run_port", 15, |_| {}, run_with_port),
    Row::new("rm", 15, |_| {}, remove),
    Row::new("ps", 201, start_many, list),
    Row::new("exec", 31, start_one, |it| it.time("exec one true")),
    Row::new("stats", 5, start_one, |it| it.time("stats --no-stream one")),
    Row::new("logs", 5, write_log, |it| read_lines(it, "logs one")),
    Row::new("attach", 5, |_| {}, |it| read_lines(it, &format!("run --rm {}", counter(it)))),
    Row::new("commit", 5, write_file, commit),
    Row::new("cp_out", 5, write_file, copy_out),
    Row::new("cp_in", 5, write_file, copy_in),
];

const fn many(engine: &Engine<'_>) -> usize {
    engine.size(30, 2)
}

fn run(engine: &Engine<'_>, count: usize) -> f64 {
    timed(|| _ = at_once(count, |_| drop(engine.run("run --rm busybox:test true"))))
}

fn by_ctr(engine: &Engine<'_>, count: usize) -> f64 {
    let one =
        |number: usize| engine.ctr(&["run", "--rm", IMAGE, &format!("floor-{number}"), "true"]);
    timed(|| _ = at_once(count, one))
}

fn run_with_port(engine: &Engine<'_>) -> f64 {
    let time = engine.time(&format!("run --detach --publish 8080:80 {SLEEPER}"));
    engine.clear();
    time
}

fn start_one(engine: &Engine<'_>) {
    engine.run(&format!("run --detach --name one {SLEEPER}"));
}

fn remove(engine: &Engine<'_>) -> f64 {
    start_one(engine);
    engine.time("rm --force one")
}

fn start_many(engine: &Engine<'_>) {
    at_once(many(engine), |_| drop(engine.run(&format!("run --detach {SLEEPER}"))));
}

fn list(engine: &Engine<'_>) -> f64 {
    timed(|| assert_eq!(engine.run("ps").lines().count(), 1 + many(engine)))
}

const fn lines(engine: &Engine<'_>) -> usize {
    engine.size(500_000, 100)
}

/// Image and command of a container that prints [`lines`].
fn counter(engine: &Engine<'_>) -> String {
    format!("busybox:test seq {}", lines(engine))
}

fn write_log(engine: &Engine<'_>) {
    engine.run(&format!("run --name one {}", counter(engine)));
}

fn read_lines(engine: &Engine<'_>, command: &str) -> f64 {
    timed(|| assert_eq!(engine.run(command).lines().count(), lines(engine)))
}

/// Starts a container with 200 MB of random bytes in `/file`.
fn write_file(engine: &Engine<'_>) {
    start_one(engine);
    let megabytes = engine.size(200, 1);
    engine.run(&format!("exec one dd if=/dev/urandom of=/file bs=1000000 count={megabytes}"));
}

fn commit(engine: &Engine<'_>) -> f64 {
    // Each round has a layer that the daemon does not know.
    engine.run("exec one dd if=/dev/urandom of=/round bs=16 count=1");
    let time = engine.time("commit one committed:1");
    engine.run("rmi committed:1");
    time
}

fn copy_out(engine: &Engine<'_>) -> f64 {
    let file = engine.dir.join("file");
    // The first round finds none.
    let _ = std::fs::remove_file(&file);
    engine.time(&format!("cp one:/file {}", file.display()))
}

fn copy_in(engine: &Engine<'_>) -> f64 {
    let file = engine.dir.join("file");
    if !file.exists() {
        copy_out(engine);
    }
    engine.run("exec one rm /file");
    engine.time(&format!("cp {} one:/file", file.display()))
}
