//! The stack of a host folder's volume, and the labels that it takes from its services.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::labels_for_volumes;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_policy::{MAX_PAUSE_LABEL, RATE_LIMIT_LABEL};

use super::declaration::Declaration;
use crate::data::VolumeDecision;
use crate::facts::mounts::users_of;

/// The decision that gives a folder's volume to its stack; `None` if that has it, and for any other volume.
pub(crate) fn follow_stack(view: &Snapshot, volume: &Volume) -> Option<VolumeDecision> {
    // A folder that no stack has ever had waits for an admin's schedule.
    if volume.folder.is_none() || volume.stack.is_empty() && volume.former_stacks.is_empty() {
        return None;
    }
    let stack = owner(view, volume).to_owned();
    if stack == volume.stack {
        return None;
    }
    let changes =
        Declaration { volume, stack, labels: volume.declared.clone() }.changes(view).ok()?;
    let mut decision = VolumeDecision { changes, ..VolumeDecision::default() };
    decision.expect_unchanged(volume);
    Some(decision)
}

/// The stack that writes to the folder. One that several stacks write belongs to none, so that no stack's restore
/// takes the others back.
fn owner<'v>(view: &'v Snapshot, volume: &'v Volume) -> &'v str {
    let users = users_of(view, volume.name(), volume.slot).into_iter().map(|it| &it.spec);
    let stacks = users.filter(|it| writes(it, volume)).map(|it| it.annotations.stack());
    // A service without a stack, such as a job that makes a dump, takes nothing away.
    let stacks = BTreeSet::from_iter(stacks.filter(|it| !it.is_empty()));
    match Vec::from_iter(stacks)[..] {
        [] => &volume.stack,
        [only] => only,
        _ => "",
    }
}

/// Whether the spec writes to the volume's path, on whichever node.
pub(super) fn writes(spec: &ServiceSpec, volume: &Volume) -> bool {
    let stack = spec.annotations.stack();
    HostFolder::all(&spec.task).any(|it| it.is_writable && volume.holds(&it.path, stack))
}

/// The labels that a service gives its folders. History and standby copies need the pool.
pub(crate) fn labels(service: &Annotations) -> BTreeMap<String, String> {
    let mut labels = labels_for_volumes(service);
    labels.retain(|key, _| {
        key.starts_with("swarm.backup.") || key == MAX_PAUSE_LABEL || key == RATE_LIMIT_LABEL
    });
    labels
}
