//! The tables and their indexes.
//!
//! [`Tables::set`] is the only function that writes. It updates every index together with its
//! table. Before it writes, it refuses objects that claim the same unique value ([`Claim`]) or
//! conflicting ports. [`Tables::account`] updates the state hash after each group. All maps are
//! persistent: cloning takes constant time, and clones share unchanged parts.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use swarm_proto::canonical;
use swarm_types::object::node::NodeState;
use swarm_types::route::Route;
use swarm_types::spec::service::{Protocol, PublishMode};
use swarm_types::verdict::VerdictRule;
use swarm_types::{
    Certificate, CertificateId, Cluster, Config, ConfigId, Deployment, DeploymentId, Meta, Network,
    NetworkId, Node, NodeId, Object, ObjectId, Refusal, Secret, SecretId, Service, ServiceId, Task,
    TaskId, TaskState, Template, User, UserId, Volume, VolumeId,
};

use crate::attributes::Attribute;
use crate::changelog::Changelog;
use crate::claims::{Claim, Holdings, PortKey};
use crate::event::Event;
use crate::hash::Sum;
use crate::map::Map;
use crate::routes::RouteKey;
use crate::side_tables::SideTables;
use crate::task_table::{Row, TaskTable};

pub(crate) type Table<K, V> = Map<K, Arc<V>>;
pub(crate) type Keys<K> = Map<K, ()>;

/// An object of one kind, as the tables store it.
pub(crate) trait Stored: Clone + 'static {
    type Id: Copy;

    fn id(&self) -> Self::Id;
    fn object_id(id: Self::Id) -> ObjectId;
    fn object(this: Arc<Self>) -> Object;
    fn meta(&mut self) -> &mut Meta;
    fn find(tables: &Tables, id: Self::Id) -> Option<&Arc<Self>>;
    /// Writes the table only, and returns the old object; [`Tables::set`] does the rest.
    fn place(tables: &mut Tables, id: Self::Id, new: Option<Arc<Self>>) -> Option<Arc<Self>>;
    fn holdings(&self) -> Holdings;
    fn attributes(&self) -> Vec<Attribute> {
        Vec::new()
    }
    /// Updates the indexes specific to this kind. Called after the table is written.
    fn reindex(_: &mut Tables, _old: Option<&Self>, _new: Option<&Self>) {}
}

/// The replicated tables with their indexes and hash.
#[derive(Clone, Default)]
pub(crate) struct Tables {
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) nodes: Table<NodeId, Node>,
    pub(crate) services: Table<ServiceId, Service>,
    pub(crate) tasks: TaskTable,
    pub(crate) networks: Table<NetworkId, Network>,
    pub(crate) secrets: Table<SecretId, Secret>,
    pub(crate) configs: Table<ConfigId, Config>,
    pub(crate) volumes: Table<VolumeId, Volume>,
    pub(crate) deployments: Table<DeploymentId, Deployment>,
    pub(crate) users: Table<UserId, User>,
    pub(crate) certificates: Table<CertificateId, Certificate>,
    pub(crate) side: Arc<SideTables>,
    /// Templates in use, by service and spec version.
    pub(crate) templates: Map<TemplateKey, SharedTemplate>,
    /// Values that only one object may hold, each with its holder.
    pub(crate) claims: Map<Claim, ObjectId>,
    /// Pairs of an attribute and an object that has it.
    pub(crate) attributes: Keys<(Attribute, ObjectId)>,
    /// Published ports of services.
    pub(crate) ports: Keys<PortKey>,
    /// Routes of services.
    pub(crate) routes: Table<RouteKey, Route>,
    /// Tasks of services, in the order of their slots.
    pub(crate) slots: Map<SlotKey, Row>,
    /// Tasks that have a node.
    pub(crate) placed: Map<NodeTaskKey, Row>,
    /// Tasks below ASSIGNED.
    pub(crate) unassigned: Map<TaskId, Row>,
    /// Past changes of specs.
    pub(crate) changelog: Changelog,
    /// Hash of all objects, templates and side tables.
    pub(crate) sum: Sum,
}

/// Service and version of its spec.
pub(crate) type TemplateKey = (ServiceId, u64);

