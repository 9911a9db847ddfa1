//! The entries in sled, and durable writes to it.
//!
//! There is one tree. `a/` keys hold the vote and the commit index, `e` + index + chunk
//! (big-endian) the entries. Each value is encrypted and bound to its key.
//!
//! An entry is split into chunks; [`swarm_sled`] explains why.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use prost::Message;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use sled::Batch;
use swarm_crypto::seal::{Kind, RecordPosition, Sealer};
use swarm_disk::FreeSpace;
use swarm_sled::{Tree, TreeError};

use crate::disk::{Disk, Step, parent};
use crate::error::{OpenError, StopReason};
use crate::records::{Tag, put_entry};
use crate::types::{LogEntry, LogId};

/// Term and number of chunks, before the encrypted part, which authenticates them.
const HEAD: usize = 8 + 4;
const ENTRY: u8 = b'e';
/// Reserved space on the disk. On a full disk the log is compacted after a few megabytes.
const RESERVE: u64 = 32 << 20;

/// Single values of the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fact {
    /// The last vote.
    Vote,
    /// The last entry that is known to be committed.
    Committed,
}

impl Fact {
    fn key(self) -> &'static [u8] {
        match self {
            Self::Vote => b"a/vote",
            Self::Committed => b"a/committed",
        }
    }

    fn position(self, store: [u8; 16]) -> RecordPosition {
        let (kind, index) = match self {
            Self::Vote => (Kind::Vote, 0),
            Self::Committed => (Kind::Meta, 1),
        };
        RecordPosition { store, kind, index, term: 0, chunk: 0, chunks: 1 }
    }
}

/// A write: a key and its encrypted value.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Put {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

impl Put {
    pub(super) fn new(key: Vec<u8>, value: Vec<u8>) -> Self {
        Self { key, value }
    }
}

/// The open tree. Dropping it waits until its file can be opened again.
pub(crate) struct SledStore {
    tree: Tree,
    // After `tree`, because fields are dropped in order.
    _closing: Closing,
    path: PathBuf,
    disk: Disk,
    pub(crate) seal: Seal,
}

/// Encrypts values. They are bound to the id of the store.
#[derive(Clone, Debug)]
pub(crate) struct Seal {
    pub(crate) sealer: Sealer,
    pub(crate) store: [u8; 16],
}

impl SledStore {
    /// Opens or creates the tree. sled may panic on a damaged file.
    pub(crate) fn open(dir: &Path, disk: Disk, seal: Seal) -> Result<Self, OpenError> {
        let path = swarm_sled::data_file(dir);
        // `Closing` has waited for the lock, so a locked tree is in use by another process.
        let tree =
            Tree::open(dir, RESERVE, Duration::ZERO).map_err(|error| unopened(&path, error))?;
        Ok(Self { tree, _closing: Closing(path.clone()), path, disk, seal })
    }

    /// Fills the reserve, and returns whether the disk has room for more than `live` bytes of
    /// entries.
    pub(crate) fn free_space(&self, live: u64) -> FreeSpace {
        self.disk.free_space(self.tree.reserve(), live)
    }

