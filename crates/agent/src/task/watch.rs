//! Watches a running container: its exit, and its health check.

use std::time::Duration;

use swarm_types::fault::TaskFault;
use swarm_types::{Task, TaskId, Timestamp};
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info};

use super::health::{Check, Health, HealthState, Probed, TIMED_OUT, Verdict};
use crate::executor::{ExecError, Executor, Exit};
use crate::store::{LocalTasks, ProbeRecord};

/// Time between the beginnings of two extra probes.
const EXTRA_INTERVAL: Duration = Duration::from_secs(1);

/// End of a watch.
#[derive(Debug)]
pub(crate) enum Seen {
    /// The process ended by itself.
    Exited(Exit),
    /// A starting or unhealthy container has passed a probe, or needs none.
    Healthy,
    /// Too many probes failed.
    Unhealthy {
        /// Message of the last probe.
        why: String,
    },
    /// The port of a starting task is closed, and the task's status does not have this fault yet.
    PortClosed(TaskFault),
}

/// Age of a container. It keeps growing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Age {
    before: Duration,
    since: Instant,
}

impl Age {
    /// A container that has this age now.
    pub(crate) fn of(before: Duration) -> Self {
        Self { before, since: Instant::now() }
    }

    pub(super) fn now(self) -> Duration {
        self.before + self.since.elapsed()
    }
}

/// Waits until a running container ends, or until its health differs from `known`.
pub(crate) async fn until_changed<E: Executor>(
    executor: &E,
    tasks: &LocalTasks,
    task: &Task,
    check: Option<Check>,
    known: HealthState,
    age: Age,
) -> Result<Seen, ExecError> {
    match check {
        None if known == HealthState::Healthy => executor.wait(task).await.map(Seen::Exited),
        None => Ok(Seen::Healthy),
        Some(check) => {
            let show = |(state, failing_streak), record| {
                tasks.set_health(task.id, state, failing_streak, record)
            };
            let mut health = Health::resumed(known, &check);
            let probing = probe(executor, task.id, &check, &mut health, age, &show);
            first(executor, task, probing).await
        }
    }
}

/// Probes a container until the future is dropped, and only shows its health. `health` is the last known
/// one.
pub(crate) async fn show_health<E: Executor>(
    executor: &E,
    task: TaskId,
    check: &Check,
    mut health: Health,
    show: impl Fn(HealthSummary, Option<ProbeRecord>),
) {
    let age = Age::of(Duration::ZERO);
    loop {
        probe(executor, task, check, &mut health, age, &show).await;
    }
}

/// Returns the exit if the container has ended, even if a probe failed at the same time because of
/// that.
pub(super) async fn first<E: Executor>(
    executor: &E,
    task: &Task,
    probing: impl Future<Output = Seen>,
) -> Result<Seen, ExecError> {
    tokio::select! {
        biased;
        ended = executor.wait(task) => ended.map(Seen::Exited),
        seen = probing => Ok(seen),
    }
}

/// State of the health and failures in a row, as users see them.
type HealthSummary = (HealthState, u32);

/// Runs probes until the health changes.
async fn probe<E: Executor>(
    executor: &E,
    task: TaskId,
    check: &Check,
    health: &mut Health,
    age: Age,
    show: &impl Fn(HealthSummary, Option<ProbeRecord>),
) -> Seen {
    let mut row = 0;
    show(health.summary(check), None);
    loop {
        let due = Instant::now() + health.pause(check, age.now());
        let mut early = None;
        if health.is_starting() && check.has_default_intervals {
            early = early_success(executor, task, check, due).await;
        }
        if early.is_none() {
            sleep_until(due).await;
        }
        let began = age.now();
        let (started_at, mut probed) = match early {
            Some(success) => success,
            None => run(executor, task, check).await,
        };
        if matches!(probed, Probed::Failed { .. })
            && executor.has_waited_for_pause(task, age.now().saturating_sub(began))
        {
            probed = Probed::Unasked { why: "a server of the task was frozen for a copy".into() };
        }
        log_probe(task, &mut row, &probed);
        let verdict = health.take(check, began, &probed);
        show(health.summary(check), record(&probed, started_at));
        match verdict {
            Verdict::Healthy => return Seen::Healthy,
            Verdict::Unhealthy => return Seen::Unhealthy { why: why(&probed) },
            Verdict::Same => {}
        }
    }
}

/// Probes each second until the regular probe is `due`, because Docker's default of 30 s would be an outage at
/// each restart. Failures of these extra probes are dropped.
async fn early_success<E: Executor>(
    executor: &E,
    task: TaskId,
    check: &Check,
    due: Instant,
) -> Option<(Timestamp, Probed)> {
    let mut next = Instant::now() + EXTRA_INTERVAL;
    while next.max(Instant::now()) < due {
        sleep_until(next).await;
        next = Instant::now() + EXTRA_INTERVAL;
        if !executor.allows_extra_probes(task).await {
            return None;
        }
        let (started_at, probed) = run(executor, task, check).await;
        // The program may have begun to set up its data during the probe.
        if matches!(probed, Probed::Passed { .. }) && executor.allows_extra_probes(task).await {
            return Some((started_at, probed));
        }
    }
    None
}

/// Runs one probe, and also returns when it began.
async fn run<E: Executor>(executor: &E, task: TaskId, check: &Check) -> (Timestamp, Probed) {
    let started_at = Timestamp::now();
    (started_at, executor.probe(task, &check.command, check.timeout).await)
}

/// The probe for users; `None` if it could not run.
fn record(probed: &Probed, started_at: Timestamp) -> Option<ProbeRecord> {
    let (exit_code, output) = match probed {
        Probed::Passed { output } => (0, output),
        Probed::Failed { code, output } => (*code, output),
        Probed::Unasked { .. } => return None,
    };
    Some(ProbeRecord { started_at, ended_at: Timestamp::now(), exit_code, output: output.clone() })
}

/// Why a probe failed; empty if it succeeded.
fn why(probed: &Probed) -> String {
    match probed {
        Probed::Passed { .. } => String::new(),
        Probed::Failed { code: TIMED_OUT, output } => output.clone(),
        Probed::Failed { code, output } if output.trim().is_empty() => format!("exit {code}"),
        Probed::Failed { code, output } => format!("exit {code}: {output}"),
        Probed::Unasked { why } => why.clone(),
    }
}

/// Logs only changes: the first failure, and the success after failures. `row` counts the failures
/// in a row.
fn log_probe(task: TaskId, row: &mut u32, probed: &Probed) {
    match probed {
        Probed::Passed { .. } if *row > 0 => {
            info!(%task, failures = *row, "health check passes again");
            *row = 0;
        }
        Probed::Passed { .. } => {}
        Probed::Failed { .. } => {
            let why = why(probed);
            *row = row.saturating_add(1);
            if *row == 1 {
                info!(%task, why, "health check fails");
            } else {
                debug!(%task, why, row, "health check fails still");
            }
        }
        Probed::Unasked { why } => debug!(%task, why, "health check could not be made"),
    }
}
