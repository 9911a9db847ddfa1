//! Decides whose history gives way for space, and in which order. Pure; lists of snapshots are sorted
//! oldest first.
//!
//! One stack is the **culprit**: the one that is growing, or else the largest of very large histories. It loses its
//! oldest snapshots first. The other stacks keep their hourly snapshots and their newest restore points,
//! even if the culprit's writes then fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::pool::{Pressure, Usage};
use swarm_types::history::HistorySnapshot;
use swarm_types::history::SnapshotReason::{Periodic, Release};
use swarm_types::{OperationId, Timestamp};

use super::retention::gives_way;

const HOUR: u64 = 3600;
/// For this long, a release's restore point is the last one to give way: its migration may be what fills the pool.
const FRESH_RELEASE: Duration = Duration::from_secs(HOUR);
/// What was written in this time before the pool's newest snapshot counts as growth. A full pool gets no
/// snapshots, so the stack that has filled it stays the culprit.
const GROWTH_WINDOW: Duration = Duration::from_secs(600);
/// Deleting snapshots that hold less is not worth their loss, however large the pool is.
const MAX_NEGLIGIBLE: u64 = 64 << 20;

/// Whose snapshots are thinned together.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Owner {
    Stack(String),
    /// A volume without a stack, or a copy without history.
    Volume(String),
}

impl Owner {
    pub(super) fn of(snapshot: &HistorySnapshot) -> Self {
        match snapshot.stack.as_str() {
            "" => Self::Volume(snapshot.name.clone()),
            stack => Self::Stack(stack.to_owned()),
        }
    }
}

/// The bytes that an owner has in the pool.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Share {
    /// Written within [`GROWTH_WINDOW`].
    pub(super) growth: u64,
    /// Held only by snapshots that can be thinned.
    pub(super) history: u64,
}

/// The snapshots of a volume that a pass spares. States that were set aside always stay.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Keep {
    /// The first one of each hour, the newest one, and the newest restore points.
    Hourly,
    /// The same, but only for the last two hours. They can undo what has filled the pool.
    Recent,
    Nothing,
}

/// One stage of the thinning.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pass {
    pub(super) owners: BTreeSet<Owner>,
    pub(super) keep: Keep,
    /// An owner is skipped if this pass would free less.
    pub(super) min_bytes: u64,
}

/// The most that all history on a node may hold.
pub(super) const fn history_limit(usage: &Usage) -> u64 {
    usage.disk.size() / 2
}

/// The snapshot after which writes count as growth. `all` are those of all volumes.
pub(super) fn growth_base(all: &[HistorySnapshot]) -> Option<usize> {
    let start = all.last()?.taken_at.before(GROWTH_WINDOW);
    Some(all.iter().rposition(|it| it.taken_at <= start).unwrap_or(0))
}

/// The passes to try, in this order; none if no history has to give way.
pub(super) fn passes(usage: &Usage, shares: &BTreeMap<Owner, Share>) -> Vec<Pass> {
    if usage.pressure == Pressure::None && all_history(shares) <= history_limit(usage) {
        return Vec::new();
    }
    let culprit = BTreeSet::from_iter(culprit(usage, shares).cloned());
    let others = shares.keys().filter(|it| !culprit.contains(it)).cloned().collect();
    let min_bytes = ((usage.size + usage.room) / 100).min(MAX_NEGLIGIBLE);
    let mut passes = vec![
        Pass { owners: culprit.clone(), keep: Keep::Recent, min_bytes },
        Pass { owners: others, keep: Keep::Hourly, min_bytes },
    ];
    // Spare space is not worth the last way back, and a little relief is not either.
    if usage.pressure != Pressure::Spare {
        passes.push(Pass { owners: culprit, keep: Keep::Nothing, min_bytes: usage.margin });
    }
    passes
}

fn culprit<'a>(usage: &Usage, shares: &'a BTreeMap<Owner, Share>) -> Option<&'a Owner> {
    let (fastest, Share { growth, .. }) = shares.iter().max_by_key(|(_, it)| it.growth)?;
    if usage.pressure != Pressure::None && *growth >= usage.margin / 2 {
        return Some(fastest);
    }
    // The pressure comes from outside the pool, or history has reached its limit.
    if all_history(shares) >= usage.disk.size() / 10 {
        return shares.iter().max_by_key(|(_, it)| it.history).map(|(owner, _)| owner);
    }
    // Slow growth fills a pool too, in the end.
    (usage.pressure == Pressure::LiveData && *growth > 0).then_some(fastest)
}

fn all_history(shares: &BTreeMap<Owner, Share>) -> u64 {
    shares.values().map(|it| it.history).fold(0, u64::saturating_add)
}

/// The snapshots of one volume that a pass may delete.
pub(super) fn expendable(all: &[HistorySnapshot], keep: Keep) -> BTreeSet<OperationId> {
    let mut going = BTreeSet::from_iter(all.iter().filter(|it| gives_way(it)).map(|it| it.id));
    let hour = |it: &HistorySnapshot| it.taken_at.since(Timestamp(0)).as_secs() / HOUR;
    let first_hour = match keep {
        Keep::Hourly => 0,
        Keep::Recent => all.last().map_or(0, hour).saturating_sub(1),
        Keep::Nothing => return going,
    };
    let mut hours = BTreeSet::new();
    for snapshot in all.iter().filter(|it| it.reason == Periodic && hour(it) >= first_hour) {
        if hours.insert(hour(snapshot)) {
            going.remove(&snapshot.id);
        }
    }
    for reason in [Periodic, Release] {
        if let Some(newest) = all.iter().rfind(|it| it.reason == reason) {
            going.remove(&newest.id);
        }
    }
    going
}

/// The snapshots of one volume that a pass may delete.
#[derive(Clone, Debug)]
pub(super) struct Holding {
    pub(super) snapshots: Vec<HistorySnapshot>,
    /// The space that deleting all of them would free.
    pub(super) bytes: u64,
}

/// The next snapshots to delete: the oldest eighth of the owner whose holdings are the largest.
/// An owner that holds less than `min_bytes` keeps them, because deleting them would not help.
pub(super) fn to_cut<'a>(
    holdings: impl IntoIterator<Item = &'a Holding>,
    min_bytes: u64,
) -> Vec<HistorySnapshot> {
    let mut stacks = BTreeMap::<_, Vec<&Holding>>::new();
    for holding in holdings {
        let Some(newest) = holding.snapshots.last() else { continue };
        stacks.entry(Owner::of(newest)).or_default().push(holding);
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
