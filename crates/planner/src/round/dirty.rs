//! Tracks the objects that must be planned again, based on events. So a round only examines these.
//!
//! A missing mark delays a decision until the next full pass. A surplus mark costs some time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_state::{Batch, Event, Snapshot};
use swarm_types::object::node::{NodeDescription, NodeState, NodeStatus};
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::{
    Change, ClusterTime, Group, NetworkId, Node, NodeId, Object, ObjectId, ServiceId, Task, TaskId,
    TaskState, VolumeId,
};

use crate::RequestSeries;
use crate::facts::mounts::Mounter;
use crate::fit::node_info::NodeSet;
use crate::orchestrate::verdicts::VerdictQueue;
use crate::plan::builder::NO_SERVICE;
use crate::plan::scale_up_cursor::ScaleUpCursor;
use crate::round::rebalance_timer::Comparison;
use crate::schedule::{Failures, Goal, SchedulerContext, arrival};

/// Part of the cluster to plan.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// Everything. Used by a new leader, and regularly.
    All,
    /// One service. It may have been removed.
    Service(ServiceId),
    /// All services with tasks on a node, all global services, paused jobs, and every task that
    /// waits for a node.
    Node(NodeId),
}

/// The objects to plan in the next round.
///
/// It belongs to the driver of one leader. The driver starts with [`Scope::All`], adds every batch
/// in order, and marks everything again if it missed a batch.
#[derive(Debug, Default)]
pub struct Dirty {
    all: bool,
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    tasks: BTreeSet<TaskId>,
    // The part of `Work::loose` that did not fit into the last plan.
    loose: BTreeSet<TaskId>,
    // Slots of global services.
    slots: BTreeSet<(ServiceId, NodeId)>,
    // Services whose first tasks need several plans, if there is no other reason to plan them.
    fills: BTreeMap<ServiceId, ScaleUpCursor>,
    // Removed services that may still have tasks. These tasks are planned one by one.
    gone: BTreeSet<ServiceId>,
    // All global services. Computed at the first use, and then updated from events.
    globals: Option<BTreeSet<ServiceId>>,
    // Some node may have free resources now, so all waiting tasks are tried again.
    capacity_changed: bool,
    networks: BTreeSet<NetworkId>,
    // Nodes that may need an address on the ingress network.
    unaddressed: BTreeSet<NodeId>,
    // Objects without an address or port. They are planned again when an object releases one.
    short: BTreeSet<ObjectId>,
    // Services whose first tasks wait for another service. The key is the name of that service in
    // lower case.
    awaited: BTreeMap<String, BTreeSet<ServiceId>>,
    wakes: BTreeMap<ServiceId, ClusterTime>,
    // Volumes whose operation may go on or start.
    volumes: BTreeSet<VolumeId>,
    all_volumes: bool,
    // A spec has changed, so volumes with history may need a restore point.
    has_new_spec: bool,
    // Names of services whose volumes may refuse the image of a waiting task now.
    guarded: BTreeSet<String>,
    volume_wakes: BTreeMap<VolumeId, ClusterTime>,
    // A deployment may go on or end.
    deployments: bool,
    // When to plan the deployments without an event; `None` if none is active.
    deployment_wake: Option<ClusterTime>,
    // Stacks with a new deployment, which may release their cancelled jobs.
    stacks: BTreeSet<String>,
    // A node has joined or returned, which may switch the comparisons on.
    has_arrival: bool,
    pub(crate) comparison: Comparison,
    pub(crate) verdicts: VerdictQueue,
    node_set: Option<NodeSet>,
    failures: Failures,
    pub(crate) clock_ahead: Duration,
    pub(crate) requests: Arc<RequestSeries>,
}

