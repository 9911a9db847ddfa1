//! A cluster in memory: the real state, a clock that the test sets, and simulated agents.

use std::sync::Arc;
use std::time::Duration;

use swarm_planner::{Dirty, Observations, Plan, RequestSeries, Scope, plan, problems, round};
use swarm_state::{Applied, Snapshot, State};
use swarm_types::fault::NodeFault;
use swarm_types::object::node::{NodeDescription, NodeState};
use swarm_types::object::task::{ContainerStatus, Interruption};
use swarm_types::problem::Problem;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::node::{Availability, NodeRole, NodeSpec};
use swarm_types::spec::secret::SecretSpec;
use swarm_types::spec::service::{
    EndpointSpec, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use swarm_types::spec::task::{Platform, TaskRuntime};
use swarm_types::{
    Change, ClockOffset, ClockReading, Cluster, ClusterTime, Entry, Group, IdSource, LEVEL,
    Network, NetworkId, NodeId, ObserveTask, OpenSession, Refusal, SecretId, Service, ServiceId,
    StopNotice, Task, TaskId, TaskState, TaskStatus, defaults,
};
use testkit::objects;

/// Maximum number of rounds until the cluster no longer changes.
const ROUNDS: usize = 120;

const MINUTE: Duration = Duration::from_secs(60);

pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) dirty: Dirty,
    pub(crate) now: ClusterTime,
    /// How far `now` is ahead of the wall clock.
    pub(crate) clock_ahead: Duration,
    /// The sum of the wall clock's steps forward.
    pub(crate) clock_behind: Duration,
    pub(crate) requests: Arc<RequestSeries>,
    ids: IdSource,
    planner_ids: IdSource,
}

impl World {
    /// A cluster with that many nodes, all ready.
    pub(crate) fn new(nodes: usize) -> Self {
        let mut world = Self {
            state: State::new(),
            dirty: Dirty::default(),
            now: ClusterTime(1_000_000_000_000_000_000),
            clock_ahead: Duration::ZERO,
            clock_behind: Duration::ZERO,
            requests: Arc::default(),
            ids: IdSource::seeded(1),
            planner_ids: IdSource::seeded(2),
        };
        for _ in 0..nodes {
            world.node();
        }
        world
    }

    pub(crate) fn view(&self) -> Snapshot {
        self.state.snapshot()
    }

    /// The cluster's time, and how far that is ahead of the wall clock.
    pub(crate) fn clock(&self) -> ClockReading {
        let wall = self.now.wall(self.clock_ahead).after(self.clock_behind);
        ClockReading { now: self.now, ahead: ClockOffset::between(self.now, wall) }
    }

    /// The observations of a leader that reaches all managers.
    pub(crate) fn observations(&self) -> Observations {
        Observations { now: self.now, clock_ahead: self.clock().ahead, ..Observations::default() }
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        problems(&self.view(), &self.observations())
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
    }

    /// Applies groups as one entry.
    pub(crate) fn apply(&mut self, groups: Vec<Group>) -> Applied {
        let groups = groups.into_iter().map(Arc::new).collect();
        let entry = Entry {
            level: LEVEL,
            at: self.now,
            groups,
            check: None,
            clock_ahead: self.clock().ahead,
        };
        let index = self.view().applied() + 1;
        let applied = self.state.apply(index, &entry).expect("the level is known");
        self.dirty.note(&applied.events);
        applied
    }

    /// Applies changes as one group.
    pub(crate) fn change_all(&mut self, changes: Vec<Change>) {
        let group = Group { request: self.ids.draw(), expect: Vec::new(), changes };
        self.apply(vec![group]).results.remove(0).expect("the changes are allowed");
    }

    /// Draws the id of an object.
    pub(crate) fn id<T: swarm_types::FreshId>(&mut self) -> T {
        self.ids.draw()
    }

    /// Applies one change and returns its result.
    pub(crate) fn try_change(&mut self, change: Change) -> Result<(), Refusal> {
        let request = self.ids.draw();
        let group = Group { request, expect: Vec::new(), changes: vec![change] };
        self.apply(vec![group]).results.remove(0).map(|_| ())
    }

    pub(crate) fn change(&mut self, change: Change) {
        self.try_change(change).expect("the change is allowed");
    }

    /// Plans a part of the cluster.
    pub(crate) fn plan(&mut self, scope: Scope) -> Plan {
        plan(&self.view(), scope, &mut self.planner_ids, self.now)
    }

    /// Plans the marked objects, and applies the plan. Fails if the state rejects a group.
    pub(crate) fn step(&mut self) -> Plan {
        let (plan, refusals) = self.try_step();
        assert!(refusals.is_empty(), "{refusals:?} of {:?}", plan.groups);
        plan
    }

