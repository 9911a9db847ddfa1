//! The btrfs pool of a node, which holds the volumes that need snapshots.

use crate::fault::CopyFault;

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
}

impl PoolReport {
    /// False if the pool is full or has a fault.
    #[must_use]
    pub const fn is_healthy(&self) -> bool {
        !self.is_full && self.fault.is_none()
    }
}
