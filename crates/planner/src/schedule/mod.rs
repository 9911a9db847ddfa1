//! The scheduler: finds a node for each pending task.
//!
//! Tasks of the same service and spec version are placed together: one pass over the nodes, then
//! O(log nodes) for each task. [`crate::fit`] selects suitable nodes, and [`decision_tree`] ranks
//! them. Tasks with a preset node come first and are only
//! confirmed. Running tasks are never moved to make room. [`balance`] finds tasks to move for clusters that
//! ask for equal numbers of tasks. [`volumes`] places tasks that have data on a node.

mod balance;
mod decision_tree;
mod explain;
mod failures;
mod in_place;
mod sidecars;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_types::fault::{Filter, Refusals, TaskFault};
use swarm_types::spec::task::GenericResource;
use swarm_types::{Node, NodeId, ServiceId, Task, TaskId, TaskState, Template};

pub(crate) use balance::{Balance, Goal, arrival};
pub use balance::{Evens, Move, moves};
pub use explain::{NodeVerdict, Verdict, explain};
pub(crate) use failures::Failures;
pub(crate) use in_place::has_capacity;

use crate::facts::isolation;
use crate::facts::sidecars::is_primary;
use crate::fit::filter::{first_refusal, given, has_capacity as fits, unplaced};
use crate::fit::node_info::{NodeInfo, NodeSet, Overlap, UNUSED, Use};
use crate::fit::requirements::Requirements;
use crate::fit::volume_rule::TaskVolumes;
use crate::plan::builder::{PendingTask, PlanBuilder, TargetGroup, decided_task};
use crate::volumes::failover::awaited_tasks;
use crate::volumes::placement::{has_folders, may_have_volumes};
use decision_tree::{Branch, Candidate, Level};
use failures::Many;
use in_place::InPlace;

const ASSIGNED: &str = "scheduler assigned task to node";
const CONFIRMED: &str = "scheduler confirmed task can run on preassigned node";

/// Scheduler state besides the snapshot.
pub(crate) struct SchedulerContext<'a> {
    /// Resources in use on each node.
    pub(crate) node_set: &'a mut NodeSet,
    /// Recent failures on each node.
    pub(crate) failures: &'a Failures,
}

/// Passes a task of the snapshot to the scheduler if it needs a node.
pub(crate) fn enqueue(builder: &mut PlanBuilder<'_>, task: &Task) {
    let waits = task.status.state == TaskState::Pending && task.wanted();
    if !waits || builder.touched(task.id) {
        return;
    }
    builder.wait(PendingTask::of(task, TargetGroup::Own(decided_task(task))));
}

/// Places the waiting tasks.
///
/// Tasks that are placed here only count in the node set until the end of this call.
pub(crate) fn place(
    builder: &mut PlanBuilder<'_>,
    context: SchedulerContext<'_>,
    mut waiting: Vec<PendingTask>,
) {
    waiting.retain(|task| {
        let template = &task.template;
        let breach = isolation::breach(builder.view, &template.service_annotations, &template.spec);
        let Some(breach) = breach else { return true };
        builder.explain(task, &TaskFault::IsolationBreach { breach: breach.to_string() });
        false
    });
    // A failover reserves room on its target node. So the tasks that already belong there are placed
    // first, then those that fail over, and the others get what is left.
    let awaited =
        if waiting.is_empty() { BTreeMap::new() } else { awaited_tasks(builder.view, builder.now) };
    let is_awaited =
        |task: &PendingTask| task.template.service.is_some_and(|id| awaited.contains_key(&id));
    let (failing_over, others): (Vec<_>, Vec<_>) =
        sidecars::bind(builder, waiting).into_iter().partition(is_awaited);
    let (residents, others): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|task| volumes::is_resident(builder, &awaited, task));
    let mut charges =
        Charges { node_set: context.node_set, made: Vec::new(), corrected: Vec::new() };
    charges.correct_waiting(builder);
    place_all(builder, &mut charges, context.failures, residents);
    place_all(builder, &mut charges, context.failures, failing_over);
    volumes::reserve(builder, &mut charges, &awaited, &others);
    place_all(builder, &mut charges, context.failures, others);
    charges.take_back();
}

fn place_all(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    failures: &Failures,
    waiting: Vec<PendingTask>,
) {
    let view = builder.view;
    let (preset, open): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|it| it.node.is_some());
    for group in preset.into_iter().map(|waiting| vec![waiting]).chain(groups(open)) {
        let Some(first) = group.first() else { continue };
        if first.node.is_none() && is_primary(view, &first.template.service_annotations) {
            group.iter().for_each(|it| sidecars::place_primary(builder, charges, failures, it));
            continue;
        }
        if may_have_volumes(view, &first.template) || has_folders(&first.template) {
            group.iter().for_each(|waiting| volumes::place(builder, charges, failures, waiting));
            continue;
        }
        let requirements = Requirements::of(&first.template, view);
        match first.node {
            Some(_) => confirm(builder, charges, &requirements, first),
            None => spread(builder, charges, failures, &requirements, &group),
        }
    }
}

