//! The copies of a volume that the cluster has given up, and that their nodes may remove.
//!
//! Only a record in this list lets a node remove a copy. A copy whose record is dropped becomes a stale copy, which
//! `swarm doctor` names and a user removes. So dropping a record is always safe. The [`OldCopy`](super::old_copy::OldCopy)
//! of a generation says what followed it, and outlives both the copy and this record.

use std::ops::Deref;

use super::volume::{CopyMark, Volume};
use crate::{ClusterTime, CopyId, NodeId};

/// A copy that the current copy has made unnecessary.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SpareCopy {
    /// Its node.
    pub node: NodeId,
    /// Which copy it is, and when it goes.
    pub role: SpareRole,
    /// It stays until the next complete standby round, which may send only the changes since this copy.
    pub awaits_round: bool,
}

/// Why a copy was given up. A copy that was once current has a generation, and its node may rename it. Any other
/// is known by its name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SpareRole {
    /// The source of a move or a conversion. It stays until it has [expired](Self::Expired).
    Moved {
        /// The id in its mark.
        copy: CopyId,
        /// When the move ended.
        at: ClusterTime,
    },
    /// The source of a move, of this generation, which is no longer needed as a fallback.
    Expired(u64),
    /// The copy that a failover has replaced. It stays if it has writes that the standby copy lacked.
    FailedOver {
        /// The generation in its mark.
        generation: u64,
        /// The snapshot that the standby copy showed.
        snapshot: String,
    },
    /// The copy of this generation, which a restore has replaced. Its node keeps its data as a snapshot.
    Restored(u64),
    /// A former standby copy, or an [unfinished](Self::Unfinished) one that its node has reported.
    Unused(String),
    /// The copy of a failed operation. Its node may report it late, or never.
    Unfinished(String),
}

impl SpareCopy {
    /// A copy that waits for no round.
    #[must_use]
    pub const fn new(node: NodeId, role: SpareRole) -> Self {
        Self { node, role, awaits_round: false }
    }

    /// True if this is the record of the volume's copy with that name and mark.
    #[must_use]
    pub fn describes(&self, name: &str, mark: &CopyMark) -> bool {
        match &self.role {
            SpareRole::Moved { copy, .. } => mark.id == *copy,
            SpareRole::Expired(generation)
            | SpareRole::FailedOver { generation, .. }
            | SpareRole::Restored(generation) => mark.generation == *generation,
            SpareRole::Unused(own) | SpareRole::Unfinished(own) => {
                mark.generation == 0 && name == own
            }
        }
    }

    /// True for [`SpareRole::Moved`].
    #[must_use]
    pub const fn is_moved(&self) -> bool {
        matches!(self.role, SpareRole::Moved { .. })
    }

    /// True if it may have writes that the current copy lacks.
    #[must_use]
    pub const fn may_be_ahead(&self) -> bool {
        matches!(self.role, SpareRole::FailedOver { .. } | SpareRole::Restored(_))
    }

    /// How many records like this one a volume keeps. Most failed operations leave no copy, so their records must
    /// not push out others. No two kinds have the same limit.
    const fn limit(&self) -> usize {
        match self.role {
            SpareRole::Moved { .. } => 16,
            SpareRole::Unfinished(_) => 8,
            _ => 24,
        }
    }
}

/// The spare copies of a volume: the sources of moves, and then the others, each oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SpareCopies(Vec<SpareCopy>);

impl SpareCopies {
    /// Adds a record. Beyond the limit, the oldest one of its kind is dropped.
    pub fn add(&mut self, copy: SpareCopy) {
        let limit = copy.limit();
        let is_alike = |other: &SpareCopy| other.limit() == limit;
        if self.iter().filter(|it| is_alike(it)).count() >= limit
            && let Some(oldest) = self.iter().position(is_alike)
        {
            self.0.remove(oldest);
        }
        *self = self.0.drain(..).chain([copy]).collect();
    }

    /// Keeps the records for which `keep` is true.
    pub fn retain(&mut self, keep: impl FnMut(&SpareCopy) -> bool) {
        self.0.retain(keep);
    }

    /// The sources of moves, oldest first: each one's node, the id in its mark, and the end of its move.
    pub fn moved(&self) -> impl DoubleEndedIterator<Item = (NodeId, CopyId, ClusterTime)> {
        self.iter().filter_map(|it| match it.role {
            SpareRole::Moved { copy, at } => Some((it.node, copy, at)),
            _ => None,
        })
    }
}

impl Deref for SpareCopies {
    type Target = [SpareCopy];

    fn deref(&self) -> &[SpareCopy] {
        &self.0
    }
}

impl FromIterator<SpareCopy> for SpareCopies {
    fn from_iter<I: IntoIterator<Item = SpareCopy>>(copies: I) -> Self {
        let mut all = Vec::from_iter(copies);
        all.sort_by_key(|it| !it.is_moved());
        Self(all)
    }
}

impl Volume {
    /// The record of the copy on `node` with that name and mark; `None` unless it is a spare copy of this volume.
    #[must_use]
    pub fn spare_copy(
        &self,
        node: NodeId,
        name: &str,
        mark: Option<CopyMark>,
    ) -> Option<&SpareCopy> {
        let mark = mark.filter(|mark| mark.volume == self.id)?;
        self.activity.spare.iter().find(|it| it.node == node && it.describes(name, &mark))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_operations_push_out_only_their_own_records() {
        let moved = SpareRole::Moved { copy: CopyId::MIN, at: ClusterTime(1) };
        let mut copies = SpareCopies::default();
        for role in [SpareRole::Restored(1), moved.clone()] {
            copies.add(SpareCopy::new(NodeId::MIN, role));
        }

        for number in 0..100 {
            copies.add(SpareCopy::new(NodeId::MIN, SpareRole::Unfinished(number.to_string())));
        }

        let roles = Vec::from_iter(copies.iter().map(|it| it.role.clone()));
        assert_eq!(roles[..3], [moved, SpareRole::Restored(1), SpareRole::Unfinished("92".into())]);
        assert_eq!(roles.len(), 10);
    }
}
