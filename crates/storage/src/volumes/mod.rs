//! Named directories of this node that outlive containers.
//!
//! A volume is the directory `<volume_dir>/<name>`. It contains the files in `_data` and a
//! description in `volume.json`.
//!
//! - [`store`]: creates and removes volumes, completely or not at all. [`clear`] removes deep
//!   directories.
//! - `copies`: marks a volume as the copy of a cluster's volume.
//! - `images`: records which images ran on a copy. `checkpoint` finds changes since then.
//! - `folder`: volumes whose files are in a folder of the host. `folder_survey` finds such folders, and
//!   `folder_switch` gives them another copy.
//! - `staging`: folders in which copies are made.
//! - `pooled`: keeps volumes in the btrfs pool, where they have `snapshots`. `links` own both.
//! - `database_log`: keeps one directory of a pooled volume outside the pool, and makes each snapshot whole.
//! - `history`: keeps the earlier states of pooled volumes.
//! - `innodb`: keeps MariaDB's commits safe on btrfs.
//! - [`options`]: mounts the file system that a volume's options name, while containers use it.
//! - [`size`]: measures the disk usage of volumes. `space_survey` finds what fills a short disk.
//!
//! These functions block, so they run on threads for blocking calls.
//!
//! Only the [`Host`] knows which volumes are in use. A lock per volume
//! prevents its removal while a container is created with it. If the server of a volume does not
//! answer, the caller keeps the lock, and delays only others that need the same volume.

mod checkpoint;
pub mod clear;
mod copies;
mod database_log;
mod error;
mod folder;
mod folder_survey;
mod folder_switch;
mod history;
mod host;
mod images;
mod innodb;
mod links;
pub mod options;
mod pooled;
pub mod size;
mod snapshots;
mod space_survey;
mod staging;
pub mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use swarm_types::object::pool::PoolReport;
use tokio::sync::{OwnedRwLockWriteGuard, watch};

use crate::locks::Locks;
use crate::pool::Pool;
use database_log::{Log, may_be_split};
pub use error::Error;
use history::Shortfalls;
pub use history::{HistorySettings, KeptSnapshot, LastSnapshot};
pub use host::{Host, Idle};
pub use size::VolumeSize;
pub use snapshots::{PreparedSnapshot, TakenSnapshot, VolumeSnapshot};
pub use space_survey::SpaceHolders;
pub use staging::StagingDir;

/// Longest wait for disks and for the servers of mounted volumes.
pub const IO_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum wait for the lock of a volume. Callers can try again later.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Locks for changing some volumes, and for creating or removing containers that use them.
pub type Held = Arc<Vec<OwnedRwLockWriteGuard<()>>>;

/// Settings of a volume to create.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewVolume {
    /// Its name, two or more letters, digits, `_`, `.` and `-`; empty means a random name.
    pub name: String,
    /// `local`, the only one, or empty.
    pub driver: String,
    /// User-defined labels.
    pub labels: BTreeMap<String, String>,
    /// `type`, `device` and `o`: the file system to mount while a container uses the volume.
    pub options: BTreeMap<String, String>,
}

/// A volume as found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Volume {
    /// Its name.
    pub name: String,
    /// Always `local`.
    pub driver: String,
    /// Directory on this host.
    pub mountpoint: PathBuf,
    /// That directory is a subvolume of the btrfs pool.
    pub is_pooled: bool,
    /// The path by which specs mount that directory, if it is a host folder.
    pub folder: Option<PathBuf>,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its options.
    pub options: BTreeMap<String, String>,
    /// When it was made, on this host's clock.
    pub created_at: SystemTime,
}

/// What a daemon keeps in memory about its volumes.
#[derive(Debug)]
pub struct VolumeState {
    dir: PathBuf,
    /// The bytes that stay free on the disk.
    reserve: u64,
    space_holders: SpaceHolders,
    /// Locks for changing a volume or creating a container with it, by name.
    locks: Arc<Locks<()>>,
    changes: watch::Sender<()>,
    pool: Arc<Pool>,
    pool_report: watch::Sender<Option<PoolReport>>,
    shortfalls: Arc<Shortfalls>,
}

impl VolumeState {
    /// For the volumes in `dir`. `space_holders` learns what fills their disk while it is short.
    #[must_use]
    pub fn new(dir: PathBuf, pool: Pool, reserve: u64, space_holders: SpaceHolders) -> Self {
        Self {
            dir,
            reserve,
            space_holders,
            locks: Arc::default(),
            changes: watch::Sender::default(),
            pool: Arc::new(pool),
            pool_report: watch::Sender::default(),
            shortfalls: Arc::default(),
        }
    }
}

