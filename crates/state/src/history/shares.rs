//! Chooses the entries that a full history drops, so that a deployer's flood displaces its own entries.
//!
//! While deployers use more than half of the memory, the deployer with the most bytes loses its oldest entries.
//! Otherwise the oldest of all entries go. The half protects admins and nodes however many names a thief has.
//!
//! An entry takes the earlier entries of its object with it. The object after a change is read from the next
//! entry, so a gap would show the dropped change under the previous caller's name.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_types::{ObjectId, PastChange};

use super::{HISTORY_MEMORY, memory};

/// Bytes that are freed at a time, because the choice reads the whole history.
const STEP: usize = 1 << 20;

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
    if shares.values().sum::<usize>() <= HISTORY_MEMORY / 2 {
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
