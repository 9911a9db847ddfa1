//! Decides which snapshots a node keeps while it has the space. Pure; lists of snapshots are sorted oldest first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_types::fault::CopyFault;
use swarm_types::history::HistorySnapshot;
use swarm_types::history::MIN_SET_ASIDE;
use swarm_types::history::SnapshotReason::{Periodic, Release, Removed, Replaced};
use swarm_types::{OperationId, Timestamp};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// From each age on, one periodic snapshot per step stays; both in seconds. Each step is a multiple of the
/// one before, so all nodes and all volumes of a group keep the same snapshots, whenever they thin.
const STEPS: [(u64, u64); 4] =
    [(HOUR, 10 * MINUTE), (6 * HOUR, HOUR), (2 * DAY, 6 * HOUR), (14 * DAY, DAY)];
/// Maximum number of a volume's snapshots with the same reason.
pub(super) const MAX_PER_REASON: usize = 500;
/// If the wall clock jumps ahead by more than this, expiry ignores it for [`JUMP_GRACE`].
const MAX_JUMP: Duration = Duration::from_secs(10 * MINUTE);
/// The time that an admin or NTP has to correct a clock, before it deletes the history.
const JUMP_GRACE: Duration = Duration::from_secs(HOUR);
/// How far the clock of a sender may be ahead. A snapshot from the far future would never expire.
const MAX_SKEW: Duration = Duration::from_secs(10 * MINUTE);

/// The time by which snapshots expire. It follows the wall clock, but doubts a jump ahead.
pub(super) struct ExpiryClock {
    trusted: Timestamp,
    doubted_for: Duration,
}

impl ExpiryClock {
    pub(super) const fn new(trusted: Timestamp) -> Self {
        Self { trusted, doubted_for: Duration::ZERO }
    }

    /// `elapsed` is the time since the last call, by the monotonic clock.
    pub(super) fn advance(&mut self, elapsed: Duration, wall: Timestamp) -> Timestamp {
        self.trusted = self.trusted.after(elapsed);
        self.doubted_for += elapsed;
        if wall.since(self.trusted) <= MAX_JUMP || self.doubted_for > JUMP_GRACE {
            *self = Self::new(wall);
        }
        self.trusted
    }
}

/// As [`expired`], for a history that should get a periodic snapshot each `interval`. The time in which it
/// gets none doesn't count as age, so that neither a failure nor its end erases the history. `cut_at` is the
/// time of the newest snapshot that was deleted for space.
pub(super) fn expired_while_active(
    all: &[HistorySnapshot],
    period: Duration,
    interval: Duration,
    cut_at: Option<Timestamp>,
    now: Timestamp,
) -> BTreeSet<OperationId> {
    let Some(newest) = all.last() else { return BTreeSet::new() };
    // The volume is gone, even if the node has not heard that from the managers yet.
    if newest.reason == Removed {
        return expired(all, period, now);
    }
    let periodic = Vec::from_iter(all.iter().filter(|it| it.reason == Periodic));
    let last_at = periodic.last().map_or(newest.taken_at, |it| it.taken_at);
    let mut clock = now.min(last_at.after(interval));
    let mut older = all;
    let mut gone = BTreeSet::new();
    for pair in periodic.windows(2).rev() {
        let gap = pair[1].taken_at.since(pair[0].taken_at);
        // Thinning for space keeps one snapshot of each hour. Thinning by age leaves smaller gaps.
        let is_thinned = cut_at > Some(pair[0].taken_at) && gap.as_secs() <= 2 * HOUR;
        if gap > period / 4 && !is_thinned {
            let end = older.partition_point(|it| it.taken_at < pair[1].taken_at);
            gone.extend(expired(&older[end..], period, clock));
            older = &older[..end];
            clock = clock.before(gap);
        }
    }
    gone.extend(expired(older, period, clock));
    gone
}

/// The snapshots of a volume that are older than the period, or are thinned.
pub(super) fn expired(
    all: &[HistorySnapshot],
    period: Duration,
    now: Timestamp,
) -> BTreeSet<OperationId> {
    let mut expired = BTreeSet::new();
    let mut previous = BTreeMap::new();
    for snapshot in all {
        let age = now.since(snapshot.taken_at);
        let limit = if snapshot.reason == Replaced { period.max(MIN_SET_ASIDE) } else { period };
        if age > limit {
            expired.insert(snapshot.id);
        } else if snapshot.reason == Periodic {
            // After a failover, two generations can cover the same time.
            let earlier = previous.insert(snapshot.generation, snapshot.taken_at);
            if earlier.is_some_and(|it| shares_step(snapshot.taken_at, it, now)) {
                expired.insert(snapshot.id);
            }
        }
    }
    expired
}

/// True if a periodic snapshot from `taken_at` is old enough to be thinned, and its step includes `other`.
fn shares_step(taken_at: Timestamp, other: Timestamp, now: Timestamp) -> bool {
    let second = |at: Timestamp| at.since(Timestamp(0)).as_secs();
    let step = STEPS.iter().rfind(|(from, _)| now.since(taken_at).as_secs() > *from);
    step.is_some_and(|(_, step)| second(taken_at) / step == second(other) / step)
}

/// True if only one of the two can stay. A sender must not displace a snapshot with one that it has made up.
fn competes(own: &HistorySnapshot, offered: &HistorySnapshot, now: Timestamp) -> bool {
    let is_alike = own.reason == offered.reason && own.generation == offered.generation;
    match own.reason {
        _ if own.id == offered.id => true,
        Periodic => is_alike && shares_step(own.taken_at, offered.taken_at, now),
        Replaced | Removed => is_alike,
        Release => false,
    }
}

/// Refuses a snapshot that is one of a flood, or that would overwrite another one: clients choose ids.
pub(super) fn admit(all: &[HistorySnapshot], new: &HistorySnapshot) -> Result<(), CopyFault> {
    let volume = new.name.clone();
    if all.iter().any(|it| it.id == new.id) {
        return Err(CopyFault::SnapshotExists { volume, snapshot: new.id.to_string() });
    }
    if new.reason != Periodic && !has_room(all, new) {
        return Err(CopyFault::TooManySnapshots { volume, limit: MAX_PER_REASON as u64 });
    }
    Ok(())
}

fn has_room(all: &[HistorySnapshot], new: &HistorySnapshot) -> bool {
    all.iter().filter(|it| it.reason == new.reason).count() < MAX_PER_REASON
}

/// The offered snapshots that a node with the snapshots `all` lacks, and would not delete at once. A volume
/// that is sent was not removed, so the last snapshot of a refused removal stays on its node.
pub(super) fn wanted(
    mut all: Vec<HistorySnapshot>,
    mut offered: Vec<HistorySnapshot>,
    period: Duration,
    now: Timestamp,
) -> BTreeSet<OperationId> {
    offered.retain(|it| {
        it.reason != Removed
            && it.taken_at.max(it.completed_at) <= now.after(MAX_SKEW)
            && !all.iter().any(|own| competes(own, it, now))
            && has_room(&all, it)
    });
    let ids = BTreeSet::from_iter(offered.iter().map(|it| it.id));
    all.extend(offered);
    all.sort_by_key(|it| it.taken_at);
    &ids - &expired(&all, period, now)
}

/// False for a state that exists nowhere else, because a restore or a removal has set it aside.
pub(super) fn gives_way(snapshot: &HistorySnapshot) -> bool {
    matches!(snapshot.reason, Periodic | Release)
}
