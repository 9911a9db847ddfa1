//! A rehearsal tries a release or a backup on a [fork](crate::fork) of its stack, and then removes the fork.
//! See `docs/decisions/0023-stack-restore.md`.

use std::fmt;
use std::time::Duration;

use crate::fork::Fork;
use crate::spec::Annotations;
use crate::text::human_duration;
use crate::{ClusterTime, RequestId, TaskId, Timestamp, Volume};

/// Label of a job: it runs at the end of each rehearsal, and nowhere else.
pub const CHECK_LABEL: &str = "swarm.rehearsal.check";

const FORK_SUFFIX: &str = "-rehearsal";

/// The name of the fork on which a stack is rehearsed.
#[must_use]
pub fn fork_name(stack: &str) -> String {
    format!("{stack}{FORK_SUFFIX}")
}

/// Whether a node's volume or copy is named like those of a rehearsal's fork. Other stacks may use such names
/// too, so this is no reason to delete it.
#[must_use]
pub fn is_named_like_rehearsal(volume: &str) -> bool {
    volume.contains(&format!("{FORK_SUFFIX}_"))
}

/// Whether a service belongs to a fork with the name that rehearsals use. That fork may have been kept.
#[must_use]
pub fn is_rehearsal_fork(service: &Annotations) -> bool {
    service.fields.fork.as_ref().is_some_and(|fork| service.stack() == fork_name(&fork.source))
}

/// The latest rehearsal of one stack and trigger. At most one in the cluster lacks its verdict.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rehearsal {
    /// The request that started it.
    pub id: RequestId,
    /// The stack that is rehearsed, not its fork.
    pub stack: String,
    /// What it tries.
    pub trigger: Trigger,
    /// Counts the writes for this stack and trigger, from 1. The state refuses a write that doesn't follow
    /// the stored one.
    pub version: u64,
    /// How far it has come.
    pub phase: Phase,
    /// When the phase ends at the latest. A cleanup continues after it, but no longer holds up other stacks.
    pub deadline: ClusterTime,
    /// How long the fork's deployments may make no progress, and how long the checks may take.
    pub progress_deadline: Duration,
    /// The fork stays if the rehearsal doesn't pass. Once it has ended: the fork has stayed.
    pub keeps_fork: bool,
    /// When it began, by the wall clock.
    pub started_at: Timestamp,
    /// When the fork's data was saved; 0 if no fork was made.
    pub data_at: Timestamp,
    /// The volumes that the fork mounts without a copy, by their names in the stack, sorted.
    pub empty_volumes: Vec<String>,
    /// The one-shots that the release has run, in the order of their start.
    pub migrations: Vec<JobRun>,
    /// The checks that have run, in the order of their start.
    pub checks: Vec<JobRun>,
    /// `Some` from [`Phase::Cleaning`] on.
    pub outcome: Option<Outcome>,
    /// The latest rehearsal of this stack and trigger that has passed, which may be this one.
    pub last_success: Option<Success>,
    /// The [open failure](Self::open_failure) of the rehearsal that this one has replaced.
    pub earlier_failure: Option<Outcome>,
}

impl Rehearsal {
    /// The name of its fork.
    #[must_use]
    pub fn fork(&self) -> String {
        fork_name(&self.stack)
    }

