//! The format of a snapshot file.
//!
//! Eight bytes of magic and format, then chunks: a length (4 bytes, big-endian) and that many
//! encrypted bytes. Chunk 0 holds the description, each following one about 1 MiB of whole records;
//! the last is empty.
//!
//! Each chunk is authenticated with its number and the id of the snapshot, so chunks cannot change
//! places or come from another snapshot. Only the last chunk states the number of chunks, the
//! others state `MORE`: a file that was cut has no last chunk.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use swarm_crypto::seal::{Kind, RecordPosition};
use swarm_proto::records::{RecordEncoder, records};
use swarm_proto::v1::SnapshotDescription;
use swarm_state::{RestoreError, Snapshot, State};
use tokio_util::sync::CancellationToken;

use super::open_file::SnapshotFile;
use crate::disk::Disk;
use crate::log::Seal;
use crate::records::{RecordError, SnapshotId, put_snapshot, snapshot, snapshot_id};
use crate::types::SnapshotMeta;

const MAGIC: [u8; 8] = *b"SWRMSNP\x01";
/// A chunk ends with the record that reaches this size.
const CHUNK: usize = 1 << 20;
/// Maximum size of a chunk: its records and one more of the largest size.
pub(super) const CHUNK_LIMIT: usize = 64 << 20;
/// Placeholder for the chunk count in every chunk but the last.
const MORE: u32 = u32::MAX;

