//! When and why the cluster stopped using a copy of a volume.

use super::volume::{CopyMark, Volume};
use super::volume_operation::{OperationKind, StandbyCopy, VolumeActivity};
use crate::volume_names::is_incoming_copy;
use crate::{ClusterTime, NodeId, Timestamp};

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
    /// The operation that ended its generation; `None` for a standby copy, and after an adoption or a reset.
    pub replaced_by: Option<OperationKind>,
    /// `None` unless an automatic failover has left the copy.
    pub lost_writes: Option<LostWrites>,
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
    /// True if this is the record of the volume's copy with that name and mark.
    #[must_use]
    pub fn describes(&self, name: &str, mark: &CopyMark) -> bool {
        self.generation == mark.generation && (self.name.is_empty() || self.name == name)
    }
}

impl VolumeActivity {
    /// Records that `command` ends a generation. The first record of a generation stays.
    pub fn leave_generation(&mut self, generation: u64, command: &str, left_at: ClusterTime) {
        self.leave(generation, command, None, left_at);
    }

    /// As [`Self::leave_generation`], for the switch at the end of an operation.
    pub fn switch_generation(
        &mut self,
        generation: u64,
        kind: OperationKind,
        left_at: ClusterTime,
    ) {
        self.leave(generation, kind.as_str(), Some(kind), left_at);
    }

    fn leave(
        &mut self,
        generation: u64,
        event: &str,
        replaced_by: Option<OperationKind>,
        left_at: ClusterTime,
    ) {
        if self.old_copies.iter().any(|it| it.generation == generation) {
            return;
        }
        self.leave_standby(event, left_at);
        let name = String::new();
        let reason = format!("replaced by {event}");
        self.old_copies.push(OldCopy {
            generation,
            name,
            left_at,
            reason,
            replaced_by,
            lost_writes: None,
        });
    }

    /// Records the event that ends the present standby copies.
    pub fn leave_standby(&mut self, event: &str, left_at: ClusterTime) {
        let Some(StandbyCopy { name, spare, .. }) = self.standby.clone() else { return };
        for name in [spare, name].into_iter().filter(|name| !name.is_empty()) {
            let reason = format!("standby copy until {event}");
            self.old_copies.retain(|it| it.name != name);
            self.old_copies.push(OldCopy {
                generation: 0,
                name,
                left_at,
                reason,
                replaced_by: None,
                lost_writes: None,
            });
        }
    }
}

impl Volume {
    /// The record of the old copy with that name and mark; `None` if the cluster has never used it.
    #[must_use]
    pub fn old_copy(&self, name: &str, mark: Option<CopyMark>) -> Option<&OldCopy> {
        let mark = mark.filter(|mark| mark.volume == self.id)?;
        self.activity.old_copies.iter().find(|it| it.describes(name, &mark))
    }

    /// True for a former standby copy if a move or a failover has ended each generation: these keep its data.
    /// The state drops old records, so a generation without one may have ended in a restore.
    #[must_use]
    pub fn supersedes(&self, name: &str, mark: Option<CopyMark>) -> bool {
        let kept_data = |generation| {
            let old = self.activity.old_copies.iter().find(|it| it.generation == generation);
            matches!(
                old.and_then(|it| it.replaced_by),
                Some(OperationKind::Move | OperationKind::Failover)
            )
        };
        self.old_copy(name, mark).is_some_and(|old| !old.name.is_empty())
            && (1..self.generation).all(kept_data)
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
