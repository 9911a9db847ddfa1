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

    fn between<'t>(service: ServiceId, shares: impl Iterator<Item = Share<'t>>) -> Self {
        let shares: Vec<Share<'t>> = shares.collect();
        // The node set counts both the started and the waiting tasks, but they never run together,
        // and only one of the waiting tasks will start.
        let excess = |amount: fn(&Reservations) -> i64| {
            let started = shares.iter().filter(|share| !share.waits);
            let started: i64 = started.map(|share| amount(share.reserved)).sum();
            let waiting =
                shares.iter().filter(|share| share.waits).map(|share| amount(share.reserved));
            let counted = started + waiting.clone().sum::<i64>();
            let needed = started.max(waiting.max().unwrap_or(0));
            counted - needed
        };
        let wanted = shares.iter().filter(|it| it.wanted).count() as u64;
        Self {
            service: Some(service),
            nano_cpus: excess(|it| it.nano_cpus),
            memory_bytes: excess(|it| it.memory_bytes),
            wanted: if shares.iter().any(|it| it.waits) { wanted.saturating_sub(1) } else { 0 },
        }
    }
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
    /// The overlap before and after the task is placed.
    pub(super) overlaps: [Overlap; 2],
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
        Some(preset) => [preset].into(),
        None => {
            let before = view.tasks_in_slot(&service, waiting.slot).filter(|task| task.may_run());
            before.filter_map(|task| task.node).collect()
        }
    };
    nodes.into_iter().find_map(|id| {
        let node = view.node(&id)?;
        let before = in_slot(view, service, waiting.slot, id);
        if before.is_empty() {
            return None;
        }
        let overlap = Overlap::between(service, before.iter().map(|task| share(builder, task)));
        // The node as it will be after the predecessors have ended.
        let mut info = info(id);
        info.correct(overlap, 1);
        before.iter().for_each(|task| info.remove_task(used(task)));
        let mut requirements = Requirements::of(&waiting.template, view).with_volumes(volumes);
        // If a predecessor listens on a port on the host's network, the node also reports that port
        // as used by a process.
        let ports = before.iter().flat_map(|task| host_ports(&task.template.endpoint.ports));
        let freed: BTreeSet<_> = ports.collect();
        requirements.ports.retain(|port| !freed.contains(port));
        if first_refusal(&requirements, node, &info).is_some() {
            return None;
        }
        let generic = given(&requirements, node, &info)?;
        let reserved = &waiting.template.spec.resources.reservations;
        let new = Share { reserved, waits: true, wanted: true };
        let after = before.iter().map(|task| share(builder, task)).chain([new]);
        let overlaps = [overlap, Overlap::between(service, after)];
        Some(InPlace { node, generic, overlaps })
    })
}

/// True if the node has enough resources for the task in addition to all present ones, so that it
/// can start before its predecessors have ended.
pub(crate) fn has_capacity(builder: &PlanBuilder<'_>, task: &Task) -> bool {
    let view = builder.view;
    let Some(node) = task.node.and_then(|node| view.node(&node)) else { return false };
    let mut info = NodeInfo::default();
    let mut slots = BTreeSet::new();
    for other in view.tasks_on_node(&node.id).filter(|it| it.may_run() && it.id != task.id) {
        info.add_task(used(other));
        let slot = (other.service(), other.slot);
        // In other slots, a waiting task and its predecessors count once.
        if waits(other) && slot != (task.service(), task.slot) && slots.insert(slot) {
            info.correct(Overlap::of(builder, other), -1);
        }
    }
    let requirements = Requirements::of(&task.template, view);
    let has_its_units = task.generic.iter().all(|unit| match unit {
        GenericResource::Named { kind, value } => may_use(task.spec(), kind, value, &info),
        GenericResource::Discrete { .. } => true,
    });
    has_its_units && fits(&requirements, node, &info)
}
