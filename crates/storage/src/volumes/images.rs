//! Reads and writes `images.json`, the part of a copy's mark that says which images ran on it.
//!
//! [`ImageGuard`] has the rules. A record is on the disk before its image can write.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use futures::future::BoxFuture;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use swarm_disk::{AtomicWrite, Durability};
use swarm_types::object::volume_image::{
    ImageGuard, ImageOrder, ImageRecord, Predecessor, inherit,
};

use super::checkpoint::{self, TopFolder};
use super::folder::Record;
use super::{database_log, links};
use crate::volumes::{Error, Volumes};

const FILE: &str = "images.json";
const ACTION: &str = "record the image of a volume";
/// Two readings of the boot time differ by less, unless the wall clock was set. In nanoseconds.
const CLOCK_TOLERANCE: u64 = 100_000_000;

impl Volumes {
    /// Returns the newer image for which a task must not write to the volume. Without one, it records
    /// the task's image if its container is `starting`.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] when the records cannot be read or written, as on a full disk.
    pub fn guard_image<'a>(
        &'a self,
        name: &'a str,
        guard: ImageGuard,
        starting: Option<String>,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(self.edit_images(name, move |images| images.guard(&guard, starting)))
    }

    /// Checks whether the files have changed since the predecessors of the service's image ran. The
    /// next report of the volume has the answer.
    ///
    /// # Errors
    ///
    /// As [`Self::guard_image`].
    pub fn compare_checkpoints<'a>(
        &'a self,
        name: &'a str,
        service: String,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.edit_images(name, move |Images { records, files, .. }| {
            for record in records.iter_mut().filter(|it| it.writer == service) {
                record.drop_changed(|checkpoint| files.has_changed(checkpoint));
            }
            Ok(())
        }))
    }

    /// Takes the checkpoint of a container again after runc has created its mount points, which can
    /// be inside of the volume. After a failure, these count as changes.
    pub async fn renew_checkpoint(&self, name: &str, container: &str) {
        let volume = name.to_owned();
        let id = container.to_owned();
        // Most volumes have no checkpoint, and their containers must not wait for the lock.
        let read = move |dir: &Path| Images::read(dir, &volume).map_err(Error::io(ACTION));
        let is_due = self.on_disk(ACTION, read).await.is_ok_and(|it| it.taken_for(&id).is_some());
        if is_due && let Err(error) = self.edit_images(name, move |it| it.renew(&id)).await {
            tracing::warn!(volume = name, %error, "cannot renew the checkpoint of a volume");
        }
    }

    async fn edit_images<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&mut Images) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let held = self.hold_volumes([name.to_owned()].into()).await?;
        let name = name.to_owned();
        let work = move |dir: &Path| edit(dir, &name, work).map_err(Error::io(ACTION));
        self.change(&held, ACTION, work).await
    }
}

/// The records of a copy.
pub(super) fn records(dir: &Path, name: &str) -> io::Result<Vec<ImageRecord>> {
    Images::read(dir, name).map(|it| it.records)
}

/// Gives a copy whose files were replaced the records of their source.
pub(super) fn replace(dir: &Path, name: &str, source: &[ImageRecord]) -> io::Result<()> {
    forget(dir, name)?;
    edit(dir, name, |images| {
        inherit(&mut images.records, source);
        Ok(())
    })
}