    /// True until its fork is removed or kept.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.phase != Phase::Ended
    }

    /// Whether `stack` is its fork, and starts the current revision for a release that is to follow.
    #[must_use]
    pub fn prepares_release_on(&self, stack: &str) -> bool {
        self.trigger == Trigger::Release && self.phase == Phase::Starting && self.fork() == stack
    }

    /// Whether a stack or volume with its fork's name, which has the record `fork`, is a fork of its stack.
    #[must_use]
    pub fn owns(&self, fork: Option<&Fork>) -> bool {
        fork.is_some_and(|fork| fork.source == self.stack)
    }

    /// The latest outcome that didn't pass, unless a rehearsal has passed since. "Cannot rehearse" doesn't
    /// replace a failure, because it disproves nothing.
    #[must_use]
    pub fn open_failure(&self) -> Option<&Outcome> {
        let earlier = self.earlier_failure.as_ref();
        let Some(outcome) = &self.outcome else { return earlier };
        match outcome.verdict {
            Verdict::Verified | Verdict::Started => None,
            Verdict::Failed => Some(outcome),
            Verdict::CannotRehearse => {
                earlier.filter(|earlier| earlier.verdict == Verdict::Failed).or(Some(outcome))
            }
        }
    }

    /// Whether it tried the backups of this volume's stack. False for a volume that was created afterwards,
    /// as by a new stack of the same name.
    #[must_use]
    pub fn verifies(&self, volume: &Volume) -> bool {
        self.trigger == Trigger::Backup
            && volume.stack == self.stack
            && volume.meta.wall_created_at() <= self.started_at
    }
}

/// What a rehearsal tries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trigger {
    /// A new revision, on a copy of the current data.
    Release,
    /// The newest backup, from the repository.
    Backup,
}

/// The steps of a rehearsal, in order. A verdict skips to [`Self::Cleaning`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    /// The fork gets its data, and starts the revision that fits the data.
    Starting,
    /// The fork is healthy, and waits for the client to send the release. A backup skips this and the next.
    Ready,
    /// The release rolls out on the fork.
    Releasing,
    /// The checks run.
    Checking,
    /// The verdict is known, and the fork is being removed.
    Cleaning,
    /// The fork is gone, or was kept.
    Ended,
}

/// What a rehearsal has shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The stack became healthy, and its checks passed.
    Verified,
    /// The stack became healthy. It has no check, so nothing has looked at the data.
    Started,
    /// The release or the backup doesn't work.
    Failed,
    /// Nothing is known about the release or the backup.
    CannotRehearse,
}

impl Verdict {
    /// True for [`Self::Verified`] and [`Self::Started`].
    #[must_use]
    pub const fn has_passed(self) -> bool {
        matches!(self, Self::Verified | Self::Started)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Verified => "verified",
            Self::Started => "started",
            Self::Failed => "failed",
            Self::CannotRehearse => "cannot rehearse",
        })
    }
}

/// How a rehearsal ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outcome {
    /// The verdict.
    pub verdict: Verdict,
    /// One sentence on why it didn't pass, which names the service if one caused it; empty if it passed.
    pub cause: String,
    /// The fork's service that caused it, such as `shop-rehearsal_db`; empty if none did.
    pub service: String,
    /// A failed task of that service, whose output may show the cause.
    pub task: Option<TaskId>,
    /// When the verdict was reached, by the wall clock.
    pub ended_at: Timestamp,
}

/// A rehearsal that has passed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Success {
    /// [`Verdict::Verified`] or [`Verdict::Started`].
    pub verdict: Verdict,
    /// As [`Outcome::ended_at`].
    pub ended_at: Timestamp,
    /// The time from its start to its verdict.
    pub took: Duration,
    /// As [`Rehearsal::data_at`].
    pub data_at: Timestamp,
    /// As [`Rehearsal::empty_volumes`].
    pub empty_volumes: Vec<String>,
}

impl Success {
    /// How long it took and what it didn't show, such as `in 4 minutes; shop_cache began empty`.
    #[must_use]
    pub fn details(&self) -> String {
        let mut text = format!("in {}", human_duration(self.took).to_lowercase());
        if self.verdict == Verdict::Started {
            text += "; no check looked at the data";
        }
        if !self.empty_volumes.is_empty() {
            text += &format!("; {} began empty", self.empty_volumes.join(", "));
        }
        text
    }
}

/// The run of a migration or a check in the fork.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobRun {
    /// The service's name without its stack, such as `migrate`.
    pub name: String,
    /// How long its last task ran.
    pub took: Duration,
    /// Whether that task exited with 0.
    pub has_succeeded: bool,
}
