//! A snapshot that another member has begun to send.

use std::path::PathBuf;

use sha2::Sha256;

use super::file::SnapshotWriter;
use crate::types::SnapshotMeta;

/// The chunks of a snapshot that have arrived.
pub(super) struct PartialSnapshot {
    pub(super) meta: SnapshotMeta,
    /// `None` after a failure.
    pub(super) out: Option<SnapshotWriter>,
    pub(super) path: PathBuf,
    /// The beginning of the next chunk.
    pub(super) clear: Vec<u8>,
    /// Covers the complete chunks.
    pub(super) digest: Sha256,
    pub(super) chunks: u32,
}

impl std::fmt::Debug for PartialSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { path, chunks, .. } = self;
        f.debug_struct("PartialSnapshot")
            .field("path", path)
            .field("chunks", chunks)
            .finish_non_exhaustive()
    }
}
