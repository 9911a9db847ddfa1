//! Parts of the status of a job: results of runs, and times for which no run started.

use crate::{ClockOffset, ClusterTime, Timestamp};

/// Where a job stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JobStatus {
    /// Grows with every run: an update of the service, or a time of its schedule.
    pub iteration: u64,
    /// When the run began, by the cluster's clock; 0 while a job with a schedule has not run.
    pub last_execution: ClusterTime,
    /// Every run due up to this time has been handled; 0 if the job has had no schedule since its last run.
    pub scheduled_until: Timestamp,
    /// A run is due, and starts when the one before has ended.
    pub queued: bool,
    /// Number of runs that did not start because the one before had not ended.
    pub skipped: u64,
    /// Number of runs that did not start because no manager led when they were due.
    pub missed: u64,
    /// Due time of the last run that did not start.
    pub last_missed: Timestamp,
    /// Number of tasks that the present run has to complete, if the job was updated since the run began. 0
    /// otherwise: the spec has the number.
    pub completions: u64,
    /// How far the cluster's clock was ahead of the wall clock at `last_execution`.
    pub clock_ahead: ClockOffset,
    /// The last run that has ended.
    pub last_run: Option<RunResult>,
    /// Spans before `scheduled_until` in which no run started.
    pub gaps: Gaps,
}

impl JobStatus {
    /// When the present run began, by the wall clock; `None` before the first run.
    #[must_use]
    pub fn started_at(&self) -> Option<Timestamp> {
        let has_run = self.last_execution != ClusterTime::default();
        has_run.then(|| self.last_execution.wall(self.clock_ahead))
    }

    /// How the present run ended; `None` until it has.
    #[must_use]
    pub fn outcome(&self) -> Option<RunOutcome> {
        self.last_run.filter(|run| run.iteration == self.iteration).map(|run| run.outcome)
    }
}

/// How a run of a job ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunOutcome {
    /// All tasks completed.
    Succeeded,
    /// A task used up its attempts, or no node suited the job.
    Failed,
    /// The run was stopped after the time in the label `swarm.job.timeout`.
    TimedOut,
    /// The next run of the schedule stopped the run.
    Replaced,
    /// A drain or an outage of a node ended a task, and no other task has repeated it.
    Interrupted,
}

impl RunOutcome {
    /// The words for the user, such as `timed out`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed out",
            Self::Replaced => "was replaced",
            Self::Interrupted => "was interrupted",
        }
    }
}

/// A run that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RunResult {
    /// Number of the run.
    pub iteration: u64,
    /// How the run ended.
    pub outcome: RunOutcome,
    /// When the run ended, by the wall clock.
    pub ended_at: Timestamp,
    /// Number of runs in a row that did not succeed, including this one.
    pub failures: u64,
    /// When the last successful run ended, by the wall clock; 0 if no run has succeeded.
    pub succeeded_at: Timestamp,
}

/// A span of a schedule in which no run started.
///
/// A gap is usually in the past. After a clock that was ahead is corrected, the wall clock passes
/// through the gap, and the runs in it start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Gap {
    /// Start, exclusive; 0 for the time before the job got its schedule.
    pub after: Timestamp,
    /// End, inclusive; 0 for an unused entry of [`Gaps`].
    pub until: Timestamp,
}

/// The latest gaps of a schedule, the newest first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Gaps(pub [Gap; 4]);

impl Gaps {
    /// The gaps of a schedule that starts at `at`.
    #[must_use]
    pub fn before(at: Timestamp) -> Self {
        Self::default().with(Gap { after: Timestamp::default(), until: at })
    }

    /// Adds a gap, and forgets the oldest one.
    #[must_use]
    pub fn with(mut self, gap: Gap) -> Self {
        self.0.rotate_right(1);
        self.0[0] = gap;
        self
    }
}