    /// Syncs the files of the tree and their names.
    pub(crate) fn settle(&self) -> Result<(), OpenError> {
        let dir = parent(&self.path);
        let conf = swarm_sled::settings_file(dir);
        let wrong = || OpenError::io("sync", &conf);
        let file = File::open(&conf).map_err(wrong())?;
        self.disk.sync_all(&file, &conf).map_err(wrong())?;
        self.flush()?;
        for dir in [dir, parent(dir)] {
            self.disk.sync_dir(dir).map_err(OpenError::io("sync", dir))?;
        }
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn fact(&self, fact: Fact) -> Result<Option<Vec<u8>>, OpenError> {
        let value = self.tree.db().get(fact.key());
        let Some(value) = value.map_err(|error| OpenError::damaged(&self.path, error))? else {
            return Ok(None);
        };
        let clear = self.seal.sealer.open(&fact.position(self.seal.store), &value);
        clear.map(Some).map_err(|error| OpenError::damaged(&self.path, error))
    }

    pub(crate) fn put_fact(&self, puts: &mut Vec<Put>, fact: Fact, clear: &[u8]) {
        let value = self.seal.sealer.seal(&fact.position(self.seal.store), clear);
        puts.push(Put::new(fact.key().into(), value));
    }

    /// Adds the writes of an entry to `puts`. Returns the entry's tag and size.
    pub(crate) fn put_entry(
        &self,
        puts: &mut Vec<Put>,
        entry: &LogEntry,
        after: &Tag,
    ) -> (Tag, u32) {
        let clear = put_entry(entry, after).encode_to_vec();
        let parts = swarm_sled::chunks(&clear);
        let chunks = u32::try_from(parts.len()).unwrap_or(u32::MAX);
        let mut tag = Tag::default();
        let mut size = 0;
        for (chunk, clear) in (0..chunks).zip(parts) {
            let position = self.seal.position(entry.log_id, chunk, chunks);
            let sealed = self.seal.sealer.seal(&position, clear);
            fold(&mut tag, &sealed);
            let mut value = Vec::with_capacity(HEAD + sealed.len());
            value.extend_from_slice(&position.term.to_be_bytes());
            value.extend_from_slice(&chunks.to_be_bytes());
            value.extend_from_slice(&sealed);
            size += value.len();
            puts.push(Put::new(key(position.index, chunk), value));
        }
        (tag, u32::try_from(size).unwrap_or(u32::MAX))
    }

    /// Adds removals of entries to the batch, up to `limit` values. Returns the number of values.
    pub(crate) fn drop_entries(
        &self,
        batch: &mut Batch,
        range: Range<u64>,
        limit: usize,
    ) -> Result<usize, StopReason> {
        let mut dropped = 0;
        let found = self.tree.db().range(key(range.start, 0)..key(range.end, 0)).keys();
        for found in found.take(limit) {
            batch.remove(found.map_err(StopReason::disk("read", &self.path))?);
            dropped += 1;
        }
        Ok(dropped)
    }

    /// Writes and syncs these values, in order.
    pub(crate) fn put(&self, puts: Vec<Put>) -> Result<(), StopReason> {
        let mut batch = Batch::default();
        puts.into_iter().for_each(|put| batch.insert(put.key, put.value));
        self.commit(batch)
    }

    /// Writes and syncs the batch.
    pub(crate) fn commit(&self, batch: Batch) -> Result<(), StopReason> {
        self.announce(Step::Write)?;
        self.tree.db().apply_batch(batch).map_err(StopReason::disk("write", &self.path))?;
        self.flush()
    }

    /// Writes the batch without a sync. Only for changes that may be lost, as the removal of
    /// entries.
    pub(crate) fn relax(&self, batch: Batch) -> Result<(), StopReason> {
        self.announce(Step::Remove)?;
        self.tree.db().apply_batch(batch).map_err(StopReason::disk("write", &self.path))
    }

    fn flush(&self) -> Result<(), StopReason> {
        match self.tree.sync_with(|file| self.disk.sync_data(file, &self.path)) {
            Ok(()) => Ok(()),
            Err(TreeError::Sled(error)) => Err(StopReason::disk("flush", &self.path)(error)),
            Err(TreeError::Io { action, path, source }) => {
                Err(StopReason::disk(action, &path)(source))
            }
        }
    }

    fn announce(&self, step: Step) -> Result<(), StopReason> {
        self.disk.announce(step, &self.path).map_err(StopReason::disk("write", &self.path))
    }

    /// All entries from `from` on, decrypted and checked.
    pub(crate) fn entries(&self, from: u64) -> Entries<'_> {
        Entries { rows: self.tree.db().range(key(from, 0)..vec![ENTRY + 1]), seal: &self.seal }
    }
}

/// Maximum time for sled to unlock its file.
const LET_GO: Duration = Duration::from_secs(10);

/// When dropped, waits until the file is unlocked.
///
/// Threads of sled, and a child process that starts at this moment, hold the file a little longer than the
/// tree. Until they release it, the store cannot be reopened.
pub(super) struct Closing(pub(super) PathBuf);

impl Drop for Closing {
    fn drop(&mut self) {
        let Ok(file) = File::open(&self.0) else { return };
        let end = Instant::now() + LET_GO;
        while flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
            if Instant::now() > end {
                return tracing::warn!(file = %self.0.display(), "closed, but still in use");
            }
            thread::sleep(Duration::from_millis(1));
        }
        // Explicitly, because a child process that starts now may have inherited this handle.
        let _ = flock(&file, FlockOperation::Unlock);
    }
}

