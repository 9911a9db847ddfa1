//! Finds the group of a volume: the `single` volumes that must be on one node with it, because tasks
//! mount them together, directly or by way of other volumes. Sidecars count as part of their primary.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::{NodeId, Service, Task, Template, Volume, VolumeId};

use super::creation::new_volume;
use super::members::{MAX_SLOTS, slot_numbers};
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
    /// Reads only the services that may mount its volumes, with their primaries and sidecars.
    pub(crate) fn of(view: &'v Snapshot, volume: &'v Volume) -> Self {
        let mut volumes = BTreeMap::from([(volume.name(), volume)]);
        let mut services = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut slots = Vec::new();
        let mut names = vec![volume.name()];
        while let Some(name) = names.pop() {
            let mut found = view.possible_users(name);
            while let Some(service) = found.pop() {
                if seen.insert(service.id) {
                    found.extend(sidecars::neighbors(view, service));
                    slots.extend(slots_with_volumes(view, service, volume.slot));
                }
            }
            let mounts = |slot: &mut Slot<'v>| slot.volumes.iter().any(|it| it.name() == name);
            for Slot { service, volumes: mounted, has_task } in slots.extract_if(.., mounts) {
                for other in mounted {
                    if volumes.insert(other.name(), other).is_none() {
                        names.push(other.name());
                    }
                }
                services.entry(service.id).or_insert((service, 0)).1 += u64::from(has_task);
            }
        }
        let volumes = volumes.into_values().filter(|it| it.id == volume.id || it.copy.has_data());
        let services = services.into_values().collect();
        Self { volumes: volumes.collect(), services, examined: seen.len() }
    }

    /// The names of the volumes, for messages.
    pub(crate) fn names(&self) -> Vec<String> {
        self.volumes.iter().map(|it| it.name().to_owned()).collect()
    }
}

/// The services that must run on the node of a new task, and their `single` volumes in its slot. `own` are
/// those of the task.
pub(super) fn members<'v>(
    view: &'v Snapshot,
    template: &Template,
    slot: u64,
    own: Vec<&Volume>,
) -> (Vec<&'v Service>, Vec<Volume>) {
    let mut volumes: Vec<Volume> = own.into_iter().cloned().collect();
    let service = template.service.and_then(|id| view.service(&id));
    let mut found: Vec<&Service> = service.map(|it| sidecars::family(view, it)).unwrap_or_default();
    // The task may have an older spec than its service, with other volumes.
    found.retain(|it| volumes.is_empty() || Some(it.id) != template.service);
    let mut members = Vec::<&Service>::new();
    let mut visited = 0;
    loop {
        let Some(service) = found.pop() else {
            // No service is left to visit, so the next volume brings in its users.
            let Some(volume) = volumes.get(visited) else { return (members, volumes) };
            visited += 1;
            found.extend(users_of(view, volume.name(), slot));
            continue;
        };
        if members.iter().any(|member| member.id == service.id) {
            continue;
        }
        members.push(service);
        found.extend(sidecars::family(view, service));
        found.extend(super::folders::neighbors(view, service));
        let mounter = Mounter::of_service(service);
        for mount in mounter.in_slot(view, slot) {
            // The volumes of a service that waits for a dependency are not tracked yet.
            let planned = || new_volume(view, VolumeId::MIN, &mounter, slot, &mount);
            let volume =
                view.volume_by_name(&mount.name).map_or_else(planned, |it| Volume::clone(it));
            let is_new = volumes.iter().all(|it| it.name() != mount.name);
            if volume.scope == VolumeScope::Single && is_new {
                volumes.push(volume);
            }
        }
    }
}

/// The nodes on which other primaries among the `members` run. Their sidecars will create volumes there.
pub(super) fn anchors(
    view: &Snapshot,
    template: &Template,
    slot: u64,
    members: &[&Service],
) -> BTreeSet<NodeId> {
    let others = members.iter().filter(|it| {
        Some(it.id) != template.service
            && it.spec.task.primary().is_none()
            && is_primary(view, &it.spec.annotations)
    });
    let tasks = others.flat_map(|it| view.tasks_in_slot(&it.id, slot));
    tasks.filter(|task| sidecars::is_live(task)).filter_map(|task| task.node).collect()
}

struct Slot<'v> {
    service: &'v Service,
    volumes: Vec<&'v Volume>,
    has_task: bool,
}

/// The first slots of a service and the slot `also`, each with the `single` volumes of its family.
fn slots_with_volumes<'v>(view: &'v Snapshot, service: &'v Service, also: u64) -> Vec<Slot<'v>> {
    let Some(tasks) = concurrency(&service.spec) else { return Vec::new() };
    let family = sidecars::family(view, service);
    let mounters: Vec<_> = family.into_iter().map(Mounter::of_service).collect();
    let mut slots = Vec::new();
    let numbers = slot_numbers(view, service.id, &service.spec, tasks);
    for slot in BTreeSet::from_iter(numbers.iter().copied().chain([also])) {
        let mounts: Vec<_> = mounters.iter().flat_map(|it| it.in_slot(view, slot)).collect();
        let volumes = mounts.iter().filter_map(|mount| view.volume_by_name(&mount.name));
        let volumes = volumes.map(AsRef::as_ref).filter(|it| it.scope == VolumeScope::Single);
        let has_task = numbers.contains(&slot) || (MAX_SLOTS..=tasks).contains(&slot);
        slots.push(Slot { service, volumes: volumes.collect(), has_task });
    }
    slots
}

/// The tasks that mount any of the volumes and may run, each once. Leaves out the stopped tasks on a
/// lost node that a failover or a restore has given up, because they write to an older copy.
pub(super) fn tasks_of<'v>(
    view: &'v Snapshot,
    volumes: impl Iterator<Item = &'v Volume>,
) -> Vec<&'v Task> {
    let is_given_up = |task: &Task, volume: &Volume| {
        let is_elsewhere = volume.node.is_some() && task.node != volume.node;
        is_elsewhere && !task.wanted() && is_unreachable(view, task)
    };
    let tasks = volumes.flat_map(|volume| {
        view.tasks_mounting(volume.name()).filter(move |task| !is_given_up(task, volume))
    });
    BTreeMap::from_iter(tasks.map(|task| (task.id, task.as_ref()))).into_values().collect()
}

/// True if the node of the task cannot confirm its end.
pub(super) fn is_unreachable(view: &Snapshot, task: &Task) -> bool {
    is_node_unreachable(view, task.node)
}

pub(super) fn is_node_unreachable(view: &Snapshot, node: Option<NodeId>) -> bool {
    let node = node.and_then(|node| view.node(&node));
    node.is_none_or(|it| matches!(it.status.state, NodeState::Down | NodeState::Disconnected))
}