/// The work of one round.
#[derive(Default)]
pub(crate) struct Work {
    /// Services to plan.
    pub(crate) services: BTreeSet<ServiceId>,
    /// Tasks without a service, or with a removed one.
    pub(crate) loose: BTreeSet<TaskId>,
    /// Waiting tasks that did not fit into the plan. They stand for their services.
    pub(crate) postponed: BTreeSet<TaskId>,
    /// Nodes whose resources may have shrunk.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Slots of global services to plan. Services in `services` are left out.
    pub(crate) slots: BTreeSet<(ServiceId, NodeId)>,
    /// Services whose creation of first tasks continues.
    pub(crate) fills: BTreeMap<ServiceId, ScaleUpCursor>,
    /// Whether to try all waiting tasks, and not only those of the services.
    pub(crate) capacity_changed: bool,
    /// Networks that may need an allocation.
    pub(crate) networks: BTreeSet<NetworkId>,
    /// Additional nodes that may need an address on the ingress network.
    pub(crate) unaddressed: BTreeSet<NodeId>,
    /// Services and tasks without an address or port.
    pub(crate) short: BTreeSet<ObjectId>,
    /// Services that wait for another service, by the name of that service in lower case.
    pub(crate) awaited: BTreeMap<String, BTreeSet<ServiceId>>,
    /// Whether to compare the numbers of tasks on the nodes.
    pub(crate) balance: bool,
    /// Volumes whose operation may go on or start.
    pub(crate) volumes: BTreeSet<VolumeId>,
    /// Whether to drive the active deployments.
    pub(crate) deployments: bool,
    /// Number of marked tasks that were read to find this work.
    pub(crate) examined: usize,
}

impl Dirty {
    /// Marks a part of the cluster.
    pub fn mark(&mut self, scope: Scope) {
        match scope {
            Scope::All => {
                self.all = true;
                self.node_set = None;
            }
            Scope::Service(service) => {
                self.services.insert(service);
            }
            Scope::Node(node) => {
                self.nodes.insert(node);
                self.capacity_changed = true;
                self.all_volumes = true;
            }
        }
    }

    /// Sets how far the time of the next round is ahead of the wall clock, which schedules follow.
    pub fn set_clock_ahead(&mut self, ahead: Duration) {
        // Wake-up times of schedules depend on the difference. Between two full passes it shrinks by 6 s.
        self.all |= self.clock_ahead.abs_diff(ahead) > Duration::from_secs(10);
        self.clock_ahead = ahead;
    }

    /// Sets the counts of requests for the next round, which releases them.
    pub fn set_requests(&mut self, requests: Arc<RequestSeries>) {
        self.requests = requests;
    }

    /// Marks the objects that the events of one log entry affect. Batches must come in order. After
    /// a missing one, call [`Self::mark`] with [`Scope::All`].
    pub fn note(&mut self, batch: &Batch) {
        if let Some(node_set) = &mut self.node_set {
            node_set.note(batch);
        }
        if !batch.events.is_empty() {
            self.comparison.request();
            self.deployments |= self.deployment_wake.is_some();
        }
        for event in &batch.events {
            self.follow_globals(event);
            self.follow_short(event);
            self.follow_awaited(event);
            self.has_new_spec |= writes_spec(event);
            match event {
                Event::Removed(Object::Service(service)) => {
                    self.gone.insert(service.id);
                    self.services.insert(service.id);
                }
                Event::Created(Object::Deployment(it)) => {
                    self.deployments = true;
                    self.stacks.insert(it.stack().to_owned());
                }
                Event::Created(object) | Event::Removed(object) => self.appeared(object),
                Event::Updated { old: Object::Task(old), new: Object::Task(new) } => {
                    self.task_changed(old, new);
                }
                Event::Updated { old: Object::Node(old), new: Object::Node(new) } => {
                    self.node_changed(old, new);
                }
                Event::Updated { old: Object::Cluster(old), new: Object::Cluster(new) } => {
                    self.all |= old.spec.task_history_limit != new.spec.task_history_limit;
                    self.all |= old.spec.rebalance != new.spec.rebalance;
                    self.all |= old.spec.no_rebalance_on_return != new.spec.no_rebalance_on_return;
                    self.all |= old.spec.encrypt_networks != new.spec.encrypt_networks;
                    self.all |= old.spec.https != new.spec.https;
                    self.all |= old.repository.state != new.repository.state;
                }
                Event::Updated { old: Object::Volume(old), new: object @ Object::Volume(new) } => {
                    let changed = new.images.iter().filter(|it| !old.images.contains(it));
                    self.guarded.extend(changed.map(|it| it.service.clone()));
                    self.appeared(object);
                }
                Event::Updated { old: Object::Deployment(old), new: Object::Deployment(new) } => {
                    let mut services = old.status.services.iter().zip(&new.status.services);
                    self.all_volumes |=
                        services.any(|(old, new)| old.completed_at != new.completed_at);
                }
                Event::Updated { new, .. } => self.appeared(new),
            }
        }
    }

