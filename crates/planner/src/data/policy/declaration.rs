//! What a request declares about the volumes that it mounts: their labels, their scope and their stack.
//!
//! A mount's labels only carry the declaration to the managers. The volume's record keeps it, and the next
//! declaration is compared with that record. Rollbacks and restores declare nothing, so the labels in
//! the specs that they bring back have no effect on a tracked volume.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::labels::{Kind, check};
use swarm_types::notice::Notice;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope, declared_labels};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::StackSpec;
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{Change, ServiceId, Volume};

use super::folders;
use super::labels::check_scope;
use crate::data::copies::removal::slots_in;
use crate::data::images::automatic::is_automatic;
use crate::data::refusal::VolumeRefusal;
use crate::data::review::scope_change;
use crate::facts::mounts::{Mounter, TrackedMount};
use crate::facts::size_limits::check_volume_labels;

type Labels = BTreeMap<String, String>;

/// Maximum number of slots that are tried for the digits in a name.
const MAX_SLOTS: usize = 8;

/// A user's request that declares volumes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Declarer<'a> {
    /// The files of a deploy. `None` for a request about one service, as `docker stack deploy` makes them.
    pub(crate) files: Option<&'a StackSpec>,
    /// Only an admin's request gives a volume to a stack.
    pub(crate) is_admin: bool,
}

/// The new declaration of a tracked volume.
pub(crate) struct Declaration<'v> {
    pub(crate) volume: &'v Volume,
    pub(super) stack: String,
    pub(super) labels: Labels,
}

impl Declarer<'_> {
    /// The declarations that differ from their records, for the volumes that the `new` spec mounts.
    pub(crate) fn declarations<'v>(
        self,
        view: &'v Snapshot,
        id: ServiceId,
        old: Option<&ServiceSpec>,
        new: &ServiceSpec,
    ) -> Vec<Declaration<'v>> {
        if !Mounter::of_spec(id, new).may_have_volumes(view)
            && HostFolder::all(&new.task).next().is_none()
        {
            return Vec::new();
        }
        view.volumes().filter_map(|volume| self.declaration(view, volume, id, old, new)).collect()
    }

    /// What the `new` spec declares about one volume; `None` if that changes nothing.
    fn declaration<'v>(
        self,
        view: &Snapshot,
        volume: &'v Volume,
        id: ServiceId,
        old: Option<&ServiceSpec>,
        new: &ServiceSpec,
    ) -> Option<Declaration<'v>> {
        let own_stack = new.annotations.stack();
        // Another node may have a folder at the same path.
        if volume.folder.is_some() && !Mounter::of_spec(id, new).has_volume(view, volume.name(), 1)
        {
            return None;
        }
        let mounts = mounts_of(volume, id, new);
        let is_claimed = mounts.iter().any(|mount| claims(mount, own_stack))
            || claims_automatic(volume, view, id, new);
        // The service has nothing to do with this volume.
        if mounts.is_empty() && !is_claimed {
            return None;
        }
        // The spec declares the volume as its stack's own, and this request may hand it over.
        let is_adopted = is_claimed && self.may_adopt(view, volume, own_stack);
        // A stack that has lost the volume must not remove the new owner's labels, as when its files
        // begin to call the volume external.
        if !is_adopted && has_left(volume, own_stack) {
            return None;
        }
        let stack = if is_adopted { own_stack } else { volume.stack.as_str() };
        let labels = if mounts.is_empty() {
            // The spec has no mount that could label this automatic volume.
            volume.declared.clone()
        } else if let Some(files) = self.files
            && files.name == stack
        {
            of_files(view, volume, files)
        } else {
            let earlier = old.map(|old| mounts_of(volume, id, old)).unwrap_or_default();
            of_one_service(volume, &earlier, &mounts)
        };
        if !is_adopted && labels == volume.declared {
            return None;
        }
        Some(Declaration { volume, stack: stack.to_owned(), labels })
    }

    /// Whether this request may give the volume to `stack`, which doesn't have it yet.
    fn may_adopt(self, view: &Snapshot, volume: &Volume, stack: &str) -> bool {
        if !self.is_admin || stack.is_empty() || volume.stack == stack {
            return false;
        }
        // A fork's data is deleted with the fork, and never mixes with that of another stack.
        if view.fork_of(stack).is_some() || view.fork_of(&volume.stack).is_some() {
            return false;
        }
        // Only a deploy has a plan, in which the admin can agree to take another stack's volume.
        volume.stack.is_empty() || self.files.is_some()
    }
}

