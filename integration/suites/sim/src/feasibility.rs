//! Which node takes a task: worked out from the state a second time, to judge the planner by.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{Protocol, PublishMode};
use swarm_types::spec::task::{GenericResource, TaskSpec};
use swarm_types::{Node, NodeId, Task, TaskState, Volume};

/// Whether a node keeps what it has: it is neither gone nor down nor drained.
pub(crate) fn keeps(view: &Snapshot, id: NodeId) -> bool {
    view.node(&id).is_some_and(|node| {
        node.status.state != NodeState::Down && node.spec.availability != Availability::Drain
    })
}

/// Whether a task may stay where it is: its node keeps what it has, and has the labels the task
/// asks for. A paused node need not have them.
pub(crate) fn may_stay(view: &Snapshot, task: &Task) -> bool {
    let Some(node) = task.node.and_then(|node| view.node(&node)) else { return false };
    keeps(view, node.id) && (node.spec.availability == Availability::Pause || suits(node, task))
}

/// Whether the task can be scheduled on the node, given the node's other tasks.
pub(crate) fn takes(view: &Snapshot, node: &Node, task: &Task) -> bool {
    is_open(node) && suits(node, task) && {
        let others = view.tasks_on_node(&node.id).filter(|it| it.may_run() && it.id != task.id);
        let others: Vec<&Task> = others.map(AsRef::as_ref).collect();
        has_room(node, task, &others)
    }
}

fn is_open(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}

/// Whether one node that takes tasks has the data of all volumes of the task. If none of them has a
/// node yet, the volumes of the services that share them count.
pub(crate) fn has_volumes(view: &Snapshot, task: &Task) -> bool {
    let bound = |name| {
        view.volume_by_name(name).map(AsRef::as_ref).filter(|it| view.volume_node(it).is_some())
    };
    let own = mounts(task.spec());
    let mut volumes: Vec<&Volume> = own.iter().copied().filter_map(bound).collect();
    if volumes.is_empty() {
        let shared = view.services().map(|it| mounts(&it.spec.task));
        volumes.extend(shared.filter(|it| !it.is_disjoint(&own)).flatten().filter_map(bound));
    }
    volumes.iter().all(|volume| {
        let node = volume.node.and_then(|node| view.node(&node)).filter(|node| is_open(node));
        let has_data = |node: &Node| {
            let mut copies = node.volumes.iter();
            !volume.copy.has_data()
                || copies.any(|it| volume.is_current_copy(node.id, &it.name, it.mark))
        };
        volume.node == volumes[0].node && node.is_some_and(|node| has_data(node))
    })
}

fn mounts(spec: &TaskSpec) -> BTreeSet<&str> {
    spec.container().into_iter().flat_map(|it| &it.mounts).map(|it| it.source.as_str()).collect()
}

/// Whether a task may stay on its node only because its replacement has failed, and no attempt is left.
pub(crate) fn outlasts_replacements(view: &Snapshot, task: &Task) -> bool {
    let slot = task
        .service()
        .into_iter()
        .flat_map(|it| view.tasks_in_slot(&it, task.slot).collect::<Vec<_>>());
    let has_failed = slot.last().is_some_and(|newest| newest.ended_by_itself());
    task.status.state == TaskState::Running
        && task.spec().restart != Default::default()
        && has_failed
}

fn suits(node: &Node, task: &Task) -> bool {
    task.spec().placement.constraints.iter().all(|it| meets(node, it))
}

/// Services of the simulator ask for labels only.
fn meets(node: &Node, constraint: &str) -> bool {
    let required = constraint.strip_prefix("node.labels.").and_then(|it| it.split_once("=="));
    let (label, value) = required.unwrap();
    node.spec.annotations.labels.get(label).is_some_and(|found| found == value)
}

/// Whether a task starts only when those before it in its place have ended, or never.
pub(crate) fn waits(task: &Task) -> bool {
    let starts = matches!(task.desired, TaskState::Running | TaskState::Complete);
    task.replaces.is_some() && task.status.state < TaskState::Starting && !starts
}

/// Peak demand of the tasks for one resource. A waiting replacement starts only after its
/// predecessors end, so a slot needs the larger of: its started tasks' sum, its largest waiting task.
pub(crate) fn needed<'t>(
    tasks: impl IntoIterator<Item = &'t Task>,
    amount: impl Fn(&Task) -> i64,
) -> i64 {
    let mut places: BTreeMap<_, (i64, i64)> = BTreeMap::new();
    for task in tasks {
        let (started, waiting) = places.entry((task.service(), task.slot)).or_default();
        if waits(task) {
            *waiting = amount(task).max(*waiting);
        } else {
            *started += amount(task)
        }
    }
    places.into_values().map(|(started, waiting)| started.max(waiting)).sum()
}

fn has_room(node: &Node, task: &Task, others: &[&Task]) -> bool {
    let has = &node.description;
    let shares = |other: &Task| {
        let is_same = (other.service(), other.slot) == (task.service(), task.slot);
        is_same && (waits(task) || waits(other) || task.status.state < TaskState::Assigned)
    };
    let all = || others.iter().copied().chain([task]);
    let bytes = needed(all(), |it| it.spec().resources.reservations.memory_bytes);
    let cpus = needed(all(), |it| it.spec().resources.reservations.nano_cpus);
    let given = needed(all(), |it| i64::try_from(it.generic.len().max(units(it))).unwrap());
    let beside = || others.iter().filter(|it| !shares(it));
    let taken: BTreeSet<_> = beside().flat_map(|it| ports(it)).collect();
    let most = task.spec().placement.max_replicas;
    let alike = beside().filter(|it| it.wanted() && it.service() == task.service());
    let alike: BTreeSet<u64> = alike.map(|it| it.slot).collect();
    bytes <= has.memory_bytes
        && cpus <= has.nano_cpus
        && given <= i64::try_from(has.generic.len()).unwrap()
        && ports(task).all(|port| !taken.contains(&port))
        && (most == 0 || (alike.len() as u64) < most)
}

/// The ports that a task takes on its host.
pub(crate) fn ports(task: &Task) -> impl Iterator<Item = (Protocol, u16)> {
    let ports = task.template.endpoint.ports.iter().filter(|port| port.mode == PublishMode::Host);
    ports.map(|port| (port.protocol, port.published))
}

/// Units of the node's own kind that the task asks for.
fn units(task: &Task) -> usize {
    let count = |required: &GenericResource| match required {
        GenericResource::Discrete { value, .. } => usize::try_from(*value).unwrap(),
        GenericResource::Named { .. } => 1,
    };
    task.spec().resources.reservations.generic.iter().map(count).sum()
}
