//! Gives the volume of a host folder its stack, and the labels of its services or else that stack's backup schedule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::labels_for_volumes;
use swarm_types::volume_policy::{
    BACKUP_KEEP_LABEL, BACKUP_SCHEDULE_LABEL, BACKUP_TIME_ZONE_LABEL, MAX_PAUSE_LABEL,
    RATE_LIMIT_LABEL,
};
use swarm_types::{Service, Volume, VolumeId};

use super::declaration::Declaration;
use crate::data::VolumeDecision;
use crate::facts::mounts::users_of;

/// The labels that a folder takes from a volume of its stack.
const INHERITED: [&str; 3] = [BACKUP_SCHEDULE_LABEL, BACKUP_TIME_ZONE_LABEL, BACKUP_KEEP_LABEL];

/// The decision that brings a folder's volume up to date; `None` if it is, and for any other volume.
pub(crate) fn follow_stack(view: &Snapshot, volume: &Volume) -> Option<VolumeDecision> {
    volume.folder.as_ref()?;
    let writers = writers(view, volume);
    // A folder that no stack has ever had waits for an admin's schedule.
    let is_unowned = volume.stack.is_empty() && volume.former_stacks.is_empty();
    // The labels outlive `swarm down`.
    if writers.is_empty() || is_unowned && writers.iter().any(|it| !it.deployer.is_empty()) {
        return None;
    }
    let stack = if is_unowned { "" } else { owner(volume, &writers) };
    let mut labels = labels_of(&writers);
    if !labels.contains_key(BACKUP_SCHEDULE_LABEL) {
        let mut inherited = if stack.is_empty() || has_own_schedule(volume) {
            volume.declared.clone()
        } else {
            schedule_of(view, stack)
        };
        inherited.retain(|key, _| !is_unowned && INHERITED.contains(&key.as_str()));
        labels = inherited.into_iter().chain(labels).collect();
    }
    if stack == volume.stack && labels == volume.declared {
        return None;
    }
    let changes = Declaration { volume, stack: stack.to_owned(), labels }.changes(view).ok()?;
    let mut decision = VolumeDecision { changes, ..VolumeDecision::default() };
    decision.expect_unchanged(volume);
    Some(decision)
}

/// The services that write to the folder.
fn writers<'v>(view: &'v Snapshot, volume: &Volume) -> Vec<&'v Service> {
    let mut users = users_of(view, volume.name(), volume.slot);
    users.retain(|user| {
        let stack = user.spec.annotations.stack();
        HostFolder::all(&user.spec.task).any(|it| it.is_writable && volume.holds(&it.path, stack))
    });
    users
}

fn labels_of(writers: &[&Service]) -> BTreeMap<String, String> {
    let all = writers.iter().flat_map(|it| labels_for_volumes(&it.spec.annotations));
    all.filter(|(key, _)| takes_label(key)).collect()
}

/// Whether a service's volume label applies to its folders. History and standby copies need the pool.
pub(super) fn takes_label(key: &str) -> bool {
    key.starts_with("swarm.backup.") || matches!(key, MAX_PAUSE_LABEL | RATE_LIMIT_LABEL)
}

/// The stack that writes to the folder. One that several stacks write belongs to none, so that no stack's restore
/// takes the others back.
fn owner<'v>(volume: &'v Volume, writers: &[&'v Service]) -> &'v str {
    // A service without a stack, such as a job that makes a dump, takes nothing away.
    let stacks = writers.iter().map(|it| it.spec.annotations.stack());
    let stacks = BTreeSet::from_iter(stacks.filter(|it| !it.is_empty()));
    match Vec::from_iter(stacks)[..] {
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

/// The labels of the stack's first volume with a schedule that a user has set.
fn schedule_of(view: &Snapshot, stack: &str) -> BTreeMap<String, String> {
    let first = view.volumes_with_prefix("").find(|it| {
        it.stack == stack
            && it.policy().schedule.is_some()
            && (it.folder.is_none() || has_own_schedule(it))
    });
    first.map(|it| it.annotations.labels.clone()).unwrap_or_default()
}

/// The folders that may follow the `changed` volumes.
pub(crate) fn affected_by(view: &Snapshot, changed: &BTreeSet<VolumeId>) -> Vec<VolumeId> {
    let stacks =
        BTreeSet::from_iter(changed.iter().filter_map(|id| view.volume(id)).map(|it| &it.stack));
    if stacks.is_empty() {
        return Vec::new();
    }
    let follows = |it: &&Arc<Volume>| it.folder.is_some() && stacks.contains(&it.stack);
    view.volumes().filter(follows).map(|it| it.id).collect()
}
