//! Finds the group of a volume: the `single` volumes that must be on one node with it, because tasks
//! mount them together, directly or by way of other volumes.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::volume::VolumeScope;
use swarm_types::{Service, Volume};

use super::mounts::{Mounter, concurrency};

/// Maximum number of slots of a service that are examined, besides the slot of the volume.
const MAX_SLOTS: u64 = 64;

/// Volumes that share a node, and their services.
pub(crate) struct VolumeGroup<'v> {
    /// The given volume and each member with data, sorted by name.
    pub(crate) volumes: Vec<&'v Volume>,
    /// Each service with the number of its slots that mount these volumes.
    pub(crate) services: Vec<(&'v Service, u64)>,
}

impl<'v> VolumeGroup<'v> {
    /// Reads all services.
    pub(crate) fn of(view: &'v Snapshot, volume: &'v Volume) -> Self {
        let mut slots = slots_with_volumes(view, volume.slot);
        let mut volumes = BTreeMap::from([(volume.name(), volume)]);
        let mut services = BTreeMap::new();
        let shares = |slot: &Slot<'_>, volumes: &BTreeMap<&str, _>| {
            slot.volumes.iter().any(|it| volumes.contains_key(it.name()))
        };
        while let Some(position) = slots.iter().position(|slot| shares(slot, &volumes)) {
            let Slot { service, volumes: mounted, has_task } = slots.swap_remove(position);
            volumes.extend(mounted.into_iter().map(|it| (it.name(), it)));
            services.entry(service.id).or_insert((service, 0)).1 += u64::from(has_task);
        }
        let volumes = volumes.into_values().filter(|it| it.id == volume.id || it.copy.has_data());
        Self { volumes: volumes.collect(), services: services.into_values().collect() }
    }

    /// The names of the volumes, for messages.
    pub(crate) fn names(&self) -> String {
        Vec::from_iter(self.volumes.iter().map(|it| it.name())).join(", ")
    }
}

struct Slot<'v> {
    service: &'v Service,
    volumes: Vec<&'v Volume>,
    has_task: bool,
}

fn slots_with_volumes(view: &Snapshot, also: u64) -> Vec<Slot<'_>> {
    let mut slots = Vec::new();
    for service in view.services() {
        let mounter = Mounter::of_service(service);
        let tasks = concurrency(&service.spec).filter(|_| mounter.may_have_volumes(view));
        let Some(tasks) = tasks else { continue };
        for slot in BTreeSet::from_iter((1..=tasks.min(MAX_SLOTS)).chain([also])) {
            let mounts = mounter.in_slot(view, slot);
            let volumes = mounts.iter().filter_map(|mount| view.volume_by_name(&mount.name));
            let volumes = volumes.map(AsRef::as_ref).filter(|it| it.scope == VolumeScope::Single);
            let has_task = (1..=tasks).contains(&slot);
            slots.push(Slot { service, volumes: volumes.collect(), has_task });
        }
    }
    slots
}
