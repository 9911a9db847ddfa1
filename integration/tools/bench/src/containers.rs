//! Containers without a service, by the stock command line. `ctr` runs the same ones in turns with it.

use std::process::Command;
use std::thread;
use std::time::Instant;

use docker_test::Docker;
use node_test::{Node, Ran};
use testbed::Format;

use crate::figure::{note, spread};
use crate::{Effort, Outcome};

pub(crate) const IMAGE: &str = "docker.io/library/busybox:test";
const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/shop.yml");

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, many): (usize, usize) = match effort {
        Effort::Full => (15, 50),
        Effort::Smoke => (1, 2),
    };
    let node = Node::start();
    let archive = node.archive(Format::DockerArchive);
    let _ = node.swarm(&["image", "load", "-i", &archive]).ok();
    let ctr = |words: &[&str]| {
        let mut command = Command::new("ctr");
        command.arg("--address").arg(node.dir().join("c/c.sock")).args(["--namespace", "floor"]);
        finish(command.args(words))
    };
    ctr(&["images", "import", &archive]);
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let floor = |number: usize| ctr(&["run", "--rm", IMAGE, &format!("floor-{number}"), "true"]);
    let ours = |_: usize| finish(&mut docker.command(&["run", "--rm", "busybox:test", "true"]));

    note(format_args!("containers: n = {rounds} rounds, taking turns with ctr"));
    for (name, count, rounds) in
        [("docker_run", 1, rounds), ("docker_run_at_once", many, rounds.div_ceil(3))]
    {
        let mut times = Vec::new();
        let mut ratios = Vec::new();
        for _ in 0..rounds {
            let least = at_once(count, floor);
            let time = at_once(count, ours);
            times.push(time);
            ratios.push(time / least);
        }
        spread(name, &mut times, "s");
        spread(&format!("{name}_to_ctr"), &mut ratios, "ratio");
    }

    let compose = |words: &[&str]| {
        let mut command = docker.command(&["compose", "-p", "shop", "-f", SHOP]);
        finish(command.args(words).env("DOCKER_CONFIG", docker_test::plugins()));
    };
    let mut times = Vec::new();
    for _ in 0..rounds.div_ceil(3) {
        let start = Instant::now();
        compose(&["up", "--detach"]);
        times.push(start.elapsed().as_secs_f64());
        compose(&["down", "--volumes", "--timeout", "0"]);
    }
    spread("docker_compose_up", &mut times, "s");
    Ok(())
}

/// Seconds until so many calls of `work` are done, all at once.
pub(crate) fn at_once(count: usize, work: impl Fn(usize) + Sync) -> f64 {
    let start = Instant::now();
    thread::scope(|scope| {
        for number in 0..count {
            let work = &work;
            scope.spawn(move || work(number));
        }
    });
    start.elapsed().as_secs_f64()
}

#[track_caller]
pub(crate) fn finish(command: &mut Command) {
    let output = command.output().unwrap_or_else(|why| panic!("{command:?}: {why}"));
    let _ = Ran::new(format!("{command:?}"), &output).ok();
}