/// A cheap handle on the volumes of a node.
#[derive(Clone, Debug)]
pub struct Volumes {
    state: Arc<VolumeState>,
    host: Arc<dyn Host>,
}

impl Volumes {
    /// All handles of a daemon must share one `state`.
    #[must_use]
    pub fn new(state: Arc<VolumeState>, host: Arc<dyn Host>) -> Self {
        Self { state, host }
    }

    /// Creates a volume. Returns an existing volume of that name unchanged, even if its labels or
    /// options differ.
    ///
    /// # Errors
    ///
    /// [`Error::BadVolume`] when name, driver or options are invalid.
    pub fn create_volume<'a>(
        &'a self,
        wanted: &'a NewVolume,
    ) -> BoxFuture<'a, Result<Volume, Error>> {
        Box::pin(async move {
            let held = self.hold_volumes([wanted.name.clone()].into()).await?;
            let wanted = wanted.clone();
            let host = Arc::clone(&self.host);
            self.change(&held, "create a volume", move |dir| create(dir, &wanted, &*host)).await
        })
    }

    /// Returns all volumes, sorted by name. Skips unreadable volumes with a warning.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] when the directory of volumes cannot be read.
    pub fn volumes(&self) -> BoxFuture<'_, Result<Vec<Volume>, Error>> {
        Box::pin(async move { self.on_disk("list volumes", store::list).await })
    }

    /// The volume of that name; `None` when there is none.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] and [`Error::BadVolume`] when it cannot be read.
    pub fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Volume>, Error>> {
        Box::pin(async move {
            let name = name.to_owned();
            self.on_disk("read a volume", move |dir| store::read(dir, &name)).await
        })
    }

    /// Removes a volume and all that is in it.
    ///
    /// # Errors
    ///
    /// [`Error::VolumeMissing`] when there is none, [`Error::VolumeInUse`] while a container,
    /// running or not, has it.
    pub fn remove_volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        self.remove_volume_despite(name, &[])
    }

    /// As [`Self::remove_volume`], but the containers with these ids don't prevent it. They must have
    /// exited, and must never start again.
    ///
    /// # Errors
    ///
    /// As [`Self::remove_volume`].
    pub fn remove_volume_despite<'a>(
        &'a self,
        name: &'a str,
        exited: &'a [String],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let held = self.hold_volumes([name.to_owned()].into()).await?;
            let Some(volume) = self.volume(name).await? else {
                return Err(Error::VolumeMissing { name: name.into() });
            };
            let users = self.users(name).await?;
            if let Some(container) = users.into_iter().find(|it| !exited.contains(it)) {
                return Err(Error::VolumeInUse { name: name.into(), container });
            }
            self.host.make_room().await;
            let name = name.to_owned();
            let host = Arc::clone(&self.host);
            let pool = volume.is_pooled.then(|| Arc::clone(&self.state.pool));
            self.change(&held, "remove a volume", move |dir| {
                remove(dir, &name, &*host)?;
                if let Some(pool) = pool {
                    pool.request_shrink();
                }
                Ok(())
            })
            .await
        })
    }

    /// Notifies the receiver whenever this daemon may have created, marked or removed a volume.
    #[must_use]
    pub fn volume_changes(&self) -> watch::Receiver<()> {
        self.state.changes.subscribe()
    }

    /// Notifies the receivers of [`Self::volume_changes`] that a volume has gained or lost a writer.
    pub fn announce_volume_writer(&self) {
        self.state.changes.send_replace(());
    }

    /// Locks the named volumes.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] while another call keeps one of them.
    pub async fn hold_volumes(&self, names: BTreeSet<String>) -> Result<Held, Error> {
        hold(&self.state.locks, names).await
    }

    /// Locks a volume if it is free.
    #[must_use]
    pub fn try_hold(&self, name: &str) -> Option<OwnedRwLockWriteGuard<()>> {
        self.state.locks.try_lock(name)
    }

    /// The containers, running or not, that have a volume.
    ///
    /// # Errors
    ///
    /// [`Error::Host`] when the containers cannot be listed.
    pub async fn users(&self, volume: &str) -> Result<Vec<String>, Error> {
        Ok(self.host.volume_users().await?.remove(volume).unwrap_or_default())
    }

    /// Changes volumes that the caller has locked. If the caller stops waiting, the change
    /// continues and the volumes stay locked until its end.
    ///
    /// # Errors
    ///
    /// As [`Self::on_disk`].
    pub async fn change<T: Send + 'static>(
        &self,
        held: &Held,
        call: &'static str,
        work: impl FnOnce(&Path) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let held = Arc::clone(held);
        let changes = self.state.changes.clone();
        self.on_disk(call, move |dir| {
            let done = work(dir);
            drop(held);
            changes.send_replace(());
            done
        })
        .await
    }

    /// Runs blocking work on the volumes' directory and waits for it, for a bounded time.
    ///
    /// # Errors
    ///
    /// The error of `work`, or [`Error::TimedOut`].
    pub async fn on_disk<T: Send + 'static>(
        &self,
        call: &'static str,
        work: impl FnOnce(&Path) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let dir = self.state.dir.clone();
        let work = tokio::task::spawn_blocking(move || work(&dir));
        match tokio::time::timeout(IO_TIMEOUT, work).await {
            Ok(Ok(done)) => done,
            Ok(Err(lost)) => Err(Error::io(call)(std::io::Error::other(lost))),
            Err(_) => Err(Error::TimedOut { call, waited: IO_TIMEOUT }),
        }
    }
}

