//! Finds tasks to move, so that the nodes have equal numbers of tasks.
//!
//! A task may move if it has served for [`MIN_UPTIME`], keeps nothing on its node, and no change of
//! its service is in progress. Each move makes the cluster more even, in the order in which the
//! scheduler spreads tasks: over the branches of the placement preferences, over the nodes of the
//! service, and by the total. A more important number never gets worse for a less important one, so
//! the moves come to an end. Jobs do not count: services would move each time a job ends.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::{PublishMode, ServiceMode};
use swarm_types::spec::task::{NetworkTarget, RestartCondition};
use swarm_types::{
    ClusterTime, Node, NodeId, Service, ServiceId, Task, TaskId, TaskState, Template,
};

use super::decision_tree::Level;
use crate::facts::sidecars::is_primary;
use crate::fit::filter::first_refusal;
use crate::fit::node_info::{NodeSet, used};
use crate::fit::requirements::Requirements;

/// How long a task must run before it may move. So a service that fails again and again stays.
const MIN_UPTIME: Duration = Duration::from_secs(60);

/// If a task fails within this time after a move, its service stays where it is until its next update.
const MOVE_MONITOR: Duration = Duration::from_secs(300);

/// Time after the [`arrival`] of a node before tasks move to it. So a node that flaps gets none.
const ARRIVAL_DELAY: Duration = Duration::from_secs(30);

/// Time after the [`arrival`] of a node in which tasks move to it.
const ARRIVAL_WINDOW: Duration = Duration::from_secs(900);

/// What the moves are for.
pub(crate) enum Goal {
    /// All nodes have equal numbers of tasks. Clusters have to ask for it.
    Even,
    /// Spreads replicas that share a node onto the nodes that joined or returned at these times. Only tasks
    /// from before the last of them move, so each slot moves once.
    Refill(BTreeMap<NodeId, ClusterTime>),
}

impl Goal {
    /// `None` while no task may move.
    pub(crate) fn of(view: &Snapshot, now: ClusterTime) -> Option<Self> {
        let spec = &view.cluster()?.spec;
        // `rebalance` is the number of tasks that may move at once; 0 turns continuous rebalancing off.
        if spec.rebalance > 0 {
            return Some(Self::Even);
        }
        if spec.no_rebalance_on_return {
            return None;
        }
        let first_service_at = view.services().map(|service| service.meta.created_at).min()?;
        let mut arrivals = BTreeMap::new();
        for node in view.nodes() {
            let Some(arrived_at) = arrival(node) else { continue };
            // The node was there before any service, so the scheduler has already spread them all onto
            // it.
            if arrived_at <= first_service_at {
                continue;
            }
            if now.since(arrived_at) < ARRIVAL_WINDOW {
                arrivals.insert(node.id, arrived_at);
            }
        }
        (!arrivals.is_empty()).then_some(Self::Refill(arrivals))
    }

    /// When the last of the nodes to refill arrived; `None` if the goal is not to refill.
    fn last_arrival(&self) -> Option<ClusterTime> {
        match self {
            Self::Even => None,
            Self::Refill(arrivals) => arrivals.values().max().copied(),
        }
    }

    /// Whether a task of the service may move between these nodes.
    fn allows(&self, placed: &Placed<'_>, from: NodeId, to: NodeId) -> bool {
        match self {
            Self::Even => true,
            Self::Refill(arrivals) => {
                // With a difference of one task, a move would only swap the counts.
                arrivals.contains_key(&to) && placed.on(from) > placed.on(to) + 1
            }
        }
    }
}

/// When the node began to take tasks after its join, or last returned.
pub(crate) fn arrival(node: &Node) -> Option<ClusterTime> {
    node.status.activated_at.max(node.status.returned_at)
}

/// A task that another node should run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Move<'v> {
    /// The task.
    pub task: TaskId,
    /// Its node.
    pub from: NodeId,
    /// The node for its successor.
    pub to: NodeId,
    /// What becomes more even.
    pub evens: Evens<'v>,
    /// The two numbers that become more even, before the move: at the source and at the target.
    pub tasks: [u64; 2],
}

/// The numbers of tasks that a move makes more even.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evens<'v> {
    /// All tasks on the two nodes.
    Nodes,
    /// The tasks of the service on the two nodes.
    Service,
    /// The tasks of the service on all nodes with the one and the other value of a label. A placement
    /// preference names the label.
    Label {
        /// Name of the label.
        name: &'v str,
        /// Its values on the two nodes.
        values: [&'v str; 2],
    },
}

/// The moves that would make the cluster even, in their order, but at most `most`.
#[must_use]
pub fn moves(view: &Snapshot, most: usize) -> Vec<Move<'_>> {
    let mut balance = Balance::of(view, NodeSet::of(view), Goal::Even, None);
    let next = || {
        let found = balance.next_move()?;
        balance.apply(&found);
        Some(found)
    };
    std::iter::from_fn(next).take(most).collect()
}

