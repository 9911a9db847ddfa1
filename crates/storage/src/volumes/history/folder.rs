//! The folder `.history/VOLUME_ID`. Callers that change it hold its lock.
//!
//! | file | content |
//! |---|---|
//! | `settings` | the last [`HistorySettings`] |
//! | `ID` | the link that owns a snapshot |
//! | `ID.json` | its record, which is written before the link arrives |
//! | `ID.purged` | empty; no other node may send this snapshot again |
//! | `cut` | the record of the newest snapshot that was deleted for space |
//!
//! Deleting a snapshot only renames and removes files, so it needs no free block.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_disk::{AtomicWrite, Durability};
use swarm_types::fault::CopyFault;
use swarm_types::history::HistorySnapshot;
use swarm_types::{OperationId, Timestamp, VolumeId};

use super::records::{HistorySettings, KeptSnapshot, StoredSettings, StoredSnapshot};
use super::{CHANGE, READ, retention};
use crate::volumes::Error;
use crate::volumes::{links, store};

pub(super) const HISTORY: &str = ".history";
const SETTINGS: &str = "settings";
const CUT: &str = "cut";
const RECORD: &str = "json";
const PURGED: &str = "purged";
/// The period of a history whose settings are missing or damaged.
const FALLBACK_PERIOD: Duration = Duration::from_secs(30 * 24 * 3600);

/// The history of one volume.
pub(super) struct Folder {
    pub(super) volume: VolumeId,
    /// The directory of volumes.
    pub(super) dir: PathBuf,
    path: PathBuf,
}

impl Folder {
    pub(super) fn of(dir: &Path, volume: VolumeId) -> Self {
        Self { volume, dir: dir.to_owned(), path: dir.join(HISTORY).join(volume.as_str()) }
    }

    pub(super) fn all(dir: &Path) -> Result<Vec<Self>, Error> {
        let paths = links::entries(&dir.join(HISTORY)).map_err(Error::io(READ))?;
        let ids = paths.iter().filter_map(|it| it.file_name()?.to_str()?.parse().ok());
        Ok(ids.map(|volume| Self::of(dir, volume)).collect())
    }

    pub(super) fn settings(&self) -> Result<Option<HistorySettings>, Error> {
        let stored: Option<StoredSettings> = read(&self.path.join(SETTINGS))?;
        Ok(stored.and_then(|it| it.into_settings(self.volume)))
    }

    pub(super) fn save_settings(&self, settings: &HistorySettings) -> Result<(), Error> {
        if self.settings()?.as_ref() == Some(settings) {
            return Ok(());
        }
        self.write(&self.path.join(SETTINGS), &StoredSettings::of(settings))
            .map_err(Error::io(CHANGE))
    }

    pub(super) fn find(&self, id: OperationId) -> Result<Option<KeptSnapshot>, Error> {
        let Some(path) = links::target(&self.dir, &self.link(id)) else { return Ok(None) };
        let stored: Option<StoredSnapshot> = read(&self.file(id, RECORD))?;
        Ok(stored.map(|it| it.into_kept(self.volume, id, path)))
    }

    /// The snapshots whose files are in the pool, oldest first.
    pub(super) fn usable(&self) -> Result<Vec<KeptSnapshot>, Error> {
        let mut all = Vec::new();
        for id in self.ids()? {
            all.extend(self.find(id)?.filter(|it| it.path.is_dir()));
        }
        all.sort_by_key(|it| it.about.taken_at);
        Ok(all)
    }

    /// As [`Self::usable`], for the decisions of [`retention`].
    pub(super) fn list(&self) -> Result<Vec<HistorySnapshot>, Error> {
        Ok(self.usable()?.into_iter().map(|it| it.about).collect())
    }

    /// The time of the newest snapshot within the period that was deleted for space.
    pub(super) fn cut_at(&self) -> Result<Option<Timestamp>, Error> {
        let stored: Option<StoredSnapshot> = read(&self.path.join(CUT))?;
        Ok(stored.map(|it| Timestamp(it.taken_at_ns)))
    }

    /// Takes over the link of a complete snapshot.
    pub(super) fn add(&self, link: &Path, snapshot: KeptSnapshot) -> Result<(), Error> {
        retention::admit(&self.list()?, &snapshot.about).map_err(fault)?;
        let id = snapshot.about.id;
        self.remove(id)?;
        let written = self.write(&self.file(id, RECORD), &StoredSnapshot::of(snapshot));
        let moved = written.and_then(|()| fs::rename(link, self.link(id)));
        moved.and_then(|()| links::sync(&self.path)).map_err(Error::io(CHANGE))
    }

    pub(super) fn wanted(
        &self,
        mut offered: Vec<HistorySnapshot>,
        now: Timestamp,
    ) -> Result<BTreeSet<OperationId>, Error> {
        let Some(settings) = self.settings()? else { return Ok(BTreeSet::new()) };
        let cut_at = self.cut_at()?;
        offered.retain(|it| Some(it.taken_at) > cut_at && !self.file(it.id, PURGED).exists());
        Ok(retention::wanted(self.list()?, offered, settings.period, now))
    }