/// Creates a volume unless it exists, and publishes an event. The caller holds its lock.
///
/// # Errors
///
/// As [`Volumes::create_volume`].
pub fn create(dir: &Path, wanted: &NewVolume, host: &dyn Host) -> Result<Volume, Error> {
    let is_new = wanted.name.is_empty() || !dir.join(&wanted.name).exists();
    let volume = store::create(dir, wanted)?;
    if is_new {
        host.created(&volume.name);
    }
    Ok(volume)
}

/// Removes a volume, and publishes an event. The caller holds its lock.
///
/// # Errors
///
/// When its files cannot be removed.
pub fn remove(dir: &Path, name: &str, host: &dyn Host) -> Result<(), Error> {
    store::remove(dir, name).inspect(|()| host.removed(name))
}

/// Mounts the file system that the volume's options name, or its log outside the pool.
///
/// # Errors
///
/// When the volume is missing, or a mount fails.
pub fn mount(dir: &Path, name: &str) -> Result<(), Error> {
    let volume = store::read(dir, name)?;
    let volume = volume.ok_or_else(|| Error::VolumeMissing { name: name.into() })?;
    let bad = |why: String| Error::BadVolume { name: name.into(), why };
    if let Some(path) = &volume.folder {
        return Err(bad(format!("it stands for a host folder: mount {} instead", path.display())));
    }
    match options::mount_spec(&volume.options).map_err(bad)? {
        None if volume.is_pooled && !volume.mountpoint.is_dir() => {
            Err(bad("its pool is unavailable: `swarm doctor` says why".to_owned()))
        }
        None if may_be_split(dir, &volume) => Log::lock(dir, &volume)?.mount(),
        None => Ok(()),
        Some(mount_spec) => {
            let mounted = options::mount(&mount_spec, &volume.mountpoint);
            mounted.map_err(|why| bad(format!("mount its device: {why}")))?;
            // Waits here if the server of a network file system does not answer. Otherwise runc would wait,
            // and the container would occupy one of the few start permits. The result does not matter.
            let _ = std::fs::metadata(&volume.mountpoint);
            Ok(())
        }
    }
}

/// Locks volumes in name order, to avoid deadlocks.
async fn hold(turns: &Locks<()>, names: BTreeSet<String>) -> Result<Held, Error> {
    let all = async {
        let mut held = Vec::new();
        for name in names {
            held.push(turns.lock(&name).await);
        }
        Arc::new(held)
    };
    let late = |_| Error::TimedOut { call: "a request for a busy volume", waited: LOCK_TIMEOUT };
    tokio::time::timeout(LOCK_TIMEOUT, all).await.map_err(late)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn volume_lock_timeout_releases_other_volumes() {
        let turns = Locks::default();
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let _stuck = hold(&turns, names(&["stuck"])).await.unwrap();

        let late = hold(&turns, names(&["data", "stuck"])).await;

        assert!(matches!(late, Err(Error::TimedOut { .. })), "{late:?}");
        assert!(turns.try_lock("data").is_some());
    }
}