    /// When something is released, or a network gets its subnet, the objects that waited for that
    /// are planned again.
    fn follow_short(&mut self, event: &Event) {
        if self.short.is_empty() {
            return;
        }
        let released = match event {
            Event::Removed(_)
            | Event::Updated { new: Object::Service(_) | Object::Network(_), .. } => true,
            Event::Updated { old: Object::Task(old), new: Object::Task(new) } => {
                new.status.state.is_terminal() && !old.status.state.is_terminal()
            }
            _ => false,
        };
        if released {
            std::mem::take(&mut self.short).into_iter().for_each(|object| self.look_at(object));
        }
    }

    /// When a service that others wait for changes, or one of its tasks makes progress, the waiting
    /// services are planned again. Scaling it down can also complete it.
    fn follow_awaited(&mut self, event: &Event) {
        if self.awaited.is_empty() {
            return;
        }
        let name: &str = match event {
            // A task on a lost node no longer keeps a successor from its storage.
            Event::Updated { old: Object::Node(old), new: Object::Node(new) }
                if old.status.state != new.status.state =>
            {
                self.services.extend(std::mem::take(&mut self.awaited).into_values().flatten());
                return;
            }
            Event::Updated { new: Object::Volume(_), .. } | Event::Removed(Object::Volume(_)) => {
                NO_SERVICE
            }
            Event::Created(Object::Service(service))
            | Event::Removed(Object::Service(service))
            | Event::Updated { new: Object::Service(service), .. } => {
                &service.spec.annotations.name
            }
            Event::Updated { old: Object::Task(old), new: Object::Task(new) }
                if (old.desired, old.status.progress(), &old.verdict)
                    != (new.desired, new.status.progress(), &new.verdict) =>
            {
                &new.template.service_annotations.name
            }
            _ => return,
        };
        if let Some(mut waiting) = self.awaited.remove(&name.to_ascii_lowercase()) {
            self.services.append(&mut waiting);
        }
    }

    fn follow_globals(&mut self, event: &Event) {
        let Some(globals) = &mut self.globals else { return };
        match event {
            Event::Created(Object::Service(new))
            | Event::Updated { new: Object::Service(new), .. }
                if new.spec.mode.is_global() =>
            {
                globals.insert(new.id);
            }
            Event::Removed(Object::Service(old)) => {
                globals.remove(&old.id);
            }
            _ => {}
        }
    }

    /// Marks the objects of a rejected group, to plan them again. Use it if the next plan can
    /// differ. The caller limits how often that happens.
    pub fn retry(&mut self, group: &Group) {
        objects_of(group).for_each(|object| self.look_at(object));
    }

    /// Remembers the objects of a group that was rejected because a port or address is in use. They
    /// are planned again when an object releases one. Until then the same rejection would follow.
    pub fn retry_when_released(&mut self, group: &Group) {
        self.short.extend(objects_of(group));
    }

    fn look_at(&mut self, object: ObjectId) {
        match object {
            ObjectId::Service(service) => _ = self.services.insert(service),
            ObjectId::Task(task) => _ = self.tasks.insert(task),
            ObjectId::Network(network) => _ = self.networks.insert(network),
            ObjectId::Node(node) => _ = self.unaddressed.insert(node),
            ObjectId::Volume(volume) => _ = self.volumes.insert(volume),
            ObjectId::Deployment(_) => self.deployments = true,
            _ => {}
        }
    }

    /// True if there is work for a round: marked objects, or a delay that has ended.
    #[must_use]
    pub fn is_due(&self, now: ClusterTime) -> bool {
        self.all
            || self.capacity_changed
            || !self.services.is_empty()
            || !self.nodes.is_empty()
            || !self.tasks.is_empty()
            || !self.loose.is_empty()
            || !self.slots.is_empty()
            || !self.fills.is_empty()
            || !self.networks.is_empty()
            || !self.unaddressed.is_empty()
            || self.wakes.values().any(|at| *at <= now)
            || self.all_volumes
            || self.has_arrival
            || self.deployments
            || self.deployment_wake.is_some_and(|at| at <= now)
            || !self.volumes.is_empty()
            || self.volume_wakes.values().any(|at| *at <= now)
            || self.verdicts.due_at().is_some_and(|at| at <= now)
            || self.comparison.due_at().is_some_and(|at| at <= now)
    }

