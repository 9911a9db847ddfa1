//! A consistent copy of a folder: copy while the writers run, then copy the rest while they do not.
//!
//! [`changes`] decides which files are compared by content, and [`rsync`](crate::transfer::rsync) runs the
//! passes. In a folder on this node, [`copy_blocks`] first updates the regular files, and rsync gets the rest.
//! The checkpoint advances only after a complete round, so a failed round can be repeated.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::transfer::changes::{self, Changes, Checkpoint, List, Timestamp};
use crate::transfer::process::blocking;
use crate::transfer::rsync::Sender;
use crate::transfer::{Destination, Error, Pass, Progress, Writers, copy_blocks, sync};

/// File systems round a ctime down, some to whole seconds.
const CTIME_MARGIN: Duration = Duration::from_secs(2);

/// What the destination holds at the start.
#[derive(Clone, Debug)]
pub enum Baseline {
    /// No files.
    Empty,
    /// Files of unknown age. The first round compares all of them by content.
    Unknown,
}

/// Makes a destination equal to a source folder.
pub struct Mirror {
    sender: Sender,
    baseline: Baseline,
    /// The source as of the last complete [`Mirror::precopy`].
    checkpoint: Option<Checkpoint>,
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
        Self { sender, baseline, checkpoint: None, ctime_margin: CTIME_MARGIN }
    }

    /// Sets how long before a sync a file's ctime still counts as a change. The default is 2 s.
    #[must_use]
    pub const fn with_ctime_margin(mut self, margin: Duration) -> Self {
        self.ctime_margin = margin;
        self
    }

    /// Copies while the writers run, and returns how long that took without its sync. rsync has a low
    /// priority meanwhile.
    ///
    /// Each further call copies what has changed since the previous one. It does the same work as
    /// [`Mirror::finish`], so its time is an estimate for that.
    ///
    /// # Errors
    ///
    /// The error of the destination or of a program, or [`Error::TrustedAttribute`]. Files that
    /// vanish or cannot be copied are skipped: [`Mirror::finish`] tries them again.
    pub async fn precopy(&mut self, writers: &Writers) -> Result<Duration, Error> {
        let synced_at = Timestamp::now();
        sync(&self.sender.source).await?;
        let start = Instant::now();
        let (mut changes, mapped) = self.scan(writers).await?;
        let is_complete = if matches!(self.baseline, Baseline::Empty) {
            self.baseline = Baseline::Unknown;
            // A file that this pass fails to copy is missing, and the final pass notices that.
            self.sender.send(Pass::Initial, None).await?;
            true
        } else {
            // Delete first, so that a renamed folder does not need its space twice.
            self.sender.send(Pass::Delete, None).await?;
            // Only rsync can keep to a rate.
            if self.sender.rate_limit.is_none() {
                self.update_locally(&mut changes).await?;
            }
            self.update(Pass::Update, Pass::Replace, &changes).await? && changes.error.is_none()
        };
        if is_complete {
            let folders = changes.folders;
            self.checkpoint = Some(Checkpoint { synced_at, mapped, folders });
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
    pub async fn finish(&mut self, writers: &Writers) -> Result<(), Error> {
        let (mut changes, _) = self.scan(writers).await?;
        changes.error.take().map_or(Ok(()), Err)?;
        if matches!(self.baseline, Baseline::Empty) {
            self.baseline = Baseline::Unknown;
        } else {
            self.update_locally(&mut changes).await?;
            self.update(Pass::FinalUpdate, Pass::FinalReplace, &changes).await?;
        }
        self.sender.send(Pass::Final, None).await.map(drop)
    }

    /// Returns the changes since the baseline, and the inodes that are mapped now.
    async fn scan(&mut self, writers: &Writers) -> Result<(Changes, BTreeSet<u64>), Error> {
        let writers = writers.clone();
        let source = self.sender.source.clone();
        let mapped = blocking("list mapped files", move || writers.mapped_inodes(&source)).await?;
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.mapped.extend(&mapped);
        }
        let since = self.checkpoint.as_ref();
        Ok((changes::scan(&self.sender.source, since, self.ctime_margin).await?, mapped))
    }

    /// Copies the changed blocks to a folder on this node, and leaves only the other entries in the lists.
    async fn update_locally(&self, changes: &mut Changes) -> Result<(), Error> {
        let Some(target) = self.sender.destination.local_folder() else { return Ok(()) };
        for list in [&mut changes.dense, &mut changes.sparse] {
            if let Some(all) = list.take() {
                *list = self.copy_listed(all, target).await?;
            }
        }
        Ok(())
    }

    /// Returns the list of the skipped entries.
    async fn copy_listed(&self, list: File, target: &Path) -> Result<Option<File>, Error> {
        let paths = changes::paths(list).map_err(Error::io("read the list of files"))?;
        let skipped = Arc::new(Mutex::new(List::default()));
        let shared = Arc::clone(&skipped);
        let on_skipped = move |path: &Path| {
            shared.lock().unwrap_or_else(PoisonError::into_inner).push(path.as_os_str().as_bytes())
        };
        copy_blocks(&self.sender.source, target, paths, on_skipped, &self.sender.progress).await?;
        let skipped = std::mem::take(&mut *skipped.lock().unwrap_or_else(PoisonError::into_inner));
        skipped.into_file()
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
