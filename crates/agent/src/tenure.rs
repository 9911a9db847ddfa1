//! Decides whether a task that has ended keeps its data for its service, or gives it up. Pure.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use swarm_runtime::Tenure;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Reason, Task, TaskId, TaskState};

use crate::store::LocalTask;

/// How long the node expects the replacement of a task. After that, it has probably gone to another node.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// What becomes of the data that `earlier` mounts at `target`. `tasks` are all tasks of this node.
pub(crate) fn of_task(
    tasks: &BTreeMap<TaskId, LocalTask>,
    earlier: &Task,
    target: &str,
    newcomer: Option<&Task>,
    now: Instant,
) -> Tenure {
    if newcomer.is_some_and(|it| it.service() == earlier.service()) {
        return Tenure::Inherited;
    }
    // A job, such as that of `swarm run --like`, has the data only while it runs.
    if earlier.job_iteration.is_some() {
        return Tenure::Released;
    }
    let place = |task: &Task| (task.service(), task.slot);
    let slot = tasks.values().filter(|it| !it.is_leaving && place(&it.task) == place(earlier));
    // The task that should run decides, or else the last one that did.
    let Some(latest) = slot.max_by_key(|it| (it.task.wanted(), it.task.meta.created_at)) else {
        return Tenure::Released;
    };
    // A user may stop a stack to repair its files. A service that has been retrying is no such repair.
    let is_stopped = latest.task.desired_reason == Some(Reason::StackStopped);
    let is_held = will_run(latest, now) || is_stopped && newcomer.is_some_and(restarts);
    if is_held && keeps_storage(mounts(earlier), mounts(&latest.task), target) {
        Tenure::Kept
    } else {
        Tenure::Released
    }
}

fn restarts(task: &Task) -> bool {
    task.job_iteration.is_none() && task.spec().restart.condition != RestartCondition::None
}

/// Whether the task or a replacement with the same spec will run without a user's command.
fn will_run(local: &LocalTask, now: Instant) -> bool {
    let task = &local.task;
    if task.wanted() {
        return !task.status.state.is_terminal() || is_replaced(task);
    }
    if task.desired == TaskState::Remove || now > local.ordered_at + REPLACEMENT_TIMEOUT {
        return false;
    }
    // A replacement may have no node yet, as right after a reboot.
    match task.desired_reason {
        Some(Reason::TaskEnded | Reason::NodeInvalid) => is_replaced(task),
        Some(Reason::DependencyAway | Reason::PrimaryEnded) => true,
        Some(Reason::Restarted | Reason::Drained | Reason::VolumeOperation) => true,
        _ => false,
    }
}

/// Whether the restart policy replaces the task. Only the managers know the earlier attempts in its window, so a
/// task at the limit keeps its data only once its replacement has arrived.
fn is_replaced(task: &Task) -> bool {
    let policy = &task.spec().restart;
    let has_succeeded = task.status.state == TaskState::Complete;
    let is_lost = task.was_interrupted() || task.desired_reason == Some(Reason::NodeInvalid);
    if is_lost && !has_succeeded {
        return policy.condition != RestartCondition::None || policy.replace_lost;
    }
    let has_attempts = policy.max_attempts == 0 || task.earlier_attempts < policy.max_attempts;
    has_attempts && policy.condition.follows(has_succeeded)
}

pub(crate) fn mounts(task: &Task) -> &[Mount] {
    task.spec().container().map_or(&[], |it| &it.mounts)
}

/// Whether the `new` mounts still write to the storage that the `old` ones have at `target`.
pub(crate) fn keeps_storage(old: &[Mount], new: &[Mount], target: &str) -> bool {
    let found = old.iter().find(|it| Path::new(&it.target) == Path::new(target));
    // The spec doesn't name an anonymous volume, and a target may have placeholders.
    let Some(mount) = found.filter(|it| !it.source.is_empty()) else { return old == new };
    new.iter().any(|it| {
        !it.read_only
            && it.kind == mount.kind
            && it.source == mount.source
            && subpath(it) == subpath(mount)
    })
}