/// Why a snapshot file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it does not begin like a snapshot of a known format")]
    Foreign,
    #[error("chunk {chunk}: {source}")]
    Seal { chunk: u32, source: swarm_crypto::seal::OpenError },
    #[error("it is another snapshot than the one in use")]
    Other,
    #[error("something follows its end")]
    Trailing,
    #[error(transparent)]
    RecordError(#[from] RecordError),
    #[error("a record cannot be decoded: {0}")]
    Record(#[from] swarm_proto::DecodeError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// Identifies the place of each chunk for its authentication.
#[derive(Clone, Copy)]
struct SnapshotPosition {
    store: [u8; 16],
    index: u64,
    term: u64,
}

impl SnapshotPosition {
    fn new(seal: &Seal, id: &SnapshotId, meta: &SnapshotMeta) -> Self {
        let mut store = seal.store;
        store.iter_mut().zip(id).for_each(|(byte, id)| *byte ^= id);
        let (index, term) = meta.last_log_id.map_or((0, 0), |id| (id.index, id.leader_id.term));
        Self { store, index, term }
    }

    fn of_chunk(&self, chunk: u32, chunks: u32) -> RecordPosition {
        let Self { store, index, term } = *self;
        RecordPosition { store, kind: Kind::Snapshot, index, term, chunk, chunks }
    }
}

/// Writes a snapshot and syncs its content, but not its name. Fails after a chunk if the store is
/// `closing`. Returns the size.
pub(super) fn write(
    path: &Path,
    disk: &Disk,
    seal: &Seal,
    meta: &SnapshotMeta,
    state: &Snapshot,
    closing: &CancellationToken,
) -> io::Result<u64> {
    let mut out = SnapshotWriter::create(path, disk, seal, meta)?;
    let mut encoder = RecordEncoder::at_level(state.level());
    let mut clear = Vec::with_capacity(CHUNK + CHUNK / 8);
    for record in state.records() {
        encoder.push(&record, &mut clear);
        if clear.len() >= CHUNK {
            if closing.is_cancelled() {
                return Err(io::Error::other("the store is closed meanwhile"));
            }
            out.put(&clear, MORE)?;
            clear.clear();
        }
    }
    if !clear.is_empty() {
        out.put(&clear, MORE)?;
    }
    out.finish()
}

/// Maximum size of a snapshot of this state.
pub(super) fn length(state: &Snapshot) -> u64 {
    let mut encoder = RecordEncoder::new();
    let mut clear = Vec::new();
    let mut bytes = 0;
    for record in state.records() {
        encoder.push(&record, &mut clear);
        bytes += clear.len() as u64;
        clear.clear();
    }
    // Room for changes that are applied in the meantime, and for authentication tags.
    bytes + bytes / 16 + (1 << 20)
}

/// A snapshot file that is being written.
pub(super) struct SnapshotWriter {
    file: File,
    path: PathBuf,
    disk: Disk,
    seal: Seal,
    position: SnapshotPosition,
    chunk: u32,
    written: u64,
}

impl SnapshotWriter {
    pub(super) fn create(
        path: &Path,
        disk: &Disk,
        seal: &Seal,
        meta: &SnapshotMeta,
    ) -> io::Result<Self> {
        let id = snapshot_id(&meta.snapshot_id).map_err(io::Error::other)?;
        let file = disk.create(path)?;
        disk.append(&file, path, &MAGIC)?;
        let path = path.to_path_buf();
        let disk = disk.clone();
        // A file has one key, also during a key rotation.
        let seal = Seal { sealer: seal.sealer.as_it_is(), store: seal.store };
        let position = SnapshotPosition::new(&seal, &id, meta);
        let mut this = Self { file, path, disk, seal, position, chunk: 0, written: 8 };
        this.put(&put_snapshot(meta).encode_to_vec(), MORE)?;
        Ok(this)
    }

    /// Writes one chunk of whole records.
    pub(super) fn write(&mut self, clear: &[u8]) -> io::Result<()> {
        self.put(clear, MORE)
    }

    /// Writes the end and syncs the file. Returns its size.
    pub(super) fn finish(mut self) -> io::Result<u64> {
        self.put(&[], self.chunk + 1)?;
        // The allocated file may be longer.
        self.file.set_len(self.written)?;
        self.disk.sync_all(&self.file, &self.path)?;
        Ok(self.written)
    }

    fn put(&mut self, clear: &[u8], chunks: u32) -> io::Result<()> {
        let sealed = self.seal.sealer.seal(&self.position.of_chunk(self.chunk, chunks), clear);
        let len = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        let bytes = [&len.to_be_bytes()[..], &sealed].concat();
        self.disk.append(&self.file, &self.path, &bytes)?;
        self.chunk += 1;
        self.written += bytes.len() as u64;
        Ok(())
    }
}

/// Id of the key that encrypts a snapshot, from the beginning of its first chunk.
pub(super) fn key_of(file: &File) -> io::Result<u32> {
    let mut id = [0; 4];
    file.read_exact_at(&mut id, (MAGIC.len() + 4) as u64)?;
    Ok(u32::from_be_bytes(id))
}

/// Reads an open file from its beginning, without moving its shared offset.
struct Cursor {
    file: Arc<File>,
    at: u64,
}

impl Read for Cursor {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(into, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

/// Passes the decrypted chunks of a snapshot to `each`, without the description.
pub(super) fn chunks(
    file: &SnapshotFile,
    meta: &SnapshotMeta,
    mut each: impl FnMut(Vec<u8>) -> io::Result<()>,
) -> Result<(), ReadError> {
    let id = snapshot_id(&meta.snapshot_id)?;
    let (_, mut chunks) = begin(Cursor { file: file.file.clone(), at: 0 }, &file.seal, &id, meta)?;
    while let Some(clear) = chunks.take()? {
        each(clear)?;
    }
    Ok(())
}

/// Reads and checks a whole snapshot file. `expected` has its id and its last entry.
pub(super) fn read(
    path: &Path,
    seal: &Seal,
    id: &SnapshotId,
    expected: &SnapshotMeta,
) -> Result<(SnapshotMeta, State), ReadError> {
    let (meta, mut chunks) = begin(File::open(path)?, seal, id, expected)?;
    let mut failed = None;
    let records = records(|| chunks.take());
    let records = records.map_while(|record| record.map_err(|error| failed = Some(error)).ok());
    let state = State::restore(records);
    match failed {
        Some(error) => Err(error),
        None => Ok((meta, state?)),
    }
}

/// Reads the description of a snapshot. Returns a reader for the other chunks.
fn begin<'a, R: Read>(
    input: R,
    seal: &'a Seal,
    id: &SnapshotId,
    expected: &SnapshotMeta,
) -> Result<(SnapshotMeta, ChunkReader<'a, R>), ReadError> {
    let mut input = BufReader::with_capacity(1 << 16, input);
    let mut magic = [0; MAGIC.len()];
    input.read_exact(&mut magic)?;
    if magic != MAGIC {
        return Err(ReadError::Foreign);
    }
    let mut chunks =
        ChunkReader { input, seal, position: SnapshotPosition::new(seal, id, expected), chunk: 0 };
    let meta = chunks.take()?.ok_or(ReadError::Foreign)?;
    let meta = SnapshotDescription::decode(&*meta).map_err(RecordError::from)?;
    let meta = snapshot(meta)?;
    if meta.snapshot_id != expected.snapshot_id || meta.last_log_id != expected.last_log_id {
        return Err(ReadError::Other);
    }
    Ok((meta, chunks))
}

struct ChunkReader<'a, R> {
    input: BufReader<R>,
    seal: &'a Seal,
    position: SnapshotPosition,
    chunk: u32,
}

impl<R: Read> ChunkReader<'_, R> {
    /// The next chunk, decrypted; `None` after the last. Fails if the file continues after it.
    fn take(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        let mut len = [0; 4];
        self.input.read_exact(&mut len)?;
        let chunk = self.chunk;
        let damaged = || ReadError::Seal { chunk, source: swarm_crypto::seal::OpenError::Damaged };
        let len = usize::try_from(u32::from_be_bytes(len)).map_err(|_| damaged())?;
        if len > CHUNK_LIMIT {
            return Err(damaged());
        }
        let mut sealed = vec![0; len];
        self.input.read_exact(&mut sealed)?;
        self.chunk += 1;
        if let Ok(clear) = self.seal.sealer.open(&self.position.of_chunk(chunk, MORE), &sealed) {
            return Ok(Some(clear));
        }
        let last = self.seal.sealer.open(&self.position.of_chunk(chunk, chunk + 1), &sealed);
        last.map_err(|source| ReadError::Seal { chunk, source })?;
        if self.input.read(&mut [0])? == 0 { Ok(None) } else { Err(ReadError::Trailing) }
    }
}
