//! The snapshots of pooled volumes.
//!
//! A new snapshot belongs to the staging folder of its job, and is deleted with it. One that another
//! node has too moves into its volume's folder, as the link `snapshot.ID.PEER`. It is the parent of the
//! next incremental transfer between the two nodes, in either direction.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use crate::pool::subvolume;
use futures::future::BoxFuture;
use swarm_types::object::pool::PoolReport;
use swarm_types::{CopyId, IdSource, NodeId};

use super::database_log::snapshot::{Prepared, Taken};
use super::database_log::{self, Log};
use super::{NewVolume, StagingDir, Volume, links, pooled, store};
use crate::volumes::{Error, Volumes};

const PREFIX: &str = "snapshot.";
/// Begins the link to a snapshot that is not complete. After a crash, it only waits for its folder's removal.
const DRAFT_PREFIX: &str = "draft.";
/// The link to a snapshot that is still being received.
pub(super) const PARTIAL: &str = "partial";
/// How long a parent is kept for a node that does not return. It holds every block overwritten since.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// A read-only state of a pooled volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeSnapshot {
    /// The same on all nodes that have this state.
    pub id: CopyId,
    /// The folder with its files.
    pub path: PathBuf,
    /// When this node took or received it, by its wall clock.
    pub created_at: SystemTime,
    /// The other node that has it.
    peer: Option<NodeId>,
    pub(super) link: PathBuf,
}

/// A snapshot that is about to be taken. No container starts on a volume with a log outside the pool meanwhile.
pub struct PreparedSnapshot {
    id: CopyId,
    step: Prepared,
}

/// A snapshot that has its moment, and cannot be read yet.
pub struct TakenSnapshot {
    id: CopyId,
    step: Taken,
}

impl VolumeSnapshot {
    fn read(dir: &Path, link: PathBuf) -> Option<Self> {
        let mut parts = link.file_name()?.to_str()?.strip_prefix(PREFIX)?.split('.');
        let id = parts.next()?.parse().ok()?;
        let peer = parts.next().and_then(|peer| peer.parse().ok());
        let path = links::target(dir, &link).filter(|path| path.is_dir())?;
        let created_at = link.symlink_metadata().ok()?.modified().ok()?;
        Some(Self { id, path, created_at, peer, link })
    }

    /// Makes the volume in `folder` the owner.
    fn hand_over(&self, folder: &Path, peer: NodeId) -> Result<(), Error> {
        let moved = fs::rename(&self.link, folder.join(format!("{PREFIX}{}.{peer}", self.id)));
        moved.and_then(|()| links::sync(folder)).map_err(Error::io("keep a snapshot"))
    }
}

/// The snapshots that a folder owns, oldest first.
pub(super) fn list(dir: &Path, folder: &Path) -> Result<Vec<VolumeSnapshot>, Error> {
    let links = links::entries(folder).map_err(Error::io("list snapshots"))?;
    let mut all = Vec::from_iter(links.into_iter().filter_map(|it| VolumeSnapshot::read(dir, it)));
    all.sort_by_key(|snapshot| snapshot.created_at);
    Ok(all)
}

/// True if that snapshot was taken of the volume, and its files have not changed since.
pub(super) fn is_unchanged(dir: &Path, name: &str, id: CopyId) -> Result<bool, Error> {
    let folder = dir.join(name);
    let Some(snapshot) = list(dir, &folder)?.into_iter().find(|it| it.id == id) else {
        return Ok(false);
    };
    let Some(volume) = store::read(dir, name)? else { return Ok(false) };
    // A write to a log outside the pool counts only once its copy has it.
    database_log::precopy(dir, &volume)?;
    Ok(subvolume::is_unchanged(&volume.mountpoint, &snapshot.path)?)
}

/// The snapshots of one volume that must go. A full pool keeps only those for the latest peer.
fn expired(
    mut all: Vec<VolumeSnapshot>,
    pool: &PoolReport,
    now: SystemTime,
) -> Vec<VolumeSnapshot> {
    let latest_peer = all.last().and_then(|it| it.peer);
    all.retain(|it| it.created_at + RETENTION < now || pool.is_full && it.peer != latest_peer);
    all
}

