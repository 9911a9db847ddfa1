//! Chooses the entries that a full changelog merges or drops, so that a deployer's flood displaces no others.
//!
//! While deployers use more than half of the memory, the deployer with the most bytes has its rapid changes of
//! an object merged into one entry. If that frees too little, it loses its oldest entries.
//! Otherwise the oldest of all entries go. The half protects admins and nodes however many names a thief has.
//!
//! An entry takes the earlier entries of its object with it. The object after a change is read from the next
//! entry, so a gap would show the dropped change under the previous caller's name.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_types::{ObjectId, PastChange};

use super::{CHANGELOG_MEMORY, ENTRY, memory};

/// Bytes that are freed at a time, because the choice reads the whole changelog.
const STEP: usize = 1 << 20;
/// Merging must free this many bytes, or each new entry would start another choice.
const MIN_MERGED: usize = STEP / 16;
/// Longest pause between two changes of a flood.
const FLOOD_PAUSE: Duration = Duration::from_secs(60);

/// The entries to merge, as positions in `changes`, which has the oldest first. Each list has two or more
/// successive changes of one object, in order. Empty if entries must be dropped instead.
pub(super) fn floods(changes: &[Arc<PastChange>]) -> Vec<Vec<usize>> {
    let Some((name, _)) = largest_share(changes) else { return Vec::new() };
    let mut by_object = BTreeMap::<ObjectId, Vec<usize>>::new();
    for (position, change) in changes.iter().enumerate() {
        by_object.entry(change.object).or_default().push(position);
    }
    let continues = |earlier: &usize, later: &usize| {
        let earlier = &changes[*earlier];
        let later = &changes[*later];
        share(earlier) == Some(name)
            && share(later) == Some(name)
            // A stack's rollback must still see which entries come from Docker's client.
            && earlier.origin.run.is_some() == later.origin.run.is_some()
            && later.at.since(earlier.at) <= FLOOD_PAUSE
    };
    let gain = |flood: &[usize]| -> usize {
        flood.iter().skip(1).map(|&position| ENTRY + changes[position].before.len()).sum()
    };
    let all = by_object.values().flat_map(|positions| positions.chunk_by(continues));
    let mut all = Vec::from_iter(all.filter(|flood| flood.len() > 1));
    // The largest come first, so that the deployer's ordinary work stays as it is.
    all.sort_by_cached_key(|flood| Reverse(gain(flood)));
    let mut chosen = Vec::new();
    let mut freed = 0;
    for flood in all {
        chosen.push(flood.to_vec());
        freed += gain(flood);
        if freed >= MIN_MERGED {
            return chosen;
        }
    }
    Vec::new()
}

/// For each object that loses entries, the position of the last one in `changes`, which has the oldest first.
/// Drops at least one entry.
pub(super) fn last_dropped(changes: &[Arc<PastChange>]) -> BTreeMap<ObjectId, usize> {
    let largest = largest_share(changes);
    // A small share keeps its recent entries.
    let wanted = largest.map_or(STEP, |(_, bytes)| STEP.min(bytes / 2));
    let mut last = BTreeMap::new();
    let mut freed = 0;
    for (position, change) in changes.iter().enumerate() {
        if largest.is_some_and(|(name, _)| share(change) != Some(name)) {
            continue;
        }
        last.insert(change.object, position);
        freed += memory(change);
        if freed >= wanted {
            break;
        }
    }
    last
}

/// The share with the most bytes, and its bytes. `None` while all shares fit into half of the memory.
fn largest_share(changes: &[Arc<PastChange>]) -> Option<(&str, usize)> {
    let mut shares = BTreeMap::<&str, usize>::new();
    for change in changes {
        if let Some(name) = share(change) {
            *shares.entry(name).or_default() += memory(change);
        }
    }
    if shares.values().sum::<usize>() <= CHANGELOG_MEMORY / 2 {
        return None;
    }
    shares.into_iter().max_by_key(|(_, bytes)| *bytes)
}

/// The caller whose share holds the entry. `None` if no deployer can cause it.
fn share(change: &PastChange) -> Option<&str> {
    let origin = &change.origin;
    // A deployer can make updates fail, so the managers' rollbacks are a share too.
    let is_rollback = origin.caller.is_empty() && matches!(change.object, ObjectId::Service(_));
    (origin.is_deployer || is_rollback).then_some(origin.caller.as_str())
}
