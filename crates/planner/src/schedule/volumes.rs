//! Places a task that has tracked volumes or host folders. Such tasks are placed one by one, because
//! each slot may have its data on another node.
//!
//! A member is a replica with its own volumes, as in a replicated database.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_types::fault::Filter;
use swarm_types::{Change, Expect, Expected, Node, NodeId, ObjectId, Reason, ServiceId, Template};

use super::{ASSIGNED, Charges, Failures, confirm, spread, take_over};
use crate::data::placement::members::nodes_of_others;
use crate::data::policy::creation::new_volume;
use crate::facts::mounts::Mounter;
use crate::fit::filter::{first_refusal, given};
use crate::fit::requirements::Requirements;
use crate::fit::volume_rule::{TaskVolumes, VolumeRule};
use crate::plan::builder::{PendingTask, PlanBuilder};

/// Interval at which tasks try again while room is reserved. No event says that a reservation has ended.
const RESERVATION_RETRY: Duration = Duration::from_secs(5);

/// Whether a task is preset to the target node of a failover, or has its data there. A failover must not
/// take the room that such a task frees when it restarts.
pub(super) fn is_resident(
    builder: &PlanBuilder<'_>,
    awaited: &BTreeMap<ServiceId, (NodeId, u64)>,
    waiting: &PendingTask,
) -> bool {
    if awaited.is_empty() {
        return false;
    }
    let view = builder.view;
    let template = &waiting.template;
    // The task's preset node, or else the node with its data, or else the one on which its slot last
    // ran.
    let home = waiting.node.or_else(|| {
        let volumes = TaskVolumes::of(view, template, waiting.slot, &builder.bindings);
        match volumes.rule {
            VolumeRule::Pinned { node, .. } => Some(node),
            _ => volumes.last_node(view, template, waiting.slot),
        }
    });
    awaited.values().any(|(node, _)| Some(*node) == home)
}

/// Reserves capacity for the `awaited` tasks of failovers, so that the `others` cannot take it. The awaited
/// tasks can run on no other node.
pub(super) fn reserve(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    awaited: &BTreeMap<ServiceId, (NodeId, u64)>,
    others: &[PendingTask],
) {
    let view = builder.view;
    let retry_at = builder.now.after(RESERVATION_RETRY);
    for (service_id, (node_id, missing_tasks)) in awaited {
        let Some(service) = view.service(service_id) else { continue };
        let Some(node) = view.node(node_id) else { continue };
        let template = Arc::new(Template::of(service.id, service.meta.spec_version, &service.spec));
        let requirements = Requirements::of(&template, view);
        for _ in 0..*missing_tasks {
            let info = charges.node_set.info(node.id);
            // The node is full or unsuitable, so there is nothing more to reserve.
            if first_refusal(&requirements, node, info).is_some() {
                break;
            }
            let generic = given(&requirements, node, info).unwrap_or_default();
            charges.add(node.id, &template, generic);
        }
    }
    // The others may find no room now, and no event says when the reservations end.
    if !awaited.is_empty() {
        for service in others.iter().filter_map(|task| task.template.service) {
            builder.wake(service, retry_at);
        }
    }
}

/// Places a task on a node that its volumes allow. If some have no record yet, only creates those.
pub(super) fn place(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    failures: &Failures,
    waiting: &PendingTask,
) {
    let view = builder.view;
    let mut volumes = TaskVolumes::of(view, &waiting.template, waiting.slot, &builder.bindings);
    if volumes.untracked(view).next().is_some() {
        // The creation of a volume makes the planner try all waiting tasks again.
        return create_volumes(builder, waiting, &volumes);
    }
    if let Some(rule) = apart_from_members(builder, charges, waiting, &volumes) {
        volumes.rule = rule;
    }
    let requirements = Requirements::of(&waiting.template, view).with_volumes(&volumes);
    if waiting.node.is_some() {
        return confirm(builder, charges, &requirements, waiting);
    }
    // The volumes leave a choice of nodes, so those with the task's `per-node` data come first.
    let has_choice = matches!(volumes.rule, VolumeRule::Any | VolumeRule::Among { .. });
    if has_choice && place_with_data(builder, charges, failures, &requirements, waiting) {
        return;
    }
    spread(builder, charges, failures, &requirements, std::slice::from_ref(waiting));
}