    /// As [`Self::step`], but the state may reject groups because a port or address is in use.
    pub(crate) fn try_step(&mut self) -> (Plan, Vec<Refusal>) {
        let view = self.view();
        let mut refusals = Vec::new();
        self.dirty.set_clock_ahead(self.clock().ahead);
        self.dirty.set_requests(Arc::clone(&self.requests));
        let plan = round(&view, &mut self.dirty, &mut self.planner_ids, self.now);
        if !plan.groups.is_empty() {
            let applied = self.apply(plan.groups.clone());
            for (result, group) in applied.results.into_iter().zip(&plan.groups) {
                if let Err(refusal) = result {
                    self.dirty.retry_when_released(group);
                    refusals.push(refusal);
                }
            }
            self.check_starts(&view);
        }
        (plan, refusals)
    }

    /// Fails if a task starts while its predecessor may run on a node that is up. The predecessor
    /// must have had at least a minute, and 10 s more than its grace period, to stop.
    fn check_starts(&self, before: &Snapshot) {
        let starts = |view: &Snapshot, task: &Task| {
            view.task(&task.id).is_some_and(|it| it.desired == TaskState::Running)
        };
        let view = self.view();
        for task in view.tasks().filter(|it| starts(&view, it) && !starts(before, it)) {
            let Some(service) = task.service() else { continue };
            let earlier = view.tasks_in_slot(&service, task.slot).take_while(|it| it.id != task.id);
            let same_place = |it: &&Arc<Task>| !task.template.global || it.node == task.node;
            for other in earlier.filter(same_place).filter(|it| it.may_run()) {
                if other.wanted() {
                    let may = task.is_move || self.starts_first(service);
                    assert!(may, "{task:?} runs beside {other:?}");
                    continue;
                }
                let node = other.node.and_then(|node| view.node(&node));
                let lost = node.is_none_or(|node| node.status.state == NodeState::Down);
                let grace = other.spec().container().map_or(MINUTE, |it| it.stop_grace_period);
                let stop_timeout = MINUTE.max(grace + Duration::from_secs(10));
                let waited = self.now.since(other.meta.updated_at) >= stop_timeout;
                assert!(lost || waited, "{task:?} does not wait for {other:?}");
            }
        }
    }

    pub(crate) fn starts_first(&self, service: ServiceId) -> bool {
        let view = self.view();
        // If a service was removed during an update, tasks of both specs may be left.
        let Some(service) = view.service(&service) else { return true };
        let spec = &service.spec;
        let order = |config: &Option<UpdateConfig>| config.as_ref().map(|it| it.order);
        [&spec.update, &spec.rollback]
            .into_iter()
            .any(|config| order(config) == Some(UpdateOrder::StartFirst))
    }

    /// Plans and applies until the plan is empty. Returns the number of rounds.
    pub(crate) fn settle(&mut self) -> usize {
        for rounds in 0..ROUNDS {
            if self.step().groups.is_empty() {
                return rounds;
            }
        }
        panic!("not at rest after {ROUNDS} rounds");
    }

    /// Runs agents and planner until the state no longer changes.
    pub(crate) fn run(&mut self) {
        for _ in 0..ROUNDS {
            if self.settle() + self.run_agents() == 0 {
                return;
            }
        }
        panic!("not at rest after {ROUNDS} turns");
    }

    /// As [`Self::run`], but ends when `is_there` returns true.
    pub(crate) fn run_until(&mut self, is_there: impl Fn(&Self) -> bool) {
        for _ in 0..ROUNDS {
            if is_there(self) {
                return;
            }
            self.run();
        }
        panic!("the cluster does not come to that within {ROUNDS} turns");
    }

    /// Brings all tasks on nodes that are up to their desired state. Returns the number of changed
    /// tasks.
    pub(crate) fn run_agents(&mut self) -> usize {
        self.run_some_agents(usize::MAX)
    }

    /// As [`Self::run_agents`] for some of the tasks. `pace` selects at least one.
    pub(crate) fn run_some_agents(&mut self, pace: usize) -> usize {
        let tasks: Vec<Arc<Task>> = self.view().tasks().cloned().collect();
        let moves: Vec<(TaskId, TaskState)> = tasks
            .iter()
            .filter(|task| task.may_run() && task.node.is_some_and(|node| self.is_up(node)))
            .map(|task| match task.desired {
                // A task of a job only completes when a test says so.
                TaskState::Complete => (task.id, TaskState::Running),
                desired => (task.id, desired.min(TaskState::Shutdown)),
            })
            .filter(|(id, goal)| self.task(*id).status.state < *goal)
            .collect();
        let most = 1 + pace.saturating_sub(1) % moves.len().max(1);
        let some = if pace == usize::MAX { moves.len() } else { most.min(moves.len()) };
        for (task, goal) in &moves[..some] {
            self.report(*task, *goal);
        }
        some
    }

