//! Decides which snapshots a node keeps. Pure; lists of snapshots are sorted oldest first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_types::fault::CopyFault;
use swarm_types::history::HistorySnapshot;
use swarm_types::history::SnapshotReason::{Manual, Periodic, Release, Removed, Replaced};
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
/// For this long, a release's restore point is the last one to give way: its migration may be what fills the pool.
const FRESH_RELEASE: Duration = Duration::from_secs(HOUR);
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
        if age > period {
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
        Release | Manual => false,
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
    matches!(snapshot.reason, Periodic | Release | Manual)
}

/// The snapshots of one volume that may be deleted for space.
#[derive(Clone, Debug)]
pub(super) struct Holding {
    pub(super) snapshots: Vec<HistorySnapshot>,
    /// The space that deleting all of them would free.
    pub(super) bytes: u64,
}

/// The next snapshots to delete for space: the oldest eighth of the stack whose history holds the most.
/// A stack that holds less than `min_bytes` keeps its history, because deleting it would not help.
pub(super) fn to_cut<'a>(
    holdings: impl IntoIterator<Item = &'a Holding>,
    min_bytes: u64,
) -> Vec<HistorySnapshot> {
    let mut stacks = BTreeMap::<_, Vec<&Holding>>::new();
    for holding in holdings {
        let Some(newest) = holding.snapshots.last() else { continue };
        let loose_volume = newest.stack.is_empty().then_some(newest.volume);
        stacks.entry((&newest.stack, loose_volume)).or_default().push(holding);
    }
    let bytes =
        |stack: &Vec<&Holding>| stack.iter().map(|it| it.bytes).fold(0, u64::saturating_add);
    let mut largest = stacks.into_values().max_by_key(bytes).unwrap_or_default();
    if bytes(&largest) < min_bytes {
        return Vec::new();
    }
    // A busy cache must not cost its stack's quiet database its history.
    let most = largest.iter().map(|it| it.bytes).max().unwrap_or_default();
    largest.retain(|it| it.bytes >= most / 8);
    let mut all = Vec::from_iter(largest.iter().flat_map(|it| &it.snapshots));
    all.sort_by_key(|it| it.taken_at);
    let fresh_from = all.last().map(|it| it.taken_at.before(FRESH_RELEASE));
    let is_fresh_release =
        |it: &HistorySnapshot| it.reason == Release && Some(it.taken_at) >= fresh_from;
    if !all.iter().all(|it| is_fresh_release(it)) {
        all.retain(|it| !is_fresh_release(it));
    }
    let until = all.get(all.len() / 8).map(|it| it.taken_at);
    all.into_iter().filter(|it| Some(it.taken_at) <= until).cloned().collect()
}
