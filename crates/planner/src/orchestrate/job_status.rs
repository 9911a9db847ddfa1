//! Writes the status of a job: the result of each run, its timeout, and the start of scheduled runs.
//!
//! The result is stored because the tasks of a run are soon deleted as history.

use swarm_types::object::job::{JobStatus, RunOutcome, RunResult};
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

/// Updates the status of the job.
pub(super) fn decide(builder: &mut PlanBuilder<'_>, service: &Service, run: Run) -> Next {
    let Some(job) = service.job else { return Next::Continue };
    let wall = builder.wall();
    let has_run = job.started_at().is_some();
    let mut next = job;
    let mut reason = Reason::RunEnded;
    if has_run && let Some(outcome) = outcome(builder, service, &job, run) {
        record(&mut next, outcome, wall);
    }
    if let Some(schedule) = service.spec.schedule()
        && runs_schedule(builder.view, &service.spec.annotations)
    {
        let is_over = !has_run || run.is_idle || next.outcome() == Some(RunOutcome::TimedOut);
        if scheduled_runs::decide(&schedule, &mut next, is_over, wall) {
            // The next run is due before this one has a result.
            if has_run && next.outcome().is_none() {
                let outcome = if is_over { RunOutcome::Failed } else { RunOutcome::Replaced };
                record(&mut next, outcome, wall);
            }
            begin_run(builder, &mut next);
            reason = Reason::RunDue;
        }
        if let Some(at) = schedule.next_run(&next, wall) {
            builder.wake(service.id, builder.cluster_time(at));
        }
    }
    if next != job {
        let about = ObjectId::Service(service.id);
        let change = Change::SetJobStatus(service.id, next);
        builder.decide(reason, about, decided_service(service).into(), vec![change]);
        return Next::Wait;
    }
    // A scheduled job waits for its first run.
    if !has_run {
        return Next::Wait;
    }
    if job.outcome() == Some(RunOutcome::TimedOut) { Next::Stop } else { Next::Continue }
}

fn begin_run(builder: &PlanBuilder<'_>, job: &mut JobStatus) {
    job.iteration = job.iteration.saturating_add(1);
    job.last_execution = builder.now;
    job.clock_ahead = builder.clock_ahead;
    job.completions = 0;
}

/// The result to record now. A result changes when a global job runs on a node that came later, or has returned.
fn outcome(
    builder: &mut PlanBuilder<'_>,
    service: &Service,
    job: &JobStatus,
    run: Run,
) -> Option<RunOutcome> {
    let started = match (job.outcome(), run.outcome) {
        (Some(RunOutcome::TimedOut), _) => return None,
        (None, Some(outcome)) => return Some(outcome),
        (Some(recorded), Some(outcome)) => return corrects(recorded, outcome).then_some(outcome),
        (None, None) => job.last_execution,
        // The run has a result, and another node has begun its part since.
        (Some(_), None) => run.running_since?,
    };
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
        RunOutcome::Succeeded => matches!(outcome, RunOutcome::Failed | RunOutcome::Interrupted),
        RunOutcome::Interrupted => matches!(outcome, RunOutcome::Succeeded | RunOutcome::Failed),
        _ => false,
    }
}

fn record(job: &mut JobStatus, outcome: RunOutcome, wall: Timestamp) {
    let (failures, succeeded_at) =
        job.last_run.map(|last| (last.failures, last.succeeded_at)).unwrap_or_default();
    let (failures, succeeded_at) = match (outcome, job.outcome()) {
        (RunOutcome::Succeeded, _) => (0, wall),
        (_, None | Some(RunOutcome::Succeeded)) => (failures + 1, succeeded_at),
        (_, Some(_)) => (failures, succeeded_at),
    };
    let iteration = job.iteration;
    job.last_run = Some(RunResult { iteration, outcome, ended_at: wall, failures, succeeded_at });
}
