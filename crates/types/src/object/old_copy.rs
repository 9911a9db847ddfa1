//! When and why the cluster stopped using a copy of a volume.

use super::volume::{CopyMark, Volume};
use super::volume_operation::{OperationKind, StandbyCopy, VolumeActivity};
use crate::history::StackRevision;
use crate::timeline::Position;
use crate::volume_names::is_incoming_copy;
use crate::{ClusterTime, FreshId, NodeId, OperationId, Timestamp};

/// A former current copy or standby copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OldCopy {
    /// The generation in its mark; 0 for a standby copy.
    pub generation: u64,
    /// The name of a standby copy. Empty for other copies, which their node may rename.
    pub name: String,
    /// When the cluster stopped using it.
    pub left_at: ClusterTime,
    /// Why, for the user, such as `replaced by restore`.
    pub reason: String,
    /// `None` unless an automatic failover has left the copy.
    pub lost_writes: Option<LostWrites>,
    /// The operation that replaced it; `None` for a standby copy, and after a reset or an adoption.
    pub replaced_by: Option<OperationId>,
    /// The kind of that operation. A failover that ran as a move counts as a move.
    pub cause: Option<OperationKind>,
    /// The release that its data belongs to.
    pub revision: Option<StackRevision>,
    /// The time whose data the volume continued with, which abandoned all later states. `None` unless a restore
    /// or a failover has replaced the copy with a state of a known time.
    pub rewound_to: Option<Timestamp>,
    /// The earlier state that the next copy began from. `None` if it has all writes of this one, or unrelated
    /// data, or if the position of that state is unknown.
    pub continued_from: Option<Position>,
}

/// The period whose writes are only in an old copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LostWrites {
    /// The node of that copy.
    pub node: NodeId,
    /// The moment of the standby copy that replaced it.
    pub since: Timestamp,
    /// The latest possible end of its tasks' leases.
    pub until: Timestamp,
}

impl LostWrites {
    /// The period for the user, such as `from 2026-03-01 14:05:10 to 2026-03-01 14:06:30 UTC`.
    #[must_use]
    pub fn period(&self) -> String {
        let [since, until] = [self.since, self.until].map(|at| {
            let date = jiff::Timestamp::from_second(at.0 / 1_000_000_000).unwrap_or_default();
            date.strftime("%Y-%m-%d %H:%M:%S").to_string()
        });
        format!("from {since} to {until} UTC")
    }
}

impl OldCopy {
    const fn new(generation: u64, name: String, left_at: ClusterTime, reason: String) -> Self {
        Self {
            generation,
            name,
            left_at,
            reason,
            lost_writes: None,
            replaced_by: None,
            cause: None,
            revision: None,
            rewound_to: None,
            continued_from: None,
        }
    }

    /// Whether the next copy began from an earlier state, which abandoned the later ones.
    #[must_use]
    pub const fn is_rewind(&self) -> bool {
        self.rewound_to.is_some() || self.continued_from.is_some()
    }

    /// True if this is the record of the volume's copy with that name and mark.
    #[must_use]
    pub fn describes(&self, name: &str, mark: &CopyMark) -> bool {
        self.generation == mark.generation && (self.name.is_empty() || self.name == name)
    }
}

impl VolumeActivity {
    /// Records that `event` ends a generation. The first record of a generation stays.
    pub fn leave_generation(&mut self, generation: u64, event: &str, left_at: ClusterTime) {
        if self.old_copies.iter().any(|it| it.generation == generation) {
            return;
        }
        self.leave_standby(event, left_at);
        let name = String::new();
        let reason = format!("replaced by {event}");
        self.old_copies.push(OldCopy::new(generation, name, left_at, reason));
    }

    /// The record of the copy that was current in that generation.
    pub fn old_copy_mut(&mut self, generation: u64) -> Option<&mut OldCopy> {
        self.old_copies.iter_mut().find(|it| it.generation == generation)
    }

    /// Records the event that ends the present standby copy.
    fn leave_standby(&mut self, event: &str, left_at: ClusterTime) {
        let Some(StandbyCopy { name, .. }) = self.standby.clone() else { return };
        self.old_copies.retain(|it| it.name != name);
        self.old_copies.push(OldCopy::new(0, name, left_at, format!("standby copy until {event}")));
    }
}

impl Volume {
    /// The id by which a user restores an old copy. Copies that one operation replaced share it. `None` for a
    /// former standby copy, whose time is unknown.
    #[must_use]
    pub fn old_copy_id(&self, old: &OldCopy) -> Option<OperationId> {
        let derived = || {
            // Users type only the start of an id, so the generation goes there.
            let mut bytes = *self.id.bytes();
            for (byte, digit) in bytes.iter_mut().zip(format!("{}g", old.generation).bytes()) {
                *byte = digit;
            }
            OperationId::fresh(bytes)
        };
        (old.generation != 0).then(|| old.replaced_by.unwrap_or_else(derived))
    }

    /// The record of the old copy with that name and mark; `None` if the cluster has never used it.
    #[must_use]
    pub fn old_copy(&self, name: &str, mark: Option<CopyMark>) -> Option<&OldCopy> {
        let mark = mark.filter(|mark| mark.volume == self.id)?;
        self.activity.old_copies.iter().find(|it| it.describes(name, &mark))
    }

    /// Why and when an old copy was left, such as `replaced by restore on 2026-03-01 14:05 UTC`.
    #[must_use]
    pub fn why_left(&self, name: &str, mark: Option<CopyMark>) -> String {
        match self.old_copy(name, mark) {
            Some(old) => {
                let seconds = self.meta.wall_time(old.left_at).0 / 1_000_000_000;
                let date = jiff::Timestamp::from_second(seconds).unwrap_or_default();
                format!("{} on {}", old.reason, date.strftime("%Y-%m-%d %H:%M UTC"))
            }
            None if is_incoming_copy(name, self.name()) => {
                "left by an unfinished move, restore or import".to_owned()
            }
            None => "the managers have no record of its use".to_owned(),
        }
    }
}
