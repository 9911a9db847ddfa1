//! Decides which runs of a schedule start.
//!
//! The state contains the time up to which all runs have been decided. So a new leader neither
//! repeats nor skips a run. If several runs are due, it starts the last one, and records the earlier
//! ones as a gap.
//!
//! Schedules follow the wall clock. If that clock was ahead and comes back, the runs in the gaps start
//! at their times. Runs that started while it was ahead do not start again.

use swarm_types::Timestamp;
use swarm_types::object::job::{Gap, JobStatus};
use swarm_types::schedule::{Overlap, Schedule};

/// Maximum number of missed runs to count: those of a week, with one run per minute.
const MAX_MISSED: usize = 10_000;

/// Decides about the runs that are due at `wall`. `is_over` is true if the present run has ended.
/// Returns true if a run starts now.
pub(super) fn decide(
    schedule: &Schedule,
    job: &mut JobStatus,
    is_over: bool,
    wall: Timestamp,
) -> bool {
    let Some(due) = due_in_gap(schedule, job, wall).or_else(|| due_next(schedule, job, wall))
    else {
        // No new run is due, but a queued one starts when the present run has ended.
        let starts_queued = is_over && job.queued;
        if starts_queued {
            job.queued = false;
        }
        return starts_queued;
    };
    if is_over {
        return true;
    }
    match schedule.overlap {
        Overlap::Replace => return true,
        Overlap::Queue if !job.queued => job.queued = true,
        // The queue holds only one run.
        Overlap::Queue | Overlap::Skip => {
            job.skipped += 1;
            job.last_missed = due;
        }
    }
    false
}

/// The last run that has become due after `scheduled_until`, which it advances. Earlier runs are recorded as
/// missed, and as a gap.
fn due_next(schedule: &Schedule, job: &mut JobStatus, wall: Timestamp) -> Option<Timestamp> {
    let after = job.scheduled_until;
    let due = times(schedule, Gap { after, until: wall });
    let last = take_last(job, &due)?;
    // More runs may be due than were listed, so the gap covers all the time until now.
    if due.len() == MAX_MISSED {
        job.gaps = job.gaps.with(Gap { after, until: wall });
        job.scheduled_until = wall;
        return Some(last);
    }
    // `take_last` has just set `last_missed` to the run before `last`, so the gap covers the skipped runs.
    if due.len() > 1 {
        job.gaps = job.gaps.with(Gap { after, until: job.last_missed });
    }
    job.scheduled_until = last;
    Some(last)
}

/// The last run that has become due in a gap, because the wall clock has come back. Shortens the gaps by the
/// runs that are due, so that none starts twice.
fn due_in_gap(schedule: &Schedule, job: &mut JobStatus, wall: Timestamp) -> Option<Timestamp> {
    let mut gaps = job.gaps;
    // The loop changes `job`, and each gap is judged by the status before it.
    let before = *job;
    let mut due = Vec::new();
    // The oldest gap has the earliest times.
    for gap in gaps.0.iter_mut().rev().filter(|gap| before.is_ahead(gap, wall)) {
        if gap.after == Timestamp::default() {
            // The job got its schedule while the clock was ahead, so this gap has no start. It begins now.
            gap.after = wall;
        } else if before.last_missed >= gap.until && gap.until > wall {
            // These runs were counted as missed, but they are still to come.
            job.missed = job.missed.saturating_sub(times(schedule, *gap).len() as u64);
            job.last_missed = Timestamp::default();
        }
        let passed_runs = times(schedule, Gap { until: gap.until.min(wall), ..*gap });
        // These runs are decided now, so they leave the gap.
        if !passed_runs.is_empty() {
            gap.after = wall;
        }
        due.extend(passed_runs);
    }
    job.gaps = gaps;
    take_last(job, &due)
}

/// Returns the last of these times, and counts the others as missed.
fn take_last(job: &mut JobStatus, due: &[Timestamp]) -> Option<Timestamp> {
    let (last, missed) = due.split_last()?;
    job.missed += missed.len() as u64;
    job.last_missed = missed.last().copied().unwrap_or(job.last_missed);
    Some(*last)
}

/// The times of the schedule within `span`, earliest first, and at most [`MAX_MISSED`] of them.
fn times(schedule: &Schedule, span: Gap) -> Vec<Timestamp> {
    let all = std::iter::successors(schedule.next(span.after), |at| schedule.next(*at));
    all.take_while(|at| *at <= span.until).take(MAX_MISSED).collect()
}
