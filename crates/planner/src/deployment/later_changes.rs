//! Finds what has happened to the spec of a service since the change that a command waits for.

use swarm_state::Snapshot;
use swarm_types::Service;

use crate::stack::is_same_release;

/// The changes of a spec after one change.
#[derive(Default)]
pub(super) struct LaterChanges {
    /// The caller of the first change that replaced it.
    pub(super) superseded_by: Option<String>,
    /// The managers have written an earlier spec again.
    pub(super) is_rolled_back: bool,
}

impl LaterChanges {
    /// `index` is the log entry of the change. A new release supersedes every change except scaling, which
    /// only another number of replicas supersedes.
    pub(super) fn of(view: &Snapshot, service: &Service, index: u64) -> Self {
        let mut updates: Vec<_> = view.updates_since(index, service.id).collect();
        updates.reverse();
        // An update that keeps the target of a rollback writes two specs in one entry.
        updates.dedup_by_key(|(change, _)| change.index);
        let results = updates.iter().skip(1).map(|(_, before)| before.as_ref()).chain([service]);
        let mut later = Self::default();
        let mut has_scaled = false;
        let mut has_only_scaled = false;
        for ((change, before), after) in updates.iter().zip(results) {
            let scales = before.spec.mode != after.spec.mode;
            let releases = !is_same_release(after, &before.spec);
            if change.index == index {
                has_scaled = scales;
                has_only_scaled = scales && !releases;
            } else if change.origin.caller.is_empty() {
                later.is_rolled_back = true;
            } else if releases && !has_only_scaled || scales && has_scaled {
                later.superseded_by.get_or_insert_with(|| change.origin.caller.clone());
            }
        }
        later
    }
}
