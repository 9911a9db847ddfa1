//! Tracks the objects that must be planned again, based on events. So a round only examines these.
//!
//! A missing mark delays a decision until the next full pass. A surplus mark costs some time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_state::{Batch, Event, Snapshot};
use swarm_types::object::node::{NodeDescription, NodeState, NodeStatus};
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::{
    Change, ClockOffset, ClusterTime, Group, NetworkId, Node, NodeId, Object, ObjectId, ServiceId,
    Task, TaskId, TaskState, VolumeId,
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
    // A deployment or a rehearsal may go on or end.
    deployments: bool,
    // When to plan the deployments and rehearsals without an event; `None` if none is active.
    deployment_wake: Option<ClusterTime>,
    // Stacks with a new deployment, which may release their cancelled jobs.
    stacks: BTreeSet<String>,
    // A node has joined or returned, which may switch the comparisons on.
    has_arrival: bool,
    pub(crate) comparison: Comparison,
    pub(crate) verdicts: VerdictQueue,
    node_set: Option<NodeSet>,
    failures: Failures,
    pub(crate) clock_ahead: ClockOffset,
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
    pub fn set_clock_ahead(&mut self, ahead: ClockOffset) {
        // Wake-up times of schedules depend on this difference, so a jump needs a full pass.
        self.all |= ahead.differs_from(self.clock_ahead);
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
        // Any change may upset the balance of the nodes.
        if !batch.events.is_empty() {
            self.comparison.request();
        }
        // Any entry may let an active deployment or rehearsal continue. The write of a rehearsal has no event.
        self.deployments |= self.deployment_wake.is_some();
        for event in &batch.events {
            self.update_globals(event);
            self.wake_on_release(event);
            self.wake_on_progress(event);
            self.has_new_spec |= writes_spec(event);
            self.mark_affected(event);
        }
    }

    /// Marks the object of an event, and those that depend on it.
    fn mark_affected(&mut self, event: &Event) {
        match event {
            Event::Removed(Object::Service(service)) => {
                self.gone.insert(service.id);
                self.services.insert(service.id);
            }
            Event::Created(Object::Deployment(deployment)) => {
                self.deployments = true;
                self.stacks.insert(deployment.stack().to_owned());
            }
            Event::Created(object) | Event::Removed(object) => self.mark_object(object),
            Event::Updated { old: Object::Task(old), new: Object::Task(new) } => {
                self.task_changed(old, new);
            }
            Event::Updated { old: Object::Node(old), new: Object::Node(new) } => {
                self.node_changed(old, new);
            }
            Event::Updated { old: Object::Cluster(old), new: Object::Cluster(new) } => {
                // These settings affect objects throughout the cluster.
                self.all |= old.spec.task_history_limit != new.spec.task_history_limit;
                self.all |= old.spec.rebalance != new.spec.rebalance;
                self.all |= old.spec.no_rebalance_on_return != new.spec.no_rebalance_on_return;
                self.all |= old.spec.encrypt_networks != new.spec.encrypt_networks;
                self.all |= old.spec.https != new.spec.https;
                self.all |= old.repository.state != new.repository.state;
                self.all |= old.level != new.level;
                self.all |= old.stacks_without_defaults != new.stacks_without_defaults;
            }
            Event::Updated { old: Object::Volume(old), new: object @ Object::Volume(new) } => {
                // The volume's record of a service's image decides whether its waiting tasks may start.
                let changed = new.images.iter().filter(|image| !old.images.contains(image));
                self.guarded.extend(changed.map(|image| image.service.clone()));
                self.mark_object(object);
            }
            Event::Updated { old: Object::Deployment(old), new: Object::Deployment(new) } => {
                // A job of the deployment has completed, so the stack's volumes may be due for a standby
                // copy.
                let mut services = old.status.services.iter().zip(&new.status.services);
                self.all_volumes |= services.any(|(old, new)| old.completed_at != new.completed_at);
            }
            Event::Updated { new, .. } => self.mark_object(new),
        }
    }

    /// When something is released, or a network gets its subnet, the objects that waited for that
    /// are planned again.
    fn wake_on_release(&mut self, event: &Event) {
        if self.short.is_empty() {
            return;
        }
        // A removed object, a changed service or an ended task may free an address or a port.
        let released = match event {
            Event::Removed(_)
            | Event::Updated { new: Object::Service(_) | Object::Network(_), .. } => true,
            Event::Updated { old: Object::Task(old), new: Object::Task(new) } => {
                new.status.state.is_terminal() && !old.status.state.is_terminal()
            }
            _ => false,
        };
        if released {
            for object in std::mem::take(&mut self.short) {
                self.mark_id(object);
            }
        }
    }

    /// When a service that others wait for changes, or one of its tasks makes progress, the waiting
    /// services are planned again. Scaling it down can also complete it.
    fn wake_on_progress(&mut self, event: &Event) {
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
            // Services that wait for a volume are stored under a placeholder name.
            Event::Updated { new: Object::Volume(_), .. } | Event::Removed(Object::Volume(_)) => {
                NO_SERVICE
            }
            Event::Created(Object::Service(service))
            | Event::Removed(Object::Service(service))
            | Event::Updated { new: Object::Service(service), .. } => {
                &service.spec.annotations.name
            }
            Event::Updated { old: Object::Task(old), new: Object::Task(new) }
                if has_progressed(old, new) =>
            {
                &new.template.service_annotations.name
            }
            _ => return,
        };
        if let Some(mut waiting) = self.awaited.remove(&name.to_ascii_lowercase()) {
            self.services.append(&mut waiting);
        }
    }

    /// Keeps the cached set of global services up to date.
    fn update_globals(&mut self, event: &Event) {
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
        objects_of(group).for_each(|object| self.mark_id(object));
    }

    /// Remembers the objects of a group that was rejected because a port or address is in use. They
    /// are planned again when an object releases one. Until then the same rejection would follow.
    pub fn retry_when_released(&mut self, group: &Group) {
        self.short.extend(objects_of(group));
    }

    /// Marks only the object itself, for another attempt.
    fn mark_id(&mut self, object: ObjectId) {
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
        self.has_marks() || self.wake_at().is_some_and(|at| at <= now)
    }

    /// Whether something waits for a round, and not for a time.
    fn has_marks(&self) -> bool {
        let marks = [
            self.all,
            self.all_volumes,
            self.capacity_changed,
            self.has_arrival,
            self.deployments,
            !self.services.is_empty(),
            !self.nodes.is_empty(),
            !self.tasks.is_empty(),
            !self.loose.is_empty(),
            !self.slots.is_empty(),
            !self.fills.is_empty(),
            !self.networks.is_empty(),
            !self.unaddressed.is_empty(),
            !self.volumes.is_empty(),
        ];
        marks.contains(&true)
    }

    /// Marks an object that was created, changed or removed, and the waiting work that it may unblock.
    fn mark_object(&mut self, object: &Object) {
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
                self.mark_task(task);
                // A task that may run holds resources on its node.
                self.capacity_changed |= task.may_run();
            }
            Object::Node(node) => self.mark(Scope::Node(node.id)),
            Object::Cluster(_) => self.all = true,
            Object::Network(network) => _ = self.networks.insert(network.id),
            _ => {}
        }
    }

    /// Marks the task's volumes and the unit in which it is planned: itself, its slot of a global service, or
    /// its service. Also records a failure for the scheduler.
    fn mark_task(&mut self, task: &Task) {
        self.failures.note(task);
        self.mark_volumes_of(task);
        let Some(service) = task.service().filter(|service| !self.gone.contains(service)) else {
            // The task has no service, or has outlived it.
            self.tasks.insert(task.id);
            return;
        };
        if task.template.global
            && let Some(node) = task.node
        {
            self.slots.insert((service, node));
        } else if !self.is_fill(service, task) {
            // The tasks that a large scale-up has just created are exempt: it continues from its cursor.
            self.services.insert(service);
        }
    }

    /// Marks the volumes of which the task has a copy.
    fn mark_volumes_of(&mut self, task: &Task) {
        self.volumes.extend(task.volumes.iter().filter_map(|it| Some(it.copy.as_ref()?.volume)));
    }

    /// True if the task is unchanged since a plan created it to fill a slot. Then its service need
    /// not be planned before all slots are filled.
    fn is_fill(&self, service: ServiceId, task: &Task) -> bool {
        let Some(fill) = self.fills.get(&service) else { return false };
        let is_first = task.desired == TaskState::Running && task.replaces.is_none();
        fill.has_made(task.slot) && is_first && task.status.state <= TaskState::Assigned
    }

    /// Marks what a change of a task affects. Most reports affect no decision, and don't mark the task.
    fn task_changed(&mut self, old: &Task, new: &Task) {
        if affects_decisions(old, new) {
            self.mark_task(new);
        }
        // The report may decide the verdict on the task.
        if new.is_under_review() && old.status.progress() != new.status.progress() {
            self.verdicts.push(new.status.applied_at, new.id);
        }
        // Whether a failed backup of the task's volumes is retried depends on its state and its last report.
        if old.status.state != new.status.state || old.status.applied_at != new.status.applied_at {
            self.mark_volumes_of(new);
        }
        // The task has released its resources and ports.
        if old.may_run() && !new.may_run() {
            self.capacity_changed = true;
        }
        // The advice in the status of a waiting member depends on the health of the other members.
        if serves_data(old) != serves_data(new) {
            self.capacity_changed = true;
        }
    }

    /// Marks what a change of a node affects: its tasks, the tasks that wait for a node, and volumes.
    fn node_changed(&mut self, old: &Node, new: &Node) {
        self.has_arrival |= arrival(old) != arrival(new);
        if fitness(old) != fitness(new) || old.description.level != new.description.level {
            self.mark(Scope::Node(new.id));
        }
        // The node has reported its volumes after a restore, or its pool has failed or recovered.
        let old_fault = old.pool.as_ref().map(|pool| (&pool.fault, &pool.unavailable));
        let new_fault = new.pool.as_ref().map(|pool| (&pool.fault, &pool.unavailable));
        if old.unreported_since != new.unreported_since || old_fault != new_fault {
            self.capacity_changed = true;
            self.all_volumes = true;
        }
        if old.volumes != new.volumes {
            self.capacity_changed = true;
            // Mark each volume whose copy on this node has appeared, gone or changed. Only a copy with a mark
            // names its volume.
            let gone = old.volumes.iter().filter(|copy| new.volume(&copy.name) != Some(copy));
            let added = new.volumes.iter().filter(|copy| old.volume(&copy.name) != Some(copy));
            self.volumes.extend(gone.chain(added).filter_map(|copy| Some(copy.mark?.volume)));
        }
    }

    /// Clears the marks and returns them as the work of one round, together with the objects that depend on
    /// them and those whose delay has ended.
    pub(crate) fn take(&mut self, view: &Snapshot, now: ClusterTime) -> Work {
        let is_deployment_due = self.deployment_wake.is_some_and(|at| at <= now);
        let mut work = Work {
            services: std::mem::take(&mut self.services),
            loose: std::mem::take(&mut self.loose),
            nodes: std::mem::take(&mut self.nodes),
            slots: std::mem::take(&mut self.slots),
            fills: std::mem::take(&mut self.fills),
            capacity_changed: std::mem::take(&mut self.capacity_changed) || self.all,
            networks: std::mem::take(&mut self.networks),
            unaddressed: std::mem::take(&mut self.unaddressed),
            examined: self.tasks.len(),
            volumes: std::mem::take(&mut self.volumes),
            deployments: std::mem::take(&mut self.deployments) || self.all || is_deployment_due,
            ..Work::default()
        };
        self.take_services(view, now, &mut work);
        self.take_volumes(view, now, &mut work);
        // A node that has arrived, or a changed setting, may switch rebalancing on or off.
        if std::mem::take(&mut self.has_arrival) || self.all {
            self.comparison.set(Goal::of(view, now).is_some(), now);
        }
        work.balance = self.comparison.begin(now);
        // A changed node affects its tasks and all global services. A full pass adds those anyway.
        if !work.nodes.is_empty() && !self.all {
            let globals = self.globals.get_or_insert_with(|| globals(view));
            work.add_dependents_of_nodes(view, globals);
        }
        for id in std::mem::take(&mut self.tasks) {
            if let Some(task) = view.task(&id) {
                work.add(view, task);
            }
        }
        work.add_dependents_of_networks(view);
        if std::mem::take(&mut self.all) {
            work.add_everything(view);
            // Forget the removed services that have no tasks left. After a full pass, `loose` has all their
            // tasks.
            self.gone = work.loose.iter().filter_map(|task| view.task(task)?.service()).collect();
        }
        // Planning a service covers its slots, and sets its next wake-up.
        for service in &work.services {
            self.wakes.remove(service);
        }
        work.slots.retain(|(service, _)| !work.services.contains(service));
        work
    }

    /// Adds the services that are marked by name or by stack, and those whose delay has ended.
    fn take_services(&mut self, view: &Snapshot, now: ClusterTime, work: &mut Work) {
        for name in std::mem::take(&mut self.guarded) {
            if let Some(service) = view.service_by_name(&name) {
                work.services.insert(service.id);
            }
        }
        let stacks = std::mem::take(&mut self.stacks);
        // Most rounds have no new deployment, and need not read all services.
        if !stacks.is_empty() {
            for service in view.services() {
                if stacks.contains(service.spec.annotations.stack()) {
                    work.services.insert(service.id);
                }
            }
        }
        for (service, at) in &self.wakes {
            if *at <= now {
                work.services.insert(*service);
            }
        }
    }

    /// Adds the volumes that are marked together, and those whose delay has ended.
    fn take_volumes(&mut self, view: &Snapshot, now: ClusterTime, work: &mut Work) {
        if std::mem::take(&mut self.all_volumes) || self.all {
            work.volumes.extend(view.volumes().map(|volume| volume.id));
        }
        // A new spec may need a restore point first.
        if std::mem::take(&mut self.has_new_spec) {
            let with_history = view.volumes().filter(|volume| volume.history().is_some());
            work.volumes.extend(with_history.map(|volume| volume.id));
        }
        let due = self.volume_wakes.iter().filter(|(_, at)| **at <= now);
        work.volumes.extend(due.map(|(volume, _)| *volume));
        // Planning a volume sets its next wake-up.
        self.volume_wakes.retain(|volume, _| !work.volumes.contains(volume));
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

    /// The nodes and recent failures for the scheduler, and the number of tasks that were read to rebuild
    /// them: 0 if the cached ones match the snapshot.
    pub(crate) fn scheduler_context(&mut self, view: &Snapshot) -> (SchedulerContext<'_>, usize) {
        let mut counted = 0;
        let is_current =
            self.node_set.as_ref().is_some_and(|node_set| node_set.applied() == view.applied());
        // After a mark of `Scope::All` or a missed batch, both caches are updated from the snapshot.
        if !is_current {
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

/// Whether the task has a new order, status or verdict, which a dependent service may wait for.
fn has_progressed(old: &Task, new: &Task) -> bool {
    old.desired != new.desired
        || old.status.progress() != new.status.progress()
        || old.verdict != new.verdict
}

/// Whether the event creates a service or a deployment, or changes a service's spec.
fn writes_spec(event: &Event) -> bool {
    match event {
        Event::Created(Object::Service(_) | Object::Deployment(_)) => true,
        Event::Updated { old: Object::Service(old), new: Object::Service(new) } => {
            old.meta.spec_version != new.meta.spec_version
        }
        _ => false,
    }
}

/// Whether the planner may decide differently after this change of a task.
fn affects_decisions(old: &Task, new: &Task) -> bool {
    // The planner has started or stopped the task.
    if old.desired != new.desired {
        return true;
    }
    // The task has got its addresses or its node. The states after ASSIGNED don't count here.
    if old.status.state.min(TaskState::Assigned) != new.status.state.min(TaskState::Assigned) {
        return true;
    }
    // The task has ended.
    if old.status.state.is_terminal() != new.status.state.is_terminal() {
        return true;
    }
    // A successor has become ready or has started, so the old task may stop.
    if is_ready_successor(old) != is_ready_successor(new)
        || is_started_successor(old) != is_started_successor(new)
    {
        return true;
    }
    // A successor has got its verdict, so an update may continue.
    if new.replaces.is_some() && old.verdict != new.verdict {
        return true;
    }
    // The task has begun or ceased to fail its health check or port probe.
    old.fails_probe() != new.fails_probe()
}

/// Whether the task replaces another one, is prepared, and waits for its order to start.
fn is_ready_successor(task: &Task) -> bool {
    task.replaces.is_some()
        && task.desired == TaskState::Ready
        && task.status.state >= TaskState::Ready
}

/// Whether the task replaces another one, and runs or has ended.
fn is_started_successor(task: &Task) -> bool {
    task.replaces.is_some() && task.status.state >= TaskState::Running
}

/// Whether the task is healthy and has tracked volumes, as a member of a database does.
fn serves_data(task: &Task) -> bool {
    !task.volumes.is_empty() && task.wanted() && task.status.is_healthy()
}

/// The objects that a group changes or depends on.
fn objects_of(group: &Group) -> impl Iterator<Item = ObjectId> {
    let changed = group.changes.iter().filter_map(Change::task);
    // `Change::task` leaves out this change, which has several tasks.
    let judged = group.changes.iter().flat_map(|change| match change {
        Change::JudgeTasks(tasks) => tasks.as_slice(),
        _ => &[],
    });
    let expected = group.expect.iter().map(|expect| expect.object);
    changed.chain(judged.copied()).map(ObjectId::Task).chain(expected)
}

/// Properties of a node that decide which tasks it can run.
fn fitness(node: &Node) -> (NodeState, &str, [bool; 2], NodeRole, &NodeSpec, &NodeDescription) {
    // Every field is named, so that a new one must be considered here.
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
    /// Adds what a change of the marked nodes can affect. `globals` are all global services.
    fn add_dependents_of_nodes(&mut self, view: &Snapshot, globals: &BTreeSet<ServiceId>) {
        for node in self.nodes.clone() {
            self.slots.extend(globals.iter().map(|service| (*service, node)));
            view.tasks_on_node(&node).for_each(|task| self.add(view, task));
        }
        // A job whose update found no node has no waiting task that the scheduler would retry.
        let paused =
            view.services().filter(|service| service.spec.mode.is_job() && service.is_paused());
        self.services.extend(paused.map(|job| job.id));
    }

    /// Adds what a change of the marked networks can affect.
    fn add_dependents_of_networks(&mut self, view: &Snapshot) {
        // The subnet of a removed network may serve a network without one.
        if self.networks.iter().any(|network| view.network(network).is_none()) {
            // A network gets its VXLAN ids together with its subnets, so none means no subnet.
            let unallocated = view.networks().filter(|network| network.vnis.is_empty());
            self.networks.extend(unallocated.map(|network| network.id));
        }
        // Once the ingress network has its subnet, all nodes need an address on it.
        if let Some(ingress) = view.ingress()
            && self.networks.contains(&ingress.id)
            && !ingress.vnis.is_empty()
        {
            self.unaddressed.extend(view.nodes().map(|node| node.id));
        }
    }

    fn add_everything(&mut self, view: &Snapshot) {
        self.networks.extend(view.networks().map(|network| network.id));
        self.nodes.extend(view.nodes().map(|node| node.id));
        self.services.extend(view.services().map(|service| service.id));
        view.tasks_oldest_first().for_each(|task| self.add(view, task));
    }

    /// Adds the unit in which a task is planned: its slot of a global service, its service, or itself.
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
