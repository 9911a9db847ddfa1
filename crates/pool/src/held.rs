//! Estimates the space that only some snapshots hold.
//!
//! Quota groups would know, but they slow down every commit. This reads the subvolumes' trees instead,
//! and no file.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::Error;
use crate::btrfs::{self, Key, bytes_at};

/// The longest time for one estimate, which also bounds its memory.
const TIMEOUT: Duration = Duration::from_secs(5);
/// One of this many small pieces stands for all of them.
const SAMPLING: u64 = 16;
/// Pieces of at least this many bytes are all counted.
const LARGE: u64 = 128 << 10;
/// The bytes that an item takes in its tree, apart from its data.
const ITEM_HEADER: u64 = 25;
const FILE_EXTENT: u8 = 108;

/// Estimates how many bytes the deletion of all `snapshots` would free while the subvolumes `staying`
/// remain. If their trees are too large to read in time, the answer is all the data that was seen.
///
/// # Errors
///
/// [`Error::Io`] if one of the subvolumes cannot be read.
pub fn held_bytes(snapshots: &[PathBuf], staying: &[PathBuf]) -> Result<u64, Error> {
    let mut tally = Tally { seen: HashSet::new(), bytes: 0, deadline: Instant::now() + TIMEOUT };
    tally.difference(snapshots, staying).map_err(Error::io("measure snapshots"))
}

/// Counts each extent and each item once.
struct Tally {
    seen: HashSet<u64>,
    bytes: u64,
    deadline: Instant,
}

impl Tally {
    fn difference(&mut self, snapshots: &[PathBuf], staying: &[PathBuf]) -> io::Result<u64> {
        for path in staying {
            unless_gone(self.add(path, 0))?;
        }
        let shared = self.bytes;
        let mut by_age = Vec::new();
        for path in snapshots {
            let info = unless_gone(File::open(path).and_then(|it| btrfs::info(&it)))?;
            by_age.extend(info.map(|it| (it.created_in, path)));
        }
        by_age.sort();
        // The blocks that are older than the previous snapshot were counted with it.
        let mut since = 0;
        for (created_in, path) in by_age {
            unless_gone(self.add(path, since))?;
            since = created_in;
        }
        Ok(if Instant::now() < self.deadline { self.bytes - shared } else { self.bytes })
    }

    fn add(&mut self, path: &Path, since: u64) -> io::Result<()> {
        let subvolume = &File::open(path)?;
        let tree = btrfs::info(subvolume)?.id;
        let mut next = Some(Key::default());
        while let Some(from) = next.filter(|_| Instant::now() < self.deadline) {
            next = btrfs::search(subvolume, tree, from, since, |key, data| self.count(key, data))?;
        }
        Ok(())
    }

    fn count(&mut self, key: Key, data: &[u8]) {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let (identity, bytes) = match extent(key, data) {
            Some([address, bytes]) => (hasher.hash_one(address), bytes),
            None => (hasher.hash_one((key, data)), ITEM_HEADER + data.len() as u64),
        };
        let weight = if bytes < LARGE { SAMPLING } else { 1 };
        if identity.is_multiple_of(weight) && self.seen.insert(identity) {
            self.bytes = self.bytes.saturating_add(bytes * weight);
        }
    }
}

/// A subvolume can be deleted while it is measured.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// The address and size on disk from a `btrfs_file_extent_item`, unless its data is inline.
fn extent(key: Key, data: &[u8]) -> Option<[u64; 2]> {
    if key.kind != FILE_EXTENT || *data.get(20)? == 0 {
        return None;
    }
    Some([bytes_at(data, 21)?, bytes_at(data, 29)?].map(u64::from_le_bytes))
}
