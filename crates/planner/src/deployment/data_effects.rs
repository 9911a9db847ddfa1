//! What a release does to data: the writers that it stops, and the volumes that start empty.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::deployment::{DataEffect, DataEffectKind, DeployAction, PlannedObject};
use swarm_types::object::volume::VolumeScope;
use swarm_types::{Service, Task, TaskState};

use crate::sidecars::chain;
use crate::volumes::mounts::{Mounter, concurrency};
use crate::volumes::writers::{Data, MAX_SLOTS, written};

/// The effects of the planned `objects`, which lead from `view` to `after`.
pub(super) fn of(view: &Snapshot, after: &Snapshot, objects: &[PlannedObject]) -> Vec<DataEffect> {
    let services = || objects.iter().filter(|it| it.kind == "service");
    let restarted = services().filter(|it| !it.replaced_tasks.is_empty());
    let restarted = BTreeSet::from_iter(restarted.map(|it| it.name.as_str()));
    let mut effects = Vec::new();
    for object in services() {
        let [old, new] =
            [view, after].map(|it| it.service_by_name(&object.name).map(AsRef::as_ref));
        let effect = |kind, data: Data| DataEffect {
            kind,
            service: object.name.clone(),
            data: data.to_string(),
        };
        if let Some(old) = old {
            // A sidecar restarts with its primary.
            let mut primaries = chain(after, &old.spec).into_iter();
            let stops_all = new.is_none_or(|new| concurrency(&new.spec) < concurrency(&old.spec))
                || primaries.any(|it| restarted.contains(it.spec.annotations.name.as_str()));
            let stops = |task: &Task| stops_all || object.replaced_tasks.contains(&task.id);
            let mut tasks = view.tasks_of_service(&old.id);
            if (stops_all || !object.replaced_tasks.is_empty())
                && tasks.any(|it| runs(it) && stops(it))
            {
                let data = exclusive_data(view, old);
                effects.extend(data.map(|it| effect(DataEffectKind::Interrupted, it)));
            }
        }
        if let Some(new) = new.filter(|_| object.action != DeployAction::Keep) {
            let known = old.map(|it| volumes(view, it)).unwrap_or_default();
            let added = volumes(view, new).into_iter().filter(|it| !known.contains(it));
            let empty = added.filter(|it| !has_data(view, it)).map(Data::Volume);
            effects.extend(empty.map(|it| effect(DataEffectKind::StartsEmpty, it)));
        }
    }
    effects
}

/// A task is in state STARTING until its first health check passes.
fn runs(task: &Task) -> bool {
    task.wanted() && matches!(task.status.state, TaskState::Starting | TaskState::Running)
}

/// The data to which a service writes, without volumes that each node has for itself.
fn exclusive_data(view: &Snapshot, service: &Service) -> impl Iterator<Item = Data> {
    written(view, service.id, &service.spec).into_keys().filter(|data| match data {
        Data::Volume(name) => {
            view.volume_by_name(name).is_none_or(|it| it.scope == VolumeScope::Single)
        }
        Data::Unmanaged(_) | Data::Path(_) => true,
    })
}

/// The names of the tracked volumes of a service. The tasks of a global service have slot 0.
fn volumes(view: &Snapshot, service: &Service) -> BTreeSet<String> {
    let mounter = Mounter::of_service(service);
    let slots = concurrency(&service.spec).map_or(0..=0, |tasks| 1..=tasks.min(MAX_SLOTS));
    slots.flat_map(|slot| mounter.in_slot(view, slot)).map(|it| it.name).collect()
}

fn has_data(view: &Snapshot, volume: &str) -> bool {
    view.volume_by_name(volume).is_some_and(|it| it.copy.has_data())
        || view.nodes_reporting(volume).next().is_some()
}
