//! `bench [--smoke] [NAME...]`
//!
//! Prints one line per figure, `name value unit`, and nothing else on standard output. A figure
//! that was taken several times is the median, with `_min`, `_max` and `_n` beside it. `--smoke` takes
//! fewer and shorter runs, to show that the figures can be taken at all.
//!
//! Daemons are real ones, in networks of their own with nothing but loopback in them.

mod agents;
mod builds;
mod cgroup;
mod churn;
mod cluster;
mod conntrack;
mod containers;
mod control;
mod create;
mod ctr;
mod dev_cluster;
mod docker;
mod edits;
mod figure;
mod freeze;
mod image_guard;
mod images;
mod large;
mod library;
mod logs;
mod networks;
mod nodes;
mod process;
mod remote;
mod stacks;
mod standby;
mod start;
mod tasks;
mod throughput;
mod undo;
mod updates;
mod versus;
mod volumes;
mod writes;

use std::process::ExitCode;

use figure::note;

/// With the allocator of glibc, simulated nodes spend up to a third of their time in it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Outcome = Result<()>;

/// How much is measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Effort {
    /// All measurements that the documents quote.
    Full,
    /// As little as shows that it works.
    Smoke,
}

/// A group of figures by its name.
struct Bench {
    name: &'static str,
    run: fn(Effort) -> Outcome,
}

const BENCHES: [Bench; 36] = [
    Bench { name: "start", run: start::run },
    Bench { name: "create", run: create::run },
    Bench { name: "throughput", run: throughput::run },
    Bench { name: "tasks", run: tasks::run },
    Bench { name: "updates", run: updates::run },
    Bench { name: "cluster", run: cluster::run },
    Bench { name: "failover", run: cluster::failover },
    Bench { name: "elections", run: cluster::elections },
    Bench { name: "networks", run: networks::run },
    Bench { name: "published", run: networks::published },
    Bench { name: "ready", run: networks::ready },
    Bench { name: "conntrack", run: conntrack::run },
    Bench { name: "volumes", run: volumes::run },
    Bench { name: "freeze", run: freeze::run },
    Bench { name: "standby", run: standby::run },
    Bench { name: "shrink", run: standby::shrink::run },
    Bench { name: "undo", run: undo::run },
    Bench { name: "image-guard", run: image_guard::run },
    Bench { name: "images", run: images::run },
    Bench { name: "builds", run: builds::run },
    Bench { name: "edits", run: edits::run },
    Bench { name: "logs", run: logs::run },
    Bench { name: "writes", run: writes::run },
    Bench { name: "agents", run: agents::run },
    Bench { name: "large", run: large::run },
    Bench { name: "nodes", run: nodes::run },
    Bench { name: "churn", run: churn::run },
    Bench { name: "docker", run: docker::run },
    Bench { name: "containers", run: containers::run },
    Bench { name: "versus", run: versus::run },
    Bench { name: "state", run: library::state },
    Bench { name: "raft", run: library::raft },
    Bench { name: "planner", run: library::planner },
    Bench { name: "stacks", run: stacks::run },
    Bench { name: "remote", run: remote::run },
    Bench { name: "sim", run: library::sim },
];

/// The number in an environment variable, or `default` if it is not set.
fn setting(name: &str, default: u32) -> Result<u32> {
    let Ok(text) = std::env::var(name) else { return Ok(default) };
    Ok(text.parse().map_err(|_| format!("{name} must be a number, and is {text}"))?)
}

fn main() -> ExitCode {
    let (flags, names): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|argument| argument.starts_with('-'));
    let effort = match flags.as_slice() {
        [] => Effort::Full,
        [flag] if flag == "--smoke" => Effort::Smoke,
        other => return fail(&format!("unknown flag {}; there is --smoke", other.join(" "))),
    };
    if let Some(unknown) = names.iter().find(|name| !BENCHES.iter().any(|it| it.name == **name)) {
        let known: Vec<_> = BENCHES.iter().map(|bench| bench.name).collect();
        return fail(&format!("no figures called {unknown}; there are: {}", known.join(" ")));
    }
    let is_chosen = |bench: &&Bench| {
        if names.is_empty() {
            // It takes an hour.
            bench.name != "churn"
        } else {
            names.iter().any(|name| name == bench.name)
        }
    };
    for bench in BENCHES.iter().filter(is_chosen) {
        note(format_args!("{} ...", bench.name));
        if let Err(error) = (bench.run)(effort) {
            return fail(&format!("{}: {error}", bench.name));
        }
    }
    ExitCode::SUCCESS
}

fn fail(why: &str) -> ExitCode {
    note(why);
    ExitCode::FAILURE
}
