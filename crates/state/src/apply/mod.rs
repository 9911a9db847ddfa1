//! Applies single changes. Each one sees the result of the changes before it.
//!
//! A change checks everything before its first write. [`Writer`] decides which versions of the
//! object increase. [`crate::State`] handles whole groups, retries and panics.

mod alert;
mod backup_defaults;
mod certificate;
mod cluster;
mod concurrent_deploys;
mod container_names;
mod data_hostname;
mod deployment;
mod drill;
mod folder;
mod fork;
mod host_access;
mod hostname;
mod network;
mod node;
mod open;
mod page_session;
mod payload;
mod readiness;
mod rehearsal;
mod revision;
mod rotation;
mod route;
mod service;
mod service_kind;
mod session;
mod slot;
mod stack_restore;
mod task;
mod user;
mod verdict;
mod volume;
mod volume_image;
mod volume_lease;
mod volume_operation;

use std::any::Any;
use std::sync::Arc;

use swarm_types::object::volume::CurrentCopy;
use swarm_types::{
    Certificate, Change, ClockOffset, ClockReading, Cluster, ClusterTime, Config, Deployment,
    ELAPSED_TIME_LEVEL, Expect, Expected, Group, Meta, Network, Node, ObjectId, Refusal, Secret,
    Service, Task, Timestamp, User, Volume,
};

use crate::event::Event;
use crate::index::{Stored, Tables};
use crate::references::Removal;
use open::Open;

/// The tables while an entry is applied, and what happened to them so far.
pub(crate) struct Txn {
    pub(crate) tables: Tables,
    pub(crate) events: Vec<Event>,
    pub(crate) index: u64,
    /// The cluster's clock, for ordering and delays.
    pub(crate) at: ClusterTime,
    /// The wall clock, for schedules and for times that users see.
    pub(crate) wall: Timestamp,
    /// Level of the entry.
    pub(crate) level: u32,
    /// The task whose writes are buffered; `None` between groups.
    open: Option<Open>,
    /// Whether the ports of services are checked at the end of the group, and not at each write.
    defers_ports: bool,
    /// The caller that asked for the present group, if it is a deployer.
    deployer: Option<String>,
    /// The caller that asked for the present group; `None` for the leader.
    author: Option<String>,
    /// The present group changes a service outside a deployment, so its caller has seen no plan.
    is_unplanned: bool,
}

/// Author of a change, which decides which versions of the object increase.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    /// A user wrote the spec.
    User,
    /// A manager decided.
    Planner,
    /// Something was observed, or followed from another object's change.
    Report,
}

/// Applies a group: first its expectations, then its changes.
pub(crate) fn group(txn: &mut Txn, group: &Group) -> Result<(), Refusal> {
    group.expect.iter().try_for_each(|expect| txn.expect(expect))?;
    let has_quota = group.expect.iter().any(|it| it.what == Expected::WithinQuota);
    let before = has_quota.then(|| txn.tables.clone());
    let first = txn.events.len();
    changes(txn, &group.changes)?;
    group.expect.iter().try_for_each(|expect| concurrent_deploys::check(txn, expect))?;
    before.map_or(Ok(()), |before| crate::quota::check(&before, &txn.tables, &txn.events[first..]))
}

/// Applies the changes of one group.
pub(crate) fn changes(txn: &mut Txn, changes: &[Change]) -> Result<(), Refusal> {
    let first = txn.events.len();
    let origin = changes.iter().find_map(|change| match change {
        Change::Origin(origin) => Some(origin),
        _ => None,
    });
    txn.deployer = origin.filter(|it| it.is_deployer).map(|it| it.caller.clone());
    txn.author = origin.map(|it| it.caller.clone());
    txn.is_unplanned = changes.iter().any(writes_spec)
        && !changes.iter().any(|change| matches!(change, Change::CreateDeployment(_)));
    txn.defers_ports = changes.iter().filter(|change| writes_spec(change)).nth(1).is_some();
    changes.iter().try_for_each(|change| {
        txn.turn_to(change);
        txn.change(change)
    })?;
    txn.close();
    txn.check_routes(first)?;
    if txn.defers_ports {
        txn.check_deferred_ports(first)?;
    }
    txn.check_container_names(changes, first)?;
    // The leader's rollbacks have no origin, and must not be refused.
    if origin.is_some() {
        txn.check_host_access(first)?;
        txn.check_stack_restores(changes, first)?;
        txn.begin_defaults(changes)?;
    }
    txn.update_kinds(first)?;
    txn.remove_empty_stacks(first)
}

const fn writes_spec(change: &Change) -> bool {
    matches!(
        change,
        Change::CreateService(_)
            | Change::UpdateService(..)
            | Change::ReviseService(..)
            | Change::RollbackService(..)
    )
}