/// Limits a member without data to the suitable nodes that have no other member; `None` without such a
/// node. Members are replicas with their own volumes, as in a replicated database. Spreading alone
/// counts tasks, and so misses the members that do not run now.
fn apart_from_members(
    builder: &PlanBuilder<'_>,
    charges: &Charges<'_>,
    waiting: &PendingTask,
    volumes: &TaskVolumes,
) -> Option<VolumeRule> {
    let view = builder.view;
    // The task's node is preset, or its volumes already limit the choice.
    if waiting.node.is_some() || !matches!(volumes.rule, VolumeRule::Any | VolumeRule::Group(_)) {
        return None;
    }
    let service = view.service(&waiting.template.service?)?;
    if !service.spec.has_members() {
        return None;
    }
    let taken = nodes_of_others(view, service, waiting.slot, &builder.bindings);
    let requirements = Requirements::of(&waiting.template, view).with_volumes(volumes);
    let suitable = view.nodes().filter(|node| {
        !taken.contains(&node.id)
            && first_refusal(&requirements, node, charges.node_set.info(node.id)).is_none()
    });
    let nodes: BTreeSet<NodeId> = suitable.map(|node| node.id).collect();
    // The rule names a volume only for its message to the user, so any of them will do.
    let volume = volumes.mounts.first()?.name.clone();
    (!nodes.is_empty()).then_some(VolumeRule::Among { volume, nodes })
}

/// Creates a record for each volume of the task that has none.
fn create_volumes(builder: &mut PlanBuilder<'_>, waiting: &PendingTask, volumes: &TaskVolumes) {
    let view = builder.view;
    let template = &waiting.template;
    let Some(mounter) = Mounter::of_template(template) else { return };
    for mount in volumes.untracked(view) {
        // This plan already creates the volume for another task.
        if !builder.new_volumes.insert(mount.name.clone()) {
            continue;
        }
        let volume = new_volume(view, builder.volume_id(), &mounter, waiting.slot, mount);
        let about = ObjectId::Volume(volume.id);
        // Expect the service, so that the planner looks at it again if this group is rejected.
        let service = template.service.and_then(|id| view.service(&id));
        let expect = service.map(|service| Expect {
            object: ObjectId::Service(service.id),
            what: Expected::SpecVersion(service.meta.spec_version),
        });
        let changes = vec![Change::CreateVolume(Box::new(volume))];
        let group = builder.decide(Reason::VolumeMounted, about, Vec::from_iter(expect), changes);
        // The plan is full.
        if group.is_none() {
            return builder.postpone(waiting);
        }
    }
}

/// Prefers a node that has the `per-node` volumes of a task: the node on which its slot last ran, or
/// else one that has the volumes and no other task of the service. Returns false if none suits.
fn place_with_data(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    failures: &Failures,
    requirements: &Requirements<'_>,
    waiting: &PendingTask,
) -> bool {
    let view = builder.view;
    let template = &waiting.template;
    let volumes = requirements.volumes;
    let avoided = failures.avoided_nodes(template.service, template.spec_version, builder.now);
    let last_node = volumes.last_node(view, template, waiting.slot).and_then(|id| view.node(&id));
    let mut vacant: Vec<&Node> = Vec::new();
    if let Some(first_mount) = volumes.mounts.first() {
        for node in view.nodes_reporting(&first_mount.name) {
            let has_volumes = volumes.mounts.iter().all(|mount| node.volume(&mount.name).is_some());
            if has_volumes && charges.node_set.info(node.id).of_service(template.service) == 0 {
                vacant.push(node);
            }
        }
    }
    for node in last_node.map(AsRef::as_ref).into_iter().chain(vacant) {
        // The service has failed there several times.
        if avoided.failures_on(node.id) > 0 {
            continue;
        }
        let info = charges.node_set.info(node.id);
        let refusal = first_refusal(requirements, node, info);
        if refusal.is_none()
            && let Some(generic) = given(requirements, node, info)
        {
            charges.assign(builder, waiting, node, generic, volumes, ASSIGNED);
            return true;
        }
        // The predecessor may hold what the task lacks.
        let lacks_room =
            matches!(refusal, Some(Filter::Resources | Filter::HostPort | Filter::MaxReplicas));
        if lacks_room && take_over(builder, charges, requirements, waiting, ASSIGNED) {
            return true;
        }
    }
    false
}
