//! Reads and writes `copy.json`, which links a local volume to a `Volume` object of the cluster.
//!
//! Only the `remove_*` methods delete data. If another copy takes the name of a volume, the old one is renamed to
//! `NAME.stale-N`. Each step can be repeated after a crash. Callers hold the locks of the volumes.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability};
use swarm_types::defaults::ANONYMOUS_LABEL;
use swarm_types::object::volume::{
    CopyMark, CurrentCopy, ReportedVolume, RequiredCopy, VolumeScope,
};
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::volume_names::stale_name;
use swarm_types::{CopyId, IdSource};

use super::folder::Record;
use super::store::{self, MARK};
use super::{NewVolume, Volume, database_log, folder_switch, images, pooled, snapshots};
use crate::volumes::{Error, Volumes};

/// In bytes. A longer label names no stack, and would only bloat the node's report.
const MAX_STACK_NAME: usize = 255;

#[derive(Serialize, Deserialize)]
struct StoredMark {
    volume: String,
    generation: u64,
    id: String,
    revision: u64,
}

impl Volumes {
    /// The named volumes, and those that have outlived their containers, as the managers get
    /// them, sorted by name.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] when the directory of volumes or a mark cannot be read.
    pub fn reported_volumes(&self) -> BoxFuture<'_, Result<Vec<ReportedVolume>, Error>> {
        Box::pin(async move {
            let list = |dir: &Path| {
                let volumes = store::list(dir)?;
                // Other anonymous volumes end with their containers, so no service can rely on them.
                let lasts = |it: &&Volume| {
                    !it.labels.contains_key(ANONYMOUS_LABEL)
                        || dir.join(&it.name).join(store::LEFT).exists()
                };
                volumes.iter().filter(lasts).filter_map(|it| report(dir, it).transpose()).collect()
            };
            self.on_disk("list volumes", list).await
        })
    }

    /// One volume as the managers get it; `None` if it does not exist or has lost its data folder.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] and [`Error::BadVolume`] when it cannot be read.
    pub fn reported_volume<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<ReportedVolume>, Error>> {
        Box::pin(async move {
            let name = name.to_owned();
            self.on_disk("read a volume", move |dir| find(dir, &name)).await
        })
    }

    /// As [`Self::reported_volume`], but also for a volume whose pool is unavailable. Its data may return.
    ///
    /// # Errors
    ///
    /// As [`Self::reported_volume`].
    pub fn stored_volume(
        &self,
        name: &str,
    ) -> BoxFuture<'_, Result<Option<ReportedVolume>, Error>> {
        let name = name.to_owned();
        Box::pin(self.on_disk("read a volume", move |dir| match store::read(dir, &name)? {
            Some(volume) if volume.is_pooled => describe(dir, &volume).map(Some),
            _ => find(dir, &name),
        }))
    }

    /// Provides a copy that the managers have not recorded yet. Does nothing for a recorded one.
    ///
    /// # Errors
    ///
    /// [`Error::VolumeMissing`] if the volume to adopt does not exist, [`Error::Pool`] if a new volume needs
    /// the pool and cannot have it, and the disk's errors.
    pub fn provide_copy(
        &self,
        volume: NewVolume,
        required: RequiredCopy,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let mut names = std::collections::BTreeSet::from([volume.name.clone()]);
            if let CurrentCopy::Adopted(source) = &required.copy {
                names.insert(source.clone());
            }
            let held = self.hold_volumes(names).await?;
            let needs_pool = self.can_start_in_pool(&volume.name, &required).await?;
            let required = RequiredCopy { needs_pool, ..required };
            let host = Arc::clone(&self.host);
            let work = move |dir: &Path| {
                let existed = dir.join(&volume.name).exists();
                provide(dir, &volume, &required)?;
                if !existed && dir.join(&volume.name).exists() {
                    host.created(&volume.name);
                }
                Ok(())
            };
            self.change(&held, "provide a volume", work).await
        })
    }

    /// True if the copy goes into the pool at once, provided that it is empty. Others are converted later.
    async fn can_start_in_pool(&self, name: &str, required: &RequiredCopy) -> Result<bool, Error> {
        let is_unused = match &required.copy {
            _ if !required.needs_pool => false,
            CurrentCopy::Empty => true,
            CurrentCopy::Initial => self.users(name).await?.is_empty(),
            CurrentCopy::Adopted(source) => source == name && self.users(name).await?.is_empty(),
            CurrentCopy::Recorded { .. } => false,
        };
        if !is_unused {
            return Ok(false);
        }
        match self.reserve_in_pool(0).await {
            // Existing data stays usable. Its conversion reports the fault.
            Err(Error::Pool(_)) if required.copy.has_data() => Ok(false),
            reserved => reserved.map(|_| true),
        }
    }

    /// Raises the revision of a copy, and returns its mark. Returns `None` and changes nothing if the
    /// volume is not the required copy: an older copy must never catch up.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] when the mark cannot be read. If it cannot be written, as on a full disk, the
    /// revision stays.
    pub fn advance_copy<'a>(
        &'a self,
        name: &'a str,
        required: RequiredCopy,
    ) -> BoxFuture<'a, Result<Option<CopyMark>, Error>> {
        Box::pin(async move {
            let held = self.hold_volumes([name.to_owned()].into()).await?;
            let name = name.to_owned();
            self.change(&held, "mark a volume", move |dir| advance(dir, &name, &required)).await
        })
    }

    /// Removes a volume if it is still that copy. Containers that have ended do not prevent that,
    /// because the tasks of a moved service stay on the old node for the history.
    ///
    /// # Errors
    ///
    /// [`Error::VolumeInUse`] while any other container has the volume, and the disk's errors.
    pub fn remove_stale_copy<'a>(
        &'a self,
        name: &'a str,
        copy: CopyId,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let host = Arc::clone(&self.host);
        let remove = move |dir: &Path, name: &str, _| super::remove(dir, name, &*host);
        Box::pin(self.change_stale_copy(name, copy, remove))
    }

    /// As [`Self::remove_stale_copy`], but keeps a copy that may have changed since that snapshot.
    ///
    /// # Errors
    ///
    /// As [`Self::remove_stale_copy`].
    pub fn remove_unchanged_copy<'a>(
        &'a self,
        name: &'a str,
        copy: CopyId,
        snapshot: CopyId,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let host = Arc::clone(&self.host);
        Box::pin(self.change_stale_copy(name, copy, move |dir, name, _| {
            if snapshots::is_unchanged(dir, name, snapshot)? {
                super::remove(dir, name, &*host)?;
            }
            Ok(())
        }))
    }

    /// Renames a volume to `NAME.stale-N` if it is still that copy, so that no new container mounts it
    /// by mistake.
    ///
    /// # Errors
    ///
    /// As [`Self::remove_stale_copy`].
    pub fn set_aside_copy<'a>(
        &'a self,
        name: &'a str,
        copy: CopyId,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.change_stale_copy(name, copy, set_aside))
    }

    pub(super) async fn change_stale_copy(
        &self,
        name: &str,
        copy: CopyId,
        change: impl FnOnce(&Path, &str, CopyMark) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let held = self.hold_volumes([name.to_owned()].into()).await?;
        let mark = self.stored_volume(name).await?.and_then(|it| it.mark);
        let Some(mark) = mark.filter(|mark| mark.id == copy) else { return Ok(()) };
        for container in self.users(name).await? {
            if self.host.is_live(&container).await? {
                return Err(Error::VolumeInUse { name: name.into(), container });
            }
        }
        let name = name.to_owned();
        self.change(&held, "change a stale copy", move |dir| change(dir, &name, mark)).await
    }
}