/// Turns a panic while applying a group into a refusal, and logs it once per replica.
pub(crate) fn panicked(panic: &(dyn Any + Send)) -> Refusal {
    let text = panic.downcast_ref::<&str>().copied().map(str::to_owned);
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
    tracing::error!(panic = %text, "applying a group panicked; the group is refused");
    Refusal::Panicked(text)
}

/// A refusal by a rule of the state.
fn invalid<T>(text: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Invalid(text.into()))
}

/// Versions and times of the object, `None` when there is none.
fn meta<'a>(tables: &'a Tables, object: &ObjectId) -> Option<&'a Meta> {
    match object {
        ObjectId::Cluster(id) => Cluster::find(tables, *id).map(|it| &it.meta),
        ObjectId::Node(id) => Node::find(tables, *id).map(|it| &it.meta),
        ObjectId::Service(id) => Service::find(tables, *id).map(|it| &it.meta),
        ObjectId::Task(id) => Task::find(tables, *id).map(|it| &it.meta),
        ObjectId::Network(id) => Network::find(tables, *id).map(|it| &it.meta),
        ObjectId::Secret(id) => Secret::find(tables, *id).map(|it| &it.meta),
        ObjectId::Config(id) => Config::find(tables, *id).map(|it| &it.meta),
        ObjectId::Volume(id) => Volume::find(tables, *id).map(|it| &it.meta),
        ObjectId::Deployment(id) => Deployment::find(tables, *id).map(|it| &it.meta),
        ObjectId::User(id) => User::find(tables, *id).map(|it| &it.meta),
        ObjectId::Certificate(id) => Certificate::find(tables, *id).map(|it| &it.meta),
    }
}

/// True when there is such an object.
pub(crate) fn exists(tables: &Tables, object: &ObjectId) -> bool {
    meta(tables, object).is_some()
}

impl Txn {
    pub(crate) fn new(tables: Tables, index: u64, clock: ClockReading, level: u32) -> Self {
        Self {
            tables,
            events: Vec::new(),
            index,
            at: clock.now,
            wall: clock.wall(),
            level,
            open: None,
            defers_ports: false,
            deployer: None,
            author: None,
            is_unplanned: false,
        }
    }

    /// Undoes a group: restores the tables, and truncates the events to that length.
    pub(crate) fn go_back(&mut self, tables: Tables, events: usize) {
        self.tables = tables;
        self.open = None;
        self.events.truncate(events);
    }

    fn expect(&self, expect: &Expect) -> Result<(), Refusal> {
        let object = expect.object;
        let found = meta(&self.tables, &object);
        let same = |expected: u64, version: fn(&Meta) -> u64| {
            let found = version(found.ok_or(Refusal::NotFound(object))?);
            if found == expected { Ok(()) } else { Err(Refusal::Stale { object, expected, found }) }
        };
        match expect.what {
            Expected::Absent if found.is_some() => Err(Refusal::Exists(object)),
            Expected::Absent => Ok(()),
            Expected::Version(expected) => same(expected, |meta| meta.version),
            Expected::SpecVersion(expected) => same(expected, |meta| meta.spec_version),
            Expected::Decided(expected) => same(expected, |meta| meta.decided_version),
            Expected::Idle => self.need_idle(object),
            // Checked after the changes.
            Expected::WithinQuota | Expected::NoNewWriter(_) => Ok(()),
        }
    }

    /// The object of that id.
    fn need<T: Stored>(&self, id: T::Id) -> Result<&Arc<T>, Refusal> {
        T::find(&self.tables, id).ok_or(Refusal::NotFound(T::object_id(id)))
    }

    /// Fails if one of the objects does not exist.
    fn need_all(&self, objects: &[ObjectId]) -> Result<(), Refusal> {
        let missing = objects.iter().find(|object| !exists(&self.tables, object));
        missing.map_or(Ok(()), |object| Err(Refusal::NotFound(*object)))
    }

    fn need_absent<T: Stored>(&self, id: T::Id) -> Result<(), Refusal> {
        match T::find(&self.tables, id) {
            Some(_) => Err(Refusal::Exists(T::object_id(id))),
            None => Ok(()),
        }
    }

    /// Refuses while anything refers to the object.
    fn need_unused(&self, object: ObjectId) -> Result<(), Refusal> {
        self.tables.check_removal(object, Removal::Named).map(drop)
    }

    /// A human-readable description of the object.
    fn describe(&self, object: ObjectId) -> String {
        match object {
            ObjectId::Service(id) => {
                self.tables.services.get(&id).map_or(object.to_string(), |it| {
                    format!("service {}", it.spec.annotations.name)
                })
            }
            other => other.to_string(),
        }
    }