/// Where the tasks of a cluster are. A task that is being replaced counts where its successor is.
pub(crate) struct Balance<'v> {
    view: &'v Snapshot,
    node_set: NodeSet,
    goal: Goal,
    /// The time; `None` for a forecast, in which all running tasks may move.
    now: Option<ClusterTime>,
    /// Services with tasks that may move.
    services: BTreeMap<ServiceId, Placed<'v>>,
    /// Number of tasks of all services on each node.
    totals: BTreeMap<NodeId, u64>,
    /// Number of moves in progress.
    moving: usize,
    /// When the next task has run for long enough to move.
    steady_at: Option<ClusterTime>,
}

/// Where the tasks of one service are.
struct Placed<'v> {
    service: &'v Service,
    /// Template of the successors.
    template: Template,
    counts: BTreeMap<NodeId, u64>,
    /// Tasks that may move.
    movable: BTreeMap<NodeId, Vec<&'v Task>>,
}

impl<'v> Balance<'v> {
    /// Counts the tasks of the snapshot, to which the node set belongs.
    pub(crate) fn of(
        view: &'v Snapshot,
        node_set: NodeSet,
        goal: Goal,
        now: Option<ClusterTime>,
    ) -> Self {
        let services = BTreeMap::new();
        let totals = BTreeMap::new();
        let mut balance =
            Self { view, node_set, goal, now, services, totals, moving: 0, steady_at: None };
        for service in view.services().filter(|service| !service.spec.mode.is_job()) {
            if let Some(placed) = balance.count(service) {
                balance.services.insert(service.id, placed);
            }
        }
        balance
    }

    /// Adds the tasks of a service to the totals and to the moves in progress. Returns where they are;
    /// `None` if none of them may move.
    fn count(&mut self, service: &'v Service) -> Option<Placed<'v>> {
        let tasks: Vec<&'v Task> =
            self.view.tasks_of_service(&service.id).map(|task| &**task).collect();
        let mut counts: BTreeMap<NodeId, u64> = BTreeMap::new();
        let mut movable: BTreeMap<NodeId, Vec<&'v Task>> = BTreeMap::new();
        let service_may_move = may_move_tasks(service, &tasks);
        let mut is_moving = false;
        // All tasks of a global service have slot 0, so each of them is taken alone.
        for slot in tasks.chunk_by(|a, b| !a.template.global && a.slot == b.slot) {
            let is_live = |task: &&&Task| task.wanted() && !task.status.state.is_terminal();
            let mut newest_first = slot.iter().rev().filter(is_live);
            let Some(&task) = newest_first.next() else { continue };
            let predecessor = newest_first.next();
            let Some(node) = task.node else { continue };
            *counts.entry(node).or_default() += 1;
            *self.totals.entry(node).or_default() += 1;
            // The predecessor still runs, so a move or an update of this slot is in progress.
            if predecessor.is_some() {
                if task.is_move {
                    self.moving += 1;
                    is_moving = true;
                }
                continue;
            }
            // The slot has a newer task that is no longer live: an earlier move found no room on the
            // other node.
            if slot.last().is_some_and(|newest| newest.id != task.id) {
                continue;
            }
            if service_may_move && self.may_move(task, node) && self.is_steady(task) {
                movable.entry(node).or_default().push(task);
            }
        }
        // The tasks of a service move one by one.
        if movable.is_empty() || is_moving {
            return None;
        }
        let template = Template::of(service.id, service.meta.spec_version, &service.spec);
        Some(Placed { service, template, counts, movable })
    }

    /// Whether the task serves on a node that takes tasks, and keeps nothing there.
    fn may_move(&self, task: &Task, node: NodeId) -> bool {
        // The task is starting, unhealthy or about to stop.
        if !task.status.is_healthy() || task.desired != TaskState::Running {
            return false;
        }
        // Its node is paused, drained or down.
        if !self.view.node(&node).is_some_and(|node| node.takes_tasks()) {
            return false;
        }
        // The user wants no successor for this task, not even after the loss of its node.
        let restart = &task.spec().restart;
        if restart.condition == RestartCondition::None && !restart.replace_lost {
            return false;
        }
        // The task was placed after the last node arrived, for example by an earlier move.
        if self.goal.last_arrival().is_some_and(|at| task.meta.created_at > at) {
            return false;
        }
        !is_tied_to_node(self.view, task)
    }

    /// Whether the task has run for long enough. Otherwise remembers when that will be so.
    fn is_steady(&mut self, task: &Task) -> bool {
        // A forecast doesn't wait.
        let Some(now) = self.now else { return true };
        let mut movable_at = task.ran_at.after(MIN_UPTIME);
        // The node that arrived last must have stayed for a while too.
        if let Some(arrival) = self.goal.last_arrival() {
            movable_at = movable_at.max(arrival.after(ARRIVAL_DELAY));
        }
        if movable_at <= now {
            return true;
        }
        if self.steady_at.is_none_or(|earliest| movable_at < earliest) {
            self.steady_at = Some(movable_at);
        }
        false
    }

    /// Number of moves in progress.
    pub(crate) const fn moving(&self) -> usize {
        self.moving
    }

    /// When the next task has run for long enough to move.
    pub(crate) const fn steady_at(&self) -> Option<ClusterTime> {
        self.steady_at
    }

    /// The next move; `None` if no move makes the cluster more even.
    pub(crate) fn next_move(&self) -> Option<Move<'v>> {
        let open: Vec<&'v Arc<Node>> =
            self.view.nodes().filter(|node| node.takes_tasks()).collect();
        let found = self.services.values().filter_map(|placed| self.next_of(placed, &open));
        // Spreading a service comes before the totals. Then the largest difference wins, and the task
        // id breaks ties.
        found.max_by_key(|next| {
            let spreads_service = next.evens != Evens::Nodes;
            let [source, target] = next.tasks;
            (spreads_service, source.saturating_sub(target), Reverse(next.task))
        })
    }