/// A template and the number of tasks that have it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SharedTemplate {
    pub(crate) template: Arc<Template>,
    pub(crate) tasks: u64,
}

/// A task in its slot; the newest of a slot comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct SlotKey {
    pub(crate) service: ServiceId,
    pub(crate) slot: u64,
    pub(crate) created: u64,
    pub(crate) task: TaskId,
}

impl SlotKey {
    const fn first(service: ServiceId, slot: u64) -> Self {
        Self { service, slot, created: 0, task: TaskId::MIN }
    }

    const fn last(service: ServiceId, slot: u64) -> Self {
        Self { service, slot, created: u64::MAX, task: TaskId::MAX }
    }
}

/// A task on its node; the newest of a service comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct NodeTaskKey {
    pub(crate) node: NodeId,
    pub(crate) service: Option<ServiceId>,
    pub(crate) created: u64,
    pub(crate) task: TaskId,
}

impl NodeTaskKey {
    const fn first(node: NodeId, service: Option<ServiceId>) -> Self {
        Self { node, service, created: 0, task: TaskId::MIN }
    }

    const fn last(node: NodeId, service: Option<ServiceId>) -> Self {
        Self { node, service, created: u64::MAX, task: TaskId::MAX }
    }

    fn of(task: &Task) -> Option<Self> {
        let service = task.service();
        let created = created(task);
        task.node.map(|node| Self { node, service, created, task: task.id })
    }
}

/// Index of the entry that created a task: tasks never have their spec written again.
pub(crate) const fn created(task: &Task) -> u64 {
    task.meta.spec_version
}

impl Tables {
    /// See [`Snapshot::is_single_host`](crate::Snapshot::is_single_host).
    pub(crate) fn is_single_host(&self) -> bool {
        let nodes = self.nodes.into_iter().map(|(_, node)| node);
        nodes.filter(|it| it.status.activated_at.is_some()).nth(1).is_none()
    }

    /// Tasks of a service within a range of slots: by slot, then age.
    pub(crate) fn in_slots(
        &self,
        service: ServiceId,
        first: u64,
        last: u64,
    ) -> impl Iterator<Item = Row> {
        let first = SlotKey::first(service, first);
        let last = SlotKey::last(service, last);
        self.slots.range(first, last).map(|(_, row)| *row)
    }

    /// Tasks on a node, of one service or of all (`None`); of one service, the newest last.
    pub(crate) fn on_node(
        &self,
        node: NodeId,
        service: Option<ServiceId>,
    ) -> impl Iterator<Item = Row> {
        let last = service.unwrap_or(ServiceId::MAX);
        let first = NodeTaskKey::first(node, service);
        let last = NodeTaskKey::last(node, Some(last));
        self.placed.range(first, last).map(|(_, row)| *row)
    }

    pub(crate) fn volume_by_name(&self, name: &str) -> Option<&Arc<Volume>> {
        match self.claims.get(&Claim::volume(name))? {
            ObjectId::Volume(id) => self.volumes.get(id),
            _ => None,
        }
    }

