//! The btrfs pool of a node, which holds the volumes that need snapshots.

use super::space::SpaceHolder;
use crate::fault::{CopyFault, OperationFault};
use crate::{Timestamp, VolumeId};

/// The state of a pool. Its node reports new numbers only when they have moved notably.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PoolReport {
    /// Its present size, in bytes.
    pub size: u64,
    /// Bytes that volumes and snapshots use.
    pub used: u64,
    /// Bytes by which it can still grow.
    pub room: u64,
    /// Little is free, and it cannot grow.
    pub is_full: bool,
    /// Why the node cannot use it; `None` if it can.
    pub fault: Option<CopyFault>,
    /// Names of the local volumes that this fault hides.
    pub unavailable: Vec<String>,
    /// The volumes whose history on this node is incomplete, sorted by id.
    pub histories: Vec<HistoryShortfall>,
    /// What holds the space of its disk, largest first; empty while that has enough.
    pub holders: Vec<SpaceHolder>,
}

/// Why a node has less history of a volume than its period asks for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryShortfall {
    /// The volume.
    pub volume: VolumeId,
    /// Its name.
    pub name: String,
    /// Why the node takes no new snapshots; `None` if it does.
    pub fault: Option<OperationFault>,
    /// Snapshots within the period were deleted to free space.
    pub is_cut: bool,
    /// Roughly how far back the history reaches, by the node's wall clock; `None` without a snapshot.
    pub oldest: Option<Timestamp>,
}

impl PoolReport {
    /// False if the pool is full or has a fault.
    #[must_use]
    pub const fn is_healthy(&self) -> bool {
        !self.is_full && self.fault.is_none()
    }
}