/// Groups of equal tasks. The group with the longest waiting time comes first.
fn groups(waiting: Vec<PendingTask>) -> Vec<Vec<PendingTask>> {
    let mut groups: BTreeMap<Kind, Vec<PendingTask>> = BTreeMap::new();
    for task in waiting {
        groups.entry(Kind::of(&task)).or_default().push(task);
    }
    let mut groups: Vec<Vec<PendingTask>> = groups.into_values().collect();
    for group in &mut groups {
        group.sort_by_key(|waiting| (waiting.slot, waiting.since, waiting.task));
    }
    let oldest = |group: &Vec<PendingTask>| group.iter().map(|waiting| waiting.since).min();
    groups.sort_by_key(oldest);
    groups
}

/// Key that groups tasks of the same service and version.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Service(ServiceId, u64),
    Loose(TaskId),
}

impl Kind {
    fn of(waiting: &PendingTask) -> Self {
        match waiting.template.service {
            Some(service) => Self::Service(service, waiting.template.spec_version),
            None => Self::Loose(waiting.task),
        }
    }
}

/// Tasks placed in this round, in addition to those in the node set.
struct Charges<'a> {
    node_set: &'a mut NodeSet,
    made: Vec<(NodeId, Arc<Template>, Vec<GenericResource>)>,
    /// Corrections of the node set, to be undone later.
    corrected: Vec<(NodeId, Overlap, i64)>,
}

impl Charges<'_> {
    fn add(&mut self, node: NodeId, template: &Arc<Template>, generic: Vec<GenericResource>) {
        self.node_set.info_mut(node).add_task(used(template, &generic));
        self.made.push((node, Arc::clone(template), generic));
    }

    /// Subtracts resources that the node set counts twice, for tasks that wait for their
    /// predecessors.
    fn correct_waiting(&mut self, builder: &PlanBuilder<'_>) {
        let waiting: Vec<&Arc<Task>> =
            self.node_set.waiting().filter_map(|task| builder.view.task(task)).collect();
        let mut slots = BTreeSet::new();
        for task in waiting {
            let Some(node) = task.node else { continue };
            // The overlap covers all tasks of the slot on that node, so it is subtracted once.
            if slots.insert((task.service(), task.slot, node)) {
                self.correct(node, Overlap::of(builder, task), -1);
            }
        }
    }

    /// Assigns a task to a node and counts it there. Returns false if the plan does not take it.
    fn assign(
        &mut self,
        builder: &mut PlanBuilder<'_>,
        waiting: &PendingTask,
        node: &Node,
        generic: Vec<GenericResource>,
        volumes: &TaskVolumes,
        message: &str,
    ) -> bool {
        let is_assigned = builder.assign(waiting, node, generic.clone(), &volumes.mounts, message);
        if is_assigned {
            self.add(node.id, &waiting.template, generic);
        }
        is_assigned
    }

    fn correct(&mut self, node: NodeId, overlap: Overlap, sign: i64) {
        self.node_set.info_mut(node).correct(overlap, sign);
        self.corrected.push((node, overlap, sign));
    }

    fn take_back(mut self) {
        for (node, overlap, sign) in std::mem::take(&mut self.corrected) {
            self.node_set.info_mut(node).correct(overlap, -sign);
        }
        for (node, template, generic) in self.made {
            self.node_set.remove_task(node, used(&template, &generic));
        }
    }
}

fn used<'t>(template: &'t Template, generic: &'t [GenericResource]) -> Use<'t> {
    Use { template, generic, bound: &[], wanted: true }
}

/// Places a task on the node of its predecessors, if they will release enough resources there.
fn take_over(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    requirements: &Requirements<'_>,
    waiting: &PendingTask,
    message: &str,
) -> bool {
    let info = |node| charges.node_set.info(node).clone();
    let place = in_place::find(builder, waiting, requirements.volumes, info);
    let Some(InPlace { node, generic, overlaps: [before, after] }) = place else { return false };
    if charges.assign(builder, waiting, node, generic, requirements.volumes, message) {
        // The slot's overlap with the new task replaces the one without it.
        charges.correct(node.id, before, 1);
        charges.correct(node.id, after, -1);
    }
    true
}