impl Volumes {
    /// The snapshots that a volume shares with other nodes, oldest first.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if its folder cannot be read.
    pub fn volume_snapshots(
        &self,
        name: &str,
    ) -> BoxFuture<'_, Result<Vec<VolumeSnapshot>, Error>> {
        let name = name.to_owned();
        Box::pin(self.on_disk("list snapshots", move |dir| list(dir, &dir.join(name))))
    }

    /// True if that snapshot was taken of the volume, and its files have not changed since.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub fn is_unchanged_since(
        &self,
        name: &str,
        snapshot: CopyId,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        let name = name.to_owned();
        Box::pin(self.on_disk("compare a snapshot", move |dir| is_unchanged(dir, &name, snapshot)))
    }

    /// Deletes a snapshot of a volume, if it exists.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub fn remove_volume_snapshot(
        &self,
        name: &str,
        id: CopyId,
    ) -> BoxFuture<'_, Result<(), Error>> {
        let name = name.to_owned();
        Box::pin(async move {
            let held = self.hold_volumes([name.clone()].into()).await?;
            let work = move |dir: &Path| {
                let snapshot = list(dir, &dir.join(name))?.into_iter().find(|it| it.id == id);
                snapshot.map_or(Ok(()), |it| links::remove(dir, &it.link))
            };
            self.change(&held, "remove a snapshot", work).await
        })
    }

    pub(super) async fn expire_snapshots(&self, pool: &PoolReport) -> Result<(), Error> {
        let locks = Arc::clone(&self.state.locks);
        let pool = pool.clone();
        let work = move |dir: &Path| {
            for name in store::names(dir).map_err(Error::io("list volumes"))? {
                let Some(_held) = locks.try_lock(&name) else { continue };
                for old in expired(list(dir, &dir.join(&name))?, &pool, SystemTime::now()) {
                    links::remove(dir, &old.link)?;
                }
            }
            Ok(())
        };
        self.on_disk("remove old snapshots", work).await
    }
}

impl StagingDir {
    /// The snapshots that this folder owns, oldest first.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if the folder cannot be read.
    pub async fn snapshots(&self) -> Result<Vec<VolumeSnapshot>, Error> {
        self.change(|path, dir| list(dir, path)).await
    }

