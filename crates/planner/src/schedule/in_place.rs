//! Places a new task on the node of its predecessor.
//!
//! The new task is placed while the old one still runs, but it starts after the old one has ended.
//! So on the same node they only need the resources of the larger one. The node set counts each
//! task separately, and [`Overlap`] is the surplus.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::spec::task::{GenericResource, Reservations};
use swarm_types::{Node, NodeId, ServiceId, Task};

use super::PendingTask;
use crate::fit::filter::{first_refusal, given, has_capacity as fits};
use crate::fit::generic::may_use;
use crate::fit::node_info::{NodeInfo, Overlap, host_ports, used, waits};
use crate::fit::requirements::Requirements;
use crate::fit::volume_rule::TaskVolumes;
use crate::plan::builder::PlanBuilder;

/// The data of a task for computing the overlap.
#[derive(Clone, Copy)]
struct Share<'t> {
    reserved: &'t Reservations,
    /// Whether it only starts after the remaining tasks have ended.
    waits: bool,
    wanted: bool,
}

impl Overlap {
    /// The overlap in the slot of a waiting task, on its node.
    pub(super) fn of(builder: &PlanBuilder<'_>, task: &Task) -> Self {
        let (Some(service), Some(node)) = (task.service(), task.node) else {
            return Self::default();
        };
        let tasks = in_slot(builder.view, service, task.slot, node);
        Self::between(service, tasks.iter().map(|task| share(builder, task)))
    }

    /// The overlap between the tasks of one slot on one node.
    fn between<'t>(service: ServiceId, shares: impl Iterator<Item = Share<'t>>) -> Self {
        let shares: Vec<Share<'t>> = shares.collect();
        let has_waiting_task = shares.iter().any(|share| share.waits);
        let wanted = shares.iter().filter(|share| share.wanted).count() as u64;
        Self {
            service: Some(service),
            nano_cpus: excess(&shares, |reserved| reserved.nano_cpus),
            memory_bytes: excess(&shares, |reserved| reserved.memory_bytes),
            // A waiting task replaces the others, so the slot counts as one task.
            wanted: if has_waiting_task { wanted.saturating_sub(1) } else { 0 },
        }
    }
}

/// How much more of one resource the node set counts for a slot than the slot needs. It counts both the started
/// and the waiting tasks, but they never run together, and only one of the waiting tasks will start.
fn excess(shares: &[Share<'_>], amount: fn(&Reservations) -> i64) -> i64 {
    let started = shares.iter().filter(|share| !share.waits).map(|share| amount(share.reserved));
    let waiting = shares.iter().filter(|share| share.waits).map(|share| amount(share.reserved));
    let all_started: i64 = started.sum();
    let all_waiting: i64 = waiting.clone().sum();
    let largest_waiting = waiting.max().unwrap_or(0);
    all_started + all_waiting - all_started.max(largest_waiting)
}

/// The share of a task once the plan is applied.
fn share<'t>(builder: &PlanBuilder<'_>, task: &'t Task) -> Share<'t> {
    Share {
        reserved: &task.spec().resources.reservations,
        waits: waits(task) && !builder.starts(task.id),
        wanted: task.wanted(),
    }
}

/// Tasks of the slot that may run on the node.
fn in_slot(view: &Snapshot, service: ServiceId, slot: u64, node: NodeId) -> Vec<Arc<Task>> {
    let tasks = view.tasks_of_service_on_node(&service, &node);
    tasks.filter(|it| it.may_run() && it.slot == slot).cloned().collect()
}

/// A place for a task on the node of its predecessors.
pub(super) struct InPlace<'v> {
    pub(super) node: &'v Node,
    /// User-defined resources for the task.
    pub(super) generic: Vec<GenericResource>,
    /// The slot's overlap without the task.
    pub(super) old_overlap: Overlap,
    /// The slot's overlap once the task is placed.
    pub(super) new_overlap: Overlap,
}

