//! Gives the volume of a host folder its stack and that stack's backup schedule. No file can label a folder.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::folder::HostFolder;
use swarm_types::volume_policy::{
    BACKUP_KEEP_LABEL, BACKUP_SCHEDULE_LABEL, BACKUP_TIME_ZONE_LABEL,
};
use swarm_types::{Volume, VolumeId};

use super::declaration::Declaration;
use crate::data::VolumeDecision;
use crate::facts::mounts::users_of;

/// The labels that a folder takes from a volume of its stack.
const INHERITED: [&str; 3] = [BACKUP_SCHEDULE_LABEL, BACKUP_TIME_ZONE_LABEL, BACKUP_KEEP_LABEL];

/// The decision that brings a folder's volume up to date; `None` if it is, and for any other volume.
pub(crate) fn follow_stack(view: &Snapshot, volume: &Volume) -> Option<VolumeDecision> {
    // A folder that no stack has ever had waits for an admin's schedule.
    if volume.folder.is_none() || volume.stack.is_empty() && volume.former_stacks.is_empty() {
        return None;
    }
    let stack = owner(view, volume);
    let labels = if stack.is_empty() || has_own_schedule(volume) {
        volume.declared.clone()
    } else {
        schedule_of(view, stack)
    };
    if stack == volume.stack && labels == volume.declared {
        return None;
    }
    let changes = Declaration { volume, stack: stack.to_owned(), labels }.changes(view).ok()?;
    let mut decision = VolumeDecision { changes, ..VolumeDecision::default() };
    decision.expect_unchanged(volume);
    Some(decision)
}

/// The stack that writes to the folder. One that several stacks write belongs to none, so that no stack's restore
/// takes the others back.
fn owner<'v>(view: &'v Snapshot, volume: &'v Volume) -> &'v str {
    let mut writers = BTreeSet::new();
    for user in users_of(view, volume.name(), volume.slot) {
        let stack = user.spec.annotations.stack();
        let writes = HostFolder::all(&user.spec.task)
            .any(|it| it.is_writable && volume.holds(&it.path, stack));
        // A service without a stack, such as a job that makes a dump, takes nothing away.
        if writes && !stack.is_empty() {
            writers.insert(stack);
        }
    }
    match Vec::from_iter(writers)[..] {
        [] => &volume.stack,
        [only] => only,
        _ => "",
    }
}

/// Whether an admin has set or removed the schedule of a folder.
fn has_own_schedule(volume: &Volume) -> bool {
    volume.annotations.labels.get(BACKUP_SCHEDULE_LABEL)
        != volume.declared.get(BACKUP_SCHEDULE_LABEL)
}

/// The [`INHERITED`] labels of the stack's first volume with a schedule that a user has set.
fn schedule_of(view: &Snapshot, stack: &str) -> BTreeMap<String, String> {
    let first = view.volumes_with_prefix("").find(|it| {
        it.stack == stack
            && it.policy().schedule.is_some()
            && (it.folder.is_none() || has_own_schedule(it))
    });
    let mut labels = first.map(|it| it.annotations.labels.clone()).unwrap_or_default();
    labels.retain(|key, _| INHERITED.contains(&key.as_str()));
    labels
}

/// The folders that may follow the `changed` volumes.
pub(crate) fn affected_by(view: &Snapshot, changed: &BTreeSet<VolumeId>) -> Vec<VolumeId> {
    let stacks =
        BTreeSet::from_iter(changed.iter().filter_map(|id| view.volume(id)).map(|it| &it.stack));
    let nodes =
        BTreeSet::from_iter(stacks.iter().flat_map(|it| view.folder_ties(it)).map(|tie| tie.node));
    let volumes = nodes.into_iter().flat_map(|node| view.volumes_concerning(node));
    volumes.filter(|it| it.folder.is_some() && stacks.contains(&it.stack)).map(|it| it.id).collect()
}
