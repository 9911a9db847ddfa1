//! Which volumes are saved, and when. Once the cluster has a repository, all data is saved each night. Labels only
//! change the times, or turn that off.

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::object::volume::{CopyMark, VolumeScope};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::schedule::ScheduleSpec;
use swarm_types::volume_policy::{DEFAULTS_LEVEL, nightly};

use crate::data::images::automatic::is_automatic;
use crate::data::placement::group::VolumeGroup;
use crate::facts::mounts::users_of;

/// When the volume is saved: by its own schedule, or together with another volume of its group.
pub(crate) fn schedule(view: &Snapshot, volume: &Volume) -> Option<ScheduleSpec> {
    if volume.scope != VolumeScope::Single || is_left_out(volume) {
        return None;
    }
    own_schedule(view, volume).or_else(|| labeled_in_group(view, volume))
}

/// When the volume starts a backup of its group.
pub(crate) fn own_schedule(view: &Snapshot, volume: &Volume) -> Option<ScheduleSpec> {
    let labeled = followed(view, volume).unwrap_or(volume).policy().schedule.clone();
    labeled.or_else(|| has_default(view, volume).then(nightly))
}

/// The volume whose schedule and retention a host folder without a schedule takes: the first named one in
/// its stack that has one.
pub(crate) fn followed<'v>(view: &'v Snapshot, folder: &Volume) -> Option<&'v Volume> {
    if folder.folder.is_none()
        || folder.stack.is_empty()
        || folder.policy().schedule.is_some()
        || is_left_out(folder)
    {
        return None;
    }
    let mut volumes = view.volumes_with_prefix("").map(AsRef::as_ref);
    volumes.find(|it| {
        it.stack == folder.stack
            && it.folder.is_none()
            && !is_automatic(it)
            && it.policy().schedule.is_some()
    })
}

fn has_default(view: &Snapshot, volume: &Volume) -> bool {
    let Some(cluster) = view.cluster().filter(|it| it.spec.backup.is_some()) else { return false };
    // An older node would not check the size.
    let node = volume.node.and_then(|id| view.node(&id));
    let is_known = view.level() >= DEFAULTS_LEVEL
        && node.is_none_or(|it| !(1..DEFAULTS_LEVEL).contains(&it.description.level));
    // A fork is a disposable copy, and a folder of no stack may be a library.
    let is_data = volume.scope == VolumeScope::Single
        && volume.annotations.fields.fork.is_none()
        && (volume.folder.is_none() || !volume.stack.is_empty());
    is_known
        && is_data
        && !cluster.is_drill
        && !is_left_out(volume)
        && !awaits_deploy(view, volume, &cluster.stacks_without_defaults)
        && labeled_in_group(view, volume).is_none()
}

/// Whether the volume's stack is one of these. An external volume follows the stacks that mount it.
fn awaits_deploy(view: &Snapshot, volume: &Volume, stacks: &[String]) -> bool {
    let waits = |stack: &str| stacks.iter().any(|it| it == stack);
    waits(&volume.stack)
        && (!volume.stack.is_empty()
            || users_of(view, volume.name(), volume.slot)
                .iter()
                .all(|it| waits(it.spec.annotations.stack())))
}

fn labeled_in_group(view: &Snapshot, volume: &Volume) -> Option<ScheduleSpec> {
    VolumeGroup::of(view, volume).volumes.iter().find_map(|it| it.policy().schedule.clone())
}

/// Whether the backups and restores of its group go without this volume.
pub(crate) fn is_left_out(volume: &Volume) -> bool {
    volume.policy().is_backup_off || is_too_large(volume)
}

/// Whether its first backup has found so much data that it waits for a schedule.
pub(crate) fn is_too_large(volume: &Volume) -> bool {
    let fault = volume.activity.outcome(OperationKind::Backup).and_then(|it| it.fault.as_ref());
    volume.policy().schedule.is_none()
        && matches!(fault, Some(OperationFault::Job(JobFault::TooLargeUnasked { .. })))
}

/// As [`BackupRecord::at_rest`](swarm_types::object::volume_operation::BackupRecord::at_rest), for a backup that
/// begins now.
pub(crate) fn at_rest(view: &Snapshot, volume: &Volume) -> Option<CopyMark> {
    if view.level() < DEFAULTS_LEVEL || view.tasks_mounting(volume.name()).next().is_some() {
        return None;
    }
    volume.mark()
}

/// Whether no service mounts the volume any more, and its last backup may lack writes. A dump needs a task.
pub(crate) fn needs_last_backup(view: &Snapshot, volume: &Volume) -> bool {
    let Some(mark) = at_rest(view, volume) else { return false };
    volume.activity.last_backup.as_ref().is_none_or(|it| it.at_rest != Some(mark))
        && volume.policy().path.is_none()
        && users_of(view, volume.name(), volume.slot).is_empty()
}

/// A notice for a plan that starts the default backups of a stack.
pub(crate) fn beginnings(view: &Snapshot, after: &Snapshot) -> Option<String> {
    if view.cluster()?.stacks_without_defaults == after.cluster()?.stacks_without_defaults {
        return None;
    }
    let begins = |new: &&Volume| {
        has_default(after, new)
            && view.volume(&new.id).is_some_and(|old| schedule(view, old).is_none())
    };
    let volumes = after.volumes_with_prefix("").map(AsRef::as_ref).filter(begins);
    let names = Vec::from_iter(volumes.map(Volume::name)).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "from now on, nightly backups save {names}; to leave a volume out, give it the label \
             swarm.backup.schedule=off"
        )
    })
}
