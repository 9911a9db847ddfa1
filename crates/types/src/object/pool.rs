//! The btrfs pool of a node, which holds the volumes that need snapshots.

use super::space::SpaceHolder;
use super::volume_operation::OperationKind;
use crate::fault::{CopyFault, OperationFault};
use crate::{Node, Timestamp, Volume, VolumeId};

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
    /// More data in it, or on its disk, would soon push out history.
    pub is_tight: bool,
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

/// The names of the old copies in a pool that keeps nothing else but snapshots. `volumes` are all volumes
/// of the cluster.
///
/// `None` if the node has no usable pool, if a volume uses it or is about to, or if a copy in it may have
/// writes that the current copy lacks.
#[must_use]
pub fn pool_leftovers<'n, 'v>(
    node: &'n Node,
    volumes: impl IntoIterator<Item = &'v Volume>,
) -> Option<Vec<&'n str>> {
    if node.pool.as_ref()?.fault.is_some() {
        return None;
    }
    let volumes = Vec::from_iter(volumes);
    let needs_pool = |volume: &&Volume| {
        let has_standby = volume.activity.standby.as_ref().is_some_and(|it| it.node == node.id);
        has_standby || (volume.node == Some(node.id) && volume.needs_pool())
    };
    if volumes.iter().any(needs_pool) {
        return None;
    }
    let mut names = Vec::new();
    for copy in node.volumes.iter().filter(|copy| copy.is_pooled) {
        let volume =
            volumes.iter().find(|it| copy.mark.is_some_and(|mark| mark.volume == it.id))?;
        // The way out of the pool leaves a copy whose writes have all been copied.
        let old = volume.old_copy(&copy.name, copy.mark);
        let is_converted = old.is_some_and(|old| old.cause == Some(OperationKind::Convert));
        if !is_converted {
            let record = volume.spare_copy(node.id, &copy.name, copy.mark)?;
            if record.is_moved() || record.may_be_ahead() {
                return None;
            }
        }
        // Under the volume's own name, it could become the current copy again.
        if copy.name == volume.name() {
            return None;
        }
        names.push(copy.name.as_str());
    }
    Some(names)
}
