//! Tells the states that a volume's data descends from, and those that were abandoned.
//!
//! A restore or a failover continues with the data of an earlier time. The states between that time and the
//! switch stay in the lists, but the volume no longer has their writes.

use swarm_types::object::volume_operation::{Operation, OperationKind};
use swarm_types::timeline::SavedState;
use swarm_types::{Timestamp, Volume, VolumeId};

/// A restore or a failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Rewind {
    /// The volume's id, and the generation that it ended.
    pub(super) ended: (VolumeId, u64),
    /// When the volume switched.
    pub(super) at: Timestamp,
    /// The time of the data that the volume continued with.
    pub(super) to: Timestamp,
}

/// The recorded rewinds of a volume, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Lineage(pub(super) Vec<Rewind>);

impl Lineage {
    pub(crate) fn of(volume: &Volume) -> Self {
        let rewinds = volume.activity.old_copies.iter().filter_map(|old| {
            let at = volume.meta.wall_time(old.left_at);
            Some(Rewind { ended: (volume.id, old.generation), at, to: old.rewound_to? })
        });
        Self(rewinds.collect())
    }

    /// Whether the data that the volume had at `time` descends from the state.
    pub(super) fn leads_to(&self, state: &SavedState, time: Timestamp) -> bool {
        self.has_ancestor(state.from, state.generation, time)
    }

    /// Whether a rewind has abandoned the backup of that time.
    pub(crate) fn has_abandoned(&self, taken_at: Timestamp) -> bool {
        !self.has_ancestor(taken_at, None, Timestamp(i64::MAX))
    }

    /// Whether it is known where the volume went after the generation of this state.
    pub(super) fn records_end_of(&self, state: &SavedState) -> bool {
        self.0.iter().any(|it| Some(it.ended) == state.generation)
    }

    /// The last rewind before `time`, if the state is older than that rewind.
    pub(super) fn rewind_after(&self, state: &SavedState, time: Timestamp) -> Option<&Rewind> {
        self.0.iter().rfind(|it| state.from < it.at && it.at < time)
    }

    fn has_ancestor(
        &self,
        taken_at: Timestamp,
        generation: Option<(VolumeId, u64)>,
        time: Timestamp,
    ) -> bool {
        let mut horizon = time;
        for rewind in self.0.iter().rev() {
            // It happened later, or a later rewind has undone it.
            if rewind.at >= horizon {
                continue;
            }
            let is_after_rewind = match generation {
                // A node that is cut off keeps taking snapshots of a copy that has been replaced.
                Some((id, number)) if id == rewind.ended.0 => number > rewind.ended.1,
                _ => taken_at > rewind.at,
            };
            if is_after_rewind {
                break;
            }
            horizon = rewind.to;
        }
        taken_at <= horizon
    }
}

/// The time to which the switch of this operation takes the volume back; `None` if it keeps all writes, or
/// brings data of an unknown time.
pub(crate) fn rewinds_to(volume: &Volume, operation: &Operation) -> Option<Timestamp> {
    let activity = &volume.activity;
    if operation.kind == OperationKind::Failover {
        return activity.standby.as_ref().map(|it| it.wall_taken_at());
    }
    operation.restore.as_ref()?.source.taken_at
}
