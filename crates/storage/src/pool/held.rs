//! Estimates the space that only some snapshots hold, and what was written recently.
//!
//! Quota groups would know, but they slow down every commit. This reads the subvolumes' trees instead,
//! and no file.

use std::collections::HashSet;
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::pool::Error;
use crate::pool::btrfs::{self, Key, bytes_at};

/// The longest time for one estimate, which also bounds its memory.
const TIMEOUT: Duration = Duration::from_secs(5);
/// One of this many small pieces stands for all of them.
const SAMPLING: u64 = 16;
/// Pieces of at least this many bytes are all counted.
const LARGE: u64 = 128 << 10;
/// The bytes that an item takes in its tree, apart from its data.
const ITEM_HEADER: u64 = 25;
const FILE_EXTENT: u8 = 108;

/// An estimate of [`held_bytes`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Held {
    /// What a deletion would free. If the trees are too large to read in time, this is all the data that was seen.
    pub bytes: u64,
    /// The same, but then only the data that is known to be held.
    pub at_least: u64,
}

/// Estimates what the deletion of all `going` would free while the subvolumes `staying` remain.
///
/// # Errors
///
/// [`Error::Io`] if one of the subvolumes cannot be read.
pub fn held_bytes(going: &[PathBuf], staying: &[PathBuf]) -> Result<Held, Error> {
    Tally::new(None).difference(going, staying).map_err(Error::io("measure snapshots"))
}

/// Estimates the bytes in these subvolumes that were written after `snapshot` was taken, which can be of
/// any volume in the pool.
///
/// # Errors
///
/// As [`held_bytes`].
pub fn written_bytes(subvolumes: &[PathBuf], snapshot: &Path) -> Result<u64, Error> {
    let measure = || {
        let mut tally = Tally::new(Some(btrfs::info(&File::open(snapshot)?)?.created_in));
        tally.add_all(subvolumes).map(|()| tally.bytes)
    };
    // Nothing is known without the snapshot.
    Ok(unless_gone(measure()).map_err(Error::io("measure volumes"))?.unwrap_or_default())
}

/// Counts each extent and each item once.
struct Tally {
    seen: HashSet<u64>,
    bytes: u64,
    deadline: Instant,
    /// If set, only file content from later transactions counts.
    after: Option<u64>,
}

impl Tally {
    fn new(after: Option<u64>) -> Self {
        Self { seen: HashSet::new(), bytes: 0, deadline: Instant::now() + TIMEOUT, after }
    }

    fn difference(&mut self, going: &[PathBuf], staying: &[PathBuf]) -> io::Result<Held> {
        self.add_all(staying)?;
        let shared = self.bytes;
        self.add_all(going)?;
        let is_complete = Instant::now() < self.deadline;
        let at_least = self.bytes - shared;
        Ok(Held { bytes: if is_complete { at_least } else { self.bytes }, at_least })
    }

    fn add_all(&mut self, paths: &[PathBuf]) -> io::Result<()> {
        let first = self.after.unwrap_or_default();
        let mut snapshots = Vec::new();
        for path in paths {
            match unless_gone(File::open(path).and_then(|it| btrfs::info(&it)))? {
                Some(info) if info.is_read_only() => snapshots.push((info.created_in, path)),
                Some(_) => drop(unless_gone(self.add(path, first))?),
                None => {}
            }
        }
        snapshots.sort();
        // The blocks that are older than the previous snapshot were counted with it.
        let mut since = first;
        for (created_in, path) in snapshots {
            unless_gone(self.add(path, since))?;
            since = created_in.max(first);
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, since: u64) -> io::Result<()> {
        let subvolume = &File::open(path)?;
        let tree = btrfs::info(subvolume)?.id;
        let mut next = Some(Key::default());
        while let Some(from) = next
            && Instant::now() < self.deadline
        {
            next = btrfs::search(subvolume, tree, from, since, |key, data| self.count(key, data))?;
        }
        Ok(())
    }

    fn count(&mut self, key: Key, data: &[u8]) {
        if self.after.is_some() && written_in(key, data) <= self.after {
            return;
        }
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

/// The transaction from a `btrfs_file_extent_item`.
fn written_in(key: Key, data: &[u8]) -> Option<u64> {
    if key.kind == FILE_EXTENT { bytes_at(data, 0).map(u64::from_le_bytes) } else { None }
}

/// The address and size on disk from a `btrfs_file_extent_item`, unless its data is inline.
fn extent(key: Key, data: &[u8]) -> Option<[u64; 2]> {
    if key.kind != FILE_EXTENT || *data.get(20)? == 0 {
        return None;
    }
    Some([bytes_at(data, 21)?, bytes_at(data, 29)?].map(u64::from_le_bytes))
}