fn find(dir: &Path, name: &str) -> Result<Option<ReportedVolume>, Error> {
    store::read(dir, name)?.map_or(Ok(None), |volume| report(dir, &volume))
}

fn report(dir: &Path, volume: &Volume) -> Result<Option<ReportedVolume>, Error> {
    // The server of an external volume may not answer, and the next start creates a missing host folder.
    if volume.options.is_empty() && volume.folder.is_none() && !volume.mountpoint.is_dir() {
        return Ok(None);
    }
    describe(dir, volume).map(Some)
}

fn describe(dir: &Path, volume: &Volume) -> Result<ReportedVolume, Error> {
    let mark = read_mark(dir, &volume.name).map_err(Error::io("read the mark of a volume"))?;
    // A server may not answer, and a new access time could make a pooled copy look changed.
    let is_plain_copy = mark.is_some() && volume.options.is_empty() && !volume.is_pooled;
    let has_no_entry = || volume.mountpoint.read_dir().is_ok_and(|mut it| it.next().is_none());
    let stack = volume.labels.get(NAMESPACE_LABEL).filter(|name| name.len() <= MAX_STACK_NAME);
    let folder = || Record::read(dir, &volume.name)?.map(|it| it.report()).transpose();
    Ok(ReportedVolume {
        folder: folder().map_err(Error::io("read a host folder"))?,
        name: volume.name.clone(),
        is_empty: is_plain_copy && has_no_entry(),
        is_unmanaged: !volume.options.is_empty(),
        is_pooled: volume.is_pooled,
        log: database_log::split_path(volume),
        log_damage: database_log::report::damage(dir, volume),
        missing_log: database_log::report::missing(dir, volume),
        busy_log: database_log::report::suggested(dir, volume),
        has_container_writer: false,
        announced_pause: std::time::Duration::ZERO,
        stack: stack.cloned().unwrap_or_default(),
        scope: VolumeScope::of_labels(&volume.labels),
        mark,
        images: images::records(dir, &volume.name)
            .map_err(Error::io("read the mark of a volume"))?,
    })
}