/// Finds a node that has enough resources for the task after its predecessors there have ended.
/// `info` returns the resources in use on a node.
pub(super) fn find<'v>(
    builder: &PlanBuilder<'v>,
    waiting: &PendingTask,
    volumes: &TaskVolumes,
    info: impl Fn(NodeId) -> NodeInfo,
) -> Option<InPlace<'v>> {
    let view = builder.view;
    // A task that starts at once would run beside its predecessors.
    if !waiting.is_held {
        return None;
    }
    let service = waiting.template.service?;
    let nodes: BTreeSet<NodeId> = match waiting.node {
        // The task of a global service or a sidecar has no choice of nodes.
        Some(preset) => [preset].into(),
        None => {
            let slot = view.tasks_in_slot(&service, waiting.slot);
            slot.filter(|task| task.may_run()).filter_map(|task| task.node).collect()
        }
    };
    nodes.into_iter().find_map(|id| replace_on(builder, waiting, volumes, view.node(&id)?, &info))
}

/// The task's place on the node; `None` if it has no predecessors there, or would not fit without them.
fn replace_on<'v>(
    builder: &PlanBuilder<'_>,
    waiting: &PendingTask,
    volumes: &TaskVolumes,
    node: &'v Node,
    info: &impl Fn(NodeId) -> NodeInfo,
) -> Option<InPlace<'v>> {
    let view = builder.view;
    let service = waiting.template.service?;
    let predecessors = in_slot(view, service, waiting.slot, node.id);
    if predecessors.is_empty() {
        return None;
    }
    let old_shares = predecessors.iter().map(|task| share(builder, task));
    let old_overlap = Overlap::between(service, old_shares.clone());

    // The node as it will be after the predecessors have stopped. Their overlap has already been
    // subtracted, so it is added back first.
    let mut vacated = info(node.id);
    vacated.correct(old_overlap, 1);
    for task in &predecessors {
        vacated.remove_task(used(task));
    }
    // If a predecessor listens on a port on the host's network, the node also reports that port
    // as used by a process. So the predecessors' ports are not checked.
    let freed_ports: BTreeSet<_> =
        predecessors.iter().flat_map(|task| host_ports(&task.template.endpoint.ports)).collect();
    let mut requirements = Requirements::of(&waiting.template, view).with_volumes(volumes);
    requirements.ports.retain(|port| !freed_ports.contains(port));
    if first_refusal(&requirements, node, &vacated).is_some() {
        return None;
    }
    let generic = given(&requirements, node, &vacated)?;

    let reserved = &waiting.template.spec.resources.reservations;
    let new_share = Share { reserved, waits: true, wanted: true };
    let new_overlap = Overlap::between(service, old_shares.chain([new_share]));
    Some(InPlace { node, generic, old_overlap, new_overlap })
}

/// True if the node has enough resources for the task in addition to all present ones, so that it
/// can start before its predecessors have ended.
pub(crate) fn has_capacity(builder: &PlanBuilder<'_>, task: &Task) -> bool {
    let view = builder.view;
    let Some(node) = task.node.and_then(|node| view.node(&node)) else { return false };
    let info = used_by_others(builder, task, node.id);
    let requirements = Requirements::of(&task.template, view);
    // The task may have been assigned the very units that its predecessor still uses.
    let has_its_units = task.generic.iter().all(|unit| match unit {
        GenericResource::Named { kind, value } => may_use(task.spec(), kind, value, &info),
        GenericResource::Discrete { .. } => true,
    });
    has_its_units && fits(&requirements, node, &info)
}

/// The resources that all other tasks use on the node, including the task's own predecessors.
fn used_by_others(builder: &PlanBuilder<'_>, task: &Task, node: NodeId) -> NodeInfo {
    let own_slot = (task.service(), task.slot);
    let mut info = NodeInfo::default();
    let mut corrected_slots = BTreeSet::new();
    for other in builder.view.tasks_on_node(&node) {
        if !other.may_run() || other.id == task.id {
            continue;
        }
        info.add_task(used(other));
        let slot = (other.service(), other.slot);
        // In other slots, a waiting task and its predecessors count once.
        if waits(other) && slot != own_slot && corrected_slots.insert(slot) {
            info.correct(Overlap::of(builder, other), -1);
        }
    }
    info
}
