//! Finds the group of a volume: the `single` volumes that must be on one node with it, because tasks
//! mount them together, directly or by way of other volumes. Sidecars count as part of their primary.
//!
//! The members of a group are its volumes and the services that mount them.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::{NodeId, Service, Task, Template, Volume, VolumeId};

use super::members::{MAX_SLOTS, slot_numbers};
use crate::data::policy::creation::new_volume;
use crate::facts::mounts::{Mounter, concurrency, users_of};
use crate::facts::sidecars::{self, is_primary};

/// Volumes that share a node, and their services.
pub(crate) struct VolumeGroup<'v> {
    /// The given volume and each member with data, sorted by name.
    pub(crate) volumes: Vec<&'v Volume>,
    /// Each service with the number of its slots that mount these volumes.
    pub(crate) services: Vec<(&'v Service, u64)>,
    /// Number of services that were read to find it.
    pub(crate) examined: usize,
}

impl<'v> VolumeGroup<'v> {
    /// The volumes that are [saved together](Volume::is_saved_with).
    pub(crate) fn of(view: &'v Snapshot, volume: &'v Volume) -> Self {
        Self::among(view, volume, &|other| volume.is_saved_with(other))
    }

    /// The volumes and host folders that move together.
    pub(crate) fn whole(view: &'v Snapshot, volume: &'v Volume) -> Self {
        Self::among(view, volume, &|_| true)
    }

    /// Follows the volume to the slots that mount it, and those to their other volumes, until nothing is added.
    /// Reads only the services that may mount its volumes, with their primaries and sidecars.
    fn among(view: &'v Snapshot, volume: &'v Volume, counts: &dyn Fn(&Volume) -> bool) -> Self {
        let mut volumes = BTreeMap::from([(volume.name(), volume)]);
        let mut services = BTreeMap::new();
        let mut examined = BTreeSet::new();
        // The slots of the examined services that aren't known to be in the group.
        let mut outside = Vec::new();
        let mut unvisited = vec![volume.name()];
        while let Some(name) = unvisited.pop() {
            let mut candidates = view.possible_users(name);
            while let Some(service) = candidates.pop() {
                if examined.insert(service.id) {
                    candidates.extend(sidecars::neighbors(view, service));
                    outside.extend(slots_with_volumes(view, service, volume.slot));
                }
            }
            // A slot that mounts this volume joins the group, with all of its volumes.
            let mounts_it = |slot: &mut Slot<'v>| slot.volumes.iter().any(|own| own.name() == name);
            for slot in outside.extract_if(.., mounts_it) {
                for mounted in slot.volumes.into_iter().filter(|it| counts(it)) {
                    if volumes.insert(mounted.name(), mounted).is_none() {
                        unvisited.push(mounted.name());
                    }
                }
                let (_, tasks) = services.entry(slot.service.id).or_insert((slot.service, 0));
                *tasks += u64::from(slot.has_task);
            }
        }
        let is_listed = |member: &&Volume| member.id == volume.id || member.copy.has_data();
        Self {
            volumes: volumes.into_values().filter(is_listed).collect(),
            services: services.into_values().collect(),
            examined: examined.len(),
        }
    }

    /// The names of the volumes, for messages.
    pub(crate) fn names(&self) -> Vec<String> {
        self.volumes.iter().map(|it| it.name().to_owned()).collect()
    }
}

/// The services that must run on the node of a new task, and their `single` volumes in its slot. `own` are
/// the `single` volumes that the task itself mounts.
pub(crate) fn members<'v>(
    view: &'v Snapshot,
    template: &Template,
    slot: u64,
    own: Vec<&Volume>,
) -> (Vec<&'v Service>, Vec<Volume>) {
    let mut volumes: Vec<Volume> = own.into_iter().cloned().collect();
    let mut unvisited: Vec<&Service> = match template.service.and_then(|id| view.service(&id)) {
        Some(service) => sidecars::family(view, service),
        None => Vec::new(),
    };
    // The task may have an older spec than its service, with other volumes. Then the service joins only
    // if it still mounts one of them.
    if !volumes.is_empty() {
        unvisited.retain(|service| Some(service.id) != template.service);
    }
    let mut members = Vec::<&Service>::new();
    let mut next_volume = 0;
    loop {
        while let Some(service) = unvisited.pop() {
            if members.iter().any(|member| member.id == service.id) {
                continue;
            }
            members.push(service);
            unvisited.extend(sidecars::family(view, service));
            unvisited.extend(super::folders::neighbors(view, service));
            add_single_volumes(view, service, slot, &mut volumes);
        }
        // No service is left to visit, so the next volume brings in its users.
        let Some(volume) = volumes.get(next_volume) else { return (members, volumes) };
        next_volume += 1;
        unvisited.extend(users_of(view, volume.name(), slot));
    }
}

