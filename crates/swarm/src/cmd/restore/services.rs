//! Waits until the services of a restored swarm run.
//!
//! The tasks of former nodes seem to run until those nodes are down, so only the tasks of nodes that
//! have connected count.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, TaskFilter};
use swarm_types::object::node::NodeState;
use swarm_types::problem::ProblemKind::{CrashLoop, ShortOfTasks, SkippedInDrill};
use swarm_types::{ServiceKind, Task};
use tokio::time::{Instant, sleep};

use crate::cmd::volume::operation::interrupted;
use crate::output::Printer;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Limit for the whole wait.
const TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Total time in which services may fail while none starts.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long any other result must last, because a task can crash directly after its start.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Why a service does not run. The most promising reason comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Delay {
    /// It serves, and its other tasks need more nodes.
    Reduced,
    /// A user must decide on one of its volumes, or add a node.
    Blocked,
    Failing,
    Starting,
}

/// Fails with a line for each service that does not run.
pub(super) async fn wait(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    out.note("Waiting for the services.");
    let late = tokio::select! {
        late = settle(client) => late?,
        _ = tokio::signal::ctrl_c() => {
            return Err(interrupted("the services are still starting: see `swarm service ls`".to_owned()));
        }
    };
    let (reduced, late): (Vec<_>, Vec<_>) =
        late.into_iter().partition(|(delay, _)| *delay == Delay::Reduced);
    reduced.iter().for_each(|(_, text)| out.warn(text));
    let late = Vec::from_iter(late.into_iter().map(|(_, text)| text));
    if late.is_empty() {
        out.note("The services run.");
        return Ok(());
    }
    bail!(
        "the cluster is restored, but not all services run; `swarm doctor` says what to do:\n  {}",
        late.join("\n  ")
    )
}

async fn settle(client: &Client) -> anyhow::Result<Vec<(Delay, String)>> {
    let start = Instant::now();
    let mut last_busy = start;
    let mut failing = Duration::ZERO;
    loop {
        let late = late_services(client).await?;
        match late.iter().map(|(delay, _)| *delay).max() {
            None | Some(Delay::Reduced | Delay::Blocked) => {}
            Some(Delay::Failing) => {
                last_busy = Instant::now();
                failing += POLL_INTERVAL;
            }
            Some(Delay::Starting) => last_busy = Instant::now(),
        }
        if last_busy.elapsed() >= SETTLE_TIME
            || failing >= FAILURE_TIMEOUT
            || start.elapsed() >= TIMEOUT
        {
            return Ok(late);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn late_services(client: &Client) -> anyhow::Result<Vec<(Delay, String)>> {
    let nodes = client.nodes(Linearizable).await?.value;
    let connected =
        BTreeSet::from_iter(nodes.iter().filter(|it| it.has_reported()).map(|it| it.id));
    let has_node =
        nodes.iter().any(|it| connected.contains(&it.id) && it.status.state == NodeState::Ready);
    let tasks = client.tasks(&TaskFilter::default(), Linearizable).await?.value;
    let volumes = client.cluster_volumes(Linearizable).await?.value;
    let problems = client.problems().await?;
    let mut late = Vec::new();
    for row in client.services(Linearizable).await?.value {
        let name = &row.service.spec.annotations.name;
        let find = |kind| problems.iter().find(|it| it.kind == kind && it.object == *name);
        if row.job.is_some() || find(SkippedInDrill).is_some() {
            continue;
        }
        let own = Vec::from_iter(tasks.iter().filter(|it| it.service() == Some(row.service.id)));
        let runs = |task: &Task| {
            task.wanted()
                && task.status.is_healthy()
                && task.node.is_some_and(|it| connected.contains(&it))
        };
        let running = own.iter().filter(|it| runs(it)).count() as u64;
        let has_completed = row.is_completed || row.service.kind == ServiceKind::Periodic;
        let problem = find(ShortOfTasks).or(find(CrashLoop));
        if running >= row.desired.max(1) || problem.is_none() && (row.desired == 0 || has_completed)
        {
            continue;
        }
        let blocker = volumes.iter().find(|it| it.services.contains(name) && it.problem.is_some());
        // The task of a former node stays wanted until its replacement has a node.
        let present = own.iter().filter(|it| it.node.is_none_or(|it| connected.contains(&it)));
        let missing = Vec::from_iter(present.filter(|it| it.wanted() && !runs(it)));
        let lacks_nodes = has_node
            && !missing.is_empty()
            && missing.iter().all(|it| it.node.is_none() && it.status.fault.is_some());
        late.push(match (blocker, problem) {
            (Some(it), _) => {
                (Delay::Blocked, format!("service {name} waits for volume {}", it.volume.name()))
            }
            (None, Some(problem)) if lacks_nodes => {
                (if running > 0 { Delay::Reduced } else { Delay::Blocked }, problem.text.clone())
            }
            (None, Some(problem)) => (Delay::Failing, problem.text.clone()),
            (None, None) => {
                (Delay::Starting, format!("service {name} runs {running} of {} tasks", row.desired))
            }
        });
    }
    Ok(late)
}