/// Distinguishes damage from a full disk or a locked file.
fn unopened(path: &Path, error: TreeError) -> OpenError {
    match error {
        TreeError::Io { action, path, source } => OpenError::io(action, &path)(source),
        TreeError::Sled(sled::Error::Io(error))
            if !matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData) =>
        {
            OpenError::io("open", path)(error)
        }
        TreeError::Sled(error) => OpenError::damaged(path, error),
    }
}

impl Seal {
    fn position(&self, id: LogId, chunk: u32, chunks: u32) -> RecordPosition {
        let kind = Kind::LogEntry;
        let term = id.leader_id.term;
        RecordPosition { store: self.store, kind, index: id.index, term, chunk, chunks }
    }
}

/// A decrypted entry.
pub(crate) struct Stored {
    pub(crate) index: u64,
    pub(crate) clear: Vec<u8>,
    pub(crate) tag: Tag,
    pub(crate) size: u32,
}

/// Why an entry cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error(transparent)]
    Sled(#[from] sled::Error),
    #[error("entry {index}: {source}")]
    Seal { index: u64, source: swarm_crypto::seal::OpenError },
    #[error("entry {index} lacks a part")]
    Part { index: u64 },
    #[error("it contains an unexpected key")]
    Key,
}

pub(crate) struct Entries<'store> {
    rows: sled::Iter,
    seal: &'store Seal,
}

impl Entries<'_> {
    fn row(&mut self) -> Result<Option<Row>, Broken> {
        let Some((found, value)) = self.rows.next().transpose()? else { return Ok(None) };
        let (index, chunk) = parse_key(&found).ok_or(Broken::Key)?;
        let (term, rest) = value.split_first_chunk().ok_or(Broken::Part { index })?;
        let (chunks, sealed) = rest.split_first_chunk().ok_or(Broken::Part { index })?;
        let term = u64::from_be_bytes(*term);
        let chunks = u32::from_be_bytes(*chunks);
        Ok(Some(Row { index, chunk, term, chunks, sealed: sealed.to_vec() }))
    }

    fn entry(&mut self) -> Result<Option<Stored>, Broken> {
        let Some(first) = self.row()? else { return Ok(None) };
        let Row { index, term, chunks, .. } = first;
        let mut stored = Stored { index, clear: Vec::new(), tag: Tag::default(), size: 0 };
        let mut next = Some(first);
        for chunk in 0..chunks {
            let row = match next.take() {
                Some(row) => row,
                None => self.row()?.ok_or(Broken::Part { index })?,
            };
            if (row.index, row.chunk, row.term, row.chunks) != (index, chunk, term, chunks) {
                return Err(Broken::Part { index });
            }
            let position = RecordPosition {
                store: self.seal.store,
                kind: Kind::LogEntry,
                index,
                term,
                chunk,
                chunks,
            };
            let clear = self.seal.sealer.open(&position, &row.sealed);
            stored.clear.extend(clear.map_err(|source| Broken::Seal { index, source })?);
            fold(&mut stored.tag, &row.sealed);
            stored.size += u32::try_from(HEAD + row.sealed.len()).unwrap_or(u32::MAX);
        }
        if chunks == 0 { Err(Broken::Part { index }) } else { Ok(Some(stored)) }
    }
}

impl Iterator for Entries<'_> {
    type Item = Result<Stored, Broken>;

    fn next(&mut self) -> Option<Self::Item> {
        self.entry().transpose()
    }
}

struct Row {
    index: u64,
    chunk: u32,
    term: u64,
    chunks: u32,
    sealed: Vec<u8>,
}

/// Adds the authentication tag of a chunk, its last bytes, to the tag of the entry.
fn fold(tag: &mut Tag, sealed: &[u8]) {
    let seal = sealed.len().saturating_sub(tag.len());
    // The rotation makes the result depend on the order of the chunks.
    tag.rotate_left(1);
    tag.iter_mut().zip(&sealed[seal..]).for_each(|(to, byte)| *to ^= byte);
}

fn key(index: u64, chunk: u32) -> Vec<u8> {
    let mut key = Vec::with_capacity(13);
    key.push(ENTRY);
    key.extend_from_slice(&index.to_be_bytes());
    key.extend_from_slice(&chunk.to_be_bytes());
    key
}

fn parse_key(key: &[u8]) -> Option<(u64, u32)> {
    let (head, rest) = key.split_first_chunk::<1>()?;
    let (index, rest) = rest.split_first_chunk()?;
    let chunk = rest.try_into().ok()?;
    (head == &[ENTRY]).then(|| (u64::from_be_bytes(*index), u32::from_be_bytes(chunk)))
}
