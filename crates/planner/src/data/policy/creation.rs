//! The scope, the labels and the stack of a volume that the managers don't track yet.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::labels::Kind;
use swarm_types::object::volume::declared_labels;
use swarm_types::object::volume::{CurrentCopy, SCOPE_LABEL, VolumeScope};
use swarm_types::object::volume_operation::VolumeActivity;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Meta, Node, Volume, VolumeId};

use super::declaration::claims;
use crate::data::placement::locate::discover;
use crate::facts::constraint;
use crate::facts::mounts::{Mounter, TrackedMount, concurrency, is_shared_by_slots, users_of};

/// The scope for a volume that these specs mount, if the managers do not track it yet.
pub(crate) fn initial_scope<'s>(
    view: &Snapshot,
    mount: &TrackedMount,
    users: impl Iterator<Item = (Mounter<'s>, &'s ServiceSpec)> + Clone,
    slot: u64,
) -> VolumeScope {
    let name = &mount.name;
    let reported = || view.nodes_reporting(name).filter_map(|node| node.volume(name));
    let mut user_mounts = users.clone().flat_map(|(mounter, _)| mounter.mounts_of(name, slot));
    let chosen = mount
        .fields
        .scope
        .or_else(|| user_mounts.find_map(|other| other.fields.scope))
        .or_else(|| reported().find_map(|copy| copy.scope));
    // A label on a mount or on an existing copy decides.
    if let Some(scope) = chosen {
        return scope;
    }
    // A node has the volume with options, so Swarm doesn't own its files.
    if reported().any(|copy| copy.is_unmanaged) {
        return VolumeScope::PerNode;
    }
    // A global service needs a copy on each node.
    if users.clone().any(|(mounter, _)| mounter.is_global) {
        return VolumeScope::PerNode;
    }
    // Docker's stack files rely on a copy per node for a cache that several replicas mount.
    let is_cache = |(mounter, spec): (Mounter<'_>, &ServiceSpec)| {
        // `None` stands for a global service, which has a task on each node.
        let has_replicas = concurrency(spec).is_none_or(|tasks| tasks > 1);
        !mounter.has_compose_rules() && has_replicas && is_shared_by_slots(&mounter, name)
    };
    let has_users = users.clone().next().is_some();
    if has_users && users.clone().all(is_cache) {
        return VolumeScope::PerNode;
    }
    VolumeScope::Single
}

/// The record for the untracked volume behind a task's `mount`. Other services that mount the volume also
/// have a say in its labels, scope and stack.
pub(crate) fn new_volume(
    view: &Snapshot,
    id: VolumeId,
    mounter: &Mounter<'_>,
    slot: u64,
    mount: &TrackedMount,
) -> Volume {
    let services = users_of(view, &mount.name, slot);
    let users = services.iter().map(|service| (Mounter::of_service(service), &service.spec));
    let user_mounts: Vec<TrackedMount> =
        users.clone().flat_map(|(user, _)| user.mounts_of(&mount.name, slot)).collect();
    let all_mounts = || std::iter::once(mount).chain(&user_mounts);

    // Where labels differ, those of the task's own mount win.
    let user_labels = user_mounts.iter().flat_map(|other| declared_labels(&other.labels));
    let mut labels: BTreeMap<String, String> = user_labels.chain(mount.labels.clone()).collect();
    let declared = declared_labels(&labels);
    // The record keeps the scope in a field of its own.
    labels.remove(SCOPE_LABEL);
    // What a fork writes to a new volume may be its source's data too.
    if let Some(fork) = &mounter.annotations.fields.fork {
        fork.mark_empty(&mut labels);
    }
    let annotations = Annotations::of(Kind::Volume, mount.name.clone(), labels);

    // A global service needs a copy on each node. No spec names the volume for an image's `VOLUME`, so
    // `initial_scope` wouldn't find that service among its users.
    let scope = if mounter.is_global && mount.is_anonymous {
        VolumeScope::PerNode
    } else {
        initial_scope(view, mount, users, slot)
    };

    // Pre-existing data is bound at once. Otherwise the removal of its node would lead to an empty start.
    let suitable = |node: &Node| constraint::met(&mounter.task.placement.constraints, node);
    let (node, copy) = match discover(view, &mount.name, None, suitable) {
        Ok(Some(holder)) if scope == VolumeScope::Single => {
            (Some(holder.id), CurrentCopy::Adopted(mount.name.clone()))
        }
        _ => (None, CurrentCopy::Initial),
    };

    // An external volume existed before the stack, so it stays outside, as an imported one does.
    let task_stack = mounter.annotations.stack();
    let is_claimed = mount.is_anonymous || all_mounts().any(|each| claims(each, task_stack));
    let is_external = !is_claimed && exists_outside(view, &mount.name, task_stack);
    let stack = if is_external { "" } else { task_stack };

    // A service that mounts the anonymous volume of another one may start first.
    let anonymous = all_mounts().find(|each| each.is_anonymous);
    let anonymous_path = anonymous.map(|each| each.target.clone()).unwrap_or_default();
    Volume {
        declared,
        scope,
        slot,
        anonymous_path,
        node,
        copy,
        ..blank_volume(id, annotations, stack)
    }
}

/// Whether a node has a volume of this name whose labels don't give it to `stack`.
fn exists_outside(view: &Snapshot, name: &str, stack: &str) -> bool {
    let mut copies = view.nodes_reporting(name).filter_map(|node| node.volume(name));
    copies.any(|copy| copy.stack != stack)
}

/// A `single` volume in slot 1 that has neither data nor a node yet.
pub(crate) fn blank_volume(id: VolumeId, annotations: Annotations, stack: &str) -> Volume {
    Volume {
        id,
        meta: Meta::default(),
        annotations,
        declared: BTreeMap::new(),
        stack: stack.to_owned(),
        former_stacks: Vec::new(),
        scope: VolumeScope::Single,
        slot: 1,
        anonymous_path: String::new(),
        folder: None,
        images: Vec::new(),
        node: None,
        removed_hostname: String::new(),
        generation: 1,
        copy: CurrentCopy::Initial,
        activity: VolumeActivity::default(),
    }
}
