//! The simulated cluster: the real state, a clock, and nodes that report.
//!
//! It makes changes and applies entries; what happens when is the business of its users.

use std::sync::Arc;
use std::time::Duration;

use swarm_access::Caller;
use swarm_planner::{
    AdmissionContext, ConflictPolicy, DeployPlan, Rejection, ReplacedBinds, Submission, admit,
};
use swarm_state::{Applied, Snapshot, State};
use swarm_types::fault::NodeFault;
use swarm_types::object::cluster::RootCa;
use swarm_types::object::node::{NodeDescription, NodeState, NodeStatus};
use swarm_types::spec::cluster::{BackupConfig, ClusterSpec};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::node::{Availability, NodeSpec};
use swarm_types::spec::service::{
    EndpointMode, EndpointSpec, FailureAction, PortConfig, Protocol, PublishMode, ServiceMode,
    ServiceSpec, UpdateConfig, UpdateOrder,
};
use swarm_types::spec::task::{
    GenericResource, PlacementPreference, RestartCondition, TaskRuntime,
};
use swarm_types::validate::validate;
use swarm_types::{
    Change, ClusterTime, Entry, Expect, Expected, Group, IdSource, LEVEL, Meta, Network, Node,
    NodeId, ObjectId, ObserveTask, OpenSession, Sensitive, Service, ServiceId, SessionId, Task,
    TaskId, TaskState, TaskStatus, defaults,
};

/// Number of tasks that may move at the same time, in clusters that move tasks.
pub(crate) const MOVES_AT_ONCE: u32 = 2;
/// The label of the zone a node is in.
const ZONE: &str = "zone";
/// The user-defined resource of which each node has two units.
const GPU: &str = "gpu";
/// The port of the host that some services publish.
const PORT: u16 = 80;

/// Kinds of services there are.
pub(crate) const KINDS: u64 = 12;
/// The kind without special settings.
pub(crate) const PLAIN: u64 = 0;
/// The kind whose updates start the new task first.
pub(crate) const STARTS_FIRST: u64 = 7;
/// The kind whose failed updates are rolled back.
pub(crate) const ROLLS_BACK: u64 = 8;

/// The simulated cluster.
pub struct Cluster {
    state: State,
    /// Its clock.
    pub now: ClusterTime,
    pub(crate) ids: IdSource,
    /// Whether services mount volumes, and nodes have a port for peers.
    pub(crate) has_volumes: bool,
    /// Committed entries, from the first one.
    pub(crate) log: Vec<Logged>,
}

/// An entry of the log, and the hash of the state after it.
pub(crate) struct Logged {
    pub(crate) entry: Entry,
    pub(crate) hash: [u8; 32],
}

impl Cluster {
    /// A cluster of that many nodes, all ready.
    #[must_use]
    pub fn new(nodes: usize) -> Self {
        let state = State::new();
        let ids = IdSource::seeded(1);
        let now = ClusterTime(1_000_000_000_000_000_000);
        let mut cluster = Self { state, now, ids, has_volumes: false, log: Vec::new() };
        for number in 0..nodes {
            let node = cluster.fresh(number);
            let id = node.id;
            let changes = [Change::CreateNode(Box::new(node)), cluster.up(id)];
            let groups = changes.map(|change| cluster.group(change));
            cluster.apply(groups.into());
        }
        cluster
    }

    /// Decides on the request of an admin.
    pub(crate) fn admit(&mut self, submission: Submission) -> Result<DeployPlan, Rejection> {
        let view = &self.view();
        let caller = &Caller::local_admin();
        let policy = &ConflictPolicy::default();
        let images = &Default::default();
        admit(
            AdmissionContext {
                view,
                caller,
                policy,
                images,
                binds: &ReplacedBinds::new(),
                now: self.now,
            },
            submission,
            &mut self.ids,
        )
    }

    /// The settings of a cluster that moves tasks to nodes with fewer tasks.
    pub(crate) fn moving_tasks(&mut self) -> Change {
        self.create(ClusterSpec { rebalance: MOVES_AT_ONCE, ..ClusterSpec::default() })
    }

    /// Gives the cluster a backup repository, and later sessions a port for peers.
    pub(crate) fn allow_volumes(&mut self) {
        self.has_volumes = true;
        let backup = Some(BackupConfig { repository: "/backups".into(), secret: "env".into() });
        let create = self.create(ClusterSpec { backup, ..ClusterSpec::default() });
        let group = self.group(create);
        self.apply(vec![group]);
    }

