//! Orders the states of a volume without comparing the clocks of two hosts.

use std::cmp::Ordering;

use crate::{Timestamp, VolumeId};

/// The first level at which the managers record a [`Position`].
pub const POSITION_LEVEL: u32 = 3;

/// Where a state is in the life of a volume. Generations follow each other, and each has one node, whose
/// clock orders its states.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The volume.
    pub volume: VolumeId,
    /// The generation whose copy had the state.
    pub generation: u64,
    /// When the state was saved, by the clock of that copy's node.
    pub time: Timestamp,
}

impl Position {
    /// The last state of a generation's copy, which has all its writes.
    #[must_use]
    pub const fn end_of(volume: VolumeId, generation: u64) -> Self {
        Self { volume, generation, time: Timestamp(i64::MAX) }
    }

    /// The position that belongs to that volume.
    #[must_use]
    pub fn find(positions: &[Self], volume: VolumeId) -> Option<Self> {
        positions.iter().find(|it| it.volume == volume).copied()
    }
}

/// What is known of when a state was saved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stamp {
    /// By the wall clock of any host.
    pub time: Timestamp,
    /// `None` for a time that a user names, for records from before [`POSITION_LEVEL`], and for a backup of
    /// another cluster, which has counted its own generations.
    pub position: Option<Position>,
}

impl Stamp {
    /// A state of which only the time is known.
    #[must_use]
    pub const fn at(time: Timestamp) -> Self {
        Self { time, position: None }
    }

    /// Which of the two states is older. Their times decide unless both have a position in the same volume.
    #[must_use]
    pub fn order(self, other: Self) -> Ordering {
        match self.position.zip(other.position) {
            Some((own, other)) if own.volume == other.volume => {
                (own.generation, own.time).cmp(&(other.generation, other.time))
            }
            _ => self.time.cmp(&other.time),
        }
    }
}