    fn appeared(&mut self, object: &Object) {
        match object {
            Object::Service(service) => {
                self.services.insert(service.id);
                // The requirements of a service also count for those that share its volumes.
                let has_volumes = Mounter::of_service(service).volume_mounts().next().is_some();
                self.capacity_changed |= has_volumes;
                self.all_volumes |= has_volumes;
            }
            Object::Volume(volume) => {
                self.volumes.insert(volume.id);
                self.capacity_changed = true;
            }
            Object::Task(task) => {
                self.task(task);
                self.capacity_changed |= task.may_run();
            }
            Object::Node(node) => self.mark(Scope::Node(node.id)),
            Object::Cluster(_) => self.all = true,
            Object::Network(network) => _ = self.networks.insert(network.id),
            _ => {}
        }
    }

    fn task(&mut self, task: &Task) {
        self.failures.note(task);
        self.volumes_of(task);
        let left = task.service().filter(|service| !self.gone.contains(service));
        match (left, task.node) {
            (Some(service), Some(node)) if task.template.global => {
                self.slots.insert((service, node));
            }
            (Some(service), _) if self.is_fill(service, task) => {}
            (Some(service), _) => _ = self.services.insert(service),
            (None, _) => _ = self.tasks.insert(task.id),
        }
    }

    fn volumes_of(&mut self, task: &Task) {
        self.volumes.extend(task.volumes.iter().filter_map(|it| Some(it.copy.as_ref()?.volume)));
    }

    /// True if the task is unchanged since a plan created it to fill a slot. Then its service need
    /// not be planned before all slots are filled.
    fn is_fill(&self, service: ServiceId, task: &Task) -> bool {
        let fill = self.fills.get(&service).filter(|fill| fill.has_made(task.slot));
        let fresh = task.desired == TaskState::Running && task.replaces.is_none();
        fill.is_some() && fresh && task.status.state <= TaskState::Assigned
    }

    /// Marks a task only after a change that affects decisions, which excludes most reports. READY,
    /// RUNNING and the verdict matter for a task that replaces an old one: the old task may then stop, and an
    /// update may continue.
    fn task_changed(&mut self, old: &Task, new: &Task) {
        let step = |task: &Task| {
            let state = task.status.state;
            let takes_over = |step: TaskState| state >= step && task.replaces.is_some();
            let is_ready = task.desired == TaskState::Ready && takes_over(TaskState::Ready);
            let runs = takes_over(TaskState::Running);
            (task.desired, is_ready, runs, state.is_terminal(), state.min(TaskState::Assigned))
        };
        let is_judged = new.replaces.is_some() && old.verdict != new.verdict;
        if step(old) != step(new) || old.fails_probe() != new.fails_probe() || is_judged {
            self.task(new);
        }
        if new.is_under_review() && old.status.progress() != new.status.progress() {
            self.verdicts.push(new.status.applied_at, new.id);
        }
        // The retry of a failed backup depends on these.
        if (old.status.state, old.status.applied_at) != (new.status.state, new.status.applied_at) {
            self.volumes_of(new);
        }
        self.capacity_changed |= old.may_run() && !new.may_run();
        // The advice in the status of a waiting member depends on the health of the other members.
        let has_data = |it: &Task| !it.volumes.is_empty() && it.wanted() && it.status.is_healthy();
        self.capacity_changed |= has_data(old) != has_data(new);
    }

    fn node_changed(&mut self, old: &Node, new: &Node) {
        self.has_arrival |= arrival(old) != arrival(new);
        if fitness(old) != fitness(new) {
            self.mark(Scope::Node(new.id));
        }
        let [old_fault, new_fault] =
            [old, new].map(|node| node.pool.as_ref().map(|it| (&it.fault, &it.unavailable)));
        if old.unreported_since != new.unreported_since || old_fault != new_fault {
            self.capacity_changed = true;
            self.all_volumes = true;
        }
        if old.volumes != new.volumes {
            self.capacity_changed = true;
            for (node, other) in [(old, new), (new, old)] {
                let changed = node.volumes.iter().filter(|it| other.volume(&it.name) != Some(it));
                self.volumes.extend(changed.filter_map(|it| Some(it.mark?.volume)));
            }
        }
    }

