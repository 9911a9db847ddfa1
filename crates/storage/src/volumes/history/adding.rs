//! Adds snapshots to the history, and makes copies of them.
//!
//! Each snapshot is complete under a link elsewhere, and then enters the history by one rename.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_types::fault::CopyFault;
use swarm_types::history::{HistorySnapshot, SnapshotReason};
use swarm_types::{CopyId, IdSource, OperationId, Timestamp, VolumeId};

use super::folder::{Folder, fault};
use super::{HistorySettings, KeptSnapshot, READ, retention};
use crate::volumes::copies::read_mark;
use crate::volumes::database_log::Log;
use crate::volumes::snapshots::PARTIAL;
use crate::volumes::{
    self, NewVolume, StagingDir, Volume, VolumeSnapshot, images, links, pooled, store,
};
use crate::volumes::{Error, Volumes};

/// The link in a copy's folder to the snapshot that is about to replace the copy.
const LAST: &str = "last";

/// The snapshot that keeps a removed volume restorable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastSnapshot {
    /// The volume.
    pub volume: VolumeId,
    /// The snapshot.
    pub id: OperationId,
    /// How long it is kept.
    pub period: Duration,
}

impl StagingDir {
    /// Moves a snapshot of the local volume `about.name` into the history. Its path stays valid.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] if the history refuses it, and the disk's errors.
    pub async fn keep_as_history(
        &self,
        snapshot: VolumeSnapshot,
        about: HistorySnapshot,
    ) -> Result<(), Error> {
        let held = self.volumes.hold_history(about.volume).await?;
        self.change(move |_, dir| {
            let _held = held;
            let copy = existing(dir, &about.name)?;
            let folder = Folder::of(dir, about.volume);
            folder.add(&snapshot.link, describe(dir, copy, about, snapshot.path)?)
        })
        .await
    }

    /// Moves the snapshot that was received at the path from [`Self::begin_snapshot`] into the history.
    /// Returns `false` if this node does not want it.
    ///
    /// # Errors
    ///
    /// As [`Self::keep_as_history`].
    pub async fn keep_received(&self, snapshot: KeptSnapshot) -> Result<bool, Error> {
        let held = self.volumes.hold_history(snapshot.about.volume).await?;
        self.change(move |path, dir| {
            let _held = held;
            let folder = Folder::of(dir, snapshot.about.volume);
            if folder.wanted(vec![snapshot.about.clone()], Timestamp::now())?.is_empty() {
                return Ok(false);
            }
            folder.add(&path.join(PARTIAL), snapshot).map(|()| true)
        })
        .await
    }

    /// Stages a writable volume that shares its blocks with a snapshot. Publish it with the snapshot's images.
    ///
    /// # Errors
    ///
    /// As [`Self::stage`], and [`Error::Pool`], also if the snapshot has expired meanwhile.
    pub async fn stage_from_history(
        &self,
        volume: NewVolume,
        snapshot: &KeptSnapshot,
    ) -> Result<(), Error> {
        self.discard(&volume.name).await?;
        let source = snapshot.path.clone();
        self.change(move |path, dir| {
            let folder = path.join(store::create(path, &volume)?.name);
            pooled::replace_empty(dir, &folder, Some(&source))
        })
        .await
    }
}