    /// Stores a new object with fresh versions and times.
    fn create<T: Stored>(&mut self, mut object: T) -> Result<(), Refusal> {
        let id = object.id();
        self.need_absent::<T>(id)?;
        self.stamp_new(object.meta());
        let object = Arc::new(object);
        self.store(id, &object)?;
        self.events.push(Event::Created(T::object(object)));
        Ok(())
    }

    /// Replaces an existing object, and sets its versions and timestamps.
    fn update<T: Stored>(&mut self, mut object: T, writer: Writer) -> Result<(), Refusal> {
        let id = object.id();
        self.stamp(object.meta(), writer);
        let new = Arc::new(object);
        if let Some(old) = self.store(id, &new)? {
            self.events.push(Event::Updated { old: T::object(old), new: T::object(new) });
        }
        Ok(())
    }

    /// Writes an object unless another one holds its claims. Returns the old one.
    fn store<T: Stored>(&mut self, id: T::Id, new: &Arc<T>) -> Result<Option<Arc<T>>, Refusal> {
        let mut holdings = new.holdings();
        if self.defers_ports {
            holdings.ports.clear();
        }
        self.tables.check(T::object_id(id), &holdings)?;
        Ok(self.tables.put(id, Some(new)))
    }

    fn stamp_new(&self, meta: &mut Meta) {
        let index = self.index;
        let at = self.at;
        let ahead = self.clock_ahead();
        let mut offsets = Vec::new();
        if self.level >= ELAPSED_TIME_LEVEL && ahead.differs_from(ClockOffset::ZERO) {
            offsets.push(ClockReading { now: ClusterTime::default(), ahead });
        }
        *meta = Meta {
            version: index,
            spec_version: index,
            decided_version: index,
            created_at: at,
            updated_at: at,
            created_ahead_secs: self.ahead_secs(),
            updated_ahead_secs: self.ahead_secs(),
            offsets,
        };
    }

    /// How far the cluster's clock is ahead of the wall clock.
    fn clock_ahead(&self) -> ClockOffset {
        ClockOffset::between(self.at, self.wall)
    }

    fn ahead_secs(&self) -> u32 {
        u32::try_from(self.clock_ahead().lead().as_secs()).unwrap_or(u32::MAX)
    }

    fn stamp(&self, meta: &mut Meta, writer: Writer) {
        let index = self.index;
        if self.level >= ELAPSED_TIME_LEVEL {
            meta.record_offset(self.clock_ahead());
        }
        meta.version = index;
        meta.updated_at = self.at;
        meta.updated_ahead_secs = self.ahead_secs();
        if writer == Writer::User {
            meta.spec_version = index;
        }
        if writer == Writer::Planner {
            meta.decided_version = index;
        }
    }

    /// Removes an existing object.
    fn remove<T: Stored>(&mut self, id: T::Id) -> Result<(), Refusal> {
        if let Some(old) = self.tables.set::<T>(id, None)? {
            self.events.push(Event::Removed(T::object(old)));
        }
        Ok(())
    }

