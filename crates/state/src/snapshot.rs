//! A consistent view of the whole state after one entry. Taking, cloning and keeping it is
//! O(1); it never changes and never blocks the writer.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use swarm_proto::canonical;
use swarm_types::fork::Fork;
use swarm_types::object::alert::Alert;
use swarm_types::object::cluster::ClusterBackupStatus;
use swarm_types::object::node::NodeState;
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode, ServiceSpec};
use swarm_types::verdict::VerdictRule;
use swarm_types::{
    Certificate, CertificateId, Change, ClockOffset, ClockReading, Cluster, ClusterTime, Config,
    ConfigId, Deployment, DeploymentId, Network, NetworkId, Node, NodeId, Object, ObjectId, Origin,
    PageSession, Record, Refusal, RememberedRequest, RequestId, Secret, SecretId, Service,
    ServiceId, SnapshotHeader, Task, TaskId, Template, User, UserId, Volume, VolumeId, known_level,
};

use crate::apply::{self, Txn, exists};
use crate::changelog::entries::{ChangelogEntry, entries};
use crate::claims::{Claim, NameOf, PortKey};
use crate::event::Event;
use crate::hash::Sum;
use crate::index::Tables;
use crate::kind::service_references;
use crate::request::Requests;

/// A consistent view of the whole state after one entry.
///
/// It is immutable, and shares its memory with the [`State`](crate::State), so cloning it is O(1)
/// and holding it never blocks the writer. It does keep replaced objects alive, so take a new one
/// instead of holding one indefinitely.
///
/// Look objects up by id ([`service`](Self::service)), by name
/// ([`service_by_name`](Self::service_by_name)) or through an index
/// ([`tasks_of_service`](Self::tasks_of_service), [`tasks_on_node`](Self::tasks_on_node)).
/// [`after`](Self::after) tries out changes without proposing them.
#[derive(Clone)]
pub struct Snapshot(Arc<View>);

pub(crate) struct View {
    pub(crate) tables: Tables,
    pub(crate) requests: Requests,
    pub(crate) applied: u64,
    pub(crate) at: ClusterTime,
    pub(crate) clock_ahead: ClockOffset,
}

/// The hash of the whole state: objects, templates, changelog, requests and clock.
pub(crate) fn state_hash(tables: &Tables, requests: &Requests, at: ClusterTime) -> [u8; 32] {
    let mut sum = Sum::of(&canonical::clock(at));
    sum.add(tables.sum);
    sum.add(tables.changelog.sum());
    sum.add(requests.sum());
    sum.bytes()
}

macro_rules! kinds {
    ($($one:ident, $all:ident, $kind:ident, $id:ident, $what:literal;)*) => {$(
        #[doc = concat!("The ", $what, " of that id.")]
        #[must_use]
        pub fn $one(&self, id: &$id) -> Option<&Arc<$kind>> {
            self.0.tables.$all.get(id)
        }

        #[doc = concat!("Every ", $what, ", ordered by id.")]
        pub fn $all(&self) -> impl Iterator<Item = &Arc<$kind>> {
            self.0.tables.$all.values()
        }
    )*};
}

macro_rules! names {
    ($($by_name:ident, $one:ident, $kind:ident, $what:literal;)*) => {$(
        #[doc = concat!("The ", $what, " of that name, in any ASCII case.")]
        #[must_use]
        pub fn $by_name(&self, name: &str) -> Option<&Arc<$kind>> {
            match self.0.tables.claims.get(&Claim::name(NameOf::$kind, name))? {
                ObjectId::$kind(id) => self.$one(id),
                _ => None,
            }
        }
    )*};
}

impl Snapshot {
    /// A state to which a simulation can apply entries, in O(1). The replicated state does not see them.
    #[must_use]
    pub fn fork(&self) -> crate::State {
        let View { tables, requests, applied, at, clock_ahead } = &*self.0;
        let tables = tables.clone();
        let requests = requests.clone();
        crate::State {
            tables,
            requests,
            applied: *applied,
            at: *at,
            clock_ahead: *clock_ahead,
            checks: Vec::new(),
        }
    }

    pub(crate) fn new(view: View) -> Self {
        Self(Arc::new(view))
    }

    pub(crate) fn tables(&self) -> &Tables {
        &self.0.tables
    }