/// Assigns a task to its fixed node, or stores why it must wait.
fn confirm(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    requirements: &Requirements<'_>,
    waiting: &PendingTask,
) {
    let view = builder.view;
    let volumes = requirements.volumes;
    let mut refusals = Refusals::default();
    builder.examined += 1;
    if let Some(node) = waiting.node.and_then(|node| view.node(&node)) {
        let info = charges.node_set.info(node.id);
        let refusal = first_refusal(requirements, node, info);
        if refusal.is_none()
            && let Some(generic) = given(requirements, node, info)
        {
            charges.assign(builder, waiting, node, generic, volumes, CONFIRMED);
            return;
        }
        refusals.count(refusal.unwrap_or(Filter::Resources));
    }
    if !take_over(builder, charges, requirements, waiting, CONFIRMED) {
        let fault = sidecars::explain(view, waiting, unplaced(&volumes.rule, refusals));
        builder.explain(waiting, &fault);
    }
}

/// Places equal tasks, one by one. Each task gets the best node with enough resources, or else the
/// node of its predecessor. If neither is possible, its status gets the reason.
fn spread(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    failures: &Failures,
    requirements: &Requirements<'_>,
    tasks: &[PendingTask],
) {
    let Some(template) = tasks.first().map(|task| &task.template) else { return };
    let volumes = requirements.volumes;
    let avoided = failures.many(template.service, template.spec_version, builder.now);
    let leaving = leaving(tasks);
    let mut nodes = candidates(builder, charges.node_set, requirements, &avoided, &leaving);
    let mut tasks = tasks.iter().peekable();
    while let Some(&waiting) = tasks.peek() {
        let placed = nodes.place(&mut |best| {
            let node = best.node;
            let info = charges.node_set.info(node.id);
            if !fits(requirements, node, info) {
                return None;
            }
            let given = given(requirements, node, info)?;
            let mut load = 0;
            if builder.assign(waiting, node, given.clone(), &volumes.mounts, ASSIGNED) {
                charges.add(node.id, template, given);
                load = 1;
            }
            let of_service = best.of_service + load;
            let total = best.total + load;
            Some(Candidate { of_service, total, ..best })
        });
        if !placed {
            break;
        }
        tasks.next();
    }
    let left: Vec<&PendingTask> = tasks
        .filter(|waiting| !take_over(builder, charges, requirements, waiting, ASSIGNED))
        .collect();
    if !left.is_empty() {
        let fault = unplaced(&volumes.rule, refusals(builder, charges.node_set, requirements));
        left.into_iter().for_each(|waiting| builder.explain(waiting, &fault));
    }
}

/// Number of predecessors that will end on each node. They keep their resources and ports until
/// then, but they should not affect how the service is spread.
fn leaving(tasks: &[PendingTask]) -> BTreeMap<NodeId, u64> {
    let mut leaving = BTreeMap::new();
    for node in tasks.iter().filter_map(|task| task.leaves) {
        *leaving.entry(node).or_default() += 1;
    }
    leaving
}

/// The suitable nodes, in a tree with the tasks of the service on all nodes. Visits every node
/// once.
fn candidates<'a>(
    builder: &mut PlanBuilder<'a>,
    node_set: &NodeSet,
    requirements: &Requirements<'_>,
    avoided: &Many,
    leaving: &BTreeMap<NodeId, u64>,
) -> Branch<'a> {
    let levels = Level::of(&requirements.template.spec.placement);
    let mut root = Branch::default();
    for (node, info) in with_info(builder, node_set) {
        let leaving = leaving.get(&node.id).copied().unwrap_or(0);
        let stay = |count: u64| count.saturating_sub(leaving);
        let of_service = stay(info.of_service(requirements.template.service));
        let leaf = root.enter(&levels, node, of_service);
        if first_refusal(requirements, node, info).is_none() {
            let failures = avoided.on(node.id);
            leaf.push(Candidate { failures, of_service, total: stay(info.wanted), node });
        }
    }
    root.close();
    root
}

fn refusals(
    builder: &mut PlanBuilder<'_>,
    node_set: &NodeSet,
    requirements: &Requirements<'_>,
) -> Refusals {
    let mut refusals = Refusals::default();
    for (node, info) in with_info(builder, node_set) {
        if let Some(filter) = first_refusal(requirements, node, info) {
            refusals.count(filter);
        }
    }
    refusals
}

/// Every node with its resources in use. Both lists are ordered by id, so they can be merged
/// without look-ups.
fn with_info<'a, 'l>(
    builder: &mut PlanBuilder<'a>,
    node_set: &'l NodeSet,
) -> impl Iterator<Item = (&'a Arc<Node>, &'l NodeInfo)> {
    let view = builder.view;
    let mut infos = node_set.infos().peekable();
    let examined = &mut builder.examined;
    view.nodes().map(move |node| {
        *examined += 1;
        while infos.next_if(|(id, _)| **id < node.id).is_some() {}
        let info = infos.next_if(|(id, _)| **id == node.id);
        (node, info.map_or(&UNUSED, |(_, info)| info))
    })
}