    /// Gives the cluster the network of the routing mesh.
    pub(crate) fn create_ingress(&mut self) {
        let mut spec = NetworkSpec { ingress: true, ..NetworkSpec::default() };
        spec.annotations.name = "ingress".to_owned();
        let spec = validate(spec, &mut self.ids).unwrap().into_inner();
        let (meta, ipam, vnis, driver_options) = Default::default();
        let network = Network { id: self.ids.draw(), meta, spec, ipam, vnis, driver_options };
        let group = self.group(Change::CreateNetwork(Box::new(network)));
        self.apply(vec![group]);
    }

    fn create(&mut self, spec: ClusterSpec) -> Change {
        Change::CreateCluster(Box::new(swarm_types::Cluster {
            id: self.ids.draw(),
            meta: Meta::default(),
            spec,
            root_ca: RootCa::default(),
            epoch: 1,
            is_drill: false,
            former_unmanaged_volumes: Vec::new(),
            level: LEVEL,
            address_pools: vec!["10.0.0.0/8".parse().unwrap()],
            subnet_size: defaults::SUBNET_SIZE,
            data_path_port: defaults::DATA_PATH_PORT,
            vni_base: 4096,
            data_path_keys: Vec::new(),
            key_clock: 0,
            restored: None,
            backup_requests: 0,
            unlock_key: Sensitive::default(),
            internal_root: None,
            acme_account: None,
            backup_key: None,
            backup_key_needs_export: false,
            stacks_without_defaults: Vec::new(),
            repository_owner: String::new(),
            repository: Default::default(),
            removed_nodes: Vec::new(),
        }))
    }

    /// A node that never had a session; nodes are in two zones by turns.
    pub(crate) fn fresh(&mut self, number: usize) -> Node {
        let mut spec = NodeSpec::default();
        spec.annotations.labels.insert(ZONE.to_owned(), ["a", "b"][number % 2].to_owned());
        Node {
            id: self.ids.draw(),
            meta: Meta::default(),
            spec,
            description: NodeDescription::default(),
            status: NodeStatus::default(),
            role: Default::default(),
            key_fingerprint: Vec::new(),
            manager_key: Vec::new(),
            revoked_at: None,
            session: None,
            attachments: Vec::new(),
            volumes: Vec::new(),
            pool: None,
            unreported_since: 0,
        }
    }

    /// The state.
    #[must_use]
    pub fn view(&self) -> Snapshot {
        self.state.snapshot()
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
    }

    /// A group of one change.
    pub fn group(&mut self, change: Change) -> Group {
        Group { request: self.ids.draw(), expect: Vec::new(), changes: vec![change] }
    }

    /// Applies groups as one entry.
    pub fn apply(&mut self, groups: Vec<Group>) -> Applied {
        self.apply_at(self.now, groups)
    }

    /// Applies groups as one entry that was written at that time.
    pub(crate) fn apply_at(&mut self, at: ClusterTime, groups: Vec<Group>) -> Applied {
        let groups = groups.into_iter().map(Arc::new).collect();
        let entry =
            Entry { level: LEVEL, at, groups, check: None, clock_ahead: Default::default() };
        let applied = self.state.apply(self.view().applied() + 1, &entry).unwrap();
        self.log.push(Logged { entry, hash: self.view().hash() });
        applied
    }

    /// Drops the entries so far, as a manager does with those that it has applied.
    pub fn forget_log(&mut self) {
        self.log.clear();
    }

    /// A node opens a session.
    pub fn up(&mut self, node: NodeId) -> Change {
        let session = self.ids.draw();
        self.open(node, session, node)
    }

    /// A node opens that session at a manager.
    pub(crate) fn open(&self, node: NodeId, session: SessionId, manager: NodeId) -> Change {
        let unit =
            |name: &str| GenericResource::Named { kind: GPU.to_owned(), value: name.to_owned() };
        let (addr, peer_port) = if self.has_volumes { ("192.0.2.1", 2377) } else { ("", 0) };
        let description = NodeDescription {
            nano_cpus: 4_000_000_000,
            memory_bytes: 4 << 30,
            generic: vec![unit("0"), unit("1")],
            peer_port,
            ..NodeDescription::default()
        };
        Change::OpenSession(Box::new(OpenSession {
            node,
            session,
            manager,
            boot_id: String::new(),
            description: Box::new(description),
            addr: addr.to_owned(),
        }))
    }