fn provide(dir: &Path, volume: &NewVolume, required: &RequiredCopy) -> Result<(), Error> {
    let name = &volume.name;
    let present = find(dir, name)?;
    if present.as_ref().and_then(|it| it.mark).is_some_and(|mark| required.accepts(&mark)) {
        return Ok(());
    }
    let id = required.volume;
    let generation = required.generation;
    let mark = CopyMark { volume: id, generation, id: IdSource::system().draw(), revision: 0 };
    match &required.copy {
        CurrentCopy::Recorded { .. } => return Ok(()),
        copy if let Some(folder) = &required.folder => {
            return folder_switch::provide(dir, volume, folder, copy, mark);
        }
        CurrentCopy::Initial if present.is_some() => forget_foreign_images(dir, name, mark)?,
        CurrentCopy::Initial | CurrentCopy::Empty => {
            set_aside(dir, name, mark)?;
            store::create(dir, volume)?;
        }
        CurrentCopy::Adopted(source) => {
            find(dir, source)?.ok_or_else(|| Error::VolumeMissing { name: source.clone() })?;
            forget_foreign_images(dir, source, mark)?;
            if source != name {
                set_aside(dir, name, mark)?;
                write_mark(dir, source, mark).map_err(Error::io("mark a volume"))?;
                return rename(dir, source, name);
            }
        }
    }
    if required.needs_pool && present.is_none_or(|it| !it.is_unmanaged) {
        pooled::replace_empty(dir, &dir.join(name), None)?;
    }
    write_mark(dir, name, mark).map_err(Error::io("mark a volume"))
}

/// The records of another volume may have another cluster's log indexes, which are not comparable.
fn forget_foreign_images(dir: &Path, name: &str, next: CopyMark) -> Result<(), Error> {
    let mark = read_mark(dir, name).map_err(Error::io("read the mark of a volume"))?;
    if mark.is_some_and(|it| it.volume == next.volume) {
        return Ok(());
    }
    images::forget(dir, name).map_err(Error::io("mark a volume"))
}

/// Renames a volume, if it exists. Its mark protects it from a prune.
pub(super) fn set_aside(dir: &Path, name: &str, successor: CopyMark) -> Result<(), Error> {
    if !dir.join(name).exists() {
        return Ok(());
    }
    if read_mark(dir, name).map_err(Error::io("read the mark of a volume"))?.is_none() {
        let stale = CopyMark { generation: 0, ..successor };
        write_mark(dir, name, stale).map_err(Error::io("mark a volume"))?;
    }
    let mut names = (1..u32::MAX).map(|number| stale_name(name, number));
    let free = names.find(|it| !dir.join(it).exists());
    let free = free.ok_or_else(|| store::bad(name, "it has too many stale copies"))?;
    tracing::info!(volume = name, renamed = free, "another copy replaces this volume");
    rename(dir, name, &free)
}

pub(super) fn rename(dir: &Path, from: &str, to: &str) -> Result<(), Error> {
    let renamed =
        fs::rename(dir.join(from), dir.join(to)).and_then(|()| File::open(dir)?.sync_all());
    renamed.map_err(Error::io("rename a volume"))
}

fn advance(dir: &Path, name: &str, required: &RequiredCopy) -> Result<Option<CopyMark>, Error> {
    let mark = find(dir, name)?.and_then(|it| it.mark).filter(|mark| required.accepts(mark));
    Ok(mark.map(|mark| {
        let next = CopyMark { revision: mark.revision.saturating_add(1), ..mark };
        let written = write_mark(dir, name, next);
        let logged =
            written.inspect_err(|error| tracing::warn!(name, %error, "cannot mark a volume"));
        logged.map_or(mark, |()| next)
    }))
}

/// A damaged mark counts as none, so no task starts on that copy.
pub(super) fn read_mark(dir: &Path, name: &str) -> io::Result<Option<CopyMark>> {
    let bytes = match fs::read(dir.join(name).join(MARK)) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    Ok(serde_json::from_slice(&bytes).ok().and_then(|stored: StoredMark| {
        let StoredMark { volume, generation, id, revision } = stored;
        Some(CopyMark { volume: volume.parse().ok()?, generation, id: id.parse().ok()?, revision })
    }))
}

