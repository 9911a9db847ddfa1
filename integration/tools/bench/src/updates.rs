//! Rolling updates by the command line, from its start until the update has completed.

use std::time::Instant;

use node_test::Node;

use crate::figure::{figure, note, spread};
use crate::{Effort, Outcome};

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, tasks, parallelism) = match effort {
        Effort::Full => (5, "100", "10"),
        Effort::Smoke => (1, "4", "2"),
    };
    let node = Node::ready();
    let create = ["service", "create", "--name", "web", "--network", "host", "--replicas", tasks];
    let rolling = ["--update-parallelism", parallelism, "--update-monitor", "1ms"];
    let what = ["--stop-signal", "SIGKILL", "busybox:test", "sleep", "100000"];
    let _ = node.swarm(&[&create[..], &rolling, &what].concat()).ok();

    note(format_args!("updates: {rounds} of {tasks} tasks, {parallelism} at a time"));
    let mut took: Vec<f64> = (0..rounds).map(|_| update(&node, "1ms")).collect();
    spread("rolling_update", &mut took, "s");
    if effort == Effort::Full {
        // Each task has to run for the monitor time before the next ones follow.
        figure("rolling_update_with_default_monitor", update(&node, "5s"), "s");
    }
    Ok(())
}

/// Replaces all tasks, and says in how many seconds.
fn update(node: &Node, monitor: &str) -> f64 {
    let start = Instant::now();
    let update = ["service", "update", "--force", "--timeout", "5m", "--update-monitor", monitor];
    let _ = node.swarm(&[&update[..], &["web"]].concat()).ok();
    start.elapsed().as_secs_f64()
}