/// Adds the `single` volumes that the service mounts in the slot, unless `volumes` has them already.
fn add_single_volumes(view: &Snapshot, service: &Service, slot: u64, volumes: &mut Vec<Volume>) {
    let mounter = Mounter::of_service(service);
    for mount in mounter.in_slot(view, slot) {
        if volumes.iter().any(|known| known.name() == mount.name) {
            continue;
        }
        let volume = match view.volume_by_name(&mount.name) {
            Some(tracked) => Volume::clone(tracked),
            // The volumes of a service that waits for a dependency are not tracked yet.
            // The record is never stored, so any id will do.
            None => new_volume(view, VolumeId::MIN, &mounter, slot, &mount),
        };
        if volume.scope == VolumeScope::Single {
            volumes.push(volume);
        }
    }
}

/// The nodes on which other primaries among the `members` run. Their sidecars will create volumes there.
pub(crate) fn anchors(
    view: &Snapshot,
    template: &Template,
    slot: u64,
    members: &[&Service],
) -> BTreeSet<NodeId> {
    // The other services that have sidecars, and aren't sidecars themselves.
    let others = members.iter().filter(|it| {
        Some(it.id) != template.service
            && it.spec.task.primary().is_none()
            && is_primary(view, &it.spec.annotations)
    });
    let tasks = others.flat_map(|it| view.tasks_in_slot(&it.id, slot));
    tasks.filter(|task| sidecars::is_live(task)).filter_map(|task| task.node).collect()
}

/// One slot of a service, with the `single` volumes of the service's family in that slot.
struct Slot<'v> {
    service: &'v Service,
    volumes: Vec<&'v Volume>,
    has_task: bool,
}

/// The service's slots, up to [`MAX_SLOTS`], and the slot `also`. Each comes with the `single` volumes that the
/// service, its primary or its sidecars mount there.
fn slots_with_volumes<'v>(view: &'v Snapshot, service: &'v Service, also: u64) -> Vec<Slot<'v>> {
    // A global service has no slots.
    let Some(tasks) = concurrency(&service.spec) else { return Vec::new() };
    let family = sidecars::family(view, service);
    let mounters: Vec<_> = family.into_iter().map(Mounter::of_service).collect();
    let in_use = slot_numbers(view, service.id, &service.spec, tasks);
    let folders = Vec::from_iter(mounters.iter().flat_map(|mounter| mounter.folder_volumes(view)));
    let mut slots = Vec::new();
    for slot in BTreeSet::from_iter(in_use.iter().copied().chain([also])) {
        let mut volumes = folders.clone();
        for mount in mounters.iter().flat_map(|mounter| mounter.in_slot(view, slot)) {
            if let Some(volume) = view.volume_by_name(&mount.name)
                && volume.scope == VolumeScope::Single
            {
                volumes.push(volume);
            }
        }
        // `in_use` is cut off at `MAX_SLOTS`, so higher slots are taken to have no gaps.
        let has_task = in_use.contains(&slot) || (MAX_SLOTS..=tasks).contains(&slot);
        slots.push(Slot { service, volumes, has_task });
    }
    slots
}

/// The tasks that mount any of the volumes and may run, each once. Leaves out the stopped tasks on a
/// lost node that a failover or a restore has given up, because they write to an older copy.
pub(crate) fn tasks_of<'v>(
    view: &'v Snapshot,
    volumes: impl Iterator<Item = &'v Volume>,
) -> Vec<&'v Task> {
    let is_given_up = |task: &Task, volume: &Volume| {
        let is_elsewhere = volume.node.is_some() && task.node != volume.node;
        is_elsewhere && !task.wanted() && is_unreachable(view, task)
    };
    let mut by_id = BTreeMap::<_, &Task>::new();
    for volume in volumes {
        for task in view.tasks_mounting(volume.name()) {
            if !is_given_up(task, volume) {
                by_id.insert(task.id, task);
            }
        }
    }
    by_id.into_values().collect()
}

/// True if the node of the task cannot confirm its end.
pub(crate) fn is_unreachable(view: &Snapshot, task: &Task) -> bool {
    is_node_unreachable(view, task.node)
}

/// True if the node is down, disconnected or removed, or if there is none.
pub(crate) fn is_node_unreachable(view: &Snapshot, node: Option<NodeId>) -> bool {
    let node = node.and_then(|node| view.node(&node));
    node.is_none_or(|it| matches!(it.status.state, NodeState::Down | NodeState::Disconnected))
}
