//! Collects the changes of one plan.
//!
//! All stages of a round share a builder. Each stage adds groups of changes, and can check which
//! tasks earlier stages have decided on. Only one stage decides about a task, with one exception:
//! allocator and scheduler add their changes to the group that creates a task, so that one log
//! entry fills a slot.
//!
//! A plan has room for [`MAX_CHANGES`]. Later groups are dropped, and the next round plans them
//! again. A larger group gets a plan of its own, because it would otherwise never fit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::spec::task::GenericResource;
use swarm_types::{
    AssignTask, Change, ClockOffset, ClusterTime, Expect, Expected, FreshId, Group, IdSource, Node,
    NodeId, ObjectId, OperationId, Reason, RequestId, Service, ServiceId, Task, TaskId, TaskState,
    Template, Timestamp, VolumeId,
};

use crate::facts::mounts::TrackedMount;
use crate::facts::one_shot::must_not_start;
use crate::facts::sidecars;
use crate::plan::allocations::Allocations;
use crate::plan::bindings::{NewBindings, binding, use_of};
use crate::plan::disruption::{self, check_disruption};
use crate::plan::scale_up_cursor::ScaleUpCursor;
use crate::{MAX_CHANGES, Plan, Why};

/// Length of the prefix that all request ids of a plan share. The remaining characters hold 98 random bits.
const REQUEST_PREFIX: usize = 6;

/// A task without a node.
pub(crate) struct PendingTask {
    /// The task.
    pub(crate) task: TaskId,
    /// Its slot.
    pub(crate) slot: u64,
    /// Its template.
    pub(crate) template: Arc<Template>,
    /// Its run, if it belongs to a job.
    pub(crate) job_iteration: Option<u64>,
    /// Its node, if the node is fixed.
    pub(crate) node: Option<NodeId>,
    /// The task that a sidecar joins, once the scheduler has chosen it.
    pub(crate) primary: Option<TaskId>,
    /// Whether it waits for the end of its predecessors in the slot.
    pub(crate) is_held: bool,
    /// The node of its predecessor, if that task is about to end.
    pub(crate) leaves: Option<NodeId>,
    /// When it started to wait.
    pub(crate) since: ClusterTime,
    /// The fault that is stored with the task.
    pub(crate) fault: Option<TaskFault>,
    /// The group to which the scheduler adds its decision.
    pub(crate) group: TargetGroup,
}

impl PendingTask {
    /// A task in the snapshot.
    pub(crate) fn of(task: &Task, group: TargetGroup) -> Self {
        Self {
            task: task.id,
            slot: task.slot,
            template: Arc::clone(&task.template),
            job_iteration: task.job_iteration,
            node: task.node,
            primary: None,
            is_held: task.desired == TaskState::Ready,
            leaves: None,
            since: task.meta.created_at,
            fault: task.status.fault.clone(),
            group,
        }
    }
}

/// The group for a decision about a waiting task.
pub(crate) enum TargetGroup {
    /// The group that creates the task or makes it PENDING.
    Existing(usize),
    /// A new group with this expectation.
    Own(Expect),
}

/// Why an address or a port cannot be allocated. `None` if this plan provides the missing part, because that
/// wait belongs to a normal start.
pub(crate) type Missing = Option<TaskFault>;

/// The [`UnmetDependency::service`] of a wait that ends with a change of a volume.
pub(crate) const NO_SERVICE: &str = "";

/// A dependency that is not ready.
pub(crate) struct UnmetDependency {
    /// Name of the service to wait for.
    pub(crate) service: String,
    /// The fault for the tasks that wait.
    pub(crate) fault: TaskFault,
    /// It only restarts together with the waiting service, so a task that crashes or moves doesn't wait.
    pub(crate) is_of_release: bool,
}

/// Interval at which a service looks at the release that it waits in. A change of the deployment doesn't
/// mark it.
const RELEASE_POLL: Duration = Duration::from_secs(1);

