//! A consistent copy of a folder: copy while the writers run, then copy the rest while they do not.
//!
//! [`changes`] decides which files are compared by content, and [`rsync`](crate::rsync) runs the
//! passes. The checkpoint advances only after a complete round, so a failed round can be repeated.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::changes::{self, Changes, Timestamp};
use crate::process::blocking;
use crate::rsync::Sender;
use crate::{Checkpoint, Destination, Error, Pass, Progress, Writers, sync};

/// File systems round a ctime down, some to whole seconds.
const CTIME_MARGIN: Duration = Duration::from_secs(2);

/// What the destination holds at the start.
#[derive(Clone, Debug)]
pub enum Baseline {
    /// No files.
    Empty,
    /// Files of unknown age. The first round compares all of them by content.
    Unknown,
    /// The source as of the [`Mirror::finish`] that returned this checkpoint.
    Since(Checkpoint),
}

/// Makes a destination equal to a source folder.
pub struct Mirror {
    sender: Sender,
    baseline: Baseline,
    ctime_margin: Duration,
}

impl Mirror {
    /// `rate_limit` is in bytes per second and applies only to [`Mirror::precopy`].
    #[must_use]
    pub fn new(
        source: PathBuf,
        destination: Box<dyn Destination>,
        baseline: Baseline,
        rate_limit: Option<u64>,
        progress: Progress,
    ) -> Self {
        let sender = Sender { source, destination, rate_limit, progress };
        Self { sender, baseline, ctime_margin: CTIME_MARGIN }
    }

    /// Sets how long before a sync a file's ctime still counts as a change. The default is 2 s.
    #[must_use]
    pub const fn with_ctime_margin(mut self, margin: Duration) -> Self {
        self.ctime_margin = margin;
        self
    }

    /// Copies at low priority while the writers run, and returns how long that took.
    ///
    /// Each further call copies what has changed since the previous one.
    ///
    /// # Errors
    ///
    /// The error of the destination or of a program, or [`Error::TrustedAttribute`]. Files that
    /// vanish or cannot be copied are skipped: [`Mirror::finish`] tries them again.
    pub async fn precopy(&mut self, writers: &Writers) -> Result<Duration, Error> {
        let start = Instant::now();
        let synced_at = Timestamp::now();
        sync(&self.sender.source).await?;
        let (changes, mapped) = self.scan(writers).await?;
        let is_complete = if matches!(self.baseline, Baseline::Empty) {
            self.baseline = Baseline::Unknown;
            // A file that this pass fails to copy is missing, and the final pass notices that.
            self.sender.send(Pass::Initial, None).await?;
            true
        } else {
            // Delete first, so that a renamed folder does not need its space twice.
            self.sender.send(Pass::Delete, None).await?;
            self.update(Pass::Update, Pass::Replace, &changes).await? && changes.error.is_none()
        };
        if is_complete {
            let folders = changes.folders;
            self.baseline = Baseline::Since(Checkpoint { synced_at, mapped, folders });
        }
        Ok(start.elapsed())
    }

    /// Copies the rest. The caller has stopped or frozen the writers.
    ///
    /// Afterwards the destination equals the source, but is not synced. Without an earlier
    /// [`Mirror::precopy`], this call does all the work.
    ///
    /// # Errors
    ///
    /// The error of the destination or of a program, or [`Error::TrustedAttribute`]. The
    /// destination is then inconsistent until a later call succeeds.
    pub async fn finish(&mut self, writers: &Writers) -> Result<Checkpoint, Error> {
        let synced_at = if let Baseline::Since(checkpoint) = &self.baseline {
            // Another sync would lengthen the pause, and an earlier time is safe.
            checkpoint.synced_at
        } else {
            let now = Timestamp::now();
            sync(&self.sender.source).await?;
            now
        };
        let (mut changes, mapped) = self.scan(writers).await?;
        changes.error.take().map_or(Ok(()), Err)?;
        if matches!(self.baseline, Baseline::Empty) {
            self.baseline = Baseline::Unknown;
        } else {
            self.update(Pass::FinalUpdate, Pass::FinalReplace, &changes).await?;
        }
        self.sender.send(Pass::Final, None).await?;
        let checkpoint = Checkpoint { synced_at, mapped, folders: changes.folders };
        self.baseline = Baseline::Since(checkpoint.clone());
        Ok(checkpoint)
    }

    /// Waits until the files of a fresh clone are older than the margin. Otherwise the round after
    /// the first would compare all of them again. `cp` changes the top folder last.
    pub(crate) async fn wait_for_margin(&self) {
        let Ok(top) = tokio::fs::metadata(&self.sender.source).await else { return };
        let next_second = u64::try_from(top.ctime()).unwrap_or(0) + 1;
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let wait = (Duration::from_secs(next_second) + self.ctime_margin).saturating_sub(now);
        if !matches!(self.baseline, Baseline::Since(_)) {
            tokio::time::sleep(wait.min(self.ctime_margin)).await;
        }
    }

    /// Returns the changes since the baseline, and the inodes that are mapped now.
    async fn scan(&mut self, writers: &Writers) -> Result<(Changes, BTreeSet<u64>), Error> {
        let writers = writers.clone();
        let source = self.sender.source.clone();
        let mapped = blocking("list mapped files", move || writers.mapped_inodes(&source)).await?;
        let since = match &mut self.baseline {
            Baseline::Since(checkpoint) => {
                checkpoint.mapped.extend(&mapped);
                Some(&*checkpoint)
            }
            Baseline::Empty | Baseline::Unknown => None,
        };
        Ok((changes::scan(&self.sender.source, since, self.ctime_margin).await?, mapped))
    }

    /// Returns whether all changed files that still exist were copied.
    async fn update(&self, dense: Pass, sparse: Pass, changes: &Changes) -> Result<bool, Error> {
        let mut is_complete = true;
        if let Some(list) = &changes.dense {
            self.sender.unlink(list).await?;
            is_complete &= self.sender.send(dense, Some(list)).await?;
        }
        if let Some(list) = &changes.sparse {
            is_complete &= self.sender.send(sparse, Some(list)).await?;
        }
        Ok(is_complete)
    }
}
