//! Records that must survive a power loss: one file each, named by an id.

use std::fs::{self, Permissions};
use std::io;
use std::marker::PhantomData;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use prost::{Message, Name};
use swarm_disk::{AtomicWrite, Durability};
use swarm_proto::migration;

/// Ending of a file that is being written.
const DRAFT: &str = "new";

/// A directory of records. They may hold passwords, so only root reads them.
#[derive(Debug)]
pub(crate) struct RecordFiles<T> {
    dir: PathBuf,
    kind: PhantomData<fn() -> T>,
}

impl<T: Message + Name + Default> RecordFiles<T> {
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        fs::set_permissions(dir, Permissions::from_mode(0o700))?;
        Ok(Self { dir: dir.to_owned(), kind: PhantomData })
    }

    /// Reads all records. Logs an error for each unreadable file, and keeps the file.
    pub(crate) fn all(&self) -> io::Result<Vec<T>> {
        let mut records = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.extension().is_some() {
                // An earlier daemon stopped while it wrote this file, so no call has succeeded yet.
                fs::remove_file(path)?;
                continue;
            }
            match fs::read(&path)
                .and_then(|bytes| migration::decode(&bytes).map_err(io::Error::other))
            {
                Ok(record) => records.push(record),
                Err(error) => tracing::error!(?path, %error, "cannot read a record"),
            }
        }
        Ok(records)
    }

    /// Whether the record's file exists, even if it is unreadable.
    pub(crate) fn has(&self, id: &str) -> bool {
        self.dir.join(id).exists()
    }

    /// When this returns, the record survives a power loss.
    pub(crate) fn keep(&self, id: &str, record: &T) -> io::Result<()> {
        let path = self.dir.join(id);
        let draft = path.with_extension(DRAFT);
        let write = AtomicWrite { draft: &draft, mode: 0o600, durability: Durability::Full };
        write.replace(&path, &record.encode_to_vec())
    }

    pub(crate) fn remove(&self, id: &str) -> io::Result<()> {
        match fs::remove_file(self.dir.join(id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_proto::v1::ContainerRecord;

    use super::*;

    #[test]
    fn a_write_that_was_cut_off_leaves_the_old_record() {
        let dir = tempfile::tempdir().unwrap();
        let records = RecordFiles::open(dir.path()).unwrap();
        let record = ContainerRecord { restarts: 7, ..ContainerRecord::default() };

        records.keep("a", &record).unwrap();
        fs::write(dir.path().join("draft.new"), "half").unwrap();

        assert_eq!(records.all().unwrap(), [record]);
        records.remove("a").unwrap();
        records.remove("a").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