    /// The best move of a service to one of the `open` nodes.
    fn next_of(&self, placed: &Placed<'v>, open: &[&'v Arc<Node>]) -> Option<Move<'v>> {
        let spread = Spread::of(self.view, placed);
        // Rank the nodes as the scheduler does: by their branches' tasks, the service's tasks, then all
        // tasks.
        let rank = |node: &&'v Arc<Node>| {
            (spread.loads(node), placed.on(node.id), self.total(node.id), node.id)
        };
        let sources = placed.movable.keys().filter_map(|node| self.view.node(node));
        let mut sources: Vec<&'v Arc<Node>> = sources.collect();
        sources.sort_by_cached_key(|node| Reverse(rank(node)));
        if spread.levels.is_empty() {
            // Without placement preferences, if no task should leave the fullest node, none should
            // leave another.
            sources.truncate(1);
        }
        let mut targets = open.to_vec();
        targets.sort_by_cached_key(rank);
        let requirements = Requirements::of(&placed.template, self.view);
        let fits =
            |node: &Node| first_refusal(&requirements, node, self.node_set.info(node.id)).is_none();
        // The fullest source and the emptiest target come first.
        for from in sources {
            let Some(task) = placed.movable.get(&from.id).and_then(|tasks| tasks.last()) else {
                continue;
            };
            for &to in &targets {
                if !self.goal.allows(placed, from.id, to.id) {
                    continue;
                }
                let Some((evens, tasks)) = self.gain(placed, &spread, [from, to]) else { continue };
                if fits(to) {
                    return Some(Move { task: task.id, from: from.id, to: to.id, evens, tasks });
                }
            }
        }
        None
    }

    /// What a move from `nodes[0]` to `nodes[1]` makes more even, with the two counts before the move;
    /// `None` if it gains nothing. The most important number that changes decides.
    fn gain(
        &self,
        placed: &Placed<'v>,
        spread: &Spread<'v>,
        nodes: [&'v Node; 2],
    ) -> Option<(Evens<'v>, [u64; 2])> {
        if nodes[0].id == nodes[1].id {
            return None;
        }
        let labels = (0..spread.levels.len()).filter_map(|depth| spread.compare(depth, nodes));
        let of_service = (Evens::Service, nodes.map(|node| placed.on(node.id)));
        let total = (Evens::Nodes, nodes.map(|node| self.total(node.id)));
        for (evens, [source, target]) in labels.chain([of_service, total]) {
            // The counts differ by two or more, so the move brings them closer.
            if source > target + 1 {
                return Some((evens, [source, target]));
            }
            // The move would make these counts less even.
            if source <= target {
                return None;
            }
            // The source has just one task more, so the move would only swap these counts.
        }
        None
    }

    fn total(&self, node: NodeId) -> u64 {
        self.totals.get(&node).copied().unwrap_or(0)
    }

    /// Counts the task on its new node. It does not move again.
    pub(crate) fn apply(&mut self, next: &Move<'_>) {
        let Some(task) = self.view.task(&next.task) else { return };
        let Some(placed) = task.service().and_then(|service| self.services.get_mut(&service))
        else {
            return;
        };
        for counts in [&mut placed.counts, &mut self.totals] {
            if let Some(count) = counts.get_mut(&next.from) {
                *count = count.saturating_sub(1);
            }
            *counts.entry(next.to).or_default() += 1;
        }
        if let Some(tasks) = placed.movable.get_mut(&next.from) {
            tasks.retain(|other| other.id != next.task);
            if tasks.is_empty() {
                placed.movable.remove(&next.from);
            }
        }
        self.node_set.remove_task(next.from, used(task));
        self.node_set.info_mut(next.to).add_task(used(task));
    }

    /// Prevents further moves of tasks of the same service.
    pub(crate) fn hold(&mut self, next: &Move<'_>) {
        if let Some(service) = self.view.task(&next.task).and_then(|task| task.service()) {
            self.services.remove(&service);
        }
    }
}