impl Declaration<'_> {
    /// The scope that the volume changes to. A label that stays the same doesn't undo `swarm volume update`.
    pub(crate) fn new_scope(&self) -> Option<VolumeScope> {
        let scope = VolumeScope::of_labels(&self.labels)?;
        let is_redeclared = VolumeScope::of_labels(&self.volume.declared) != Some(scope);
        (is_redeclared && scope != self.volume.scope).then_some(scope)
    }

    /// The changes that record it and put it into force.
    pub(crate) fn changes(self, view: &Snapshot) -> Result<Vec<Change>, VolumeRefusal> {
        let volume = self.volume;
        let name = volume.name();
        let changes_stack = self.stack != volume.stack;
        if changes_stack && let Some(restore) = view.restore_in_progress(&volume.stack) {
            return Err(VolumeRefusal::StackIsRestored { volume: name.to_owned(), why: restore });
        }
        // Only what the declaration changes is applied, so other labels from `swarm volume update` stay.
        let mut labels = volume.annotations.labels.clone();
        apply_difference(&mut labels, &volume.declared, &self.labels);
        // The record keeps the scope in a field of its own.
        labels.remove(SCOPE_LABEL);
        if changes_stack {
            labels.insert(NAMESPACE_LABEL.to_owned(), self.stack.clone());
        }
        let mut changes = Vec::new();
        if let Some(scope) = self.new_scope() {
            // The volume may also have labels from `swarm volume update`.
            check_scope(name, scope, &labels)?;
            changes.push(scope_change(view, volume, scope));
        }
        if labels != volume.annotations.labels {
            check_volume_labels(&labels)?;
            check(Kind::Volume, &labels).map_err(|why| VolumeRefusal::InvalidDeclaration {
                volume: name.to_owned(),
                why,
            })?;
            let annotations = Annotations::of(Kind::Volume, name.to_owned(), labels);
            changes.push(Change::SetVolumeLabels(volume.id, annotations));
        }
        changes.push(Change::DeclareVolume {
            volume: volume.id,
            stack: self.stack,
            labels: self.labels,
        });
        Ok(changes)
    }
}