/// A plan that is being built.
pub(crate) struct PlanBuilder<'a> {
    /// Snapshot that the plan is based on.
    pub(crate) view: &'a Snapshot,
    /// The time of the decisions.
    pub(crate) now: ClusterTime,
    /// How far `now` is ahead of the wall clock.
    pub(crate) clock_ahead: ClockOffset,
    /// Number of objects that were examined.
    pub(crate) examined: usize,
    ids: &'a mut IdSource,
    groups: Vec<Group>,
    why: Vec<Why>,
    waiting: Vec<PendingTask>,
    touched: BTreeSet<TaskId>,
    started: BTreeSet<TaskId>,
    wakes: BTreeMap<ServiceId, ClusterTime>,
    postponed: BTreeSet<TaskId>,
    evicted: BTreeSet<TaskId>,
    fills: BTreeMap<ServiceId, ScaleUpCursor>,
    /// Addresses, ports and identifiers that this plan has allocated.
    pub(crate) given: Allocations,
    /// Names of the volumes that this plan creates.
    pub(crate) new_volumes: BTreeSet<String>,
    /// The node of the last task that this plan has assigned with each volume.
    pub(crate) bindings: NewBindings,
    /// The tasks of the planned services that time alone may bring a verdict.
    pub(crate) under_review: BTreeSet<TaskId>,
    short: BTreeMap<ObjectId, Missing>,
    held_back: BTreeMap<ServiceId, UnmetDependency>,
    followed: BTreeSet<ServiceId>,
    change_count: usize,
    is_full: bool,
}

impl<'a> PlanBuilder<'a> {
    /// An empty plan.
    pub(crate) fn new(view: &'a Snapshot, ids: &'a mut IdSource, now: ClusterTime) -> Self {
        Self {
            view,
            now,
            clock_ahead: ClockOffset::ZERO,
            examined: 0,
            ids,
            groups: Vec::new(),
            why: Vec::new(),
            waiting: Vec::new(),
            touched: BTreeSet::new(),
            started: BTreeSet::new(),
            wakes: BTreeMap::new(),
            postponed: BTreeSet::new(),
            evicted: BTreeSet::new(),
            fills: BTreeMap::new(),
            given: Allocations::default(),
            new_volumes: BTreeSet::new(),
            bindings: NewBindings::new(),
            under_review: BTreeSet::new(),
            short: BTreeMap::new(),
            held_back: BTreeMap::new(),
            followed: BTreeSet::new(),
            change_count: 0,
            is_full: false,
        }
    }

    /// Runs a stage unless the plan is full. Returns false if some of its changes did not fit.
    pub(crate) fn fits(&mut self, stage: impl FnOnce(&mut Self)) -> bool {
        if !self.is_full {
            stage(self);
        }
        !self.is_full
    }

