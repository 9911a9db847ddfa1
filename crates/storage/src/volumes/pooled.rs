//! Keeps the node's btrfs pool mounted and at its size, and puts volumes into it.
//!
//! The `_data` of a pooled volume is one of the [`links`]. Without the pool it dangles, so the volume
//! is not reported, and no container starts on it.

use std::convert::Infallible;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use crate::pool::{Pool, Pressure, Usage, subvolume};
use futures::future::BoxFuture;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use swarm_supervisor::supervise;
use swarm_types::fault::{CopyFault, Output};
use swarm_types::object::pool::PoolReport;
use tokio::time::timeout;
use tracing::warn;

use super::links::{self, DATA};
use super::store;
use crate::volumes::{Error, Volumes};

/// How often the free space of a mounted pool is checked. A fast writer must not outrun its growth.
const GROWTH_INTERVAL: Duration = Duration::from_millis(250);
/// How often the node looks for a pool that is missing or damaged.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How often snapshots expire.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// How often deletions are made durable.
const TRASH_INTERVAL: Duration = Duration::from_secs(300);
/// The reported figures follow once they are off by this fraction, because each report is a write of the
/// managers.
const REPORT_STEPS: u64 = 50;
/// The link that is about to replace `_data`.
const NEXT: &str = "_data.new";

impl Volumes {
    /// Resizes, mounts and removes the pool as needed, and expires snapshots, until the future is dropped.
    pub fn watch_pool(&self) -> BoxFuture<'static, Infallible> {
        let volumes = self.clone();
        Box::pin(async move {
            tokio::select! {
                never = supervise("pool monitor", || volumes.keep_pool_ready()) => never,
                never = supervise("volume trash", || volumes.keep_trash_emptied()) => never,
                never = supervise("snapshot expiry", || volumes.keep_snapshots_expired()) => never,
                never = supervise("history thinning", || volumes.keep_history_thinned()) => never,
                never = supervise("free space guard", || volumes.keep_space_free()) => never,
                never = supervise("pool usage survey", || volumes.keep_holders_known()) => never,
                never = volumes.keep_tables_protected() => never,
            }
        })
    }

    async fn keep_pool_ready(&self) -> Infallible {
        let mut reports = self.state.pool_report.subscribe();
        loop {
            let works = reports.borrow_and_update().as_ref().is_some_and(|it| it.fault.is_none());
            let interval = if works { GROWTH_INTERVAL } else { RETRY_INTERVAL };
            if timeout(interval, reports.changed()).await.is_err() {
                self.check_pool().await;
            }
        }
    }

    async fn keep_snapshots_expired(&self) -> Infallible {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let Some(report) = self.pool_report().filter(|it| it.fault.is_none()) else { continue };
            if let Err(error) = self.expire_snapshots(&report).await {
                warn!(%error, "cannot remove old snapshots; retrying");
            }
            if let Err(error) = self.find_busy_logs().await {
                warn!(%error, "cannot look for busy logs; retrying");
            }
            if let Err(error) = self.remove_empty_pool().await {
                warn!(%error, "cannot remove the empty pool; retrying");
            }
        }
    }

    async fn remove_empty_pool(&self) -> Result<(), Error> {
        const ACTION: &str = "remove the empty pool";
        let pool = Arc::clone(&self.state.pool);
        let work = move |dir: &Path| {
            let is_empty = links::entries(pool.root()).map_err(Error::io(ACTION))?.is_empty();
            // Without a pool, volumes that lack their files would keep the node from creating one.
            if !is_empty || !unavailable(dir)?.is_empty() {
                return Ok(false);
            }
            links::empty_trash(dir).map_err(Error::io(ACTION))?;
            Ok(pool.remove_if_empty()?)
        };
        if self.on_disk(ACTION, work).await? {
            self.check_pool().await;
        }
        Ok(())
    }

    async fn keep_trash_emptied(&self) -> Infallible {
        const ACTION: &str = "delete subvolumes";
        loop {
            let work = |dir: &Path| links::empty_trash(dir).map_err(Error::io(ACTION));
            if let Err(error) = self.on_disk(ACTION, work).await {
                warn!(%error, "cannot delete subvolumes; retrying");
            }
            tokio::time::sleep(TRASH_INTERVAL).await;
        }
    }

    /// The state of the pool; `None` while this node needs none.
    #[must_use]
    pub fn pool_report(&self) -> Option<PoolReport> {
        let report = self.state.pool_report.borrow().clone()?;
        let holders = self.state.space_holders.list();
        Some(PoolReport { histories: self.state.shortfalls.list(), holders, ..report })
    }

    /// Mounts and resizes the pool if that is due, and updates its report.
    pub async fn check_pool(&self) {
        let pool = Arc::clone(&self.state.pool);
        let found = match self.on_disk("check the pool", move |dir| inspect(dir, &pool)).await {
            Ok(found) => found,
            Err(error) => return warn!(%error, "cannot check the pool"),
        };
        let known = self.state.pool_report.borrow().clone();
        if found == known || found.iter().zip(&known).any(|(new, old)| is_close(new, old)) {
            return;
        }
        if let Some(fault) = found.as_ref().and_then(|it| it.fault.as_ref()) {
            warn!(%fault, "cannot use the pool");
        }
        let works = |report: &PoolReport| report.fault.is_none();
        if found.as_ref().is_some_and(works) && !known.as_ref().is_some_and(works) {
            self.mount_logs().await;
        }
        self.state.pool_report.send_replace(found);
        self.state.changes.send_replace(());
    }

    /// Creates the pool on first use, and grows it so that a copy of `bytes` fits. Returns the most bytes
    /// that the pool could ever hold.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] if the host has no btrfs, or if the pool is missing, damaged or full.
    pub fn reserve_in_pool(&self, bytes: u64) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async move {
            let pool = Arc::clone(&self.state.pool);
            let work = move |dir: &Path| {
                match pool.open().and_then(|()| pool.reserve(bytes)) {
                    // A new pool would hide the loss, and be in the way of the old one's return.
                    Err(crate::pool::Error::Missing { .. }) if unavailable(dir)?.is_empty() => {
                        pool.create()?;
                        pool.reserve(bytes)?;
                    }
                    reserved => reserved?,
                }
                let usage = pool.maintain()?;
                Ok(usage.size.saturating_add(usage.room))
            };
            let reserved = self.on_disk("make room in the pool", work).await;
            self.check_pool().await;
            reserved
        })
    }

    /// The folder at which the pool is mounted.
    #[must_use]
    pub fn pool_root(&self) -> &Path {
        self.state.pool.root()
    }
}

