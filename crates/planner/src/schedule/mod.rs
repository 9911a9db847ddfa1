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

use crate::data::operations::failover::conditions::awaited_tasks;
use crate::data::placement::{has_folders, may_have_volumes};
use crate::facts::isolation;
use crate::facts::sidecars::is_primary;
use crate::fit::filter::{first_refusal, given, has_capacity as fits, unplaced};
use crate::fit::node_info::{NodeInfo, NodeSet, Overlap, UNUSED, Use};
use crate::fit::requirements::Requirements;
use crate::fit::volume_rule::TaskVolumes;
use crate::plan::builder::{PendingTask, PlanBuilder, TargetGroup, decided_task};
use decision_tree::{Branch, Candidate, Level};
use failures::AvoidedNodes;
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
    refuse_isolation_breaches(builder, &mut waiting);
    // The services that are failing over, each with its target node and the number of tasks missing
    // there.
    let awaited =
        if waiting.is_empty() { BTreeMap::new() } else { awaited_tasks(builder.view, builder.now) };

    // A failover reserves room on its target node. So the tasks that already belong there are placed
    // first, then those that fail over, and the others get what is left.
    let mut residents = Vec::new();
    let mut failing_over = Vec::new();
    let mut others = Vec::new();
    for task in sidecars::bind(builder, waiting) {
        if task.template.service.is_some_and(|id| awaited.contains_key(&id)) {
            failing_over.push(task);
        } else if volumes::is_resident(builder, &awaited, &task) {
            residents.push(task);
        } else {
            others.push(task);
        }
    }

    let mut charges =
        Charges { node_set: context.node_set, made: Vec::new(), corrected: Vec::new() };
    charges.correct_waiting(builder);
    place_all(builder, &mut charges, context.failures, residents);
    place_all(builder, &mut charges, context.failures, failing_over);
    volumes::reserve(builder, &mut charges, &awaited, &others);
    place_all(builder, &mut charges, context.failures, others);
    charges.take_back();
}

/// Removes the tasks that would breach the isolation of stacks, and stores the reason in each.
fn refuse_isolation_breaches(builder: &mut PlanBuilder<'_>, waiting: &mut Vec<PendingTask>) {
    waiting.retain(|task| {
        let template = &task.template;
        let breach = isolation::breach(builder.view, &template.service_annotations, &template.spec);
        let Some(breach) = breach else { return true };
        builder.explain(task, &TaskFault::IsolationBreach { breach: breach.to_string() });
        false
    });
}

/// Places the tasks with a preset node one by one, and then the others in groups of equal tasks.
fn place_all(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    failures: &Failures,
    waiting: Vec<PendingTask>,
) {
    let (with_node, without_node): (Vec<_>, Vec<_>) =
        waiting.into_iter().partition(|task| task.node.is_some());
    for task in with_node {
        place_group(builder, charges, failures, &[task]);
    }
    for group in groups(without_node) {
        place_group(builder, charges, failures, &group);
    }
}