    /// Does the part of a pooled volume's snapshot that can precede a freeze. It locks the volume's log, so
    /// prepare several volumes in the order of their names.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub async fn prepare_snapshot(&self, volume: &Volume) -> Result<PreparedSnapshot, Error> {
        let volume = volume.clone();
        let id: CopyId = IdSource::system().draw();
        self.change(move |path, dir| {
            let link = format!("{DRAFT_PREFIX}{id}");
            let files = links::create_for_snapshot(dir, path, &link, &volume.name)?;
            Ok(PreparedSnapshot { id, step: Log::lock(dir, &volume)?.prepare_snapshot(&files)? })
        })
        .await
    }

    /// Takes the snapshot. With [`Volumes::has_split_log`], the volume's writers must be frozen or stopped.
    ///
    /// # Errors
    ///
    /// [`Error::BadVolume`] if its log changes meanwhile, [`Error::Pool`] and the disk's errors.
    pub async fn take_snapshot(&self, prepared: PreparedSnapshot) -> Result<TakenSnapshot, Error> {
        let PreparedSnapshot { id, step } = prepared;
        self.change(move |_, _| Ok(TakenSnapshot { id, step: step.take()? })).await
    }

    /// Does the part of a snapshot that can follow the thaw. Only then is it one of [`Self::snapshots`].
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub async fn seal_snapshot(&self, taken: TakenSnapshot) -> Result<VolumeSnapshot, Error> {
        const ACTION: &str = "complete a snapshot";
        let TakenSnapshot { id, step } = taken;
        self.change(move |path, dir| {
            step.complete()?;
            let link = path.join(format!("{PREFIX}{id}"));
            let renamed = fs::rename(path.join(format!("{DRAFT_PREFIX}{id}")), &link);
            renamed.map_err(Error::io(ACTION))?;
            let sealed = VolumeSnapshot::read(dir, link);
            sealed.ok_or_else(|| Error::io(ACTION)(io::Error::from(io::ErrorKind::NotFound)))
        })
        .await
    }

    /// Makes one of this folder's snapshots writable. It can no longer be kept or sent.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub async fn make_writable(&self, snapshot: VolumeSnapshot) -> Result<(), Error> {
        self.change(move |_, _| Ok(subvolume::make_writable(&snapshot.path)?)).await
    }

    /// Gives the volume a snapshot that `peer` has received. Of the earlier ones for that peer, only
    /// `parent` stays: the peer drops the new one if the managers never record it.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub async fn keep_snapshot(
        &self,
        snapshot: VolumeSnapshot,
        volume: &str,
        peer: NodeId,
        parent: Option<CopyId>,
    ) -> Result<(), Error> {
        let held = self.volumes.hold_volumes([volume.to_owned()].into()).await?;
        let volume = volume.to_owned();
        self.change(move |_, dir| {
            let _held = held;
            let folder = dir.join(volume);
            let mut earlier = list(dir, &folder)?;
            earlier.retain(|it| it.peer == Some(peer) && Some(it.id) != parent);
            snapshot.hand_over(&folder, peer)?;
            earlier.iter().try_for_each(|old| links::remove(dir, &old.link))
        })
        .await
    }

    /// Returns the path at which the caller receives a snapshot of `volume`. Deletes an incomplete one.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub async fn begin_snapshot(&self, volume: &str) -> Result<PathBuf, Error> {
        let volume = volume.to_owned();
        self.change(move |path, dir| links::create_for_snapshot(dir, path, PARTIAL, &volume)).await
    }

    /// Makes the completely received snapshot the only one of this folder.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub async fn complete_snapshot(&self, id: CopyId) -> Result<(), Error> {
        self.change(move |path, dir| {
            let earlier = list(dir, path)?;
            if earlier.iter().any(|it| it.id == id) {
                return Ok(());
            }
            let renamed = fs::rename(path.join(PARTIAL), path.join(format!("{PREFIX}{id}")));
            renamed.map_err(Error::io("keep a snapshot"))?;
            earlier.iter().try_for_each(|old| links::remove(dir, &old.link))
        })
        .await
    }

    /// Stages a volume with the files of one of this folder's snapshots, which it replaces.
    ///
    /// # Errors
    ///
    /// As [`Self::stage`], and [`Error::Pool`].
    pub async fn stage_clone(
        &self,
        volume: NewVolume,
        snapshot: VolumeSnapshot,
    ) -> Result<(), Error> {
        self.discard(&volume.name).await?;
        self.change(move |path, dir| {
            let folder = path.join(store::create(path, &volume)?.name);
            pooled::replace_empty(dir, &folder, Some(&snapshot.path))?;
            links::remove(dir, &snapshot.link)
        })
        .await
    }

    /// Stages a volume with the files of a snapshot that `peer` has sent. Both share their blocks.
    ///
    /// # Errors
    ///
    /// As [`Self::stage`], and [`Error::Pool`].
    pub async fn stage_snapshot(
        &self,
        volume: NewVolume,
        snapshot: VolumeSnapshot,
        peer: NodeId,
    ) -> Result<(), Error> {
        self.discard(&volume.name).await?;
        self.change(move |path, dir| {
            let folder = path.join(store::create(path, &volume)?.name);
            pooled::replace_empty(dir, &folder, Some(&snapshot.path))?;
            snapshot.hand_over(&folder, peer)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_expire_after_a_week_and_a_full_pool_keeps_those_of_the_standby() {
        let now = SystemTime::now();
        let mut ids = IdSource::seeded(1);
        let all = [8, 6, 1, 0].map(|days| VolumeSnapshot {
            id: ids.draw(),
            path: PathBuf::new(),
            created_at: now - Duration::from_secs(days * 24 * 3600),
            peer: Some(if days > 1 { NodeId::MIN } else { NodeId::MAX }),
            link: PathBuf::new(),
        });
        let full = PoolReport { is_full: true, ..PoolReport::default() };

        assert_eq!(expired(all.to_vec(), &PoolReport::default(), now), all[..1]);
        assert_eq!(expired(all.to_vec(), &full, now), all[..2]);
    }
}