fn inspect(dir: &Path, pool: &Pool) -> Result<Option<PoolReport>, Error> {
    match pool.open().and_then(|()| pool.maintain()) {
        Ok(Usage { size, used, room, is_full, is_tight, pressure, .. }) => {
            let is_tight = is_tight || pressure != Pressure::None;
            Ok(Some(PoolReport { size, used, room, is_full, is_tight, ..PoolReport::default() }))
        }
        Err(error) => {
            let unavailable = unavailable(dir)?;
            if matches!(error, crate::pool::Error::Missing { .. }) && unavailable.is_empty() {
                return Ok(None);
            }
            Ok(Some(PoolReport { fault: Some(fault(error)), unavailable, ..PoolReport::default() }))
        }
    }
}

fn is_close(new: &PoolReport, old: &PoolReport) -> bool {
    *old == PoolReport { used: old.used, room: old.room, ..new.clone() }
        && new.used.abs_diff(old.used) <= new.size / REPORT_STEPS
        && new.room.abs_diff(old.room) <= new.size.saturating_add(new.room) / REPORT_STEPS
}

/// The sorted names of the pooled volumes whose files are not there.
fn unavailable(dir: &Path) -> Result<Vec<String>, Error> {
    let mut names = store::names(dir).map_err(Error::io("list volumes"))?;
    names.retain(|name| links::target(dir, &store::data(dir, name)).is_some_and(|it| !it.is_dir()));
    names.sort();
    Ok(names)
}

/// Replaces the `_data` of the volume in `folder` by a subvolume, if it is an empty directory. The
/// subvolume has the files of `snapshot`, or none. No container may have the volume.
pub(super) fn replace_empty(
    dir: &Path,
    folder: &Path,
    snapshot: Option<&Path>,
) -> Result<(), Error> {
    const ACTION: &str = "put a volume into the pool";
    let data = folder.join(DATA);
    let old = data.symlink_metadata().map_err(Error::io(ACTION))?;
    if !old.is_dir() || fs::read_dir(&data).map_err(Error::io(ACTION))?.next().is_some() {
        return Ok(());
    }
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let files = links::create(dir, folder, NEXT, &name)?;
    match snapshot {
        Some(snapshot) => subvolume::fork(snapshot, &files)?,
        None => {
            subvolume::create(&files)?;
            copy_access(&old, &files).map_err(Error::io(ACTION))?;
        }
    }
    let next = folder.join(NEXT);
    let swap = || {
        renameat_with(CWD, &next, CWD, &data, RenameFlags::EXCHANGE)?;
        fs::remove_dir(&next)?;
        links::sync(folder)
    };
    swap().map_err(Error::io(ACTION))
}

fn copy_access(from: &fs::Metadata, to: &Path) -> io::Result<()> {
    chown(to, Some(from.uid()), Some(from.gid()))?;
    fs::set_permissions(to, from.permissions())?;
    links::sync(to)
}

fn fault(error: crate::pool::Error) -> CopyFault {
    use crate::pool::Error::{Damaged, Full, Io, Missing, NestedSubvolume, Unsupported};
    match error {
        Unsupported { reason } => CopyFault::PoolUnsupported { output: Output(reason) },
        Missing { path } => CopyFault::PoolMissing { path: path.display().to_string() },
        Damaged { path, reason } => {
            CopyFault::PoolDamaged { path: path.display().to_string(), output: Output(reason) }
        }
        Full { needed, free } => CopyFault::PoolFull { needed, free },
        NestedSubvolume { path } => CopyFault::NestedSubvolume { path: path.display().to_string() },
        Io { action, cause } => {
            CopyFault::Io { action: action.to_owned(), output: Output(cause.to_string()) }
        }
    }
}

impl From<crate::pool::Error> for Error {
    fn from(error: crate::pool::Error) -> Self {
        Self::Pool(Box::new(fault(error)))
    }
}
