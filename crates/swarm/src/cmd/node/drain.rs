//! Waits until a drained node runs no task.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use swarm_client::{Client, Consistency, TaskFilter};
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::text::format_duration;
use swarm_types::{NodeId, Task};

use crate::output::Printer;
use crate::view::{drain, task_table};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Outputs other than a terminal get the progress only of a drain that takes longer than this.
const SLOW: Duration = Duration::from_secs(30);
/// Maximum number of tasks that the progress names.
const MAX_NAMED: usize = 5;

/// Returns when the tasks of the node have ended. Fails as soon as a replacement has failed, because the
/// drain may then never end.
pub(super) async fn wait(id: NodeId, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let started = Instant::now();
    let consistency = Consistency::Linearizable;
    let list = async |filter: TaskFilter| {
        let tasks = client.tasks(&filter, consistency).await;
        tasks.map(|answer| answer.value).context("cannot follow the drain, which continues")
    };
    loop {
        let nodes =
            client.nodes(consistency).await.context("cannot follow the drain, which continues")?;
        let Some(node) = nodes.value.iter().find(|node| node.id == id) else { return Ok(()) };
        let host = task_table::host(node);
        if node.spec.availability != Availability::Drain {
            bail!("the drain of {host} has ended early: another command changed its availability");
        }
        let mut left = list(TaskFilter { nodes: vec![id], ..TaskFilter::default() }).await?;
        left.retain(Task::may_run);
        if left.is_empty() {
            return Ok(());
        }
        if matches!(node.status.state, NodeState::Down | NodeState::Disconnected) {
            out.warn(format_args!("{host} does not answer, so its tasks may still run"));
            return Ok(());
        }
        let services = Vec::from_iter(BTreeSet::from_iter(left.iter().filter_map(Task::service)));
        let tasks = list(TaskFilter { services, ..TaskFilter::default() }).await?;
        let blocked = drain::blocked(&tasks, &nodes.value);
        if let Some((task, why)) = left.iter().find_map(|it| Some((it, blocked.get(&it.id)?))) {
            let why = why.message();
            bail!(
                "task {} still serves on {host}, and {why}; fix that, and see `swarm service ps \
                 {service}` for the next attempt; if the restart policy allows none, run `swarm service \
                 update --force {service}`",
                task_table::name(task),
                service = task.template.service_annotations.name
            );
        }
        if out.terminal().is_some() || started.elapsed() > SLOW {
            out.progress(left.iter().take(MAX_NAMED).map(|task| progress(host, task)).collect());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn progress(host: &str, task: &Task) -> String {
    let step = if task.wanted() {
        "waits for its replacement".to_owned()
    } else {
        format!("is draining, for at most {}", format_duration(task.spec().stop_time()))
    };
    format!("drain of {host}: task {} {step}", task_table::name(task))
}
