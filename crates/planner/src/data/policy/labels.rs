//! Overrides the declared labels of a volume for a user, and checks labels. No task restarts for that.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::fault::ProtectionFault;
use swarm_types::labels::{Kind, check};
use swarm_types::notice::Notice;
use swarm_types::object::folder::{HostFolder, is_socket};
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope, copy_option, labels_for_volumes};
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::volume_policy::{BACKUP_SCHEDULE_LABEL, VolumePolicy};
use swarm_types::{Change, Volume};

use super::folders;
use crate::data::copies::pool::{announcement, log_change};
use crate::data::images::automatic::is_automatic;
use crate::data::operations::failover::conditions;
use crate::data::operations::running::VolumeDecision;
use crate::data::placement::group::VolumeGroup;
use crate::data::refusal::VolumeRefusal;
use crate::data::writers::instances::check_volume_writers;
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
    let annotations = Annotations::of(Kind::Volume, name.to_owned(), labels);
    if let Some(key) = copy_option(set)
        && was_created_with_options(view, name)
    {
        return Err(not_owned(key, name));
    }
    check_scope(name, volume.scope, set)?;
    check_fork(view, volume, &annotations)?;

    let policy = &annotations.fields.policy;
    if volume.folder.is_some() && (policy.needs_pool() || policy.is_shared) {
        return Err(VolumeRefusal::FolderLabel { volume: name.to_owned() });
    }
    check_verify(name, &volume.stack, policy)?;
    if set.contains_key(BACKUP_SCHEDULE_LABEL) {
        warnings.extend(missing_repository(view, name, policy).map(|fault| fault.with_advice()));
    }
    warnings.extend(group_warnings(view, volume, policy));
    if volume.policy().log != policy.log {
        warnings.push(log_change(volume));
    }

    let mut decision = VolumeDecision { warnings, ..VolumeDecision::default() };
    decision.expect_unchanged(volume);
    let change = Change::SetVolumeLabels(volume.id, annotations);
    check_volume_writers(view, name, &change)?;
    decision.changes.push(change);
    Ok(decision)
}

/// What a `new` policy for standby copies, failover or history means for the volume's group.
fn group_warnings(view: &Snapshot, volume: &Volume, new: &VolumePolicy) -> Vec<String> {
    let old = volume.policy();
    let is_unchanged = old.auto_failover == new.auto_failover
        && old.standby == new.standby
        && old.needs_pool() == new.needs_pool();
    if is_unchanged {
        return Vec::new();
    }
    let group = VolumeGroup::of(view, volume);
    let mut users: Vec<&ServiceSpec> = Vec::new();
    for (service, _) in &group.services {
        users.push(&service.spec);
    }
    // An automatic volume fails over with the others, so it needs no label.
    let named = group.volumes.iter().filter(|member| !is_automatic(member));
    let policies = Vec::from_iter(named.map(|member| (member.name(), member.policy())));
    let mut notices = conditions::warnings(view, volume.name(), new, &users, &policies);
    if new.needs_pool() {
        notices.extend(group.volumes.iter().filter_map(|member| announcement(view, member.name())));
    }
    notices.lines()
}

/// Refuses a change of the `swarm.fork.*` labels. Also refuses backups or standby copies in a fork, because a
/// fork's data is deleted with it.
fn check_fork(view: &Snapshot, volume: &Volume, new: &Annotations) -> Result<(), VolumeRefusal> {
    let old = &volume.annotations.fields;
    if new.fields.fork != old.fork || new.fields.starts_empty != old.starts_empty {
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
pub(crate) fn ineffective_labels(view: &Snapshot, mounter: &Mounter<'_>) -> Vec<VolumeRefusal> {
    let mut refusals = Vec::new();
    for mount in mounter.volume_mounts() {
        let Some(options) = &mount.volume else { continue };
        let Some(key) = copy_option(&options.labels) else { continue };
        if is_unmanaged(mount) || was_created_with_options(view, &mount.source) {
            refusals.push(not_owned(key, &mount.source));
            continue;
        }
        // Without a fixed name, each task or node gets another volume.
        let is_tracked = mounter.of_spec_in(1).iter().any(|tracked| tracked.target == mount.target);
        if !is_tracked {
            let path = mount.target.to_owned();
            refusals.push(VolumeRefusal::LabelWithoutName { key: key.to_owned(), path });
        }
    }
    refusals
}

/// A warning if the service has volume labels that none of its host folders and automatic volumes takes.
pub(crate) fn idle_service_labels(view: &Snapshot, mounter: &Mounter<'_>) -> Option<Notice> {
    let has_folder = !mounter.is_global
        && HostFolder::all(mounter.task).any(|it| it.is_writable && !is_socket(&it.path));
    let of_folders = if has_folder { folders::labels(mounter.annotations) } else { Labels::new() };
    let mut keys = labels_for_volumes(mounter.annotations).into_keys();
    let key = keys.find(|key| !of_folders.contains_key(key))?;
    if mounter.planned_in(view, 1).iter().any(|it| it.is_anonymous) {
        return None;
    }
    Some(Notice::about(&mounter.annotations.name, |name| {
        format!(
            "label {key} of service {name} has no effect: put it on a named volume, because the service \
             has no automatic volume or host folder that can take it"
        )
    }))
}

fn not_owned(key: &str, name: &str) -> VolumeRefusal {
    VolumeRefusal::NotOwned { key: key.to_owned(), volume: name.to_owned() }
}

/// Refuses labels for backups or standby copies on a `per-node` volume, because both need one current copy.
pub(crate) fn check_scope(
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

/// Refuses the verification of backups for a volume without a stack, which has nothing to fork.
pub(crate) fn check_verify(
    name: &str,
    stack: &str,
    policy: &VolumePolicy,
) -> Result<(), VolumeRefusal> {
    if policy.verify.is_some() && stack.is_empty() {
        return Err(VolumeRefusal::VerifyWithoutStack { volume: name.to_owned() });
    }
    Ok(())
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