    fn is_up(&self, node: NodeId) -> bool {
        let view = self.view();
        view.node(&node).is_some_and(|node| node.status.state == NodeState::Ready)
    }

    /// A READY node with 4 CPUs and 8 GiB of memory.
    pub(crate) fn node(&mut self) -> NodeId {
        let node = objects::node(self.ids.draw(), NodeRole::Worker);
        let id = node.id;
        self.change(Change::CreateNode(Box::new(node)));
        self.up(id);
        id
    }

    /// A secret without data.
    pub(crate) fn secret(&mut self) -> SecretId {
        let id = self.ids.draw();
        let mut spec = SecretSpec::default();
        spec.annotations.name = format!("key{id}");
        let secret = objects::secret(id, spec);
        self.change(Change::CreateSecret(Box::new(secret)));
        id
    }

    /// Draws the id of a task.
    pub(crate) fn task_id(&mut self) -> TaskId {
        self.ids.draw()
    }

    /// Draws the id of a session.
    pub(crate) fn session(&mut self) -> swarm_types::SessionId {
        self.ids.draw()
    }

    /// A network that has not been planned.
    pub(crate) fn network(&mut self, edit: impl FnOnce(&mut NetworkSpec)) -> NetworkId {
        let id: NetworkId = self.ids.draw();
        let mut spec = NetworkSpec::default();
        spec.annotations.name = format!("n{id}");
        edit(&mut spec);
        let network = Network { ipam: Vec::new(), ..Network::new(id, spec) };
        self.change(Change::CreateNetwork(Box::new(network)));
        id
    }

    /// Opens a session of the node.
    pub(crate) fn up(&mut self, node: NodeId) {
        self.up_as(node, |_| {});
    }

    /// A node with that description and those labels.
    pub(crate) fn node_of(
        &mut self,
        labels: &[(&str, &str)],
        edit: impl FnOnce(&mut NodeDescription),
    ) -> NodeId {
        let node = self.node();
        self.up_as(node, edit);
        self.set_labels(node, labels);
        node
    }

    pub(crate) fn set_labels(&mut self, node: NodeId, labels: &[(&str, &str)]) {
        let mut spec = self.view().node(&node).expect("the node is there").spec.clone();
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        spec.annotations.labels = labels.iter().map(owned).collect();
        self.change(Change::UpdateNode(node, spec));
    }

    /// Opens a session of the node with a changed description.
    pub(crate) fn up_as(&mut self, node: NodeId, edit: impl FnOnce(&mut NodeDescription)) {
        let platform = Platform { os: "linux".to_owned(), architecture: "x86_64".to_owned() };
        let mut description = NodeDescription {
            platform,
            nano_cpus: 4_000_000_000,
            memory_bytes: 8 << 30,
            ..NodeDescription::default()
        };
        edit(&mut description);
        let open = OpenSession {
            node,
            session: self.ids.draw(),
            manager: node,
            boot_id: "boot".to_owned(),
            description: Box::new(description),
            addr: "192.0.2.1".to_owned(),
        };
        self.change(Change::OpenSession(Box::new(open)));
    }

    pub(crate) fn down(&mut self, node: NodeId) {
        let session = self.view().node(&node).and_then(|it| it.session.as_ref()).map(|it| it.id);
        self.change(Change::NodeDown { node, session, fault: NodeFault::HeartbeatFailure });
    }

    pub(crate) fn stop(&mut self, node: NodeId, notice: StopNotice) {
        let session = self.view().node(&node).and_then(|it| it.session.as_ref()).map(|it| it.id);
        let session = session.expect("it has a session");
        self.change(Change::StopNode { node, session, notice });
    }

    pub(crate) fn set_availability(&mut self, node: NodeId, availability: Availability) {
        self.change(Change::UpdateNode(node, NodeSpec { availability, ..NodeSpec::default() }));
    }

    /// Creates the cluster with that history limit.
    pub(crate) fn set_history_limit(&mut self, limit: i64) {
        self.found_as(ClusterSpec { task_history_limit: limit, ..ClusterSpec::default() });
    }

    /// Creates the cluster with these settings.
    pub(crate) fn found_as(&mut self, spec: ClusterSpec) {
        let cluster = Cluster { spec, ..self.new_cluster() };
        self.change(Change::CreateCluster(Box::new(cluster)));
    }

    pub(crate) fn new_cluster(&mut self) -> Cluster {
        let address_pools = vec!["10.0.0.0/8".parse().expect("a subnet")];
        Cluster { address_pools, ..objects::cluster(self.ids.draw()) }
    }

    /// A service with that many replicas that has not been planned.
    pub(crate) fn service(&mut self, replicas: u64) -> ServiceId {
        self.service_of(replicas, |_| {})
    }

