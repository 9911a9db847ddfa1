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
use crate::facts::mounts::{Mounter, is_unmanaged, was_created_with_options};
use crate::facts::size_limits::check_volume_labels;

type Labels = BTreeMap<String, String>;

/// Sets and removes labels of a volume.
///
/// # Errors
///
/// A message for the user if the resulting labels are invalid.
pub fn update_labels(
    view: &Snapshot,
    volume: &Volume,
    set: &Labels,
    remove: &[String],
) -> Result<VolumeDecision, String> {
    let name = volume.name();
    let mut labels = volume.annotations.labels.clone();
    if set.keys().chain(remove).any(|key| key == SCOPE_LABEL) {
        return Err(format!("label {SCOPE_LABEL} cannot be changed here: use --scope"));
    }
    for key in remove {
        labels.remove(key).ok_or_else(|| format!("volume {name} has no label {key}"))?;
    }
    labels.extend(set.clone());
    check_volume_labels(&labels)?;
    let mut warnings = check(Kind::Volume, &labels)?;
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
fn check_fork(view: &Snapshot, volume: &Volume, new: &Annotations) -> Result<(), String> {
    if new.fields.fork != volume.annotations.fields.fork {
        return Err(
            "the labels swarm.fork.* cannot be changed: only --data-from sets them".to_owned()
        );
    }
    if view.fork_of(&volume.stack).is_none() {
        return Ok(());
    }
    match copy_option(&new.labels) {
        Some(key) => Err(format!(
            "label {key} is not allowed in a fork: to keep its data, run `swarm volume export {}`",
            volume.name()
        )),
        None => Ok(()),
    }
}

/// A refusal for each mount that asks for backups or standby copies of a volume that cannot have them.
pub(super) fn ineffective_labels(view: &Snapshot, mounter: &Mounter<'_>) -> Vec<String> {
    let refusals = mounter.volume_mounts().filter_map(|mount| {
        let key = copy_option(&mount.volume.as_ref()?.labels)?;
        if is_unmanaged(mount) || was_created_with_options(view, &mount.source) {
            return Some(not_owned(key, &mount.source));
        }
        mounter.of_spec_in(1).iter().all(|it| it.target != mount.target).then(|| {
            format!(
                "label {key} has no effect on the volume at {}: each task or node gets another volume; \
                 give the volume a fixed name, or remove the label",
                mount.target
            )
        })
    });
    refusals.collect()
}

fn not_owned(key: &str, name: &str) -> String {
    format!(
        "label {key} has no effect on volume {name}: Swarm cannot save a volume whose options name a \
         folder, a device or a server; copy its files into a new volume without driver_opts, or remove \
         the label"
    )
}

/// Backups and standby copies need one current copy.
pub(super) fn check_scope(name: &str, scope: VolumeScope, labels: &Labels) -> Result<(), String> {
    if scope != VolumeScope::PerNode {
        return Ok(());
    }
    match copy_option(labels) {
        Some(key) => Err(format!(
            "label {key} needs the scope single, but volume {name} has a copy on each node: remove \
             the label, or give the volume the label {SCOPE_LABEL}=single"
        )),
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
