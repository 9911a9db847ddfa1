//! The workarounds that make sled 0.34 durable, for the stores of managers and workers.
//!
//! - sled writes a leaf of more than 128 KiB to a separate file that it never syncs, and keeps about
//!   twenty values in a leaf. So a store splits its records into [`chunks`].
//! - sled's flush syncs neither the drive's cache nor the size of the file. [`Tree::sync`] syncs the
//!   file again, through a second handle.
//! - sled stops permanently after a failed write, so a tree has a [`StoreReserve`].
//! - sled mistakes its own unfinished snapshots for damage. [`Tree::open`] removes them.
//!
//! Keys, encryption and the format of records are up to each store.
#![warn(missing_docs)]

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{io, thread};

use swarm_disk::StoreReserve;

/// Maximum bytes in a chunk. Twenty chunks stay under 128 KiB, with their keys and encryption.
const CHUNK: usize = 6000;
/// Interval between two attempts to get the lock.
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// Splits a record into parts of at most 6000 bytes, each to be stored as one value. An empty record
/// has one empty part.
#[must_use]
pub fn chunks(record: &[u8]) -> Vec<&[u8]> {
    if record.is_empty() { vec![record] } else { record.chunks(CHUNK).collect() }
}

/// The file with the data of the tree in `dir`. sled locks it while the tree is open.
#[must_use]
pub fn data_file(dir: &Path) -> PathBuf {
    dir.join("db")
}

/// The file with the settings of the tree in `dir`. sled writes it once, and the store must sync it.
#[must_use]
pub fn settings_file(dir: &Path) -> PathBuf {
    dir.join("conf")
}

/// Why a tree could not be opened or synced.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// sled failed: the tree is damaged or locked, or one of sled's file operations failed.
    #[error(transparent)]
    Sled(#[from] sled::Error),
    /// A file operation outside of sled failed.
    #[error("{action} {}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// Its file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// An open sled tree. sled's threads may hold its lock for a moment after it is dropped.
#[derive(Debug)]
pub struct Tree {
    db: sled::Db,
    file: File,
    reserve: StoreReserve,
    path: PathBuf,
}

impl Tree {
    /// Opens or creates the tree in `dir`, with a reserve of `reserve_bytes`. Blocks for up to
    /// `lock_wait` while the tree is locked.
    ///
    /// # Errors
    ///
    /// The tree is damaged or still locked, or a file operation fails.
    ///
    /// # Panics
    ///
    /// sled panics on some kinds of damage.
    pub fn open(dir: &Path, reserve_bytes: u64, lock_wait: Duration) -> Result<Self, TreeError> {
        let path = data_file(dir);
        StoreReserve::release_for_start(dir).map_err(failed("free space in", dir))?;
        let db = open_db(dir, lock_wait)?;
        let file = File::open(&path).map_err(failed("open", &path))?;
        let reserve = StoreReserve::open(dir, reserve_bytes).map_err(failed("open", &path))?;
        Ok(Self { db, file, reserve, path })
    }

    /// The keys and values. Writes are durable after [`sync`](Self::sync), not after sled's `flush`.
    #[must_use]
    pub const fn db(&self) -> &sled::Db {
        &self.db
    }

    /// The blocks that the tree keeps for a full disk.
    #[must_use]
    pub const fn reserve(&self) -> &StoreReserve {
        &self.reserve
    }

    /// Makes all earlier writes durable.
    ///
    /// # Errors
    ///
    /// sled's flush or the sync of the file fails. The writes may then be lost.
    pub fn sync(&self) -> Result<(), TreeError> {
        self.sync_with(File::sync_data)
    }

    /// Like [`sync`](Self::sync), for a store that observes its system calls. `sync_data` is called
    /// after sled's flush, and must call [`File::sync_data`].
    ///
    /// # Errors
    ///
    /// sled's flush or `sync_data` fails. The writes may then be lost.
    pub fn sync_with(
        &self,
        sync_data: impl FnOnce(&File) -> io::Result<()>,
    ) -> Result<(), TreeError> {
        self.db.flush()?;
        sync_data(&self.file).map_err(failed("sync", &self.path))
    }
}

fn open_db(dir: &Path, lock_wait: Duration) -> Result<sled::Db, sled::Error> {
    // sled collects garbage only in its periodic flusher.
    let config = sled::Config::new().path(dir).cache_capacity(8 << 20).flush_every_ms(Some(1000));
    let end = Instant::now() + lock_wait;
    loop {
        match config.open() {
            Err(error) if is_locked(&error) && Instant::now() < end => thread::sleep(LOCK_PAUSE),
            Err(sled::Error::Corruption { .. })
                if remove_unfinished_snapshots(dir).unwrap_or_default() => {}
            opened => return opened,
        }
    }
}

/// Whether another process holds the lock. sled reports that only in the text of the error.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("acquire lock"))
}

/// Removes the unfinished snapshots that a killed process left. Returns true if there were any.
///
/// sled 0.34.7 writes them as `snap.*.generating`, but skips only `.in___motion` files when it opens the
/// tree. So it reads an unfinished snapshot and reports corruption.
fn remove_unfinished_snapshots(dir: &Path) -> io::Result<bool> {
    let mut found = false;
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(&path)?;
            found = true;
        }
    }
    Ok(found)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> TreeError {
    move |source| TreeError::Io { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_split_at_6000_bytes_and_never_into_nothing() {
        let sizes = |bytes| -> Vec<usize> {
            chunks(&vec![7; bytes]).iter().map(|chunk| chunk.len()).collect()
        };

        assert_eq!(sizes(0), [0]);
        assert_eq!(sizes(6000), [6000]);
        assert_eq!(sizes(12_001), [6000, 6000, 1]);
    }

    #[test]
    fn second_sync_follows_the_flush_and_its_failure_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let tree = Tree::open(dir.path(), 1 << 20, Duration::ZERO).unwrap();
        tree.db().insert("key", "a value").unwrap();

        let synced = tree.sync_with(|_| {
            let written = fs::read(data_file(dir.path())).unwrap();
            assert!(written.windows(7).any(|bytes| bytes == b"a value"));
            Err(io::ErrorKind::StorageFull.into())
        });

        assert!(matches!(synced, Err(TreeError::Io { action: "sync", .. })), "{synced:?}");
    }

    #[test]
    fn locked_tree_is_refused_when_the_wait_is_over() {
        let dir = tempfile::tempdir().unwrap();
        let _first = Tree::open(dir.path(), 1 << 20, Duration::ZERO).unwrap();

        let second = Tree::open(dir.path(), 1 << 20, LOCK_PAUSE);

        assert!(matches!(second, Err(TreeError::Sled(error)) if is_locked(&error)));
    }
}
