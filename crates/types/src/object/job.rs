//! Parts of the status of a job: results of runs, and times for which no run started.

use crate::Timestamp;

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
