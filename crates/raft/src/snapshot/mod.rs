//! Snapshots of the state: files of encrypted chunks.
//!
//! A snapshot is written under a temporary name, synced and renamed. Then the manifest names it;
//! only after that, the entries that it contains and the earlier snapshot may be removed. The next
//! start removes all files that the manifest does not name.

mod compaction;
mod file;
mod open_file;
mod partial;
mod store;
mod transfer;

pub(crate) use self::compaction::Compactor;
pub(crate) use self::open_file::SnapshotFile;
pub(crate) use self::store::Snapshots;
pub(crate) use self::transfer::{IncomingSnapshot, TransferError};
