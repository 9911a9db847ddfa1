//! Ends the tasks of a host that shuts down.
//!
//! The managers move the tasks to other nodes: each task leaves the load balancing, gets its stop
//! signal, and is replaced. [`stop_containers`] stops the remaining containers after the daemon has
//! stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::iter;
use swarm_runtime::{ContainerState, Error, Runtime, Status};
use swarm_types::TaskId;
use swarm_types::defaults::NO_STOP_TIMEOUT;
use swarm_types::spec::node::Availability;
use swarm_types::spec::sidecar::MAX_CHAIN;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::executor::{grace, stop_position};
use crate::{AgentState, LocalTask};

/// How long the managers may take to confirm that the host shuts down.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the managers may take to end the tasks.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);
/// The grace period of a container that has no limit.
const UNLIMITED_GRACE: Duration = Duration::from_secs(15 * 60);
/// Maximum number of containers that are stopped in parallel.
const AT_ONCE: usize = 256;

/// Waits until the managers have ended all tasks, see [`crate::Agent::drain_for_shutdown`].
pub(crate) async fn drained(
    mut state: watch::Receiver<AgentState>,
    mut tasks: watch::Receiver<BTreeMap<TaskId, LocalTask>>,
) {
    let availability = |state: &AgentState| match state {
        AgentState::Connected { node: Some(node), .. } if node.status.host_stops => {
            Some(node.spec.availability)
        }
        _ => None,
    };
    let reported =
        timeout(NOTICE_TIMEOUT, state.wait_for(|state| availability(state).is_some())).await;
    let reported = reported.ok().and_then(Result::ok).and_then(|state| availability(&state));
    match reported {
        None => return warn!("no manager moves the tasks of this host: they stop with it"),
        Some(Availability::Pause) => {
            return info!("the managers keep the tasks of this paused node");
        }
        Some(Availability::Active | Availability::Drain) => {}
    }
    let have_ended = |tasks: &BTreeMap<TaskId, LocalTask>| {
        let mut tasks = tasks.values().map(|local| &local.task);
        // Containers of attachments are stopped by the programs that started them.
        tasks.all(|task| task.status.state.is_terminal() || task.service().is_none())
    };
    tokio::select! {
        ended = timeout(DRAIN_TIMEOUT, tasks.wait_for(have_ended)) => match ended {
            Ok(_) => info!("all tasks have left this host"),
            Err(_) => warn!("some tasks have not left this host in time: they stop with it"),
        },
        () = abandoned(state) => warn!("no manager answers now: the tasks stop with this host"),
    }
}

/// Resolves when this node has been without a session for [`NOTICE_TIMEOUT`].
async fn abandoned(mut state: watch::Receiver<AgentState>) {
    let is_served = |state: &AgentState| matches!(state, AgentState::Connected { .. });
    while state.wait_for(|state| !is_served(state)).await.is_ok() {
        if !matches!(timeout(NOTICE_TIMEOUT, state.wait_for(is_served)).await, Ok(Ok(_))) {
            return;
        }
    }
}