    /// True if a change did not fit.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// True if no stage has decided anything yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.waiting.is_empty() && !self.is_full
    }

    /// True if a stage of this round has decided about the task.
    pub(crate) fn touched(&self, task: TaskId) -> bool {
        self.touched.contains(&task)
    }

    /// Marks the task as evicted, because its node no longer has enough resources.
    pub(crate) fn evict(&mut self, task: TaskId) {
        self.evicted.insert(task);
    }

    /// True if [`Self::evict`] was called for the task.
    pub(crate) fn is_evicted(&self, task: TaskId) -> bool {
        self.evicted.contains(&task)
    }

    /// The source of new ids.
    pub(crate) fn ids(&mut self) -> &mut IdSource {
        self.ids
    }

    /// Draws the id of a new task.
    pub(crate) fn task_id(&mut self) -> TaskId {
        self.ids.draw()
    }

    /// Draws the id of a new volume.
    pub(crate) fn volume_id(&mut self) -> VolumeId {
        self.ids.draw()
    }

    /// Draws the id of a new operation on volumes.
    pub(crate) fn operation_id(&mut self) -> OperationId {
        self.ids.draw()
    }

    /// A random number from `low` to `high`, inclusive.
    pub(crate) fn between(&mut self, low: u32, high: u32) -> u32 {
        self.ids.between(low, high)
    }

    /// Records that a service, or a task without one, lacks an address or port. It is planned again
    /// when an object releases one.
    pub(crate) fn lack(&mut self, object: ObjectId, missing: Missing) {
        self.short.insert(object, missing);
    }

    /// Keeps new tasks of the service in state NEW. The service is planned again when its
    /// dependency makes progress.
    pub(crate) fn hold_back(&mut self, service: ServiceId, unmet: UnmetDependency) {
        // Progress of a deployment doesn't make the planner look at the service, so it polls.
        if unmet.is_of_release {
            self.wake(service, self.now.after(RELEASE_POLL));
        }
        self.held_back.insert(service, unmet);
    }

    /// Whether the service is held back only by the order of a release.
    pub(crate) fn waits_in_release(&self, service: ServiceId) -> bool {
        self.held_back.get(&service).is_some_and(|unmet| unmet.is_of_release)
    }

    /// The reason why the tasks of the service must wait for another service; `None` if they may start.
    pub(crate) fn held_back(&self, service: ServiceId) -> Option<&TaskFault> {
        self.held_back.get(&service).map(|unmet| &unmet.fault)
    }

    /// The missing address or port of the service.
    pub(crate) fn lacks(&self, service: ServiceId) -> Option<&Missing> {
        self.short.get(&ObjectId::Service(service))
    }

    /// Removes and returns the services and tasks that lack something.
    pub(crate) fn take_short(&mut self) -> BTreeSet<ObjectId> {
        std::mem::take(&mut self.short).into_keys().collect()
    }

    /// Removes and returns the waiting services, by the name of the service that they wait for.
    pub(crate) fn take_awaited(&mut self) -> BTreeMap<String, BTreeSet<ServiceId>> {
        let mut awaited = BTreeMap::<String, BTreeSet<ServiceId>>::new();
        for (service, unmet) in std::mem::take(&mut self.held_back) {
            awaited.entry(unmet.service.to_ascii_lowercase()).or_default().insert(service);
        }
        // A followed service waits for its own tasks and, if it is a sidecar, for its primaries.
        let followed = std::mem::take(&mut self.followed);
        for service in followed.iter().filter_map(|id| self.view.service(id)) {
            let names = sidecars::primary_names(service);
            for name in names.chain([service.spec.annotations.name.as_str()]) {
                awaited.entry(name.to_ascii_lowercase()).or_default().insert(service.id);
            }
        }
        awaited
    }

    /// Requests that the whole service is planned again when a task of it or of its primary makes
    /// progress.
    pub(crate) fn follow(&mut self, service: ServiceId) {
        self.followed.insert(service);
    }

    /// The time of the wall clock, which schedules follow.
    pub(crate) fn wall(&self) -> Timestamp {
        self.now.wall(self.clock_ahead)
    }

    /// The time of the cluster's clock when the wall clock shows `at`, or `now` if that has passed.
    pub(crate) fn cluster_time(&self, at: Timestamp) -> ClusterTime {
        self.now.after(at.since(self.wall()))
    }

    /// Adds a group and returns its index. Returns `None` if the plan is full, or if the group must wait for a
    /// disruption budget.
    pub(crate) fn decide(
        &mut self,
        reason: Reason,
        about: ObjectId,
        mut expect: Vec<Expect>,
        changes: Vec<Change>,
    ) -> Option<usize> {
        // `?` drops the group if it would stop too many members of a service at once.
        expect.extend(self.within_budget(&changes)?);
        // Leave room for the change that the scheduler may add. The cap lets a huge group fit an empty plan.
        let cost = (changes.len() + 1).min(MAX_CHANGES);
        if self.is_full || self.change_count + cost > MAX_CHANGES {
            self.is_full = true;
            return None;
        }
        self.change_count += cost;
        // Keep later stages from deciding on these tasks. They only know tasks from the snapshot, so a
        // task that this group creates needs no mark.
        let created = changes.iter().find_map(|change| match change {
            Change::CreateTask(new) => Some(new.id),
            _ => None,
        });
        for task in changes.iter().filter_map(Change::task) {
            if created != Some(task) {
                self.touched.insert(task);
            }
        }
        let request = self.request_id();
        self.groups.push(Group { request, expect, changes });
        self.why.push(Why { about, reason });
        Some(self.groups.len() - 1)
    }

    /// The expectations under which the changes keep the disruption budgets. If they must wait, returns `None`
    /// and schedules another attempt for the services of their tasks.
    fn within_budget(&mut self, changes: &[Change]) -> Option<Vec<Expect>> {
        let view = self.view;
        if let Ok(expectations) = check_disruption(view, changes, self.now) {
            // The check has read the snapshot. If an earlier group of this plan changes a member that
            // it counted as available, its answer no longer holds.
            let is_outdated = expectations.iter().any(|expect| self.has_changed(expect.object));
            if !is_outdated {
                return Some(expectations);
            }
        }
        for id in changes.iter().filter_map(Change::task) {
            if let Some(service) = view.task(&id).and_then(|task| task.service()) {
                self.wake(service, self.now.after(disruption::RETRY));
            }
        }
        None
    }

    /// True if this plan changes the task, or the operations of the volume.
    pub(crate) fn has_changed(&self, object: ObjectId) -> bool {
        match object {
            ObjectId::Task(task) => self.touched(task),
            ObjectId::Volume(volume) => {
                let mut changes = self.groups.iter().flat_map(|group| &group.changes);
                changes.any(
                    |change| matches!(change, Change::SetVolumeActivity(id, _) if *id == volume),
                )
            }
            _ => false,
        }
    }

    /// True if this plan changes the update status of that object, which must then be a service.
    pub(crate) fn sets_update_status(&self, object: ObjectId) -> bool {
        let mut changes = self.groups.iter().flat_map(|group| &group.changes);
        changes.any(
            |it| matches!(it, Change::SetUpdateStatus(id, _) if ObjectId::Service(*id) == object),
        )
    }

    /// Draws the id of the next group. It shares a prefix with the first group's id, so the requests of a
    /// plan are neighbors in the state's index. An entry then copies a few of its leaves, not one for each
    /// group.
    fn request_id(&mut self) -> RequestId {
        let mut bytes = *self.ids.draw::<RequestId>().bytes();
        if let Some(first) = self.groups.first() {
            bytes[..REQUEST_PREFIX].copy_from_slice(&first.request.bytes()[..REQUEST_PREFIX]);
        }
        RequestId::fresh(bytes)
    }

    /// Adds a group for one task of the snapshot. It expects that no other decision has changed the
    /// task.
    pub(crate) fn decide_on(
        &mut self,
        task: &Task,
        reason: Reason,
        mut expect: Vec<Expect>,
        changes: Vec<Change>,
    ) -> Option<usize> {
        expect.push(decided_task(task));
        self.decide(reason, ObjectId::Task(task.id), expect, changes)
    }

    /// Orders a held task to start, unless it [`must_not_start`].
    pub(crate) fn start(&mut self, task: &Task, desired: TaskState, expect: Vec<Expect>) {
        if must_not_start(self.view, &task.template, task.job_iteration) {
            return;
        }
        let start = Change::SetDesired { task: task.id, desired, reason: Reason::MayStart };
        if self.decide_on(task, Reason::MayStart, expect, vec![start]).is_some() {
            self.started.insert(task.id);
        }
    }

    /// True if this plan orders the task to start.
    pub(crate) fn starts(&self, task: TaskId) -> bool {
        self.started.contains(&task)
    }

    /// Passes a task to the scheduler, unless it [`must_not_start`].
    pub(crate) fn wait(&mut self, waiting: PendingTask) {
        if must_not_start(self.view, &waiting.template, waiting.job_iteration) {
            return;
        }
        // The scheduler's decision will be a group of its own, so no other stage may decide on the task.
        if let TargetGroup::Own(_) = waiting.group {
            self.touched.insert(waiting.task);
        }
        self.waiting.push(waiting);
    }

    /// Removes and returns the tasks for the scheduler.
    pub(crate) fn take_waiting(&mut self) -> Vec<PendingTask> {
        std::mem::take(&mut self.waiting)
    }

    /// Assigns a waiting task to a node. If the plan is full, returns false, and the next round
    /// tries again.
    pub(crate) fn assign(
        &mut self,
        waiting: &PendingTask,
        node: &Node,
        generic: Vec<GenericResource>,
        volumes: &[TrackedMount],
        message: &str,
    ) -> bool {
        let service = waiting.template.service.and_then(|id| self.view.service(&id));
        let change = Change::AssignTask(Box::new(AssignTask {
            task: waiting.task,
            node: node.id,
            primary: waiting.primary,
            // Tells the node whether to stop a sidecar after its primary instead of before it.
            outlives_primary: service.is_some_and(|it| {
                sidecars::outlives_primary(self.view, it, &waiting.template.spec)
            }),
            generic,
            volumes: volumes.iter().map(TrackedMount::mount).collect(),
            message: message.to_owned(),
        }));
        let is_assigned = self.settle(waiting, Reason::Placed, &decided_node(node), change);
        if is_assigned {
            // Later tasks of this plan must find these volumes and host folders on the same node.
            self.bindings.extend(volumes.iter().map(|mount| (mount.name.clone(), node.id)));
            if let Some(folders) = use_of(self.view, &waiting.template) {
                self.bindings.insert(binding(folders.service), node.id);
            }
        }
        is_assigned
    }

    /// Leaves a waiting task to the next round, because the plan is full.
    pub(crate) fn postpone(&mut self, waiting: &PendingTask) {
        self.postponed.insert(waiting.task);
    }

    /// Stores in a waiting task why it waits, unless it already has this fault.
    pub(crate) fn explain(&mut self, waiting: &PendingTask, fault: &TaskFault) {
        if waiting.fault.as_ref() != Some(fault) {
            let change = Change::ExplainTask(waiting.task, Some(fault.clone()));
            self.settle(waiting, Reason::NoNode, &[], change);
        }
    }

    /// Adds the scheduler's decision to the task's [`TargetGroup`]. If the plan is full, postpones the task and
    /// returns false.
    fn settle(
        &mut self,
        waiting: &PendingTask,
        reason: Reason,
        expect: &[Expect],
        change: Change,
    ) -> bool {
        match waiting.group {
            // The group has reserved room for this change.
            TargetGroup::Existing(index) => {
                if let Some(group) = self.groups.get_mut(index) {
                    group.expect.extend(expect);
                    group.changes.push(change);
                }
                true
            }
            TargetGroup::Own(task_unchanged) => {
                let expectations = [&[task_unchanged], expect].concat();
                let about = ObjectId::Task(waiting.task);
                let is_added = self.decide(reason, about, expectations, vec![change]).is_some();
                if !is_added {
                    self.postpone(waiting);
                }
                is_added
            }
        }
    }

    /// Removes and returns the waiting tasks that did not fit into the plan.
    pub(crate) fn take_postponed(&mut self) -> BTreeSet<TaskId> {
        std::mem::take(&mut self.postponed)
    }

    /// Records that only these slots of the service remain to be filled.
    pub(crate) fn fill_on(&mut self, service: ServiceId, rest: ScaleUpCursor) {
        self.fills.insert(service, rest);
    }

    /// Removes and returns the remaining slots of the service; `None` if the whole service must be
    /// planned again.
    pub(crate) fn take_fill(&mut self, service: ServiceId) -> Option<ScaleUpCursor> {
        self.fills.remove(&service)
    }

    /// Requests that the service is planned again at `at`.
    pub(crate) fn wake(&mut self, service: ServiceId, at: ClusterTime) {
        let wake = self.wakes.entry(service).or_insert(at);
        *wake = at.min(*wake);
    }

    /// The finished plan, and when each service must be planned again.
    pub(crate) fn finish(self) -> (Plan, BTreeMap<ServiceId, ClusterTime>) {
        // What did not fit is planned at once.
        let wake_at =
            if self.is_full { Some(self.now) } else { self.wakes.values().min().copied() };
        let Self { groups, why, examined, .. } = self;
        (Plan { groups, wake_at, why, examined }, self.wakes)
    }

    /// Expects that the node has not changed. For a removed node, expects that it still does not
    /// exist.
    pub(crate) fn unchanged(&self, node: NodeId) -> Expect {
        let present = self.view.node(&node);
        let what = present.map_or(Expected::Absent, |it| Expected::Version(it.meta.version));
        Expect { object: ObjectId::Node(node), what }
    }

    /// True if the node is removed or down. Decisions do not wait for its tasks.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.view.is_down(node)
    }
}