pub(super) fn write_mark(dir: &Path, name: &str, mark: CopyMark) -> io::Result<()> {
    let CopyMark { volume, generation, id, revision } = mark;
    let stored =
        StoredMark { volume: volume.to_string(), generation, id: id.to_string(), revision };
    let path = dir.join(name).join(MARK);
    let draft = path.with_extension("new");
    let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
    write.replace(&path, &serde_json::to_vec(&stored)?)
}

#[cfg(test)]
mod tests {
    use swarm_types::VolumeId;

    use super::*;

    fn volume(name: &str) -> NewVolume {
        NewVolume { name: name.into(), ..NewVolume::default() }
    }

    fn required(generation: u64, copy: CurrentCopy) -> RequiredCopy {
        RequiredCopy {
            volume: VolumeId::MIN,
            generation,
            copy,
            needs_pool: false,
            log: None,
            folder: None,
        }
    }

    fn create(dir: &Path, name: &str, content: &str) {
        fs::write(store::create(dir, &volume(name)).unwrap().mountpoint.join("f"), content)
            .unwrap();
    }

    /// Name and content of each volume.
    fn contents(dir: &Path) -> Vec<String> {
        let content = |it: &Volume| fs::read_to_string(it.mountpoint.join("f")).unwrap_or_default();
        store::list(dir).unwrap().iter().map(|it| format!("{}={}", it.name, content(it))).collect()
    }

    #[test]
    fn provide_keeps_all_data_and_can_be_repeated() {
        let adopted = |name: &str| CurrentCopy::Adopted(name.into());
        for (copy, expected) in [
            (CurrentCopy::Initial, &["other=b", "pg=a"][..]),
            (adopted("pg"), &["other=b", "pg=a"]),
            (adopted("other"), &["pg=b", "pg.stale-1=a"]),
            (CurrentCopy::Empty, &["other=b", "pg=", "pg.stale-1=a"]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            let required = required(2, copy);
            create(dir, "pg", "a");
            create(dir, "other", "b");

            provide(dir, &volume("pg"), &required).unwrap();
            let mark = read_mark(dir, "pg").unwrap().unwrap();
            provide(dir, &volume("pg"), &required).unwrap();

            assert_eq!(contents(dir), expected, "{required:?}");
            assert!(required.accepts(&mark));
            assert_eq!(read_mark(dir, "pg").unwrap(), Some(mark));
            let stale = find(dir, "pg.stale-1").unwrap();
            assert!(stale.is_none_or(|it| it.mark.is_some_and(|mark| !required.accepts(&mark))));
        }
    }

    #[test]
    fn adopted_anonymous_volume_counts_as_named() {
        let dir = tempfile::tempdir().unwrap();
        let source = store::create(dir.path(), &volume("")).unwrap().name;

        provide(dir.path(), &volume("pg"), &required(2, CurrentCopy::Adopted(source))).unwrap();

        assert!(store::read(dir.path(), "pg").unwrap().unwrap().labels.is_empty());
    }

    #[test]
    fn provide_never_creates_a_copy_that_should_have_data() {
        let dir = tempfile::tempdir().unwrap();
        let recorded = CurrentCopy::Recorded { id: IdSource::seeded(1).draw(), revision: 0 };

        provide(dir.path(), &volume("pg"), &required(1, recorded)).unwrap();
        let adopted =
            provide(dir.path(), &volume("pg"), &required(1, CurrentCopy::Adopted("pg".into())));

        assert!(matches!(adopted, Err(Error::VolumeMissing { .. })), "{adopted:?}");
        assert_eq!(contents(dir.path()), [""; 0]);
    }

    #[test]
    fn advance_refuses_an_older_copy_a_damaged_mark_and_missing_data() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        provide(dir, &volume("pg"), &required(1, CurrentCopy::Initial)).unwrap();
        let id = read_mark(dir, "pg").unwrap().unwrap().id;
        let at = |revision| required(1, CurrentCopy::Recorded { id, revision });

        assert_eq!(advance(dir, "pg", &at(0)).unwrap().unwrap().revision, 1);
        assert_eq!(advance(dir, "pg", &at(2)).unwrap(), None);
        assert_eq!(read_mark(dir, "pg").unwrap().unwrap().revision, 1);
        fs::remove_dir(store::data(dir, "pg")).unwrap();
        assert_eq!(advance(dir, "pg", &at(1)).unwrap(), None);
        fs::create_dir(store::data(dir, "pg")).unwrap();
        fs::write(dir.join("pg").join(MARK), "{").unwrap();
        assert_eq!(advance(dir, "pg", &at(1)).unwrap(), None);
    }
}