/// Removes the records of a copy. The caller syncs the folder.
pub(super) fn forget(dir: &Path, name: &str) -> io::Result<()> {
    match fs::remove_file(dir.join(name).join(FILE)) {
        Err(absent) if absent.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Writes only if the records change, so that a task with the same image starts on a full disk.
fn edit<T>(
    dir: &Path,
    name: &str,
    work: impl FnOnce(&mut Images) -> io::Result<T>,
) -> io::Result<T> {
    let before = Images::read(dir, name)?;
    let mut images = before.clone();
    let [uptime, now] = [ClockId::Boottime, ClockId::Realtime]
        .map(clock_gettime)
        .map(|it| checkpoint::nanos(it.tv_sec, it.tv_nsec));
    let booted_at = now.saturating_sub(uptime);
    // After the clock was set back, a change can have a ctime before its checkpoint.
    if booted_at.saturating_add(CLOCK_TOLERANCE) < before.booted_at
        || before.records.iter().any(|it| it.checkpoint > now)
    {
        images.records.iter_mut().for_each(ImageRecord::forget_checkpoints);
    }
    let result = work(&mut images)?;
    if images != before {
        Images { booted_at, ..images }.write()?;
    }
    Ok(result)
}

#[derive(Clone, PartialEq)]
struct Images {
    records: Vec<ImageRecord>,
    files: Files,
    /// A container that has not run yet, and the checkpoint that was taken for it.
    starting: Option<(String, u64)>,
    /// The host's boot time by its wall clock at the last write, in nanoseconds.
    booted_at: u64,
}

impl Images {
    fn guard(
        &mut self,
        guard: &ImageGuard,
        starting: Option<String>,
    ) -> io::Result<Option<String>> {
        let newer = guard.check(&mut self.records, |it| self.files.has_changed(it));
        if newer.is_some() {
            return Ok(newer);
        }
        let Some(container) = starting else { return Ok(None) };
        // A renewal for another container would hide the writes of this one.
        self.starting.take_if(|(id, _)| *id != container);
        let mut checkpoint = 0;
        if guard.needs_checkpoint(&self.records) {
            checkpoint = self.files.take_checkpoint()?;
            self.starting = Some((container, checkpoint));
        }
        guard.record_start(&mut self.records, checkpoint);
        Ok(None)
    }

    fn taken_for(&self, container: &str) -> Option<u64> {
        self.starting.as_ref().filter(|(id, _)| id == container).map(|(_, checkpoint)| *checkpoint)
    }

    fn renew(&mut self, container: &str) -> io::Result<()> {
        let Some(old) = self.taken_for(container) else { return Ok(()) };
        let new = self.files.take_checkpoint()?;
        for ImageRecord { checkpoint, predecessors, .. } in &mut self.records {
            let all = predecessors.iter_mut().map(|it| &mut it.checkpoint).chain([checkpoint]);
            all.filter(|it| **it == old).for_each(|it| *it = new);
        }
        self.starting = None;
        Ok(())
    }

    /// A damaged file counts as none. The copy then inherits the records that the managers have.
    fn read(dir: &Path, name: &str) -> io::Result<Self> {
        let stored: Stored = match fs::read(dir.join(name).join(FILE)) {
            Err(absent) if absent.kind() == ErrorKind::NotFound => Stored::default(),
            bytes => serde_json::from_slice(&bytes?).unwrap_or_default(),
        };
        let Stored { records, top, starting, booted_at } = stored;
        let records = records.into_iter().map(StoredRecord::into_record).collect();
        let volume = dir.join(name);
        let folder = Record::read(dir, name)?;
        let data = folder.map_or_else(|| links::files(dir, &volume), |it| it.real);
        let files = Files { data, volume, top };
        Ok(Self { records, files, starting, booted_at })
    }

    fn write(self) -> io::Result<()> {
        let Self { records, files, starting, booted_at } = self;
        let records = records.into_iter().map(StoredRecord::of).collect();
        let stored = Stored { records, top: files.top, starting, booted_at };
        let path = files.volume.join(FILE);
        let draft = path.with_extension("new");
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
        write.replace(&path, &serde_json::to_vec(&stored)?)
    }
}

/// The files of a copy.
#[derive(Clone, PartialEq)]
struct Files {
    volume: PathBuf,
    data: PathBuf,
    /// A checkpoint, and the state that the top folder has had at each checkpoint since.
    top: Option<(u64, TopFolder)>,
}

impl Files {
    fn take_checkpoint(&mut self) -> io::Result<u64> {
        let present = TopFolder::read(&self.data);
        let checkpoint = checkpoint::take(&self.volume)?;
        if self.top.map(|(_, top)| top) != present {
            self.top = present.map(|top| (checkpoint, top));
        }
        Ok(checkpoint)
    }

    fn has_changed(&self, checkpoint: u64) -> bool {
        let before = self.top.filter(|(since, _)| *since <= checkpoint).map(|(_, top)| top);
        // Before the first start after a boot, the mount of a log outside the pool may be missing.
        let Ok(logs) = database_log::plain_folders(&self.volume) else { return true };
        logs.iter().any(|plain| checkpoint::has_changed(plain, checkpoint, None))
            || checkpoint::has_changed(&self.data, checkpoint, before)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    records: Vec<StoredRecord>,
    top: Option<(u64, TopFolder)>,
    starting: Option<(String, u64)>,
    booted_at: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredRecord {
    service: String,
    writer: String,
    image: String,
    epoch: u64,
    index: u64,
    checkpoint: u64,
    predecessors: Vec<(String, u64)>,
    #[serde(default)]
    targets: Vec<String>,
    #[serde(default)]
    known_as: String,
}

impl StoredRecord {
    pub(super) fn of(record: ImageRecord) -> Self {
        let ImageRecord {
            service,
            writer,
            image,
            order,
            checkpoint,
            predecessors,
            targets,
            known_as,
        } = record;
        let predecessors = predecessors.into_iter().map(|it| (it.image, it.checkpoint)).collect();
        let ImageOrder { epoch, index } = order;
        Self { service, writer, image, epoch, index, checkpoint, predecessors, targets, known_as }
    }

    pub(super) fn into_record(self) -> ImageRecord {
        let Self {
            service,
            writer,
            image,
            epoch,
            index,
            checkpoint,
            predecessors,
            targets,
            known_as,
        } = self;
        let predecessor = |(image, checkpoint)| Predecessor { image, checkpoint };
        let predecessors = predecessors.into_iter().map(predecessor).collect();
        let order = ImageOrder { epoch, index };
        ImageRecord { service, writer, image, order, checkpoint, predecessors, targets, known_as }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::store;

    /// Returns whether the container may start with the image of that number.
    fn start(dir: &Path, container: &str, index: u64) -> bool {
        let image = format!("db:{index}");
        let order = ImageOrder { epoch: 1, index };
        let guard = ImageGuard { service: "db".into(), image, order, ..ImageGuard::default() };
        edit(dir, "pg", |it| it.guard(&guard, Some(container.into()))).unwrap().is_none()
    }

    #[test]
    fn only_changes_by_containers_and_a_wrong_clock_keep_the_predecessor_out() {
        for (steps, is_allowed) in [
            ("create release renew", true),
            ("release renew create", false),
            ("create release renew delete", false),
            ("release renew fill", true),
            ("create release renew fill", true),
            ("release create renew", true),
            ("release replica create renew", false),
            ("create release renew clock", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let data = store::data(dir.path(), "pg");
            let dir = dir.path();
            fs::create_dir_all(&data).unwrap();
            assert!(start(dir, "old", 1));

            for step in steps.split(' ') {
                match step {
                    "release" | "replica" => assert!(start(dir, step, 2)),
                    "renew" => edit(dir, "pg", |it| it.renew("release")).unwrap(),
                    "create" => fs::create_dir(data.join("folder")).unwrap(),
                    "delete" => fs::remove_dir(data.join("folder")).unwrap(),
                    "fill" => std::os::unix::fs::chown(&data, None, None).unwrap(),
                    _ => {
                        let images = Images::read(dir, "pg").unwrap();
                        Images { booted_at: u64::MAX, ..images }.write().unwrap();
                    }
                }
            }

            assert_eq!(start(dir, "rollback", 1), is_allowed, "{steps}");
        }
    }
}