impl Placed<'_> {
    fn on(&self, node: NodeId) -> u64 {
        self.counts.get(&node).copied().unwrap_or(0)
    }
}

/// Number of a service's tasks in each branch of its placement preferences.
struct Spread<'v> {
    levels: Vec<Level<'v>>,
    counts: BTreeMap<Vec<&'v str>, u64>,
}

impl<'v> Spread<'v> {
    /// Adds each node's tasks of the service to all branches that contain the node.
    fn of(view: &'v Snapshot, placed: &Placed<'v>) -> Self {
        let levels = Level::of(&placed.service.spec.task.placement);
        let mut spread = Self { levels, counts: BTreeMap::new() };
        for (node, count) in &placed.counts {
            let path = view.node(node).map(|node| spread.path(node)).unwrap_or_default();
            for depth in 0..path.len() {
                *spread.counts.entry(path[..=depth].to_vec()).or_default() += count;
            }
        }
        spread
    }

    /// The values of the labels on a node.
    fn path(&self, node: &'v Node) -> Vec<&'v str> {
        self.levels.iter().map(|level| level.value(node)).collect()
    }

    fn count(&self, branch: &[&'v str]) -> u64 {
        self.counts.get(branch).copied().unwrap_or(0)
    }

    /// Number of tasks in each branch that contains the node, the largest branch first.
    fn loads(&self, node: &'v Node) -> Vec<u64> {
        let path = self.path(node);
        (0..path.len()).map(|depth| self.count(&path[..=depth])).collect()
    }

    /// Compares the branches of two nodes at one level; `None` if it is the same branch.
    fn compare(&self, depth: usize, nodes: [&'v Node; 2]) -> Option<(Evens<'v>, [u64; 2])> {
        let paths = nodes.map(|node| self.path(node));
        let source = &paths[0][..=depth];
        let target = &paths[1][..=depth];
        let evens = Evens::Label {
            name: self.levels[depth].name(),
            values: [source[depth], target[depth]],
        };
        (source != target).then(|| (evens, [self.count(source), self.count(target)]))
    }
}

/// True if a task with the present spec failed, and its new node may be the reason.
fn failed_after_move(service: &Service, task: &Task) -> bool {
    let has_current_spec = task.spec_version() == service.meta.spec_version;
    let ran = task.run_time(task.status.applied_at);
    has_current_spec && task.is_move && task.ended_by_itself() && ran < MOVE_MONITOR
}

/// Whether the state of a service allows moves. `tasks` are all of its tasks.
fn may_move_tasks(service: &Service, tasks: &[&Task]) -> bool {
    // Only replicas that run all the time can choose their node.
    if !matches!(service.spec.mode, ServiceMode::Replicated { .. }) || service.is_stopped() {
        return false;
    }
    // An update is in progress, or has paused halfway.
    if service.is_updating() || service.is_paused() {
        return false;
    }
    // Another service waits for this one to complete, as for a migration.
    if service.is_awaited {
        return false;
    }
    !tasks.iter().any(|task| failed_after_move(service, task))
}

/// Whether the task has something that would not follow it to another node.
fn is_tied_to_node(view: &Snapshot, task: &Task) -> bool {
    let spec = task.spec();
    // A sidecar and its primary share a node.
    if task.primary.is_some() || is_primary(view, &task.template.service_annotations) {
        return true;
    }
    // A successor gets the address only after this task has ended.
    if spec.has_fixed_address() {
        return true;
    }
    // Its spec mounts a volume or a folder of the host.
    let mounts = spec.container().map_or(&[][..], |container| &container.mounts);
    if mounts.iter().any(|mount| mount.kind != MountKind::Tmpfs) {
        return true;
    }
    // It has data on the node without such a mount, as in a volume that its image declares.
    if !task.volumes.is_empty() || !task.ephemeral_paths().is_empty() {
        return true;
    }
    // A database without a `VOLUME` has its data in the container.
    if task.image_metadata().is_some_and(|image| image.is_database() && image.volumes.is_empty()) {
        return true;
    }
    // Clients reach it at the address of its node.
    let mut ports = task.template.endpoint.ports.iter().chain(&task.status.ports);
    ports.any(|port| port.mode == PublishMode::Host)
        || spec.networks.iter().any(|network| network.target == NetworkTarget::Host)
}