/// Places equal tasks without a node, or a single task with a preset node.
fn place_group(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    failures: &Failures,
    group: &[PendingTask],
) {
    let view = builder.view;
    let Some(first) = group.first() else { return };
    // The tasks have sidecars, which will need room on the node that is chosen now.
    if first.node.is_none() && is_primary(view, &first.template.service_annotations) {
        for waiting in group {
            sidecars::place_primary(builder, charges, failures, waiting);
        }
        return;
    }
    // Each slot may have its data on another node.
    if may_have_volumes(view, &first.template) || has_folders(&first.template) {
        for waiting in group {
            volumes::place(builder, charges, failures, waiting);
        }
        return;
    }
    let requirements = Requirements::of(&first.template, view);
    match first.node {
        Some(_) => confirm(builder, charges, &requirements, first),
        None => spread(builder, charges, failures, &requirements, group),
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
    /// The tasks that were added to the node set, in order, to be removed later.
    made: Vec<Charge>,
    /// Corrections of the node set, to be undone later.
    corrected: Vec<(NodeId, Overlap, i64)>,
}

/// A task that counts on a node for the rest of this round.
struct Charge {
    node: NodeId,
    template: Arc<Template>,
    generic: Vec<GenericResource>,
}

impl Charges<'_> {
    /// Counts a task on a node until [`Self::take_back`].
    fn add(&mut self, node: NodeId, template: &Arc<Template>, generic: Vec<GenericResource>) {
        self.node_set.info_mut(node).add_task(used(template, &generic));
        self.made.push(Charge { node, template: Arc::clone(template), generic });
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

    /// Adds an overlap (`sign` 1) or subtracts it (-1) until [`Self::take_back`].
    fn correct(&mut self, node: NodeId, overlap: Overlap, sign: i64) {
        self.node_set.info_mut(node).correct(overlap, sign);
        self.corrected.push((node, overlap, sign));
    }

    /// Undoes all changes, so that the node set matches the snapshot again.
    fn take_back(mut self) {
        for (node, overlap, sign) in std::mem::take(&mut self.corrected) {
            self.node_set.info_mut(node).correct(overlap, -sign);
        }
        for Charge { node, template, generic } in self.made {
            self.node_set.remove_task(node, used(&template, &generic));
        }
    }
}

/// The resources of a task that has only just been placed, so its node has chosen no ports yet.
fn used<'t>(template: &'t Template, generic: &'t [GenericResource]) -> Use<'t> {
    Use { template, generic, bound: &[], wanted: true }
}

/// Places a task on the node of its predecessors, if they will release enough resources there. Returns
/// whether there is such a node, even if the plan is full and leaves the task to the next round.
fn take_over(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    requirements: &Requirements<'_>,
    waiting: &PendingTask,
    message: &str,
) -> bool {
    let info = |node| charges.node_set.info(node).clone();
    let Some(place) = in_place::find(builder, waiting, requirements.volumes, info) else {
        return false;
    };
    let InPlace { node, generic, old_overlap, new_overlap } = place;
    if charges.assign(builder, waiting, node, generic, requirements.volumes, message) {
        // The slot's overlap with the new task replaces the one without it.
        charges.correct(node.id, old_overlap, 1);
        charges.correct(node.id, new_overlap, -1);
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
        // If no filter has refused the node, it lacks user-defined resources.
        refusals.count(refusal.unwrap_or(Filter::Resources));
    }
    // The task may still fit there once its predecessors have stopped.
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
    let avoided = failures.avoided_nodes(template.service, template.spec_version, builder.now);
    let leaving = leaving(tasks);
    let mut nodes = candidates(builder, charges.node_set, requirements, &avoided, &leaving);
    let mut placed = 0;
    for waiting in tasks {
        let has_node =
            nodes.place(&mut |best| offer(builder, charges, requirements, template, waiting, best));
        // The tasks are equal, so no node has room for the later ones either.
        if !has_node {
            break;
        }
        placed += 1;
    }

    // The remaining tasks may still fit where their predecessors will free resources.
    let mut without_node = Vec::new();
    for waiting in &tasks[placed..] {
        if !take_over(builder, charges, requirements, waiting, ASSIGNED) {
            without_node.push(waiting);
        }
    }
    if without_node.is_empty() {
        return;
    }
    let refused = refusals(builder, charges.node_set, requirements);
    let fault = unplaced(&requirements.volumes.rule, refused);
    for waiting in without_node {
        builder.explain(waiting, &fault);
    }
}

/// Assigns a task to the candidate, and counts it there with its group's `template`. Returns the
/// candidate's new rank; `None` if its node is full.
fn offer<'n>(
    builder: &mut PlanBuilder<'_>,
    charges: &mut Charges<'_>,
    requirements: &Requirements<'_>,
    template: &Arc<Template>,
    waiting: &PendingTask,
    candidate: Candidate<'n>,
) -> Option<Candidate<'n>> {
    let node = candidate.node;
    let info = charges.node_set.info(node.id);
    if !fits(requirements, node, info) {
        return None;
    }
    let generic = given(requirements, node, info)?;
    // The plan is full. The task waits for the next round, so the node's rank stays.
    if !builder.assign(waiting, node, generic.clone(), &requirements.volumes.mounts, ASSIGNED) {
        return Some(candidate);
    }
    charges.add(node.id, template, generic);
    Some(Candidate {
        of_service: candidate.of_service + 1,
        total: candidate.total + 1,
        ..candidate
    })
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

/// Builds the decision tree of the suitable nodes. Visits every node once.
fn candidates<'a>(
    builder: &mut PlanBuilder<'a>,
    node_set: &NodeSet,
    requirements: &Requirements<'_>,
    avoided: &AvoidedNodes,
    leaving: &BTreeMap<NodeId, u64>,
) -> Branch<'a> {
    let levels = Level::of(&requirements.template.spec.placement);
    let mut root = Branch::default();
    for (node, info) in with_info(builder, node_set) {
        let predecessors = leaving.get(&node.id).copied().unwrap_or(0);
        let of_service =
            info.of_service(requirements.template.service).saturating_sub(predecessors);
        // The service's tasks count in their branch even if their node takes no more.
        let leaf = root.enter(&levels, node, of_service);
        if first_refusal(requirements, node, info).is_none() {
            let failures = avoided.failures_on(node.id);
            let total = info.wanted.saturating_sub(predecessors);
            leaf.push(Candidate { failures, of_service, total, node });
        }
    }
    root.close();
    root
}

/// Counts for each filter the nodes that it is the first to exclude.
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
        // Skip the entries of removed nodes.
        while infos.next_if(|(id, _)| **id < node.id).is_some() {}
        let info = infos.next_if(|(id, _)| **id == node.id);
        (node, info.map_or(&UNUSED, |(_, info)| info))
    })
}