    /// Removes the marked objects and the services whose delay has ended, and returns them.
    pub(crate) fn take(&mut self, view: &Snapshot, now: ClusterTime) -> Work {
        let mut work = Work {
            services: std::mem::take(&mut self.services),
            loose: std::mem::take(&mut self.loose),
            postponed: BTreeSet::new(),
            nodes: std::mem::take(&mut self.nodes),
            slots: std::mem::take(&mut self.slots),
            fills: std::mem::take(&mut self.fills),
            capacity_changed: std::mem::take(&mut self.capacity_changed) || self.all,
            networks: std::mem::take(&mut self.networks),
            unaddressed: std::mem::take(&mut self.unaddressed),
            short: BTreeSet::new(),
            awaited: BTreeMap::new(),
            balance: false,
            examined: self.tasks.len(),
            volumes: std::mem::take(&mut self.volumes),
            deployments: std::mem::take(&mut self.deployments)
                || self.all
                || self.deployment_wake.is_some_and(|at| at <= now),
        };
        let guarded = std::mem::take(&mut self.guarded);
        work.services
            .extend(guarded.iter().filter_map(|name| Some(view.service_by_name(name)?.id)));
        let stacks = std::mem::take(&mut self.stacks);
        if !stacks.is_empty() {
            let own = view.services().filter(|it| stacks.contains(it.spec.annotations.stack()));
            work.services.extend(own.map(|service| service.id));
        }
        if std::mem::take(&mut self.all_volumes) || self.all {
            work.volumes.extend(view.volumes().map(|volume| volume.id));
        }
        if std::mem::take(&mut self.has_new_spec) {
            work.volumes.extend(view.volumes().filter(|it| it.history().is_some()).map(|it| it.id));
        }
        self.volume_wakes.retain(|volume, at| {
            work.volumes.extend((*at <= now).then_some(*volume));
            !work.volumes.contains(volume)
        });
        if std::mem::take(&mut self.has_arrival) || self.all {
            self.comparison.set(Goal::of(view, now).is_some(), now);
        }
        work.balance = self.comparison.begin(now);
        let due = self.wakes.iter().filter(|(_, at)| **at <= now).map(|(service, _)| *service);
        work.services.extend(due);
        if !work.nodes.is_empty() && !self.all {
            let globals = self.globals.get_or_insert_with(|| globals(view));
            for node in work.nodes.clone() {
                work.slots.extend(globals.iter().map(|service| (*service, node)));
                view.tasks_on_node(&node).for_each(|task| work.add(view, task));
            }
            // A job whose update found no node has no waiting task that the scheduler would retry.
            let paused = view.services().filter(|it| it.spec.mode.is_job() && it.is_paused());
            work.services.extend(paused.map(|job| job.id));
        }
        for task in std::mem::take(&mut self.tasks) {
            view.task(&task).into_iter().for_each(|task| work.add(view, task));
        }
        // The subnet of a removed network may serve a network without one.
        if work.networks.iter().any(|network| view.network(network).is_none()) {
            let without = view.networks().filter(|network| network.vnis.is_empty());
            work.networks.extend(without.map(|network| network.id));
        }
        // Once the ingress network has its subnet, all nodes need an address on it.
        let ingress = view.ingress().filter(|network| work.networks.contains(&network.id));
        if ingress.is_some_and(|network| !network.vnis.is_empty()) {
            work.unaddressed.extend(view.nodes().map(|node| node.id));
        }
        if std::mem::take(&mut self.all) {
            work.networks.extend(view.networks().map(|network| network.id));
            work.nodes.extend(view.nodes().map(|node| node.id));
            work.services.extend(view.services().map(|service| service.id));
            view.tasks_oldest_first().for_each(|task| work.add(view, task));
            let loose = work.loose.iter().filter_map(|task| view.task(task)?.service());
            self.gone = loose.collect();
        }
        work.services.iter().for_each(|service| {
            self.wakes.remove(service);
        });
        let Work { services, slots, .. } = &mut work;
        slots.retain(|(service, _)| !services.contains(service));
        work
    }

