//! Problems of jobs: runs that fail, do not start or do not end.

use swarm_state::Snapshot;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{Service, TaskState, Timestamp};

use super::observations::Observations;
use super::wording::{in_words, paused_by, service_fault, without_output};
use crate::deployment::jobs::cancellation;
use crate::orchestrate::dependencies::unmet_dependency;

/// At most two problems for each job: its last run has failed, and its next run is overdue.
pub(super) fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    let wall = observed.wall_now();
    let mut all = Vec::new();
    for job in view.services().filter(|service| service.job.is_some()) {
        // The user of `swarm run --like` has seen the result, and a stopped job isn't meant to run.
        if job.is_attached() || job.is_stopped() {
            continue;
        }
        all.extend(failed(view, job, wall));
        let overdue = paused(job).or_else(|| unplaced(view, job)).or_else(|| hanging(job, wall));
        all.extend(overdue.map(|it| Problem { key: format!("{}/overdue", it.key), ..it }));
    }
    all
}

/// A problem of the job: a fault if it has a schedule. Otherwise a warning, because a command has already
/// reported the problem.
fn of_job(job: &Service, kind: ProblemKind, text: &str, advice: String) -> Problem {
    let severity = if job.spec.is_scheduled() { Severity::Fault } else { Severity::Warning };
    Problem { severity, advice: advice.into(), ..service_fault(job, kind, text) }
}

/// The problem that the job's last run did not succeed. `wall` is the current time.
fn failed(view: &Snapshot, job: &Service, wall: Timestamp) -> Option<Problem> {
    let status = job.job?;
    // `failures` counts the failed runs in a row, so it is 0 after a success.
    let run = status.last_run.filter(|run| run.failures > 0)?;
    let name = &job.spec.annotations.name;
    let ago = in_words(wall.since(run.ended_at));
    let mut text = format!("the last run of job {name} {} {ago} ago", run.outcome.as_str());
    if run.failures > 1 {
        text += &format!(" ({} in a row)", run.failures);
    }
    let has_ever_succeeded = run.succeeded_at != Timestamp::default();
    if has_ever_succeeded {
        text += &format!("; the last success was {} ago", in_words(wall.since(run.succeeded_at)));
    }
    if let Some(schedule) = job.active_schedule()
        && let Some(next) = schedule.next_run(&status, wall)
    {
        text += &format!("; next run: {}", schedule.local(next));
    }
    let advice = format!(
        "see `swarm service ps {name}` and `swarm service logs {name}`, then run `swarm service run {name}`"
    );
    let failed_tasks = view.tasks_of_service(&job.id).filter(|task| task.has_failed());
    let last_failed = failed_tasks.max_by_key(|task| task.status.applied_at);
    let fault = last_failed.and_then(|task| task.status.fault.as_ref());
    Some(Problem {
        since: Some(run.ended_at),
        fault: fault.map(without_output),
        ..of_job(job, ProblemKind::JobFailed, &text, advice)
    })
}

/// The problem that the job starts no runs because its update is paused. No run fails then, so no other problem
/// would show it.
fn paused(job: &Service) -> Option<Problem> {
    if !job.is_paused() {
        return None;
    }
    let update = job.update_status()?;
    let name = &job.spec.annotations.name;
    let (why, fault) = paused_by(update);
    let text = format!("job {name} starts no run: {why}");
    let advice = format!("correct its placement, or run `swarm service rollback {name}`");
    Some(Problem { fault, ..of_job(job, ProblemKind::JobOverdue, &text, advice) })
}

/// The problem that the scheduler finds no node for any task of the current run.
fn unplaced(view: &Snapshot, job: &Service) -> Option<Problem> {
    let tasks = || view.tasks_of_service(&job.id).filter(|task| task.wanted());
    let task =
        tasks().find(|it| it.status.state < TaskState::Assigned && it.status.fault.is_some())?;
    // The run waits for a dependency, or a rollback has cancelled it.
    if unmet_dependency(view, job).is_some() || cancellation(view, job).is_some() {
        return None;
    }
    // With some tasks under way, the others only wait for capacity.
    if tasks().any(|task| task.may_run() && !view.is_lost(task)) {
        return None;
    }
    let name = &job.spec.annotations.name;
    let fault = task.status.fault.as_ref()?;
    let text = format!("a run of job {name} cannot start: {fault}");
    let advice = format!("see `swarm service ps {name}`");
    let since = Some(task.meta.wall_created_at());
    Some(Problem { since, ..of_job(job, ProblemKind::JobOverdue, &text, advice) }.with_fault(fault))
}

/// A warning if the current run has lasted so long that a later scheduled run was skipped.
fn hanging(job: &Service, wall: Timestamp) -> Option<Problem> {
    let status = job.job?;
    let is_running = status.outcome().is_none();
    if !is_running || status.skipped == 0 {
        return None;
    }
    let started = status.started_at()?;
    // The runs were skipped before this one began.
    if status.last_missed <= started {
        return None;
    }
    let name = &job.spec.annotations.name;
    let ago = in_words(wall.since(started));
    let text = format!("job {name} skips runs: the run that started {ago} ago has not finished");
    let advice =
        format!("limit its runs, for example `swarm service update --job-timeout 1h {name}`");
    let hanging = of_job(job, ProblemKind::JobOverdue, &text, advice);
    Some(Problem { severity: Severity::Warning, ..hanging })
}
