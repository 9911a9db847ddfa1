//! Decides when a service has failed: either its restart policy allows no new task, or too many
//! tasks have failed.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::object::job::RunOutcome;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Service, Task, TaskId, TaskState};

use super::convergence::monitor;
use super::reasons::ending;
use super::{Place, place};

/// Number of ended tasks in one slot after which a service has failed. With the default restart
/// delay this takes a minute. A service often fails a few times until a service that it needs, such
/// as its database, has started.
const MOST_FAILURES: usize = 10;

/// Failures since the start of the wait.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// Tasks that had already failed.
    before: Option<BTreeSet<TaskId>>,
    since: BTreeMap<Place, BTreeSet<TaskId>>,
    last: Option<TaskId>,
}

impl Failures {
    /// The last task that failed during the wait.
    pub(super) const fn last(&self) -> Option<TaskId> {
        self.last
    }

    /// Why the service will never run; `None` while it still can. With `ends`, exit code 0 is no
    /// failure.
    pub(super) fn judge(
        &mut self,
        tasks: &[Task],
        service: &Service,
        ends: bool,
    ) -> Option<String> {
        if service.job.and_then(|job| job.outcome()) == Some(RunOutcome::TimedOut) {
            self.last = tasks.iter().max_by_key(|task| task.meta.created_at).map(|task| task.id);
            return Some("the run timed out; fix the job, or raise --job-timeout".to_owned());
        }
        let has_failed = |task: &&Task| {
            let ended_early =
                || task.status.state == TaskState::Complete && !ends && runs_on(service);
            let is_of_run = task.job_iteration == service.job.map(|job| job.iteration);
            let has_spec = service.job.is_some() || task.is_up_to_date(service);
            (task.has_failed() || ended_early()) && is_of_run && has_spec
        };
        let mut failed: Vec<&Task> = tasks.iter().filter(has_failed).collect();
        failed.sort_by_key(|task| task.meta.created_at);
        let before = self.before.get_or_insert_with(|| failed.iter().map(|it| it.id).collect());
        for task in failed {
            let failures = self.since.entry(place(task)).or_default();
            if !before.contains(&task.id) && failures.insert(task.id) {
                self.last = Some(task.id);
            }
            let mut others = tasks.iter().filter(|it| place(it) == place(task));
            if others.clone().any(|it| it.wanted() && it.status.state == TaskState::Running) {
                continue;
            }
            // The restart policy allows no new task.
            let is_given_up = task.desired == TaskState::Shutdown
                && !others.any(|it| it.meta.created_at > task.meta.created_at);
            if is_given_up || failures.len() >= MOST_FAILURES {
                self.last = Some(task.id);
                let times = failures.len().max(1);
                let times = if times == 1 { "once".to_owned() } else { format!("{times} times") };
                let verb =
                    if task.status.state == TaskState::Complete { "ended" } else { "failed" };
                return Some(format!("a task {verb} {times}: {}", ending(task)));
            }
        }
        None
    }
}

/// Whether the tasks of a service should run permanently. With a long restart delay they run
/// periodically instead.
fn runs_on(service: &Service) -> bool {
    let restart = &service.spec.task.restart;
    !service.spec.mode.is_job()
        && restart.condition == RestartCondition::Any
        && restart.delay <= monitor(service)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_types::Timestamp;

    use super::super::tests::{service, task};
    use super::*;

    fn ended(service: &Service, state: TaskState, at: i64) -> Task {
        let mut task = task(service, 1, state);
        task.meta.created_at = Timestamp(at);
        if state == TaskState::Failed {
            task.status.err = "task: non-zero exit (3)".to_owned();
        }
        task
    }

    #[test]
    fn a_service_fails_when_one_slot_has_ended_often_since_the_wait_began() {
        let web = service(1);
        for (state, why) in [
            (TaskState::Failed, "a task failed 10 times: non-zero exit (3)"),
            (TaskState::Complete, "a task ended 10 times: exit code 0"),
        ] {
            let (mut failures, mut tasks) = (Failures::default(), vec![ended(&web, state, 0)]);
            assert_eq!(failures.judge(&tasks, &web, false), None);
            assert_eq!(failures.last(), None);
            for at in 1..10 {
                tasks.push(ended(&web, state, at));
                assert_eq!(failures.judge(&tasks, &web, false), None, "{at}");
            }
            tasks.push(ended(&web, state, 10));
            let told = failures.judge(&tasks, &web, false);
            assert_eq!(told.as_deref(), Some(why));
            assert_eq!(failures.last(), Some(tasks[10].id));
        }
    }

    #[test]
    fn a_service_fails_when_its_policy_allows_no_restart() {
        let web = service(1);
        let mut last = ended(&web, TaskState::Failed, 1);
        last.desired = TaskState::Shutdown;
        let why = Failures::default().judge(&[last.clone()], &web, false);
        assert_eq!(why.as_deref(), Some("a task failed once: non-zero exit (3)"));

        let mut next = task(&web, 1, TaskState::Ready);
        next.meta.created_at = Timestamp(2);
        assert_eq!(Failures::default().judge(&[last, next], &web, false), None);
    }

    #[test]
    fn tasks_that_are_meant_to_end_may_do_so_often() {
        let mut hourly = service(1);
        hourly.spec.task.restart.delay = Duration::from_secs(3600);
        let of = |service: &Service, ends| {
            let mut failures = Failures::default();
            let _ = failures.judge(&[], service, ends);
            let tasks: Vec<Task> =
                (0..19).map(|at| ended(service, TaskState::Complete, at)).collect();
            failures.judge(&tasks, service, ends)
        };

        assert_eq!(of(&hourly, false), None);
        assert_eq!(of(&service(1), true), None);
        assert!(of(&service(1), false).is_some());
    }
}
