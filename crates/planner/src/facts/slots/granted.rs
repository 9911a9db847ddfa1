//! Time that the user has granted in a spec. No deadline counts it, and no problem is reported during it.

use std::fmt;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::text::format_duration;
use swarm_types::{ClusterTime, Task};

use super::ServiceSlots;
use crate::facts::node_names::node_name;
use crate::facts::sidecars::joined_tasks;

/// How long a node may take to report the end of a task after its grace period.
pub(crate) const STOP_MARGIN: Duration = Duration::from_secs(10);

/// How long a task of the spec may take until it serves or completes, beyond the usual: the start period of
/// its health check, and the time limit of a job.
pub(crate) fn start_time(spec: &ServiceSpec) -> Duration {
    spec.task.start_period().saturating_add(spec.job_timeout().unwrap_or_default())
}

/// How long a task may take from its order to stop until its end. A primary ends after its sidecars,
/// whichever of them gets its signal first.
pub(crate) fn stop_time(view: &Snapshot, task: &Task) -> Duration {
    let mut time = with_sidecars(view, task);
    // A sidecar that outlives a stopping primary gets its signal only after that has exited.
    let mut sidecar = task;
    while let Some(primary) = sidecar.primary.and_then(|id| view.task(&id))
        && sidecar.outlives_primary
        && !primary.wanted()
    {
        time = time.saturating_add(primary.spec().stop_time());
        sidecar = primary;
    }
    time
}

/// The task's own stop time plus that of its slowest sidecar. A task can only join an older one, so the
/// recursion ends.
fn with_sidecars(view: &Snapshot, task: &Task) -> Duration {
    let sidecars = joined_tasks(view, task).into_iter().map(|it| with_sidecars(view, it));
    task.spec().stop_time().saturating_add(sidecars.max().unwrap_or_default())
}

impl ServiceSlots<'_> {
    /// The [`start_time`] once a task of the current spec uses it. It doesn't excuse the wait for a node.
    pub(crate) fn granted_start_time(&self) -> Duration {
        if self.any_fresh(Task::may_have_started) {
            start_time(&self.service.spec)
        } else {
            Duration::ZERO
        }
    }
}

/// The time between the order to stop a task that has started, and its end.
#[derive(Clone, Copy)]
pub(crate) struct Drain<'v> {
    view: &'v Snapshot,
    pub(crate) task: &'v Task,
    /// When the task has ended, or else when its time is up.
    pub(crate) ends: ClusterTime,
}

impl<'v> Drain<'v> {
    /// `None` unless the task may have started, was ordered to stop, and has a grace period or a
    /// shutdown delay. Nobody waits for a task on a lost node, so that has no drain either.
    pub(crate) fn of(view: &'v Snapshot, task: &'v Task) -> Option<Self> {
        if task.wanted() || !task.may_have_started() || view.is_lost(task) {
            return None;
        }
        let time = stop_time(view, task);
        if time.is_zero() {
            return None;
        }
        let limit = task.desired_since.after(time.saturating_add(STOP_MARGIN));
        // A task that has ended early ends its drain with its last report.
        let ends = if task.may_run() { limit } else { limit.min(task.status.applied_at) };
        Some(Self { view, task, ends })
    }

    /// The drain among `tasks` that ends last.
    pub(crate) fn last(view: &'v Snapshot, tasks: impl Iterator<Item = &'v Task>) -> Option<Self> {
        tasks.filter_map(|task| Self::of(view, task)).max_by_key(|drain| drain.ends)
    }

    /// The drain among `tasks` that is under way at `now`, and may take the longest.
    pub(crate) fn current(
        view: &'v Snapshot,
        tasks: impl Iterator<Item = &'v Task>,
        now: ClusterTime,
    ) -> Option<Self> {
        Self::last(view, tasks.filter(|task| task.may_run())).filter(|drain| drain.ends > now)
    }

    /// The sentence for a task that still runs after its time.
    pub(crate) fn overdue(&self) -> String {
        format!("{} has not stopped within {}", self.subject(), self.limit())
    }

    fn subject(&self) -> String {
        let service = &self.task.template.service_annotations.name;
        match self.task.slot_key() {
            (_, Some(node)) => format!("the task of {service} on {}", node_name(self.view, node)),
            (number, None) => format!("task {service}.{number}"),
        }
    }

    fn limit(&self) -> String {
        format_duration(stop_time(self.view, self.task))
    }
}

/// It has no countdown, so that a log gets the line only once.
impl fmt::Display for Drain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is draining, for at most {}", self.subject(), self.limit())
    }
}