impl Volumes {
    /// The local volume that is the current copy under these settings; `None` if it is elsewhere.
    ///
    /// # Errors
    ///
    /// The disk's errors.
    pub fn history_source(
        &self,
        settings: &HistorySettings,
    ) -> BoxFuture<'_, Result<Option<Volume>, Error>> {
        let HistorySettings { volume, name, generation, .. } = settings.clone();
        Box::pin(self.on_disk(READ, move |dir| {
            let copy = store::read(dir, &name)?;
            let mark = read_mark(dir, &name).map_err(Error::io(READ))?;
            let is_current =
                mark.is_some_and(|it| it.volume == volume && it.generation == generation);
            // Another copy can take the name at any time.
            Ok(store::read(dir, &name)?.filter(|it| is_current && Some(it) == copy.as_ref()))
        }))
    }

    /// Turns a volume into the snapshot `about`, if it is still that copy. Can be repeated after a crash.
    ///
    /// # Errors
    ///
    /// As [`Self::remove_stale_copy`], and [`Error::Pool`] for a plain directory or if the history refuses
    /// the snapshot. The copy then stays.
    pub fn retire_copy<'a>(
        &'a self,
        name: &'a str,
        copy: CopyId,
        about: HistorySnapshot,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let held = self.hold_history(about.volume).await?;
            let host = Arc::clone(&self.host);
            self.change_stale_copy(name, copy, move |dir, name, _| {
                let _held = held;
                let kept = Folder::of(dir, about.volume).find(about.id)?.map(|it| it.about);
                if kept
                    .is_none_or(|it| it.reason != about.reason || it.generation != about.generation)
                {
                    keep_copy(dir, name, about)?;
                }
                volumes::remove(dir, name, &*host)
            })
            .await
        })
    }

    /// Takes a snapshot of a volume that is about to be removed. Returns `None` unless the volume is the
    /// last known current copy of a volume with history.
    ///
    /// # Errors
    ///
    /// [`Error::Pool`] and the disk's errors.
    pub fn take_last_snapshot<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<LastSnapshot>, Error>> {
        Box::pin(async move {
            let copy = name.to_owned();
            let found = self.on_disk(READ, move |dir| settings_of_copy(dir, &copy)).await?;
            let Some(settings) = found else { return Ok(None) };
            self.host.make_room().await;
            let history = self.hold_history(settings.volume).await?;
            let held = self.hold_volumes([name.to_owned()].into()).await?;
            self.change(&held, "keep a removed volume", move |dir| {
                let _history = history;
                let id = IdSource::system().draw();
                let about = settings.describe(id, SnapshotReason::Removed, Timestamp::now());
                keep_copy(dir, &settings.name, about)?;
                Ok(Some(LastSnapshot { volume: settings.volume, id, period: settings.period }))
            })
            .await
        })
    }
}

/// Inactive settings count too: a deployer can make the managers forget a volume before removing its copy.
/// They don't count for a volume that has left the pool, which only an admin can cause.
pub(super) fn settings_of_copy(dir: &Path, name: &str) -> Result<Option<HistorySettings>, Error> {
    let Some(mark) = read_mark(dir, name).map_err(Error::io(READ))? else { return Ok(None) };
    let folder = Folder::of(dir, mark.volume);
    let Some(settings) = folder.settings()? else { return Ok(None) };
    let is_pooled = store::read(dir, name)?.is_some_and(|it| it.is_pooled);
    let applies = settings.name == name
        && settings.generation <= mark.generation
        && (settings.is_active || is_pooled && !folder.list()?.is_empty());
    Ok(applies.then_some(HistorySettings { generation: mark.generation, ..settings }))
}

/// Adds a snapshot of a copy that no container writes to.
pub(super) fn keep_copy(dir: &Path, name: &str, about: HistorySnapshot) -> Result<(), Error> {
    let copy = existing(dir, name)?;
    if !copy.is_pooled {
        return Err(fault(CopyFault::NotPooled { volume: copy.name }));
    }
    let history = Folder::of(dir, about.volume);
    retention::admit(&history.list()?, &about).map_err(fault)?;
    let folder = dir.join(name);
    let link = folder.join(LAST);
    let path = links::create_for_snapshot(dir, &folder, LAST, &about.name)?;
    let taken = Log::lock(dir, &copy).and_then(|log| log.snapshot(&path));
    let kept = taken.and_then(|()| history.add(&link, describe(dir, copy, about, path)?));
    kept.and(links::remove(dir, &link))
}

fn existing(dir: &Path, name: &str) -> Result<Volume, Error> {
    store::read(dir, name)?.ok_or_else(|| Error::VolumeMissing { name: name.to_owned() })
}

fn describe(
    dir: &Path,
    copy: Volume,
    about: HistorySnapshot,
    path: PathBuf,
) -> Result<KeptSnapshot, Error> {
    let images = images::records(dir, &copy.name).map_err(Error::io(READ))?;
    Ok(KeptSnapshot { about, labels: copy.labels, images, path })
}
