//! Sends a snapshot to another member, and receives one.
//!
//! Snapshots travel in clear within the managers' TLS, because each store has its own key. The
//! sender decrypts one chunk after the other and sends it in pieces; the receiver encrypts it for
//! its own store. Neither holds more than one chunk in memory. The digest covers the description
//! and all chunks, so parts of two snapshots do not make one. The receiver reads the complete file
//! once to verify it. openraft gets the snapshot only after the file is synced and renamed.
//!
//! If the sender is cut off, the complete chunks stay, so that a large snapshot arrives over a bad
//! line. They stay until the sender continues, another snapshot comes, or the store is closed.

use std::io;
use std::mem;
use std::sync::Arc;

use prost::Message;
use sha2::{Digest, Sha256};
use swarm_proto::v1::snapshot_part::Part;
use swarm_proto::v1::{SnapshotOffer, SnapshotPiece};
use tokio::sync::mpsc;

use super::Snapshots;
use super::file::{self, CHUNK_LIMIT, SnapshotWriter};
use super::open_file::{Restored, SnapshotFile};
use super::partial::PartialSnapshot;
use crate::error::StopReason;
use crate::records::{hex, put_snapshot, put_vote, snapshot_id};
use crate::types::{SnapshotMeta, Vote};

/// Maximum size of a piece.
const PIECE: usize = 128 << 10;

/// Why a snapshot was not received.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    /// The parts are invalid. The sender may try again.
    #[error("{0}")]
    Invalid(String),
    /// The disk failed.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

impl TransferError {
    fn invalid(why: impl ToString) -> Self {
        Self::Invalid(why.to_string())
    }
}

impl Snapshots {
    /// Sends the parts of a snapshot, without its first `skipped` chunks, until the receiver hangs
    /// up. An error means that the file cannot be read.
    pub(crate) async fn send(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        file: SnapshotFile,
        skipped: u32,
        to: mpsc::Sender<Part>,
    ) -> Result<(), StopReason> {
        let path = file.path.clone();
        let read = self.run_on_thread(move || {
            let send = |part| {
                let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
                to.blocking_send(part).map_err(gone)
            };
            let mut digest = begin_digest(&meta);
            send(Part::Offer(SnapshotOffer {
                vote: Some(put_vote(vote)),
                snapshot: Some(put_snapshot(&meta)),
                skipped_chunks: skipped,
            }))?;
            let mut left = skipped;
            file::chunks(&file, &meta, |clear| {
                digest.update(&clear);
                if left > 0 {
                    left -= 1;
                    return Ok(());
                }
                let mut pieces = clear.chunks(PIECE).peekable();
                while let Some(piece) = pieces.next() {
                    let ends_chunk = pieces.peek().is_none();
                    send(Part::Piece(SnapshotPiece { data: piece.to_vec(), ends_chunk }))?;
                }
                Ok(())
            })?;
            send(Part::Digest(digest.finalize().to_vec()))?;
            Ok::<_, file::ReadError>(())
        });
        match read.await? {
            Err(file::ReadError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            read => read.map_err(StopReason::disk("read", &path)),
        }
    }

    /// Number of complete chunks from an interrupted transfer of the snapshot with this id.
    pub(crate) fn received_chunks(&self, id: &str) -> u32 {
        let partial = self.partial();
        partial.as_ref().filter(|it| it.meta.snapshot_id == id).map_or(0, |it| it.chunks)
    }

    /// Begins to receive a snapshot, or continues after the chunks of an interrupted transfer.
    pub(crate) async fn begin(
        &self,
        meta: SnapshotMeta,
        skipped: u32,
    ) -> Result<IncomingSnapshot, TransferError> {
        snapshot_id(&meta.snapshot_id).map_err(TransferError::invalid)?;
        let continues = |partial: &PartialSnapshot| {
            skipped > 0
                && (&partial.meta, partial.chunks) == (&meta, skipped)
                && partial.out.is_some()
        };
        if let Some(partial) = self.partial().take_if(|partial| continues(partial)) {
            return Ok(IncomingSnapshot { snapshots: self.clone(), partial });
        }
        if skipped > 0 {
            return Err(TransferError::invalid("the chunks before it are missing"));
        }
        self.discard_partial().await?;
        let path = self.temporary(&hex(&rand::random::<[u8; 16]>()));
        let (disk, seal) = self.parts();
        let disk = disk.clone();
        let seal = seal.clone();
        let described = meta.clone();
        let target = path.clone();
        let out =
            self.run_on_thread(move || SnapshotWriter::create(&target, &disk, &seal, &described));
        let out = out.await?;
        let digest = begin_digest(&meta);
        let partial = PartialSnapshot {
            meta,
            out: None,
            path: path.clone(),
            clear: Vec::new(),
            digest,
            chunks: 0,
        };
        let mut incoming = IncomingSnapshot { snapshots: self.clone(), partial };
        match out {
            Ok(out) => incoming.partial.out = Some(out),
            Err(error) => {
                // On a full disk the file may exist, and every retry would leave another one.
                incoming.close().await?;
                return Err(StopReason::disk("create", &path)(error).into());
            }
        }
        Ok(incoming)
    }
}

fn begin_digest(meta: &SnapshotMeta) -> Sha256 {
    Sha256::new().chain_update(put_snapshot(meta).encode_to_vec())
}

/// A snapshot that is arriving. `close` removes its file, `keep` lets the sender continue. If it is
/// only dropped, the next start removes the file.
pub(crate) struct IncomingSnapshot {
    snapshots: Snapshots,
    partial: PartialSnapshot,
}

impl IncomingSnapshot {
    /// Takes the next bytes.
    pub(crate) async fn write(
        &mut self,
        bytes: &[u8],
        ends_chunk: bool,
    ) -> Result<(), TransferError> {
        let partial = &mut self.partial;
        if partial.clear.len() + bytes.len() > CHUNK_LIMIT {
            return Err(TransferError::invalid("a chunk is too large"));
        }
        partial.clear.extend_from_slice(bytes);
        if !ends_chunk {
            return Ok(());
        }
        let clear = mem::take(&mut partial.clear);
        partial.digest.update(&clear);
        let Some(mut out) = partial.out.take() else {
            return Err(TransferError::invalid("received a chunk after a failed write"));
        };
        let written = self.snapshots.run_on_thread(move || out.write(&clear).map(|()| out)).await?;
        partial.out = Some(written.map_err(StopReason::disk("write", &partial.path))?);
        partial.chunks += 1;
        Ok(())
    }