    pub(super) fn remove(&self, id: OperationId) -> Result<(), Error> {
        links::remove(&self.dir, &self.link(id))?;
        links::remove_file(&self.file(id, RECORD)).map_err(Error::io(CHANGE))
    }

    /// Deletes a snapshot for space.
    pub(super) fn cut(&self, id: OperationId) -> Result<(), Error> {
        if self.find(id)?.map(|it| it.about.taken_at) <= self.cut_at()? {
            return self.remove(id);
        }
        links::remove(&self.dir, &self.link(id))?;
        fs::rename(self.file(id, RECORD), self.path.join(CUT)).map_err(Error::io(CHANGE))
    }

    /// Deletes one snapshot or all, if the volume has this name, and returns their number.
    pub(super) fn purge(&self, name: &str, only: Option<OperationId>) -> Result<u64, Error> {
        let has_name = self.settings()?.is_some_and(|it| it.name == name);
        let mut subvolumes = Vec::new();
        for id in self.ids()?.into_iter().filter(|id| only.is_none_or(|it| it == *id)) {
            let Some(subvolume) = links::target(&self.dir, &self.link(id)) else { continue };
            if has_name || self.find(id)?.is_some_and(|it| it.about.name == name) {
                self.remove(id)?;
                File::create(self.file(id, PURGED)).map_err(Error::io(CHANGE))?;
                subvolumes.push(subvolume);
            }
        }
        if !subvolumes.is_empty() {
            links::sync(&self.path).map_err(Error::io(CHANGE))?;
        }
        // Also without a snapshot, so that a repeated purge completes the first one.
        if has_name || !subvolumes.is_empty() {
            links::empty_trash(&self.dir).map_err(Error::io(CHANGE))?;
        }
        if subvolumes.iter().any(|it| it.exists()) {
            return Err(store::bad(name, "a snapshot is in use, as by a transfer; try again"));
        }
        Ok(subvolumes.len() as u64)
    }

    /// Deletes the snapshots that are due and what a crash has left, and the folder once it has no use.
    pub(super) fn thin(&self, now: Timestamp) -> Result<(), Error> {
        let settings = self.settings()?;
        let period = settings.as_ref().map_or(FALLBACK_PERIOD, |it| it.period);
        let all = self.list()?;
        let expired = match &settings {
            Some(it) if it.is_active => {
                retention::expired_while_active(&all, period, it.interval(), self.cut_at()?, now)
            }
            _ => retention::expired(&all, period, now),
        };
        for id in expired {
            self.remove(id)?;
        }
        let usable = BTreeSet::from_iter(all.iter().map(|it| it.id));
        // The pool may return, and a later version may understand the record, so these get their period too.
        for &id in self.ids()?.difference(&usable) {
            if !is_younger(&self.link(id), period) && !is_younger(&self.file(id, PURGED), period) {
                self.remove(id)?;
                links::remove_file(&self.file(id, PURGED)).map_err(Error::io(CHANGE))?;
            }
        }
        if self.cut_at()?.is_some_and(|at| now.since(at) > period) {
            links::remove_file(&self.path.join(CUT)).map_err(Error::io(CHANGE))?;
        }
        if settings.is_none_or(|it| !it.is_active) && self.ids()?.is_empty() {
            fs::remove_dir_all(&self.path).map_err(Error::io(CHANGE))?;
        }
        Ok(())
    }

    /// The ids that have any file.
    fn ids(&self) -> Result<BTreeSet<OperationId>, Error> {
        let paths = links::entries(&self.path).map_err(Error::io(READ))?;
        Ok(paths.iter().filter_map(|it| it.file_stem()?.to_str()?.parse().ok()).collect())
    }

    fn link(&self, id: OperationId) -> PathBuf {
        self.path.join(id.as_str())
    }

    fn file(&self, id: OperationId, extension: &str) -> PathBuf {
        self.link(id).with_extension(extension)
    }

    fn write(&self, path: &Path, content: &impl Serialize) -> io::Result<()> {
        if !self.path.exists() {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
            links::sync(&self.dir.join(HISTORY))?;
            links::sync(&self.dir)?;
        }
        let draft = self.path.join("draft");
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
        write.replace(path, &serde_json::to_vec(content)?)
    }
}

pub(super) fn fault(fault: CopyFault) -> Error {
    Error::Pool(Box::new(fault))
}

/// A damaged file counts as none.
fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    match fs::read(path) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(None),
        bytes => Ok(serde_json::from_slice(&bytes.map_err(Error::io(READ))?).ok()),
    }
}

/// False for an absent file.
fn is_younger(file: &Path, age: Duration) -> bool {
    match file.symlink_metadata().and_then(|it| it.modified()) {
        Ok(modified) => modified.elapsed().unwrap_or_default() <= age,
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}
