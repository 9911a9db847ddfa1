//! Tells the states that a volume's data descends from, and those that were abandoned.
//!
//! A restore, a failover or the adoption of an old copy continues with an earlier state, its parent. The states
//! between the parent and the switch stay in the lists, but the volume no longer has their writes.

use super::{SavedState, Stamp};
use crate::{ClockReading, ClusterTime, Timestamp, Volume, VolumeId};

/// A switch to a copy that lacks the last writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rewind {
    /// The volume's id, and the generation that it ended.
    pub ended: (VolumeId, u64),
    /// When the volume switched. It only places a [`Stamp`] that has no position.
    pub at: Timestamp,
    /// The state that the volume continued with.
    pub parent: Stamp,
}

impl Rewind {
    /// Whether the state is of a copy that became current with this switch, or later.
    fn precedes(&self, state: Stamp) -> bool {
        let (volume, generation) = self.ended;
        match state.position {
            // A node that is cut off keeps taking snapshots of a copy that has been replaced.
            Some(position) if position.volume == volume => position.generation > generation,
            _ => state.time > self.at,
        }
    }
}

/// The recorded rewinds of a volume, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lineage(pub Vec<Rewind>);

impl Lineage {
    /// Reads the records of the volume's old copies.
    #[must_use]
    pub fn of(volume: &Volume) -> Self {
        Self::dated(volume, |at| volume.meta.wall_time(at))
    }

    /// As [`Self::of`], but no rewind is in the future of `clock`, although the leader's clock was ahead then.
    #[must_use]
    pub fn as_of(volume: &Volume, clock: ClockReading) -> Self {
        Self::dated(volume, |at| {
            let recorded = volume.meta.wall_time(at);
            if recorded > clock.wall() { at.wall(clock.ahead) } else { recorded }
        })
    }

    fn dated(volume: &Volume, wall_time: impl Fn(ClusterTime) -> Timestamp) -> Self {
        let rewinds = volume.activity.old_copies.iter().filter(|old| old.is_rewind()).map(|old| {
            let at = wall_time(old.left_at);
            let position = old.continued_from;
            let time = old.rewound_to.or(position.map(|it| it.time.min(at))).unwrap_or(at);
            Rewind { ended: (volume.id, old.generation), at, parent: Stamp { time, position } }
        });
        Self(rewinds.collect())
    }

    /// Dates each rewind before a state that has followed it, so that the listed time of that state selects it.
    pub fn agree_with(&mut self, state: &SavedState) {
        let stamp = state.stamp();
        for rewind in self.0.iter_mut().filter(|it| it.precedes(stamp)) {
            rewind.at = rewind.at.min(Timestamp(stamp.time.0.saturating_sub(1)));
        }
    }

    /// Whether the data that the volume had at `time` descends from the state.
    #[must_use]
    pub fn leads_to(&self, state: &SavedState, time: Timestamp) -> bool {
        self.descends_from(Stamp::at(time), state.stamp())
    }

    /// Whether the volume's present data does not descend from the state.
    #[must_use]
    pub fn has_abandoned(&self, state: Stamp) -> bool {
        !self.descends_from(Stamp::at(Timestamp(i64::MAX)), state)
    }

    /// Whether it is known where the volume went after the generation of this state.
    #[must_use]
    pub fn records_end_of(&self, state: &SavedState) -> bool {
        self.0.iter().any(|it| Some(it.ended) == state.generation)
    }

    /// The last rewind before `time`, if the state is older than that rewind.
    #[must_use]
    pub fn rewind_after(&self, state: &SavedState, time: Timestamp) -> Option<&Rewind> {
        self.before(Stamp::at(time)).last().filter(|it| !it.precedes(state.stamp()))
    }

    /// The rewinds up to the last one that precedes the state.
    fn before(&self, state: Stamp) -> &[Rewind] {
        let last = self.0.iter().rposition(|it| it.precedes(state));
        last.map_or(&[], |last| &self.0[..=last])
    }

    /// Walks from `head` over the parents, until no rewind lies between the parent and `state`.
    fn descends_from(&self, mut head: Stamp, state: Stamp) -> bool {
        let shared = self.before(state).len();
        let mut passed = self.before(head).len();
        while passed > shared {
            head = self.0[passed - 1].parent;
            // A parent precedes its own rewind, even if only a wrong clock dates it.
            passed = self.before(head).len().min(passed - 1);
        }
        state.order(head).is_le()
    }
}
