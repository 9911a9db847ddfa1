//! Overrides the declared labels of a volume for a user, and checks labels. No task restarts for that.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::fault::ProtectionFault;
use swarm_types::labels::{Kind, check};
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope, copy_option};
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, VolumePolicy};
use swarm_types::{Change, Volume};

use super::automatic::is_automatic;
use super::failover;
use super::group::VolumeGroup;
use super::instances::check_volume_writers;
use super::operations::running::VolumeDecision;
use super::pool::announcement;
use super::refusal::VolumeRefusal;
use crate::facts::mounts::{Mounter, is_unmanaged, was_created_with_options};
use crate::facts::size_limits::check_volume_labels;

type Labels = BTreeMap<String, String>;

/// Sets and removes labels of a volume.
///
/// # Errors
///
/// Refuses if the resulting labels are invalid.
pub fn update_labels(
    view: &Snapshot,
    volume: &Volume,
    set: &Labels,
    remove: &[String],
) -> Result<VolumeDecision, VolumeRefusal> {
    let name = volume.name();
    let mut labels = volume.annotations.labels.clone();
    if set.keys().chain(remove).any(|key| key == SCOPE_LABEL) {
        return Err(VolumeRefusal::ScopeLabel);
    }
    for key in remove {
        labels.remove(key).ok_or_else(|| VolumeRefusal::NoSuchLabel {
            volume: name.to_owned(),
            key: key.to_owned(),
        })?;
    }
    labels.extend(set.clone());
    check_volume_labels(&labels)?;
    let mut warnings =
        check(Kind::Volume, &labels).map_err(|why| VolumeRefusal::InvalidLabel { why })?;
    let labels = Annotations::of(Kind::Volume, name.to_owned(), labels);
    if let Some(key) = copy_option(set)
        && was_created_with_options(view, name)
    {
        return Err(not_owned(key, name));
    }
    check_scope(name, volume.scope, set)?;
    check_fork(view, volume, &labels)?;
    if set.contains_key(BACKUP_SCHEDULE_LABEL) {
        warnings.extend(
            missing_repository(view, name, &labels.fields.policy).map(|it| it.with_advice()),
        );
    }
    let old = volume.policy();
    let new = &labels.fields.policy;
    if (old.auto_failover, old.standby) != (new.auto_failover, new.standby)
        || old.needs_pool() != new.needs_pool()
    {
        let group = VolumeGroup::of(view, volume);
        let users =
            Vec::from_iter(group.services.iter().map(|(it, _)| -> &ServiceSpec { &it.spec }));
        let volumes = Vec::from_iter(group.volumes.iter().map(|it| (it.name(), it.policy())));
        // An automatic volume fails over with the others.
        let named = group.volumes.iter().filter(|it| !is_automatic(it));
        let named = Vec::from_iter(named.map(|it| (it.name(), it.policy())));
        let mut notices = failover::warnings(view, name, new, &users, &named);
        if new.needs_pool() {
            notices.extend(volumes.iter().filter_map(|(name, _)| announcement(view, name)));
        }
        warnings.extend(notices.lines());
    }
    let mut decision = VolumeDecision { warnings, ..VolumeDecision::default() };
    decision.expect_unchanged(volume);
    let change = Change::SetVolumeLabels(volume.id, labels);
    check_volume_writers(view, name, &change)?;
    decision.changes.push(change);
    Ok(decision)
}

/// A fork's record never changes, and its data ends with it.
fn check_fork(view: &Snapshot, volume: &Volume, new: &Annotations) -> Result<(), VolumeRefusal> {
    if new.fields.fork != volume.annotations.fields.fork {
        return Err(VolumeRefusal::ForkLabels);
    }
    if view.fork_of(&volume.stack).is_none() {
        return Ok(());
    }
    match copy_option(&new.labels) {
        Some(key) => {
            Err(VolumeRefusal::CopyInFork { key: key.to_owned(), volume: volume.name().to_owned() })
        }
        None => Ok(()),
    }
}

/// A refusal for each mount that asks for backups or standby copies of a volume that cannot have them.
pub(super) fn ineffective_labels(view: &Snapshot, mounter: &Mounter<'_>) -> Vec<VolumeRefusal> {
    let refusals = mounter.volume_mounts().filter_map(|mount| {
        let key = copy_option(&mount.volume.as_ref()?.labels)?;
        if is_unmanaged(mount) || was_created_with_options(view, &mount.source) {
            return Some(not_owned(key, &mount.source));
        }
        mounter.of_spec_in(1).iter().all(|it| it.target != mount.target).then(|| {
            VolumeRefusal::LabelWithoutName { key: key.to_owned(), path: mount.target.to_owned() }
        })
    });
    refusals.collect()
}

fn not_owned(key: &str, name: &str) -> VolumeRefusal {
    VolumeRefusal::NotOwned { key: key.to_owned(), volume: name.to_owned() }
}

/// Backups and standby copies need one current copy.
pub(super) fn check_scope(
    name: &str,
    scope: VolumeScope,
    labels: &Labels,
) -> Result<(), VolumeRefusal> {
    if scope != VolumeScope::PerNode {
        return Ok(());
    }
    match copy_option(labels) {
        Some(key) => {
            Err(VolumeRefusal::CopyOfPerNode { key: key.to_owned(), volume: name.to_owned() })
        }
        None => Ok(()),
    }
}

/// A warning if the policy asks for backups that cannot start.
#[must_use]
pub fn missing_repository(
    view: &Snapshot,
    name: &str,
    policy: &VolumePolicy,
) -> Option<ProtectionFault> {
    let is_missing = view.cluster().is_none_or(|cluster| cluster.spec.backup.is_none());
    (is_missing && policy.schedule.is_some())
        .then(|| ProtectionFault::NoRepository { volume: name.to_owned() })
}