    /// Volumes whose names begin with `prefix`, sorted by name.
    pub(crate) fn volumes_with_prefix<'t>(
        &'t self,
        prefix: &str,
    ) -> impl Iterator<Item = &'t Arc<Volume>> + use<'t> {
        let first = Claim::volume(prefix);
        let last = Claim::volume(&format!("{prefix}{}", char::MAX));
        self.claims.range(first, last).filter_map(|(_, holder)| match holder {
            ObjectId::Volume(id) => self.volumes.get(id),
            _ => None,
        })
    }

    /// The deployments of a stack, oldest first.
    pub(crate) fn deployments_of<'t>(
        &'t self,
        stack: &str,
    ) -> impl Iterator<Item = &'t Arc<Deployment>> + use<'t> {
        let [first, last] = [0, u64::MAX].map(|it| Claim::Revision(stack.to_owned(), it));
        self.claims.range(first, last).filter_map(|(_, holder)| match holder {
            ObjectId::Deployment(id) => self.deployments.get(id),
            _ => None,
        })
    }

    pub(crate) fn verdict_rule(&self, service: &Service) -> VerdictRule {
        let newest = self.deployments_of(service.spec.annotations.stack()).last();
        let mut rule = VerdictRule::new(service, newest.map(AsRef::as_ref));
        let stack = service.spec.annotations.stack();
        // This revision has proved itself in production, so its health check is enough. Without one, only the
        // monitor period keeps the release from being blamed for a service that cannot run in a fork.
        if self.side.rehearsals.iter().any(|it| it.prepares_release_on(stack))
            && service.spec.has_health_check()
        {
            rule.monitor = Duration::ZERO;
        }
        rule
    }

    /// Tasks that mount a volume on its node, and may run.
    pub(crate) fn tasks_of_volume(&self, volume: &Volume) -> impl Iterator<Item = &Arc<Task>> {
        let rows = volume.node.into_iter().flat_map(|node| self.on_node(node, None));
        let tasks = self.tasks.at_rows(rows);
        tasks.filter(|task| task.may_run() && task.mounts_volume(volume.name()))
    }

    /// The node to which a volume is bound. No task starts before the copy is recorded, so until then
    /// the volume stays only while a task is being prepared on a node that is up.
    pub(crate) fn volume_node(&self, volume: &Volume) -> Option<NodeId> {
        let is_up = |id| self.nodes.get(id).is_some_and(|it| it.status.state != NodeState::Down);
        let is_prepared = |id| is_up(id) && self.tasks_of_volume(volume).next().is_some();
        volume.node.as_ref().filter(|id| volume.copy.has_data() || is_prepared(id)).copied()
    }

    /// Something that holds an address on the network.
    pub(crate) fn address_holder(&self, network: NetworkId) -> Option<ObjectId> {
        let first = Claim::Address(network, IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let last = Claim::Address(network, IpAddr::V6(Ipv6Addr::from_bits(u128::MAX)));
        self.claims.range(first, last).next().map(|(_, holder)| *holder)
    }

    /// Writes (`Some`) or removes (`None`) an object. Returns the old one.
    ///
    /// # Errors
    ///
    /// When another object has the same unique value or a conflicting port. Then nothing was
    /// written.
    pub(crate) fn set<T: Stored>(
        &mut self,
        id: T::Id,
        new: Option<&Arc<T>>,
    ) -> Result<Option<Arc<T>>, Refusal> {
        if let Some(new) = new {
            self.check(T::object_id(id), &new.holdings())?;
        }
        Ok(self.put(id, new))
    }

    /// Writes or drops an object that was checked.
    pub(crate) fn put<T: Stored>(&mut self, id: T::Id, new: Option<&Arc<T>>) -> Option<Arc<T>> {
        let me = T::object_id(id);
        let old = T::place(self, id, new.cloned());
        let held = old.as_ref().map(|old| old.holdings()).unwrap_or_default();
        let wanted = new.map(|new| new.holdings()).unwrap_or_default();
        if held != wanted {
            self.release(&held);
            self.take(me, wanted);
        }
        let attributes = |it: Option<&Arc<T>>| it.map(|it| it.attributes()).unwrap_or_default();
        self.reindex_attributes(me, attributes(old.as_ref()), attributes(new));
        T::reindex(self, old.as_deref(), new.map(|new| &**new));
        old
    }

    /// Updates the state hash with the events of a group. For an object that was written several
    /// times, only its first and last version matter.
    pub(crate) fn account(&mut self, events: &[Event]) {
        for run in events.chunk_by(|a, b| a.object() == b.object()) {
            if let Some(old) = run.first().and_then(Event::before) {
                self.sum.subtract(Sum::of(&canonical::object(old)));
            }
            if let Some(new) = run.last().and_then(Event::after) {
                self.sum.add(Sum::of(&canonical::object(new)));
            }
        }
    }

    /// Refuses what another object holds, or a port that conflicts.
    pub(crate) fn check(&self, me: ObjectId, wanted: &Holdings) -> Result<(), Refusal> {
        for claim in &wanted.claims {
            match self.claims.get(claim) {
                Some(owner) if *owner != me => return Err(claim.refusal(*owner)),
                _ => {}
            }
        }
        wanted.ports.iter().try_for_each(|port| self.check_port(port))
    }

    /// A port of the routing mesh excludes every other use; ports of single nodes are sorted
    /// out by the scheduler.
    pub(crate) fn check_port(&self, port: &PortKey) -> Result<(), Refusal> {
        let first = PortKey { mode: PublishMode::Ingress, service: ServiceId::MIN, ..*port };
        let last = PortKey { mode: PublishMode::Host, service: ServiceId::MAX, ..*port };
        let mut held = self.ports.range(first, last).map(|(other, ())| other);
        let conflict = held.find(|other| {
            let mesh = [port.mode, other.mode].contains(&PublishMode::Ingress);
            other.service != port.service && mesh
        });
        let Some(other) = conflict else { return Ok(()) };
        let mode =
            if other.mode == PublishMode::Ingress { "an ingress" } else { "a host-published" };
        let name = self.services.get(&other.service).map_or("", |it| &it.spec.annotations.name);
        if name == swarm_types::proxy::NAME {
            return Err(Refusal::Taken(format!(
                "port {} is in use by service {name}, which serves the routes: reach the service \
                 by the label swarm.https instead, or first remove all routes (`swarm route ls`)",
                port.published
            )));
        }
        Err(Refusal::Taken(format!(
            "port '{}' is already in use by service '{name}' ({}) as {mode} port",
            port.published, other.service
        )))
    }

    /// The services that publish the port in any mode.
    pub(crate) fn port_holders(
        &self,
        protocol: Protocol,
        published: u16,
    ) -> impl Iterator<Item = ServiceId> {
        let key = |mode, service| PortKey { protocol, published, mode, service };
        let first = key(PublishMode::Ingress, ServiceId::MIN);
        let last = key(PublishMode::Host, ServiceId::MAX);
        self.ports.range(first, last).map(|(port, ())| port.service)
    }

    fn release(&mut self, held: &Holdings) {
        for claim in &held.claims {
            self.claims.remove(claim);
        }
        for port in &held.ports {
            self.ports.remove(port);
        }
    }

    fn take(&mut self, me: ObjectId, wanted: Holdings) {
        for claim in wanted.claims {
            self.claims.insert(claim, me);
        }
        for port in wanted.ports {
            self.ports.insert(port, ());
        }
    }

    /// Updates the task-specific indexes. The slot and template of a task never change.
    pub(crate) fn reindex_task(&mut self, old: Option<&Task>, new: Option<&Task>) {
        let row = new.and_then(|task| self.tasks.row(&task.id)).unwrap_or_default();
        match (old, new) {
            (None, Some(task)) => self.enter_task(task, row),
            (Some(task), None) => self.leave_task(task),
            _ => {}
        }
        let before = old.and_then(NodeTaskKey::of);
        let after = new.and_then(NodeTaskKey::of);
        if before != after {
            before.map(|key| self.placed.remove(&key));
            after.map(|key| self.placed.insert(key, row));
        }
        let waits = |task: &&Task| task.status.state < TaskState::Assigned;
        match (old.filter(waits), new.filter(waits)) {
            (None, Some(task)) => _ = self.unassigned.insert(task.id, row),
            (Some(task), None) => _ = self.unassigned.remove(&task.id),
            _ => {}
        }
    }

    fn enter_task(&mut self, task: &Task, row: Row) {
        let Some(service) = task.service() else { return };
        self.slots.insert(slot_key(service, task), row);
        let key = (service, task.spec_version());
        if let Some(shared) = self.templates.get_mut(&key) {
            shared.tasks += 1;
        } else {
            let template = Arc::clone(&task.template);
            self.sum.add(Sum::of(&canonical::template(&template)));
            self.templates.insert(key, SharedTemplate { template, tasks: 1 });
        }
    }

    fn leave_task(&mut self, task: &Task) {
        let Some(service) = task.service() else { return };
        self.slots.remove(&slot_key(service, task));
        let key = (service, task.spec_version());
        let Some(shared) = self.templates.get_mut(&key) else { return };
        shared.tasks -= 1;
        if shared.tasks == 0 {
            self.sum.subtract(Sum::of(&canonical::template(&task.template)));
            self.templates.remove(&key);
        }
    }
}

fn slot_key(service: ServiceId, task: &Task) -> SlotKey {
    SlotKey { service, slot: task.slot, created: created(task), task: task.id }
}