    /// Index of the last entry applied; 0 before the first.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.0.applied
    }

    /// The state's clock: the largest `Entry.at` seen.
    #[must_use]
    pub fn at(&self) -> ClusterTime {
        self.0.at
    }

    /// How far the cluster's clock was ahead of the leader's wall clock at the last entry. The leader writes an
    /// entry when that changes.
    #[must_use]
    pub fn clock_ahead(&self) -> ClockOffset {
        self.0.clock_ahead
    }

    /// Hash of objects, templates, changelog, remembered requests and clock. Replicas that applied the
    /// same entries have the same one.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        state_hash(&self.0.tables, &self.0.requests, self.0.at)
    }

    /// The cluster; `None` before it is founded.
    #[must_use]
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.0.tables.cluster.as_ref()
    }

    /// Whether the cluster is a drill.
    #[must_use]
    pub fn is_drill(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.is_drill)
    }

    /// The record of a fork. A stack is a fork until its services and its volumes are gone.
    #[must_use]
    pub fn fork_of(&self, stack: &str) -> Option<&Fork> {
        self.0.tables.fork_of(stack)
    }

    /// The alerts, sorted by name.
    #[must_use]
    pub fn alerts(&self) -> &[Alert] {
        &self.0.tables.side.alerts
    }

    /// The sessions and login links of the web page, the oldest first.
    #[must_use]
    pub fn page_sessions(&self) -> &[PageSession] {
        &self.0.tables.side.page_sessions
    }

    /// The results of the cluster's backups in the present repository.
    #[must_use]
    pub fn backup_status(&self) -> ClusterBackupStatus {
        self.0.tables.side.backup_status.clone().unwrap_or_default()
    }

    kinds! {
        node, nodes, Node, NodeId, "node";
        service, services, Service, ServiceId, "service";
        task, tasks, Task, TaskId, "task";
        network, networks, Network, NetworkId, "network";
        secret, secrets, Secret, SecretId, "secret";
        config, configs, Config, ConfigId, "config";
        volume, volumes, Volume, VolumeId, "volume";
        deployment, deployments, Deployment, DeploymentId, "deployment";
        user, users, User, UserId, "user";
        certificate, certificates, Certificate, CertificateId, "certificate";
    }

    names! {
        service_by_name, service, Service, "service";
        network_by_name, network, Network, "network";
        secret_by_name, secret, Secret, "secret";
        config_by_name, config, Config, "config";
        user_by_name, user, User, "user";
        certificate_by_name, certificate, Certificate, "certificate";
    }

    /// The deployments of a stack that are kept, oldest first.
    pub fn deployments_of<'s>(
        &'s self,
        stack: &str,
    ) -> impl Iterator<Item = &'s Arc<Deployment>> + use<'s> {
        self.0.tables.deployments_of(stack)
    }

    /// The rule by which the state judges the tasks of a service.
    #[must_use]
    pub fn verdict_rule(&self, service: &Service) -> VerdictRule {
        self.0.tables.verdict_rule(service)
    }

    /// The newest deployment of each stack, in no particular order.
    pub fn newest_deployments(&self) -> impl Iterator<Item = &Arc<Deployment>> {
        self.deployments()
            .filter(|it| self.deployments_of(it.stack()).all(|other| other.revision <= it.revision))
    }

    /// The objects as they would be if the next entry had one group with these changes. The result
    /// is for planning only: its hash, changelog and requests are not updated.
    ///
    /// # Errors
    ///
    /// The refusal that the group would get.
    pub fn after(&self, changes: &[Change]) -> Result<Self, Refusal> {
        self.effects(changes).map(|(after, _)| after)
    }

    /// The result of [`Self::after`], and the events that lead to it.
    ///
    /// # Errors
    ///
    /// The refusal that the group would get.
    pub fn effects(&self, changes: &[Change]) -> Result<(Self, Vec<Event>), Refusal> {
        let applied = self.applied() + 1;
        let at = self.at();
        let clock_ahead = self.clock_ahead();
        let clock = ClockReading { now: at, ahead: clock_ahead };
        let mut txn = Txn::new(self.0.tables.clone(), applied, clock, self.level());
        apply::changes(&mut txn, changes)?;
        let after = View {
            tables: txn.tables,
            requests: self.0.requests.clone(),
            applied,
            at,
            clock_ahead,
        };
        Ok((Self::new(after), txn.events))
    }

    /// Why the stack's services must not change now; `None` unless the stack is being restored.
    #[must_use]
    pub fn restore_in_progress(&self, stack: &str) -> Option<String> {
        self.0.tables.restore_in_progress(stack)
    }

    /// The volume of exactly that name.
    #[must_use]
    pub fn volume_by_name(&self, name: &str) -> Option<&Arc<Volume>> {
        self.0.tables.volume_by_name(name)
    }

    /// Volumes whose names begin with `prefix`, sorted by name.
    pub fn volumes_with_prefix<'s>(
        &'s self,
        prefix: &str,
    ) -> impl Iterator<Item = &'s Arc<Volume>> + use<'s> {
        self.0.tables.volumes_with_prefix(prefix)
    }

    /// The node to which a volume is bound, which may have been removed; `None` if the next
    /// assignment may choose one.
    #[must_use]
    pub fn volume_node(&self, volume: &Volume) -> Option<NodeId> {
        self.0.tables.volume_node(volume)
    }

    /// The network of the routing mesh.
    #[must_use]
    pub fn ingress(&self) -> Option<&Arc<Network>> {
        match self.0.tables.claims.get(&Claim::Ingress)? {
            ObjectId::Network(id) => self.network(id),
            _ => None,
        }
    }

    /// The task, node or service that has the address on the network.
    #[must_use]
    pub fn address_holder(&self, network: NetworkId, address: IpAddr) -> Option<ObjectId> {
        self.0.tables.claims.get(&Claim::Address(network, address)).copied()
    }

    /// A service that publishes the port, on every node or on single ones.
    #[must_use]
    pub fn port_holder(&self, protocol: Protocol, published: u16) -> Option<ServiceId> {
        self.0.tables.port_holders(protocol, published).next()
    }

    /// True when the service can be given the spec: every object that it refers to is there, and its ports
    /// and routes are free.
    #[must_use]
    pub fn can_take(&self, service: ServiceId, spec: &ServiceSpec) -> bool {
        self.0.tables.can_take(service, spec)
    }

    /// True until a second node has taken tasks, and again after its removal. A node that is down or
    /// drained still counts.
    #[must_use]
    pub fn is_single_host(&self) -> bool {
        self.0.tables.is_single_host()
    }

    /// True when the node is down or was removed.
    #[must_use]
    pub fn is_down(&self, node: NodeId) -> bool {
        self.node(&node).is_none_or(|node| node.status.state == NodeState::Down)
    }

    /// True for a task that may still run, on a node that is lost.
    #[must_use]
    pub fn is_lost(&self, task: &Task) -> bool {
        !task.status.state.is_terminal() && task.node.is_some_and(|node| self.is_down(node))
    }

    /// Every task, in the order of creation. In a large cluster this is faster than [`Self::tasks`].
    pub fn tasks_oldest_first(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.0.tables.tasks.oldest_first()
    }

    /// Tasks of a service, ordered by slot, index of the creating entry, and id. Tasks outlive
    /// their service.
    pub fn tasks_of_service(&self, service: &ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.0.tables.tasks.at_rows(self.0.tables.in_slots(*service, 0, u64::MAX))
    }

    /// Tasks of one slot, oldest first. For global services the slot is 0 and holds the tasks
    /// of all nodes; see [`Snapshot::tasks_of_service_on_node`].
    pub fn tasks_in_slot(
        &self,
        service: &ServiceId,
        slot: u64,
    ) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks_in_slots(service, slot, slot)
    }

    /// Tasks of the slots from `first` to `last`, by slot and oldest first.
    pub fn tasks_in_slots(
        &self,
        service: &ServiceId,
        first: u64,
        last: u64,
    ) -> impl Iterator<Item = &Arc<Task>> {
        self.0.tables.tasks.at_rows(self.0.tables.in_slots(*service, first, last))
    }

    /// Tasks on a node, also ended ones: ordered by service, index of the creating entry, and
    /// id; attachments of unmanaged containers come first.
    pub fn tasks_on_node(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.0.tables.tasks.at_rows(self.0.tables.on_node(*node, None))
    }

    /// Tasks of a service on a node, also ended ones, oldest first.
    pub fn tasks_of_service_on_node(
        &self,
        service: &ServiceId,
        node: &NodeId,
    ) -> impl Iterator<Item = &Arc<Task>> {
        self.0.tables.tasks.at_rows(self.0.tables.on_node(*node, Some(*service)))
    }

    /// Tasks below ASSIGNED that are wanted to run or to complete, ordered by id.
    pub fn unassigned(&self) -> impl Iterator<Item = &Arc<Task>> {
        let tasks = self.0.tables.tasks.at_rows(self.0.tables.unassigned.values().copied());
        tasks.filter(|task| task.wanted())
    }

    /// The template shared by the tasks of a service at that version of its spec; `None` when
    /// there is no such task.
    #[must_use]
    pub fn template(&self, service: &ServiceId, spec_version: u64) -> Option<Arc<Template>> {
        let shared = self.0.tables.templates.get(&(*service, spec_version))?;
        Some(Arc::clone(&shared.template))
    }

    /// The stored outcome of a request; `None` when it is unknown or forgotten.
    #[must_use]
    pub fn request(&self, id: &RequestId) -> Option<&RememberedRequest> {
        self.0.requests.get(id)
    }

    /// The past changes of specs that are kept, the newest first.
    #[must_use]
    pub fn changelog(&self) -> Vec<ChangelogEntry<'_>> {
        entries(&self.0.tables)
    }

    /// The origin of a recorded change, by the index of its log entry.
    #[must_use]
    pub fn origin(&self, index: u64, object: ObjectId) -> Option<&Origin> {
        self.0.tables.changelog.origin(index, object)
    }

    /// The level at which the cluster writes. All of its managers know it.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.cluster().map_or_else(known_level, |cluster| cluster.level)
    }

    /// All records of a snapshot: the header, then objects, requests and past changes. They are produced
    /// lazily; objects are shared, not copied.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let Self(view) = self;
        let header = SnapshotHeader {
            applied: view.applied,
            at: view.at,
            clock_ahead: view.clock_ahead,
            hash: Some(self.hash()),
        };
        let requests = view.requests.iter().map(|it| Record::Request(it.clone()));
        let objects = self.objects().map(Record::Object).chain(view.tables.side.records());
        let changelog = view.tables.changelog.iter().map(|it| Record::PastChange((**it).clone()));
        std::iter::once(Record::Header(header)).chain(objects).chain(requests).chain(changelog)
    }

    fn objects(&self) -> impl Iterator<Item = Object> {
        let nodes = self.nodes().map(|it| Object::Node(Arc::clone(it)));
        let services = self.services().map(|it| Object::Service(Arc::clone(it)));
        let tasks = self.tasks_oldest_first().map(|it| Object::Task(Arc::clone(it)));
        let networks = self.networks().map(|it| Object::Network(Arc::clone(it)));
        let secrets = self.secrets().map(|it| Object::Secret(Arc::clone(it)));
        let configs = self.configs().map(|it| Object::Config(Arc::clone(it)));
        let cluster = self.cluster().map(|it| Object::Cluster(Arc::clone(it)));
        let few = cluster.into_iter().chain(nodes).chain(networks).chain(secrets).chain(configs);
        let volumes = self.volumes().map(|it| Object::Volume(Arc::clone(it)));
        let deployments = self.deployments().map(|it| Object::Deployment(Arc::clone(it)));
        let users = self.users().map(|it| Object::User(Arc::clone(it)));
        let few = few.chain(self.certificates().map(|it| Object::Certificate(Arc::clone(it))));
        few.chain(users).chain(volumes).chain(services).chain(deployments).chain(tasks)
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("applied", &self.0.applied).finish_non_exhaustive()
    }
}

impl Tables {
    /// As [`Snapshot::can_take`].
    pub(crate) fn can_take(&self, service: ServiceId, spec: &ServiceSpec) -> bool {
        let is_free = |port: &PortConfig| {
            let has_mesh =
                port.mode == PublishMode::Host || self.claims.get(&Claim::Ingress).is_some();
            port.published == 0 || has_mesh && self.check_port(&PortKey::of(service, port)).is_ok()
        };
        service_references(spec).iter().all(|object| exists(self, object))
            && spec.endpoint.ports.iter().all(is_free)
            && self.check_routes(service, spec).is_ok()
    }
}