/// A notice for each volume that doesn't get the labels which the `new` spec shows. That happens with a
/// rollback, and with a later request about that service, which sends those labels back.
pub(crate) fn kept_labels(
    view: &Snapshot,
    id: ServiceId,
    old: &ServiceSpec,
    new: &ServiceSpec,
    declarations: &[Declaration<'_>],
) -> Vec<Notice> {
    let mut notices = Vec::new();
    if Mounter::of_spec(id, new).volume_mounts().next().is_none() {
        return notices;
    }
    for volume in view.volumes() {
        let mounts = mounts_of(volume, id, new);
        if mounts.is_empty() {
            continue;
        }
        let declaration = declarations.iter().find(|it| it.volume.id == volume.id);
        let in_force = declaration.map_or(&volume.declared, |changed| &changed.labels);
        // The user expects the new spec's labels, and none of those that only the old spec had.
        let old_labels = labels_of(&mounts_of(volume, id, old));
        let new_labels = labels_of(&mounts);
        let mut expected = in_force.clone();
        apply_difference(&mut expected, &old_labels, &new_labels);
        expected.extend(new_labels);
        if expected != *in_force {
            notices.push(Notice::about(volume.name(), |name| {
                format!("volume {name} keeps its labels: to change them, use `swarm volume update`")
            }));
        }
    }
    notices
}

/// Whether the mount declares its volume as the stack's own. The mount of an external volume has no labels.
pub(crate) fn claims(mount: &TrackedMount, stack: &str) -> bool {
    mount.labels.get(NAMESPACE_LABEL).is_some_and(|it| it == stack)
}

/// Whether another stack has taken the volume from this one.
fn has_left(volume: &Volume, stack: &str) -> bool {
    !stack.is_empty() && volume.former_stacks.iter().any(|former| former == stack)
}

/// Whether this is one of the service's automatic volumes, and doesn't belong to the service's stack yet. Swarm
/// makes such a volume for an anonymous mount or an image's `VOLUME`, and names it after the service.
fn claims_automatic(volume: &Volume, view: &Snapshot, id: ServiceId, spec: &ServiceSpec) -> bool {
    let name = volume.name();
    if !name.starts_with(&spec.annotations.name) {
        return false;
    }
    // The stack has it already.
    if volume.stack == spec.annotations.stack() {
        return false;
    }
    let mounter = Mounter::of_spec(id, spec);
    let mut mounts = slots(volume).flat_map(|slot| mounter.planned_in(view, slot));
    mounts.any(|mount| mount.is_anonymous && mount.name == name)
}

/// The spec's mounts of the volume, in any of its [`slots`].
pub(crate) fn mounts_of(volume: &Volume, id: ServiceId, spec: &ServiceSpec) -> Vec<TrackedMount> {
    if volume.folder.is_some() {
        let mount = || TrackedMount::of_folder(volume.name(), folders::labels(&spec.annotations));
        return Vec::from_iter(folders::writes(spec, volume).then(mount));
    }
    let mounter = Mounter::of_spec(id, spec);
    let mut mounts =
        Vec::from_iter(slots(volume).flat_map(|slot| mounter.mounts_of(volume.name(), slot)));
    // No spec names the volume at an image's `VOLUME`.
    if mounts.is_empty() && is_automatic(volume) {
        let automatic = mounter.anonymous(&volume.anonymous_path, volume.slot);
        mounts.extend((automatic.name == volume.name()).then_some(automatic));
    }
    mounts
}

/// The slots in which a spec may mount the volume. An imported or restored one gets its slot only with its
/// first task.
fn slots(volume: &Volume) -> impl Iterator<Item = u64> {
    slots_in(volume.name()).filter(|slot| *slot > 1).take(MAX_SLOTS).chain([volume.slot])
}

fn labels_of(mounts: &[TrackedMount]) -> Labels {
    mounts.iter().flat_map(|mount| declared_labels(&mount.labels)).collect()
}

/// The files of the volume's own stack declare all of its labels.
fn of_files(view: &Snapshot, volume: &Volume, files: &StackSpec) -> Labels {
    let mut labels = Labels::new();
    for spec in files.services.iter().map(|it| &it.spec) {
        if let Some(service) = view.service_by_name(&spec.annotations.name) {
            labels.extend(labels_of(&mounts_of(volume, service.id, spec)));
        }
    }
    labels
}

/// One service declares only the labels that its request changes. Other services may declare more, and a
/// client that scales a service sends back whatever labels its spec has.
fn of_one_service(volume: &Volume, earlier: &[TrackedMount], mounts: &[TrackedMount]) -> Labels {
    let mut labels = volume.declared.clone();
    apply_difference(&mut labels, &labels_of(earlier), &labels_of(mounts));
    labels
}

/// Sets or removes each label that differs between `before` and `after`.
fn apply_difference(labels: &mut Labels, before: &Labels, after: &Labels) {
    for key in BTreeSet::from_iter(before.keys().chain(after.keys())) {
        if before.get(key) == after.get(key) {
            continue;
        }
        match after.get(key) {
            Some(value) => labels.insert(key.clone(), value.clone()),
            None => labels.remove(key),
        };
    }
}