    pub(crate) fn service_of(
        &mut self,
        replicas: u64,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> ServiceId {
        let id: ServiceId = self.ids.draw();
        let mut spec =
            ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..ServiceSpec::default() };
        spec.annotations.name = format!("s{id}");
        spec.task.runtime = TaskRuntime::Container(Box::new(ContainerSpec {
            image: "web".to_owned(),
            stop_grace_period: defaults::STOP_GRACE_PERIOD,
            ..ContainerSpec::default()
        }));
        edit(&mut spec);
        swarm_types::labels::parse(&mut spec).expect("the labels are valid");
        let service = Service::new(id, spec);
        self.change(Change::CreateService(Box::new(service)));
        id
    }

    pub(crate) fn update(&mut self, service: ServiceId, edit: impl FnOnce(&mut ServiceSpec)) {
        let view = self.view();
        let mut spec = view.service(&service).expect("the service is there").spec.clone();
        edit(&mut spec);
        swarm_types::labels::parse(&mut spec).expect("the labels are valid");
        self.change(Change::UpdateService(service, Box::new(spec)));
    }

    pub(crate) fn scale(&mut self, service: ServiceId, replicas: u64) {
        self.update(service, |spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    pub(crate) fn task(&self, id: TaskId) -> Arc<Task> {
        Arc::clone(self.view().task(&id).expect("the task is there"))
    }

    /// All tasks of a service, ordered by slot and age.
    pub(crate) fn tasks(&self, service: ServiceId) -> Vec<Arc<Task>> {
        self.view().tasks_of_service(&service).cloned().collect()
    }

    /// The tasks that should run or prepare to run.
    pub(crate) fn wanted(&self, service: ServiceId) -> Vec<Arc<Task>> {
        self.tasks(service).into_iter().filter(|task| task.wanted()).collect()
    }

    /// The slots with a task that should run.
    pub(crate) fn slots(&self, service: ServiceId) -> Vec<u64> {
        self.wanted(service).iter().map(|task| task.slot).collect()
    }

    /// The only task in a slot that should run.
    pub(crate) fn wanted_in(&self, service: ServiceId, slot: u64) -> Arc<Task> {
        let mut tasks = self.wanted(service);
        tasks.retain(|task| task.slot == slot);
        assert_eq!(tasks.len(), 1, "{tasks:?}");
        tasks.remove(0)
    }

    /// Number of the service's tasks on a node that should run.
    pub(crate) fn count_on(&self, service: ServiceId, node: NodeId) -> usize {
        self.wanted(service).iter().filter(|task| task.node == Some(node)).count()
    }

    /// Reports a state of the task, as its node would.
    pub(crate) fn report(&mut self, task: TaskId, state: TaskState) {
        self.try_report(task, state).expect("the report is taken");
    }

    /// Reports that a shutdown of their hosts has ended the running tasks of the service, with exit code 0.
    pub(crate) fn interrupt(&mut self, service: ServiceId) {
        let status = TaskStatus {
            state: TaskState::Shutdown,
            container: Some(ContainerStatus { exit_code: Some(0), ..ContainerStatus::default() }),
            interruption: Some(Interruption::Shutdown),
            ..TaskStatus::default()
        };
        for task in self.tasks(service).iter().filter(|it| it.status.has_process()) {
            self.observe(task.id, status.clone()).expect("the report is taken");
        }
    }

    /// Reports that the process of the task runs in that state, and whether its health check fails.
    pub(crate) fn report_health(&mut self, task: TaskId, state: TaskState, unhealthy: bool) {
        let container = Some(ContainerStatus { pid: 7, ..ContainerStatus::default() });
        let revision = self.task(task).status.revision + 1;
        let status = TaskStatus { state, container, unhealthy, revision, ..TaskStatus::default() };
        self.observe(task, status).expect("the report is taken");
    }

    pub(crate) fn try_report(&mut self, task: TaskId, state: TaskState) -> Result<(), Refusal> {
        self.observe(task, TaskStatus { state, at: self.clock().wall(), ..TaskStatus::default() })
    }

    pub(crate) fn observe(&mut self, task: TaskId, status: TaskStatus) -> Result<(), Refusal> {
        let view = self.view();
        let node = view.task(&task).and_then(|task| task.node).expect("the task has a node");
        let session = view.node(&node).and_then(|node| node.session.clone()).expect("a session").id;
        let observe = ObserveTask { task, node, session, status };
        self.try_change(Change::ObserveTask(Box::new(observe)))
    }
}

/// An endpoint with one host-mode port.
pub(crate) fn host_port(published: u16) -> EndpointSpec {
    use swarm_types::spec::service::{EndpointMode, PortConfig, Protocol, PublishMode};
    let port = PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published,
        mode: PublishMode::Host,
        host_ip: None,
    };
    EndpointSpec { mode: EndpointMode::DnsRr, ports: vec![port] }
}