    /// Stores the objects that did not fit into a plan, and the times at which services must be
    /// planned again.
    pub(crate) fn keep(&mut self, rest: Work, wakes: BTreeMap<ServiceId, ClusterTime>) {
        self.services.extend(rest.services);
        self.loose = rest.loose;
        self.tasks.extend(rest.postponed);
        self.nodes.extend(rest.nodes);
        self.slots.extend(rest.slots);
        self.fills.extend(rest.fills);
        self.capacity_changed |= rest.capacity_changed;
        self.networks.extend(rest.networks);
        self.unaddressed.extend(rest.unaddressed);
        self.short.extend(rest.short);
        for (name, mut waiting) in rest.awaited {
            self.awaited.entry(name).or_default().append(&mut waiting);
        }
        for (service, at) in wakes {
            let wake = self.wakes.entry(service).or_insert(at);
            *wake = at.min(*wake);
        }
    }

    /// Stores the times at which volumes must be planned again.
    pub(crate) fn wake_volumes(&mut self, wakes: Vec<(VolumeId, ClusterTime)>) {
        self.volume_wakes.extend(wakes);
    }

    /// Stores the time at which the deployments must be planned again; `None` if none is active.
    pub(crate) fn wake_deployments(&mut self, at: Option<ClusterTime>) {
        self.deployment_wake = at;
    }

    /// The earliest time at which something must be planned again.
    pub(crate) fn wake_at(&self) -> Option<ClusterTime> {
        let wakes = self.wakes.values().chain(self.volume_wakes.values());
        let timers = [self.comparison.due_at(), self.verdicts.due_at(), self.deployment_wake];
        wakes.copied().chain(timers.into_iter().flatten()).min()
    }

    /// The node set for the snapshot, and the number of tasks that were counted to build it.
    pub(crate) fn scheduler_context(&mut self, view: &Snapshot) -> (SchedulerContext<'_>, usize) {
        let mut counted = 0;
        if self.node_set.as_ref().is_none_or(|node_set| node_set.applied() != view.applied()) {
            self.node_set = None;
            self.failures.retain(|service| view.service(service).is_some());
            for task in view.tasks_oldest_first() {
                self.failures.note(task);
                counted += 1;
            }
        }
        let node_set = self.node_set.get_or_insert_with(|| NodeSet::of(view));
        (SchedulerContext { node_set, failures: &self.failures }, counted)
    }
}

fn writes_spec(event: &Event) -> bool {
    match event {
        Event::Created(Object::Service(_) | Object::Deployment(_)) => true,
        Event::Updated { old: Object::Service(old), new: Object::Service(new) } => {
            old.meta.spec_version != new.meta.spec_version
        }
        _ => false,
    }
}

/// The objects that a group changes or depends on.
fn objects_of(group: &Group) -> impl Iterator<Item = ObjectId> {
    let judged = group.changes.iter().flat_map(|change| match change {
        Change::JudgeTasks(tasks) => tasks.as_slice(),
        _ => &[],
    });
    let tasks =
        group.changes.iter().filter_map(Change::task).chain(judged.copied()).map(ObjectId::Task);
    tasks.chain(group.expect.iter().map(|expect| expect.object))
}

/// Properties of a node that decide which tasks it can run.
fn fitness(node: &Node) -> (NodeState, &str, [bool; 2], NodeRole, &NodeSpec, &NodeDescription) {
    let NodeStatus {
        state,
        addr,
        hostname_taken,
        host_stops,
        fault: _,
        stopped_at: _,
        down_at: _,
        returned_at: _,
        activated_at: _,
    } = &node.status;
    (*state, addr, [*hostname_taken, *host_stops], node.role, &node.spec, &node.description)
}

fn globals(view: &Snapshot) -> BTreeSet<ServiceId> {
    view.services()
        .filter(|service| service.spec.mode.is_global())
        .map(|service| service.id)
        .collect()
}

impl Work {
    fn add(&mut self, view: &Snapshot, task: &Task) {
        let service = task.service().filter(|service| view.service(service).is_some());
        match (service, task.node) {
            (Some(service), Some(node)) if task.template.global => {
                self.slots.insert((service, node));
            }
            (Some(service), _) => _ = self.services.insert(service),
            (None, _) => _ = self.loose.insert(task.id),
        }
    }
}