    fn change(&mut self, change: &Change) -> Result<(), Refusal> {
        match change {
            Change::Origin(_) => Ok(()),
            Change::Abort(reason) => Err(Refusal::Aborted(reason.clone())),
            Change::CreateCluster(cluster) => self.create_cluster(cluster),
            Change::UpdateCluster(spec) => self.update_cluster(spec),
            Change::SetCluster(cluster) => self.set_cluster(cluster),
            Change::SetBackupStatus(status) => self.set_backup_status(status),
            Change::CreateNode(node) => self.create_node(node),
            Change::UpdateNode(id, spec) => self.update_node(*id, spec),
            Change::RemoveNode { node, refuse_until } => self.remove_node(*node, *refuse_until),
            Change::OpenSession(open) => self.open_session(open),
            Change::NodeDown { node, session, fault } => self.node_down(*node, *session, fault),
            Change::StopNode { node, session, notice } => self.stop_node(*node, *session, *notice),
            Change::SetNodeRole(id, role) => self.set_node_role(*id, *role),
            Change::SetManagerKey(id, fingerprint) => self.set_manager_key(*id, fingerprint),
            Change::SetNodeAddresses(id, all) => self.set_node_addresses(*id, all),
            Change::CreateService(service) => self.create_service(service),
            Change::UpdateService(id, spec) => self.update_service(*id, spec),
            Change::ReviseService(id, spec, kind) => self.revise_service(*id, spec, *kind),
            Change::RollbackService(id, status) => self.rollback_service(*id, status),
            Change::RemoveService(id) => self.remove_service(*id),
            Change::DeferRemoval(id, removal) => self.defer_removal(*id, removal),
            Change::SetRunState(id, state) => self.set_run_state(*id, *state),
            Change::OrderImage(id) => self.order_present_image(*id),
            Change::SetUpdateStatus(id, status) => self.set_update_status(*id, status),
            Change::SetJobStatus(id, status) => self.set_job_status(*id, *status),
            Change::DecideKind(id, kind) => self.decide_kind(*id, *kind),
            Change::HoldStorage(id, storage) => {
                self.edit_holds(*id, |it| it.extend(storage.clone()))
            }
            Change::ReleaseStorage(id, storage) => {
                self.edit_holds(*id, |all| all.retain(|it| !storage.contains(it)))
            }
            Change::UseVersion(id, version) => self.use_version(*id, *version),
            Change::SetEndpoint(id, endpoint) => self.set_endpoint(*id, endpoint),
            Change::CreateTask(_)
            | Change::AssignTask(_)
            | Change::SetTaskPending(..)
            | Change::ExplainTask(..)
            | Change::SetDesired { .. }
            | Change::EndTask { .. }
            | Change::RemoveTask(_)
            | Change::ObserveTask(_) => self.change_task(change),
            Change::JudgeTasks(ids) => self.judge_tasks(ids),
            Change::CreateNetwork(network) => self.create_network(network),
            Change::SetNetwork { network, ipam, vnis, driver_options } => {
                self.set_network(*network, ipam, vnis, driver_options)
            }
            Change::SetNetworkLabels(id, labels) => self.set_network_labels(*id, labels),
            Change::RemoveNetwork(id) => self.remove_network(*id),
            Change::CreateSecret(secret) => self.create(Secret::clone(secret)),
            Change::UpdateSecret(id, spec) => self.update_payload::<Secret>(*id, spec),
            Change::RenameSecret(id, annotations) => {
                self.outdate_recovery_file(*id)?;
                self.rename_payload::<Secret>(*id, annotations)
            }
            Change::RemoveSecret(id) => self.remove_payload::<Secret>(*id),
            Change::CreateConfig(config) => self.create(Config::clone(config)),
            Change::UpdateConfig(id, spec) => self.update_payload::<Config>(*id, spec),
            Change::RenameConfig(id, annotations) => {
                self.rename_payload::<Config>(*id, annotations)
            }
            Change::RemoveConfig(id) => self.remove_payload::<Config>(*id),
            Change::CreateVolume(volume) => {
                self.create(Volume::clone(volume))?;
                self.give_to_tasks(volume)
            }
            Change::SetVolumeScope { volume, scope, node } => {
                self.set_volume_scope(*volume, *scope, *node)
            }
            Change::AdoptVolume { volume, node, name } => {
                self.replace_copy(*volume, Some(*node), CurrentCopy::Adopted(name.clone()))
            }
            Change::ResetVolume(id) => self.replace_copy(*id, None, CurrentCopy::Empty),
            Change::RemoveVolume(id) => self.remove_volume(*id),
            Change::SetFolderTie(tie) => self.set_folder_tie(tie),
            Change::ReportVolumes { node, session, volumes, pool } => {
                self.report_volumes(*node, *session, volumes, pool.as_deref())
            }
            Change::AddTaskVolumes(task, mounts) => self.add_task_volumes(*task, mounts),
            Change::SetVolumeLabels(id, labels) => self.set_volume_labels(*id, labels),
            Change::DeclareVolume { volume, stack, labels } => {
                self.declare_volume(*volume, stack, labels)
            }
            Change::SetVolumeActivity(id, activity) => self.set_volume_activity(*id, activity),
            Change::CreateDeployment(deployment) => self.create_deployment(deployment),
            Change::SetDeploymentStatus(id, status) => self.set_deployment_status(*id, status),
            Change::RemoveDeployment(id) => self.remove_deployment(*id),
            Change::SetCertificate(certificate) => self.set_certificate(certificate),
            Change::RemoveCertificate(id) => self.remove_certificate(*id),
            Change::CreateUser(user) => self.create(User::clone(user)),
            Change::SetUser(user) => self.set_user(user),
            Change::RemoveUser(id) => self.remove_user(*id),
            Change::SetRehearsal(rehearsal) => self.set_rehearsal(rehearsal),
            Change::CreateAlert(alert) => self.create_alert(alert),
            Change::RemoveAlert(id) => self.edit_alert(*id, |all, at| _ = all.remove(at)),
            Change::SetAlertDelivery(id, delivery) => {
                self.edit_alert(*id, |all, at| all[at].delivery = Some(delivery.clone()))
            }
            Change::SetSentProblems(id, sent) => {
                self.edit_alert(*id, |all, at| all[at].sent.clone_from(sent))
            }
            Change::AddPageSession(session) => self.add_page_session(session),
            Change::RemovePageSession(token_hash) => self.remove_page_session(token_hash),
            Change::ReportVolumeProgress(id, operation, progress) => {
                self.report_volume_progress(*id, *operation, *progress)
            }
        }
    }
}