    pub(crate) fn down(&self, node: NodeId) -> Change {
        let session = self.view().node(&node).and_then(|it| it.session.as_ref().map(|it| it.id));
        Change::NodeDown { node, session, fault: NodeFault::HeartbeatFailure }
    }

    pub(crate) fn turn(&self, id: NodeId, availability: Availability) -> Change {
        let view = self.view();
        let spec = view.node(&id).map(|node| node.spec.clone()).unwrap_or_default();
        Change::UpdateNode(id, NodeSpec { availability, ..spec })
    }

    /// Puts a node into the other zone; some services ask for one of them.
    pub(crate) fn relabel(&self, id: NodeId) -> Option<Change> {
        let mut spec = self.view().node(&id)?.spec.clone();
        let labels = &mut spec.annotations.labels;
        let other = if labels.get(ZONE).is_some_and(|zone| zone == "a") { "b" } else { "a" };
        labels.insert(ZONE.to_owned(), other.to_owned());
        Some(Change::UpdateNode(id, spec))
    }

    /// Removes a node as the control API does: one that is down only if nothing becomes of it
    /// meanwhile, any other by force.
    pub(crate) fn removal(&mut self, id: NodeId) -> Option<Group> {
        let view = self.view();
        let node = view.node(&id)?;
        let mut group =
            self.group(Change::RemoveNode { node: id, refuse_until: self.now.latest_wall() });
        if node.status.state == NodeState::Down {
            let what = Expected::Version(node.meta.version);
            group.expect.push(Expect { object: ObjectId::Node(id), what });
        }
        Some(group)
    }

    /// A new service; its kind, one of [`KINDS`], says what is special about it.
    pub fn service(&mut self, kind: u64, replicas: u64) -> Change {
        let id: ServiceId = self.ids.draw();
        let mode = ServiceMode::Replicated { replicas };
        let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
        spec.annotations.name = format!("s{id}");
        spec.task.runtime = TaskRuntime::Container(Box::default());
        match kind {
            1 => spec.task.restart.condition = RestartCondition::None,
            2 => spec.task.restart.max_attempts = 2,
            3 => spec.task.placement.max_replicas = 1,
            4 => spec.task.resources.reservations.memory_bytes = 1 << 30,
            5 => spec.endpoint = host_port(),
            6 => spec.mode = ServiceMode::Global,
            STARTS_FIRST => {
                let order = UpdateOrder::StartFirst;
                let config = UpdateConfig::default();
                spec.update = Some(UpdateConfig { order, parallelism: 2, ..config });
            }
            ROLLS_BACK => {
                let failure_action = FailureAction::Rollback;
                let config = UpdateConfig::default();
                let delay = Duration::from_secs(3);
                spec.update = Some(UpdateConfig { failure_action, delay, ..config });
            }
            9 => spec.task.placement.constraints = vec![format!("node.labels.{ZONE}==a")],
            10 => {
                let descriptor = format!("node.labels.{ZONE}");
                spec.task.placement.preferences = vec![PlacementPreference::Spread { descriptor }];
                spec.task.resources.reservations.nano_cpus = 1_500_000_000;
            }
            11 => {
                let unit = GenericResource::Discrete { kind: GPU.to_owned(), value: 1 };
                spec.task.resources.reservations.generic = vec![unit];
            }
            _ => {}
        }
        Change::CreateService(Box::new(Service::new(id, spec)))
    }

    /// The change that the task's node would report; `None` when the node is not up.
    pub(crate) fn report(&self, task: TaskId, state: TaskState) -> Option<Change> {
        let view = self.view();
        let node = view.node(&view.task(&task)?.node?)?;
        let session = node.session.as_ref()?.id;
        let status = TaskStatus { state, at: self.now.latest_wall(), ..TaskStatus::default() };
        let observe = ObserveTask { task, node: node.id, session, status };
        (node.status.state == NodeState::Ready).then(|| Change::ObserveTask(Box::new(observe)))
    }

    /// Reports that bring every task to its desired state.
    pub(crate) fn moves(&self) -> Vec<Change> {
        let view = self.view();
        let lags = |task: &&Arc<Task>| task.may_run() && task.status.state < goal(task);
        view.tasks().filter(lags).filter_map(|task| self.report(task.id, goal(task))).collect()
    }
}

fn goal(task: &Task) -> TaskState {
    task.desired.min(TaskState::Shutdown)
}

fn host_port() -> EndpointSpec {
    let port = PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: PORT,
        mode: PublishMode::Host,
        host_ip: None,
    };
    EndpointSpec { mode: EndpointMode::DnsRr, ports: vec![port] }
}
