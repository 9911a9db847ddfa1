//! Writes the status of a job: the result of each run, its timeout, and the start of scheduled runs.
//!
//! The result is stored because the tasks of a run are soon deleted as history.

use swarm_types::object::job::{JobStatus, RunOutcome, RunResult};
use swarm_types::rehearsal::Phase;
use swarm_types::{Change, ClusterTime, ObjectId, Reason, Service, Timestamp};

use super::scheduled_runs;
use crate::facts::isolation::runs_schedule;
use crate::plan::builder::{PlanBuilder, decided_service};

/// The present run, as its tasks show it.
#[derive(Clone, Copy)]
pub(super) struct Run {
    /// True if no task runs on a node that is up, and no slot needs its first task.
    pub(super) is_idle: bool,
    /// The result; `None` while tasks may still complete.
    pub(super) outcome: Option<RunOutcome>,
    /// Creation of the oldest task in the slots that are still running.
    pub(super) running_since: Option<ClusterTime>,
}

/// What to do with the tasks of a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Nothing: the status has just changed, or no run was due yet.
    Wait,
    /// Stop them, because the run has timed out.
    Stop,
    /// Continue the run.
    Continue,
}

/// Records the result of the present run, and starts a scheduled run that is due. Returns what to do with the
/// job's tasks.
pub(super) fn decide(builder: &mut PlanBuilder<'_>, service: &Service, run: Run) -> Next {
    let Some(stored) = service.job else { return Next::Continue };
    // Whatever its status says, a check starts no task outside the last step of a rehearsal.
    if service.spec.is_check() {
        let rehearsal = builder.view.rehearsal_on(service.spec.annotations.stack());
        if rehearsal.is_none_or(|rehearsal| rehearsal.phase != Phase::Checking) {
            return Next::Wait;
        }
    }
    let has_run = stored.started_at().is_some();
    let mut updated = stored;
    if has_run && let Some(outcome) = outcome(builder, service, &stored, run) {
        record(&mut updated, outcome, builder.wall());
    }
    let starts_run = follow_schedule(builder, service, &mut updated, run);
    if updated != stored {
        let reason = if starts_run { Reason::RunDue } else { Reason::RunEnded };
        let about = ObjectId::Service(service.id);
        let change = Change::SetJobStatus(service.id, updated);
        builder.decide(reason, about, decided_service(service).into(), vec![change]);
        return Next::Wait;
    }
    // A scheduled job waits for its first run.
    if !has_run {
        return Next::Wait;
    }
    if stored.outcome() == Some(RunOutcome::TimedOut) { Next::Stop } else { Next::Continue }
}

/// Begins the next run in `job` if the schedule says so, and returns true in that case. Also requests a plan
/// for the schedule's next time.
fn follow_schedule(
    builder: &mut PlanBuilder<'_>,
    service: &Service,
    job: &mut JobStatus,
    run: Run,
) -> bool {
    let Some(schedule) = service.spec.schedule() else { return false };
    if !runs_schedule(builder.view, &service.spec.annotations) {
        return false;
    }
    let wall = builder.wall();
    let has_run = job.started_at().is_some();
    // Nothing is in the way of the next run. A run that has timed out is being stopped, so it counts as over.
    let is_over = !has_run || run.is_idle || job.outcome() == Some(RunOutcome::TimedOut);
    let starts_run = scheduled_runs::decide(&schedule, job, is_over, wall);
    if starts_run {
        // The next run is due before this one has a result.
        if has_run && job.outcome().is_none() {
            let outcome = if is_over { RunOutcome::Failed } else { RunOutcome::Replaced };
            record(job, outcome, wall);
        }
        begin_run(builder, job);
    }
    if let Some(at) = schedule.next_run(job, wall) {
        builder.wake(service.id, builder.cluster_time(at));
    }
    starts_run
}

fn begin_run(builder: &PlanBuilder<'_>, job: &mut JobStatus) {
    job.iteration = job.iteration.saturating_add(1);
    job.last_execution = builder.now;
    job.clock_ahead = builder.clock_ahead;
    job.completions = 0;
}

/// The result to record now; `None` if there is no new one. While the run's timeout lies ahead, requests a plan
/// for that time.
fn outcome(
    builder: &mut PlanBuilder<'_>,
    service: &Service,
    job: &JobStatus,
    run: Run,
) -> Option<RunOutcome> {
    let recorded = job.outcome();
    // A timeout is final.
    if recorded == Some(RunOutcome::TimedOut) {
        return None;
    }
    if let Some(outcome) = run.outcome {
        // A result changes when a global job runs on a node that came later, or has returned.
        let is_news = recorded.is_none_or(|recorded| corrects(recorded, outcome));
        return is_news.then_some(outcome);
    }
    let started = match recorded {
        None => job.last_execution,
        // The run has a result, and another node has begun its part since.
        Some(_) => run.running_since?,
    };
    // The run is still going on, so only its timeout, if it has one, can end it now.
    let deadline = started.after(service.spec.job_timeout()?);
    if deadline > builder.now {
        builder.wake(service.id, deadline);
        return None;
    }
    Some(RunOutcome::TimedOut)
}

/// Whether a later `outcome` of a run replaces the `recorded` one.
fn corrects(recorded: RunOutcome, outcome: RunOutcome) -> bool {
    match recorded {
        // A global job has failed, or was cut off, on a node that joined after the others had succeeded.
        RunOutcome::Succeeded => matches!(outcome, RunOutcome::Failed | RunOutcome::Interrupted),
        // The node has returned, and its task was tried again.
        RunOutcome::Interrupted => matches!(outcome, RunOutcome::Succeeded | RunOutcome::Failed),
        _ => false,
    }
}

/// Stores the result of the present run, with the number of runs in a row that did not succeed.
fn record(job: &mut JobStatus, outcome: RunOutcome, wall: Timestamp) {
    let mut failures = job.last_run.map_or(0, |last| last.failures);
    let mut succeeded_at = job.last_run.map(|last| last.succeeded_at).unwrap_or_default();
    // A run whose result is corrected counts as one failure at most.
    let is_recorded_as_failure =
        job.outcome().is_some_and(|recorded| recorded != RunOutcome::Succeeded);
    if outcome == RunOutcome::Succeeded {
        failures = 0;
        succeeded_at = wall;
    } else if !is_recorded_as_failure {
        failures += 1;
    }
    let iteration = job.iteration;
    job.last_run = Some(RunResult { iteration, outcome, ended_at: wall, failures, succeeded_at });
}
