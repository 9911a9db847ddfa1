//! Chooses the volumes for a stack's backup.
//!
//! A user's request covers everything or is refused. A schedule takes along only the groups that are ready,
//! and after a failure each group is saved separately. So one broken volume costs no other its backup.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_operation::OperationKind::Backup;
use swarm_types::{ClusterTime, Volume};

use super::budget;
use super::point::Point;
use super::refusal::OperationRefusal;
use super::running::VolumeDecision;
use super::start::{Checked, OperationRequest, check, end_other_operations};
use crate::data::images::automatic::Ephemeral;
use crate::data::placement::group::VolumeGroup;
use crate::data::policy::{backup_hook, backups};
use crate::data::writers::{WHY_UNTRACKED, untracked_in};
use crate::facts::mounts::users_of;

/// Starts a user's backup of `request.stack`. Each warning names data that the backup leaves out, so a client
/// takes any warning to mean an incomplete backup.
pub(super) fn start(
    view: &Snapshot,
    request: &OperationRequest,
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    let stack = request.stack.as_str();
    if stack.is_empty() || request.kind != Backup {
        return Err(OperationRefusal::NoSubject);
    }
    let (point, warnings) = choose_volumes(view, request, now)?;
    let volumes = point.volumes();
    if volumes.is_empty() {
        if warnings.is_empty() {
            return Err(OperationRefusal::NoVolumes { stack: stack.to_owned() });
        }
        return Err(OperationRefusal::AllOmitted { omissions: warnings });
    }
    let mut decision = VolumeDecision::default();
    let mut changed = end_other_operations(view, &volumes, request, now)?;
    for (volume, operation) in point.operations(view, request, now) {
        let updated = changed.entry(volume.id).or_insert_with(|| volume.clone());
        updated.activity = updated.activity.with(operation);
    }
    for updated in changed.values() {
        decision.set(updated, updated.activity.clone());
    }
    budget::admit(view, request, &volumes, &mut decision, now)?;
    // This drops the budget's warning, which only confirms `--force`.
    Ok(VolumeDecision { warnings, ..decision })
}

/// The volumes that a user's request saves, and a warning for all data that it leaves out.
fn choose_volumes<'v>(
    view: &'v Snapshot,
    request: &OperationRequest,
    now: ClusterTime,
) -> Result<(Point<'v>, Vec<String>), OperationRefusal> {
    let stack = request.stack.as_str();
    let mut point = Point::default();
    let mut omitted = Vec::new();
    for volume in volumes_of(view, stack) {
        // It came along with another volume of its group.
        // An admin has said that the others need no backup.
        if point.has(volume) || volume.policy().is_backup_off {
            continue;
        }
        match omission(view, request, volume) {
            Some(why) => omitted.push((volume, why)),
            None => point.add(&check(view, volume, request, now)?),
        }
    }
    // A volume without data is no gap in a backup. It only explains why there is nothing to save.
    if !point.volumes().is_empty() {
        omitted
            .retain(|(volume, _)| volume.scope == VolumeScope::PerNode || volume.copy.has_data());
    }
    let mut warnings = Vec::new();
    // A later group may have brought an omitted volume along.
    for (volume, why) in omitted.into_iter().filter(|(volume, _)| !point.has(volume)) {
        warnings.push(format!("volume {} is not saved: {why}", volume.name()));
    }
    for data in untracked_in(view, stack) {
        warnings.push(format!("{data} is not saved: {WHY_UNTRACKED}"));
    }
    warnings.extend(Ephemeral::in_stack(view, stack).iter().map(Ephemeral::not_saved));
    Ok((point, warnings))
}

/// The volumes that the stack owns or its tasks mount, sorted by name.
fn volumes_of<'v>(view: &'v Snapshot, stack: &str) -> Vec<&'v Volume> {
    let tasks = view.services_in(stack).flat_map(|it| view.tasks_of_service(&it.id));
    let mut mounted = BTreeSet::<&str>::new();
    for task in tasks.filter(|task| task.wanted()) {
        mounted.extend(task.volumes.iter().map(|used| used.mount.name.as_str()));
    }
    let mut volumes: Vec<&Volume> = view.volumes().map(AsRef::as_ref).collect();
    volumes.retain(|volume| volume.stack == stack || mounted.contains(volume.name()));
    volumes.sort_by(|left, right| left.name().cmp(right.name()));
    volumes
}

/// Why a request for the stack leaves the volume out; `None` if it doesn't.
fn omission(view: &Snapshot, request: &OperationRequest, volume: &Volume) -> Option<&'static str> {
    let stack = request.stack.as_str();
    // A stack without any services still gets its volumes saved, although nothing mounts them.
    let is_deployed = view.services_in(stack).next().is_some();
    if volume.stack != stack {
        Some("it doesn't belong to this stack")
    } else if volume.folder.is_some() && request.by_deployer {
        Some("only an admin saves a host folder")
    } else if volume.scope == VolumeScope::PerNode {
        Some("it has a copy on each node")
    } else if !volume.copy.has_data() {
        Some("it has no data yet")
    } else if is_deployed && users_of(view, volume.name(), volume.slot).is_empty() {
        Some("no service mounts it")
    } else {
        None
    }
}

/// The volumes of the backup that is due for `volume`: its `group`, and its stack's other groups with the
/// same schedule.
pub(super) fn scheduled<'v>(
    view: &'v Snapshot,
    volume: &Volume,
    group: &Checked<'v>,
    request: &OperationRequest,
    now: ClusterTime,
) -> Point<'v> {
    let mut point = Point::default();
    point.add(group);
    // The group has no stack, or must be saved alone.
    if volume.stack.is_empty() || !may_join(view, volume) {
        return point;
    }
    let schedule = backups::own_schedule(view, volume);
    for other in view.volumes().filter(|it| it.stack == volume.stack) {
        if point.has(other) || backups::own_schedule(view, other) != schedule {
            continue;
        }
        // A group that can't be saved now is left out, so that it costs no other its backup.
        if may_join(view, other)
            && let Ok(other_group) = check(view, other, request, now)
        {
            point.add(&other_group);
        }
    }
    point
}

/// Whether the volume's group may share a scheduled backup with the stack's other groups.
fn may_join(view: &Snapshot, volume: &Volume) -> bool {
    let group = VolumeGroup::of(view, volume);
    // Without a service, its data no longer changes.
    if group.services.is_empty() && !backups::needs_last_backup(view, volume) {
        return false;
    }
    // Replicas with a volume each (members) are saved one after another, within their disruption budget.
    if group.services.iter().any(|(service, _)| service.spec.has_members()) {
        return false;
    }
    group.volumes.iter().filter(|it| !backups::is_left_out(it)).all(|volume| {
        let is_idle = volume.activity.operation.is_none();
        // After a failure, the group is saved separately.
        let has_failed = volume.activity.outcome(Backup).is_some_and(|last| last.fault.is_some());
        is_idle && !has_failed && !backup_hook::is_suspended(view, volume)
    })
}
