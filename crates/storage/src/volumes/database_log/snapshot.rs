//! Takes a snapshot of a whole volume in three steps, of which only the second needs frozen writers.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use crate::pool::subvolume;

use super::{Log, Place, Record, mirror, stamp};
use crate::volumes::Error;
use crate::volumes::innodb;

/// A snapshot that is about to be taken. It has the log's lock, so a freeze never waits for that.
pub(in crate::volumes) struct Prepared {
    log: Log,
    /// The record and the copy of a split volume.
    split: Option<(Record, File)>,
    path: PathBuf,
}

/// A snapshot that nothing may read yet: that of a split volume is writable, and has no log at the log's path.
pub(in crate::volumes) struct Taken {
    record: Option<Record>,
    path: PathBuf,
}

impl Log {
    /// Takes a read-only snapshot of a volume that no container writes to. After an error, the caller deletes
    /// what is at `path`.
    pub(in crate::volumes) fn snapshot(self, path: &Path) -> Result<(), Error> {
        self.prepare_snapshot(path)?.take()?.complete()
    }

    pub(in crate::volumes) fn prepare_snapshot(self, path: &Path) -> Result<Prepared, Error> {
        innodb::protect(&self.files);
        let split = self.update_copy()?;
        Ok(Prepared { log: self, split, path: path.to_owned() })
    }
}

impl Prepared {
    /// The writers of a split volume must be frozen or stopped: this fails if the log changes meanwhile.
    pub(in crate::volumes) fn take(self) -> Result<Taken, Error> {
        let Self { log, split, path } = self;
        let Some((record, copy)) = split else {
            subvolume::snapshot(&log.files, &path)?;
            return Ok(Taken { record: None, path });
        };
        let failed = |cause: io::Error| log.fault(&cause);
        let plain = log.plain(&record);
        let before = mirror::states(&plain).map_err(failed)?;
        let source = File::open(&plain).map_err(failed)?;
        mirror::update_frozen(record.token, &source, &copy).map_err(failed)?;
        subvolume::writable_snapshot(&log.files, &path)?;
        if mirror::states(&plain).map_err(failed)? != before {
            return Err(failed(io::Error::other("a container wrote to it during the snapshot")));
        }
        Ok(Taken { record: Some(record), path })
    }
}

impl Taken {
    /// Makes the snapshot a whole, read-only volume.
    pub(in crate::volumes) fn complete(self) -> Result<(), Error> {
        let Some(record) = self.record else { return Ok(()) };
        put_log_in_place(&self.path, &record).map_err(Error::io("complete a snapshot"))?;
        Ok(subvolume::make_read_only(&self.path)?)
    }
}

fn put_log_in_place(snapshot: &Path, record: &Record) -> io::Result<()> {
    stamp::remove(snapshot)?;
    let place = Place::open(snapshot, record)?;
    place.remove_spare()?;
    place.raise_copy(&mut || Ok(()))?;
    place.remove_spare()
}