    /// Checks the complete snapshot, syncs and renames it.
    pub(crate) async fn finish(&mut self, digest: &[u8]) -> Result<SnapshotFile, TransferError> {
        let Self { snapshots, partial } = self;
        if !partial.clear.is_empty() || partial.digest.finalize_reset()[..] != *digest {
            return Err(TransferError::invalid("the digest does not match the parts"));
        }
        let (Some(out), Some(_)) = (partial.out.take(), partial.meta.last_log_id) else {
            return Err(TransferError::invalid("the snapshot contains no entry"));
        };
        let meta = partial.meta.clone();
        let id = snapshot_id(&meta.snapshot_id).map_err(TransferError::invalid)?;
        let (disk, seal) = snapshots.parts();
        let disk = disk.clone();
        let seal = seal.clone();
        let source = partial.path.clone();
        let to = snapshots.path(&meta);
        let target = to.clone();
        let finished = snapshots.run_on_thread(move || {
            out.finish().map_err(StopReason::disk("write", &source))?;
            let read = file::read(&source, &seal, &id, &meta);
            let (_, state) = read.map_err(TransferError::invalid)?;
            let renamed = disk.rename(&source, &target);
            renamed.map_err(StopReason::disk("rename", &target))?;
            let file = std::fs::File::open(&target).map_err(StopReason::disk("open", &target))?;
            Ok::<_, TransferError>((Arc::new(file), seal, state))
        });
        let (file, seal, state) = finished.await??;
        partial.path.clone_from(&to);
        let restored = Restored::default();
        restored.put(state);
        Ok(SnapshotFile { path: to, file, seal, state: restored })
    }

    /// Keeps the complete chunks, so that the sender can continue after them.
    pub(crate) async fn keep(mut self) -> Result<(), StopReason> {
        if self.partial.chunks == 0 || self.partial.out.is_none() {
            return self.close().await;
        }
        self.partial.clear = Vec::new();
        *self.snapshots.partial() = Some(self.partial);
        Ok(())
    }

    /// Removes the file, unless it has become the current snapshot.
    pub(crate) async fn close(self) -> Result<(), StopReason> {
        let Self { snapshots, partial } = self;
        let used = snapshots.get().is_some_and(|(_, file)| file.path == partial.path);
        if used || !partial.path.exists() { Ok(()) } else { snapshots.remove(&partial.path).await }
    }
}
