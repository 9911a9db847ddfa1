//! Which services depend on each image, and on which nodes they would need it.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::image::ImageRef;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{Deployment, Node, NodeId, Service, ServiceId, TaskState};

use super::previous;
use crate::data::placement::group::VolumeGroup;
use crate::facts::sidecars;
use crate::fit::services::suits;

/// How soon a spec may need its image.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Urgency {
    /// The service runs, or has a schedule.
    Active,
    /// The service is stopped or complete, or its first task hasn't started.
    Idle,
    /// Only a rollback returns to the spec.
    Rollback,
}

/// A spec that names an image.
#[derive(Clone, Debug)]
pub struct ImageUse<'v> {
    /// The spec.
    pub spec: &'v ServiceSpec,
    /// Its [owner](swarm_types::spec::Annotations::image_owner).
    pub owner: String,
    /// How soon it may need the image.
    pub urgency: Urgency,
    /// The nodes with the service's tasks.
    pub task_nodes: BTreeSet<NodeId>,
    /// The nodes with standby copies of the service's volumes. A failover can only go there.
    pub standby_nodes: BTreeSet<NodeId>,
    /// The specs of the services whose node a sidecar shares.
    primaries: Vec<&'v ServiceSpec>,
}

impl ImageUse<'_> {
    /// Whether the node could get a task. Volumes don't count, because they can be restored on any node.
    #[must_use]
    pub fn is_eligible(&self, node: &Node) -> bool {
        node.takes_tasks()
            && suits(self.spec, node)
            && self.primaries.iter().all(|it| suits(it, node))
    }
}

/// The current specs and the rollback targets, by the [`ImageRef::lookup_name`] of their image. The most
/// urgent use of an image comes first.
#[must_use]
pub fn image_uses(view: &Snapshot) -> BTreeMap<String, Vec<ImageUse<'_>>> {
    let standbys = standby_nodes(view);
    let mut specs = Vec::from_iter(view.services().map(|it| (&it.spec, urgency(view, it))));
    specs.extend(rollback_targets(view).into_iter().map(|it| (it, Urgency::Rollback)));
    specs.sort_by_key(|(_, urgency)| *urgency);
    let mut all = BTreeMap::<String, Vec<ImageUse<'_>>>::new();
    for (spec, urgency) in specs {
        let Ok(image) = spec.image().parse::<ImageRef>() else { continue };
        let uses = all.entry(image.lookup_name()).or_default();
        let name = &spec.annotations.name;
        // The service is already listed for this image, at least as urgently.
        if urgency == Urgency::Rollback && uses.iter().any(|it| it.spec.annotations.name == *name) {
            continue;
        }
        let service = view.service_by_name(name).map(|it| it.id);
        let tasks = service.iter().flat_map(|id| view.tasks_of_service(id));
        uses.push(ImageUse {
            spec,
            owner: spec.annotations.image_owner(),
            urgency,
            task_nodes: tasks.filter(|it| it.wanted()).filter_map(|it| it.node).collect(),
            standby_nodes: service.and_then(|id| standbys.get(&id)).cloned().unwrap_or_default(),
            primaries: sidecars::chain(view, spec).into_iter().map(|it| &it.spec).collect(),
        });
    }
    all
}

/// How soon the service's current spec needs its image.
fn urgency(view: &Snapshot, service: &Service) -> Urgency {
    let runs_image = view.tasks_of_service(&service.id).any(|task| {
        task.status.state == TaskState::Running
            && task.spec().container().is_some_and(|it| it.image == service.spec.image())
    });
    let has_active_schedule = service.spec.is_scheduled() && !service.is_stopped();
    if runs_image || has_active_schedule { Urgency::Active } else { Urgency::Idle }
}

/// The specs to which `service rollback` and `stack rollback` would return.
fn rollback_targets(view: &Snapshot) -> Vec<&ServiceSpec> {
    let mut specs = Vec::from_iter(view.services().filter_map(|it| it.previous_spec()));
    for newest in view.newest_deployments() {
        let all: Vec<&Deployment> =
            view.deployments_of(newest.stack()).map(AsRef::as_ref).collect();
        let Ok(Some(target)) = previous::revision(&all) else { continue };
        specs.extend(target.services.iter().filter_map(|it| it.spec.as_ref()));
    }
    specs
}

/// For each service, the nodes that have a standby copy of one of its volumes.
fn standby_nodes(view: &Snapshot) -> BTreeMap<ServiceId, BTreeSet<NodeId>> {
    let mut nodes = BTreeMap::<ServiceId, BTreeSet<NodeId>>::new();
    for volume in view.volumes() {
        let Some(standby) = &volume.activity.standby else { continue };
        for (service, _) in VolumeGroup::of(view, volume).services {
            nodes.entry(service.id).or_default().insert(standby.node);
        }
    }
    nodes
}
