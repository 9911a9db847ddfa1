//! Tells the states that a volume's data descends from, and those that were abandoned.
//!
//! A restore or a failover continues with the data of an earlier time. The states between that time and the
//! switch stay in the lists, but the volume no longer has their writes.

use super::SavedState;
use crate::{Timestamp, Volume, VolumeId};

/// A restore or a failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rewind {
    /// The volume's id, and the generation that it ended.
    pub ended: (VolumeId, u64),
    /// When the volume switched.
    pub at: Timestamp,
    /// The time of the data that the volume continued with.
    pub to: Timestamp,
}

/// The recorded rewinds of a volume, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lineage(pub Vec<Rewind>);

impl Lineage {
    /// Reads the records of the volume's old copies.
    #[must_use]
    pub fn of(volume: &Volume) -> Self {
        let rewinds = volume.activity.old_copies.iter().filter_map(|old| {
            let at = volume.meta.wall_time(old.left_at);
            Some(Rewind { ended: (volume.id, old.generation), at, to: old.rewound_to? })
        });
        Self(rewinds.collect())
    }

    /// Whether the data that the volume had at `time` descends from the state.
    #[must_use]
    pub fn leads_to(&self, state: &SavedState, time: Timestamp) -> bool {
        self.has_ancestor(state.from, state.generation, time)
    }

    /// Whether a rewind has abandoned the backup of that time.
    #[must_use]
    pub fn has_abandoned(&self, taken_at: Timestamp) -> bool {
        !self.has_ancestor(taken_at, None, Timestamp(i64::MAX))
    }

    /// Whether a backup's time and its generation disagree on whether it is abandoned. Either can mislead: the
    /// leader's clock may have been wrong, and a restored cluster counts some generations again.
    #[must_use]
    pub fn is_unsure_of(&self, taken_at: Timestamp, generation: (VolumeId, u64)) -> bool {
        self.has_ancestor(taken_at, Some(generation), Timestamp(i64::MAX))
            == self.has_abandoned(taken_at)
    }

    /// Whether it is known where the volume went after the generation of this state.
    #[must_use]
    pub fn records_end_of(&self, state: &SavedState) -> bool {
        self.0.iter().any(|it| Some(it.ended) == state.generation)
    }

    /// The last rewind before `time`, if the state is older than that rewind.
    #[must_use]
    pub fn rewind_after(&self, state: &SavedState, time: Timestamp) -> Option<&Rewind> {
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