fn subpath(mount: &Mount) -> &str {
    mount.volume.as_ref().map_or("", |it| it.subpath.as_str())
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::task::TaskRuntime;
    use swarm_types::{ClusterTime, IdSource};

    use super::*;
    use crate::task::samples;

    /// The task with this number in slot 1. It writes to `source`, and has stopped for the reason, if there is one.
    fn task(number: u64, source: &str, reason: Option<Reason>) -> Task {
        let mut task = samples::task(number, |spec| {
            let TaskRuntime::Container(container) = &mut spec.runtime else { return };
            let target = "/data".to_owned();
            container.mounts =
                vec![Mount { source: source.to_owned(), target, ..Mount::default() }];
        });
        task.slot = 1;
        task.meta.created_at = ClusterTime::default().after(Duration::from_secs(number));
        task.desired = if reason.is_some() { TaskState::Shutdown } else { TaskState::Running };
        task.desired_reason = reason;
        task
    }

    fn tenure(all: &[Task], newcomer: Option<&Task>) -> Tenure {
        tenure_after(Duration::ZERO, all, newcomer)
    }

    fn tenure_after(time: Duration, all: &[Task], newcomer: Option<&Task>) -> Tenure {
        let ordered_at = Instant::now();
        let local = |task: &Task| LocalTask {
            task: task.clone(),
            is_leaving: false,
            health: None,
            earlier: Default::default(),
            ordered_at,
        };
        let tasks = all.iter().map(|it| (it.id, local(it))).collect();
        of_task(&tasks, &all[0], "/data", newcomer, ordered_at + time)
    }

    #[test]
    fn service_keeps_its_data_while_it_will_return_by_itself() {
        use Reason::{NodeInvalid, StackStopped, TaskEnded, Updated};
        let first = |reason| task(1, "pg", reason);
        for (case, tasks, expected) in [
            ("the managers haven't reacted", vec![first(None)], Tenure::Kept),
            ("no node yet after a reboot", vec![first(Some(NodeInvalid))], Tenure::Kept),
            ("a restart", vec![first(Some(TaskEnded)), task(2, "pg", None)], Tenure::Kept),
            ("an update", vec![first(Some(Updated)), task(2, "pg", None)], Tenure::Kept),
            ("other data", vec![first(Some(Updated)), task(2, "new", None)], Tenure::Released),
            ("no replacement yet", vec![first(Some(TaskEnded))], Tenure::Kept),
            (
                "a stop during a restart",
                vec![first(Some(TaskEnded)), task(2, "pg", Some(StackStopped))],
                Tenure::Released,
            ),
        ] {
            assert_eq!(tenure(&tasks, None), expected, "{case}");
        }
    }

    #[test]
    fn service_that_has_left_the_node_releases_its_data() {
        let later = REPLACEMENT_TIMEOUT * 2;
        let moved = task(1, "pg", Some(Reason::NodeInvalid));
        let waiting = [moved.clone(), task(2, "pg", None)];

        assert_eq!(tenure_after(later, &[moved], None), Tenure::Released);
        assert_eq!(tenure_after(later, &waiting, None), Tenure::Kept);
    }

    #[test]
    fn task_that_its_policy_doesnt_replace_keeps_nothing() {
        use RestartCondition::{Any, None as Never, OnFailure};
        use TaskState::{Complete, Failed};
        for (condition, state, earlier_attempts, expected) in [
            (Never, Complete, 0, Tenure::Released),
            (Never, Failed, 0, Tenure::Released),
            (OnFailure, Complete, 0, Tenure::Released),
            (OnFailure, Failed, 2, Tenure::Kept),
            (OnFailure, Failed, 3, Tenure::Released),
            (Any, Complete, 0, Tenure::Kept),
        ] {
            for reason in [None, Some(Reason::TaskEnded)] {
                let mut ended = Task { earlier_attempts, ..task(1, "pg", reason) };
                ended.status.state = state;
                let policy = &mut std::sync::Arc::make_mut(&mut ended.template).spec.restart;
                policy.condition = condition;
                policy.max_attempts = 3;

                assert_eq!(tenure(&[ended], None), expected, "{condition:?} {state} {reason:?}");
            }
        }
    }

    #[test]
    fn job_keeps_nothing_and_only_its_own_service_inherits() {
        let job = Task { job_iteration: Some(0), ..task(1, "pg", None) };
        let mut stranger = task(3, "pg", None);
        std::sync::Arc::make_mut(&mut stranger.template).service = Some(IdSource::seeded(9).draw());

        assert_eq!(tenure(&[job], None), Tenure::Released);
        assert_eq!(tenure(&[task(1, "pg", None)], Some(&task(2, "pg", None))), Tenure::Inherited);
        assert_eq!(tenure(&[task(1, "pg", None)], Some(&stranger)), Tenure::Kept);
    }

    #[test]
    fn stopped_service_yields_its_data_only_to_a_repair() {
        let stopped = [task(1, "pg", Some(Reason::StackStopped))];
        let mut server = task(3, "pg", None);
        std::sync::Arc::make_mut(&mut server.template).service = Some(IdSource::seeded(9).draw());
        let job = Task { job_iteration: Some(0), ..server.clone() };

        assert_eq!(tenure(&stopped, Some(&server)), Tenure::Kept);
        assert_eq!(tenure(&stopped, Some(&job)), Tenure::Released);
        assert_eq!(tenure(&stopped, None), Tenure::Released);
    }

    #[test]
    fn replacement_gives_up_only_the_storage_that_it_no_longer_writes() {
        let mount = |text: &str| {
            let parts = Vec::from_iter(text.split(':'));
            Mount {
                source: parts[0].to_owned(),
                target: parts[1].to_owned(),
                read_only: parts.len() > 2,
                ..Mount::default()
            }
        };
        let old = [mount("files:/files/"), mount("cache:/cache")];
        for (new, expected) in [
            ("files:/files/ cache:/cache", true),
            ("files:/files/ cache:/cache config:/config:ro", true),
            ("files:/files/", true),
            ("files:/moved", true),
            ("files:/files/:ro cache:/cache", false),
            ("other:/files/ cache:/cache", false),
            ("cache:/cache", false),
        ] {
            let mounts = Vec::from_iter(new.split(' ').map(mount));

            assert_eq!(keeps_storage(&old, &mounts, "/files"), expected, "{new}");
        }
    }
}