/// Stops all running and paused containers with their stop signals and grace periods, and returns
/// their number. A primary and its sidecars stop in turn.
///
/// No agent may run. The next agent reports the tasks as interrupted.
///
/// # Errors
///
/// containerd cannot list the containers, or a container could not be stopped. In that case the
/// function still tries all of them, and returns the first error.
pub async fn stop_containers(runtime: &Runtime) -> Result<usize, Error> {
    let containers = runtime.containers().await?;
    let is_live = |status| matches!(status, Status::Running { .. } | Status::Paused { .. });
    let count = containers.iter().filter(|container| is_live(container.status)).count();
    // All marks come before the first signal: a container may exit because another one has stopped.
    let mark = async |it: ContainerState| {
        let marked = if is_live(it.status) { runtime.mark_shutdown(&it.id).await } else { Ok(()) };
        (it, marked)
    };
    let containers: Vec<_> = iter(containers).map(mark).buffer_unordered(AT_ONCE).collect().await;
    let stop = async |(container, marked): (ContainerState, Result<(), Error>)| {
        let ContainerState { id, status, labels, .. } = container;
        if matches!(status, Status::Paused { .. }) {
            // A frozen process handles no signal.
            runtime.resume(&id).await?;
        }
        if is_live(status) {
            runtime.stop(&id, None, finite(grace(&labels))).await?;
        }
        // Without the mark, a stored exit code would count as the program's own.
        marked?;
        // Reap exited containers too: their containerd shims still run, and would delay systemd's
        // shutdown.
        runtime.reap(&id).await
    };
    let labels =
        BTreeMap::from_iter(containers.iter().map(|(it, _)| (it.id.clone(), it.labels.clone())));
    let mut families = BTreeMap::<String, BTreeMap<i32, Vec<_>>>::new();
    for (container, marked) in containers {
        let (root, turn) = turn_in_family(&labels, &container.id);
        families.entry(root).or_default().entry(turn).or_default().push((container, marked));
    }
    let stop = &stop;
    let stops = families.into_values().map(|turns| async move {
        let mut stopped = Vec::new();
        for turn in turns.into_values() {
            stopped.extend(join_all(turn.into_iter().map(stop)).await);
        }
        stopped
    });
    let stopped: Vec<Vec<Result<(), Error>>> =
        iter(stops).buffer_unordered(AT_ONCE).collect().await;
    stopped.into_iter().flatten().collect::<Result<(), Error>>().map(|()| count)
}

/// A container with `--stop-timeout -1` must not keep its host from shutting down.
fn finite(grace: Duration) -> Duration {
    if grace < NO_STOP_TIMEOUT { grace } else { UNLIMITED_GRACE }
}

/// The first primary of a container, or else its own id, and its turn to stop. That primary has turn 0.
fn turn_in_family(labels: &BTreeMap<String, BTreeMap<String, String>>, id: &str) -> (String, i32) {
    let mut root = id;
    let mut turn = 0;
    for _ in 0..MAX_CHAIN {
        let Some((primary, step)) = labels.get(root).and_then(stop_position) else { break };
        root = primary;
        turn += step;
    }
    (root.to_owned(), turn)
}

#[cfg(test)]
mod tests {
    use swarm_types::object::node::TlsInfo;
    use tokio::time::Instant;

    use super::*;

    /// Measures how long [`drained`] waits on a node in this state that has no tasks.
    async fn wait(state: AgentState) -> Duration {
        let began = Instant::now();
        let (_state, state) = watch::channel(state);
        let (_tasks, tasks) = watch::channel(BTreeMap::new());
        drained(state, tasks).await;
        began.elapsed()
    }

    #[test]
    fn sidecars_stop_before_or_after_their_primaries() {
        let sidecars =
            [("app", "before", "vpn"), ("logs", "after", "app"), ("sql", "after", "web")];
        let labels = BTreeMap::from(sidecars.map(|(id, order, primary)| {
            (id.to_owned(), [(format!("io.swarm.stops-{order}"), primary.to_owned())].into())
        }));

        for (id, root, turn) in
            [("vpn", "vpn", 0), ("app", "vpn", -1), ("logs", "vpn", 0), ("sql", "web", 1)]
        {
            assert_eq!(turn_in_family(&labels, id), (root.to_owned(), turn));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_without_managers_shuts_down_all_the_same() {
        let searching = AgentState::Searching { why: String::new(), managers: Vec::new() };
        assert_eq!(wait(searching).await, NOTICE_TIMEOUT);
        let manager = String::new();
        let managers = Vec::new();
        let tls = TlsInfo::default();
        let unread = AgentState::Connected { manager, managers, node: None, tls };
        assert_eq!(wait(unread).await, NOTICE_TIMEOUT);
    }

    #[test]
    fn only_an_unlimited_grace_period_is_cut() {
        let long = UNLIMITED_GRACE * 8;

        assert_eq!(finite(long), long);
        assert_eq!(finite(NO_STOP_TIMEOUT), UNLIMITED_GRACE);
    }
}