/// Expects that no decision has changed the task.
pub(crate) fn decided_task(task: &Task) -> Expect {
    let what = Expected::Decided(task.meta.decided_version);
    Expect { object: ObjectId::Task(task.id), what }
}

/// Expects that neither a decision nor a user has changed the service.
pub(crate) fn decided_service(service: &Service) -> [Expect; 2] {
    let object = ObjectId::Service(service.id);
    [
        Expect { object, what: Expected::Decided(service.meta.decided_version) },
        Expect { object, what: Expected::SpecVersion(service.meta.spec_version) },
    ]
}

/// Expects that neither a decision nor a user has changed the node.
fn decided_node(node: &Node) -> [Expect; 2] {
    let object = ObjectId::Node(node.id);
    [
        Expect { object, what: Expected::Decided(node.meta.decided_version) },
        Expect { object, what: Expected::SpecVersion(node.meta.spec_version) },
    ]
}

#[cfg(test)]
mod tests {
    use swarm_state::State;

    use super::*;

    #[test]
    fn requests_of_a_plan_differ_but_share_a_prefix() {
        let view = State::new().snapshot();
        let mut ids = IdSource::seeded(1);
        let about = ObjectId::Task(ids.draw());
        let mut builder = PlanBuilder::new(&view, &mut ids, ClusterTime::default());
        for _ in 0..100 {
            builder.decide(Reason::ScaledDown, about, Vec::new(), Vec::new());
        }

        let requests = BTreeSet::from_iter(builder.groups.iter().map(|it| it.request.as_str()));
        let prefixes = BTreeSet::from_iter(requests.iter().map(|it| &it[..REQUEST_PREFIX]));
        assert_eq!((requests.len(), prefixes.len()), (100, 1));
    }

    #[test]
    fn oversized_group_gets_its_own_plan() {
        let view = State::new().snapshot();
        let mut ids = IdSource::seeded(1);
        let task: TaskId = ids.draw();
        let mut builder = PlanBuilder::new(&view, &mut ids, ClusterTime::default());
        let mut decide = |count| {
            let changes = vec![Change::RemoveTask(task); count];
            builder.decide(Reason::ScaledDown, ObjectId::Task(task), Vec::new(), changes)
        };

        assert_eq!(decide(2 * MAX_CHANGES), Some(0));
        assert_eq!(decide(1), None);
    }
}
