//! Waits until a switch to another copy of a volume has taken effect. Before that, the next command of a
//! script would write to the old copy.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use swarm_client::{Client, ClusterVolume, Consistency, TaskFilter};
use swarm_types::convergence::{ConvergenceState, ServiceProgress};
use swarm_types::defaults::{PROGRESS_DEADLINE, UPDATE_MONITOR};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::text::format_duration;
use swarm_types::{ClusterTime, Service, Task};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::cmd::waiting;
use crate::output::Printer;

/// How long a service may take to run on the new copy, and its old tasks to stop, beyond the time that its
/// spec grants.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a node may take to rename a new copy.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(clap::Args, Debug, Clone, Copy)]
pub(super) struct Wait {
    /// Return before the old tasks have stopped and the services run on the new copy
    #[arg(long, short)]
    detach: bool,
}

impl Wait {
    /// After `adopt` or `reset`, waits until the tasks on the old copy have ended and the services run again.
    pub(super) async fn until_replaced(
        self,
        client: &Client,
        name: &str,
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        if self.detach {
            return Ok(());
        }
        let replaced = wait_for_replacement(client, name, out).await;
        replaced
            .with_context(|| format!("volume {name} has its new copy, but its services do not run"))
    }
}

/// Waits until the volume's stopping tasks have ended, and its services run again.
pub(super) async fn wait_for_replacement(
    client: &Client,
    name: &str,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let started = Instant::now();
    while let Some(task) = stopping_task(client, name).await? {
        let stop_time = task.spec().stop_time();
        let task = task.name();
        ensure!(
            started.elapsed() < START_TIMEOUT.saturating_add(stop_time),
            "task {task} still runs on the old copy of volume {name}: see `swarm explain {task}`"
        );
        out.progress(vec![format!(
            "task {task} is draining, for at most {}",
            format_duration(stop_time)
        )]);
        sleep(POLL_INTERVAL).await;
    }
    let volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let services = volumes.iter().filter(|it| it.volume.name() == name).flat_map(|it| &it.services);
    wait_for_services(client, services.collect(), &volumes, Until::Running, out).await?;
    wait_for_adoption(client, name, out).await
}

/// The name of a task on the volume that has to stop, on a node that can report its end.
async fn stopping_task(client: &Client, volume: &str) -> anyhow::Result<Option<Task>> {
    let tasks = client.tasks(&TaskFilter::default(), Consistency::Linearizable).await?.value;
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let answers = |task: &Task| {
        nodes.iter().any(|it| Some(it.id) == task.node && it.status.state == NodeState::Ready)
    };
    let stops = |task: &Task| !task.wanted() && !task.status.state.is_terminal();
    Ok(tasks.into_iter().find(|it| it.mounts_volume(volume) && stops(it) && answers(it)))
}

/// When a service counts as being back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Until {
    /// All its tasks run.
    Running,
    /// They have also run for the monitor period, because their storage behaves differently than before.
    /// Only failures after the switch count: it may be what ends a crash loop.
    Stable { switched_at: ClusterTime },
}

/// Waits until the services run. Skips a service that lacks one of the `volumes`.
pub(super) async fn wait_for_services(
    client: &Client,
    names: BTreeSet<&String>,
    volumes: &[ClusterVolume],
    until: Until,
    out: &mut Printer,
) -> anyhow::Result<()> {
    for name in names {
        let mut mounted = volumes.iter().filter(|it| it.services.contains(name));
        if let Some(fault) = mounted.find_map(|it| it.problem.as_ref()) {
            out.warn(format_args!("service {name} waits: {}", fault.with_advice()));
            continue;
        }
        let service = client.service(name, Consistency::Linearizable).await?.value;
        if !service.spec.mode.is_job()
            && let Err(error) = wait_until_running(client, &service, until, out).await
        {
            // The leader pauses the update when it gives the service the newer image of the copy.
            let present = client.service(name, Consistency::Linearizable).await?.value;
            if present.spec.image() == service.spec.image() {
                return Err(error);
            }
            out.warn(format_args!("service {name} now has the image {}", present.spec.image()));
            wait_until_running(client, &present, until, out).await?;
        }
    }
    Ok(())
}

/// Waits until the node has given the new copy the name of its volume, which plain containers need.
pub(crate) async fn wait_for_adoption(
    client: &Client,
    name: &str,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let is_pending = |it: &ClusterVolume| {
        let is_adopted = matches!(it.volume.copy, CurrentCopy::Adopted(_));
        it.volume.name() == name && is_adopted && it.problem.is_none()
    };
    let deadline = Instant::now() + ADOPTION_TIMEOUT;
    while client.cluster_volumes(Consistency::Linearizable).await?.value.iter().any(is_pending) {
        if Instant::now() > deadline {
            out.warn(format_args!(
                "the node of volume {name} does not use the new copy yet: see `swarm volume inspect \
                 {name}`"
            ));
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The managers' own wait counts all crashes since the last change of the spec, so it can be far too long.
async fn wait_until_running(
    client: &Client,
    service: &Service,
    until: Until,
    out: &mut Printer,
) -> anyhow::Result<()> {
    if service.is_stopped() {
        return Ok(());
    }
    let name = &service.spec.annotations.name;
    let all_run = Notify::new();
    let monitor = match until {
        Until::Running => Duration::ZERO,
        Until::Stable { .. } => {
            service.spec.update.as_ref().map_or(UPDATE_MONITOR, |it| it.monitor)
        }
    };
    let mut last: Option<ServiceProgress> = None;
    let mut up_since = None;
    let mut show = |progress: &ServiceProgress| {
        let ServiceProgress { running, wanted, .. } = progress;
        out.progress(vec![format!("service {name}: {running} out of {wanted} tasks run")]);
        let has_crashed = last.as_ref().is_some_and(|it| it.failed != progress.failed);
        if running < wanted || has_crashed {
            up_since = None;
        }
        if running >= wanted && up_since.get_or_insert_with(Instant::now).elapsed() >= monitor {
            all_run.notify_one();
        }
        last = Some(progress.clone());
    };
    let unchanged = service.clone().into();
    // A conversion is a part of a release, and a slow start must not be blamed on the pool.
    let patience = if until == Until::Running { START_TIMEOUT } else { PROGRESS_DEADLINE };
    let timeout = patience.saturating_add(service.spec.task.start_period()).saturating_add(monitor);
    let judged = async {
        loop {
            let verdict = client.wait_converged(&unchanged, &mut show).await?;
            if !is_outdated(client, service, &verdict, until).await? {
                return anyhow::Ok(verdict);
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let verdict = tokio::select! {
        verdict = judged => verdict?,
        () = all_run.notified() => return Ok(()),
        () = sleep(timeout) => {
            let after = format_duration(timeout);
            return Err(waiting::late(name, &after, last.as_ref(), client).await);
        }
    };
    match verdict.state {
        ConvergenceState::Failed => Err(waiting::failed(name, &verdict, client).await),
        _ => Ok(()),
    }
}

/// True if the verdict rests only on failures that `until` doesn't count.
async fn is_outdated(
    client: &Client,
    service: &Service,
    verdict: &ServiceProgress,
    until: Until,
) -> anyhow::Result<bool> {
    let Until::Stable { switched_at } = until else { return Ok(false) };
    if verdict.state != ConvergenceState::Failed {
        return Ok(false);
    }
    let filter = TaskFilter { services: vec![service.id], ..TaskFilter::default() };
    let tasks = client.tasks(&filter, Consistency::Linearizable).await?.value;
    Ok(!tasks.iter().any(|it| Some(it.id) == verdict.failed && it.status.applied_at > switched_at))
}
