//! Builds the state from the records of a snapshot and checks all of them. It refuses conflicting
//! objects, missing references, and records that do not match the stored hash.

use std::sync::Arc;

use swarm_types::{
    ClockReading, Cluster, ClusterTime, Object, ObjectId, Record, Refusal, RememberedRequest,
    RequestId, SnapshotHeader, Task, TaskId, Template, known_level,
};

use crate::apply::{Txn, exists};
use crate::event::Event;
use crate::index::{Stored, Tables};
use crate::kind::{deployment_references, service_references};
use crate::side_tables::SideTables;
use crate::snapshot::state_hash;
use crate::state::State;

/// Why the records of a snapshot are invalid. The state is unchanged; another snapshot may work.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RestoreError {
    /// The first record is not a header.
    #[error("the snapshot does not begin with a header")]
    NoHeader,
    /// A second header: two snapshots were glued together.
    #[error("the snapshot has a second header")]
    SecondHeader,
    /// An object appears twice.
    #[error("{0} is in the snapshot twice")]
    ObjectTwice(ObjectId),
    /// A request appears twice.
    #[error("request {0} is in the snapshot twice")]
    RequestTwice(RequestId),
    /// A request is older than the one before it, so the order of requests is wrong.
    #[error("request {0} is in the snapshot out of order")]
    RequestOutOfOrder(RequestId),
    /// A past change is older than the one before it.
    #[error("the change of {0} is in the snapshot out of order")]
    ChangeOutOfOrder(ObjectId),
    /// An object conflicts with an earlier one.
    #[error("{object} contradicts another object: {why}")]
    Contradiction {
        /// The object.
        object: ObjectId,
        /// The rule it breaks.
        why: Refusal,
    },
    /// An object refers to another one that is not in the snapshot.
    #[error("{user} refers to {object}, which is not in the snapshot")]
    Dangling {
        /// The missing object.
        object: ObjectId,
        /// The object that refers to it.
        user: ObjectId,
    },
    /// Two tasks of one service and spec version differ in their template.
    #[error("task {0} differs from other tasks of the same service and spec version")]
    TwoTemplates(TaskId),
    /// The records do not add up to the hash in the header.
    #[error("the snapshot's content does not match its hash")]
    HashMismatch {
        /// The hash in the header.
        stored: [u8; 32],
        /// The hash of the records.
        found: [u8; 32],
    },
}

impl State {
    /// Rebuilds the state a snapshot was taken of, with its indexes, request memory and clock.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] when the records are not a whole and consistent state.
    pub fn restore(records: impl Iterator<Item = Record>) -> Result<Self, RestoreError> {
        let mut records = records;
        let Some(Record::Header(header)) = records.next() else {
            return Err(RestoreError::NoHeader);
        };
        let mut state = Self {
            applied: header.applied,
            at: header.at,
            clock_ahead: header.clock_ahead,
            ..Self::default()
        };
        let mut newest = ClusterTime::default();
        let mut last = 0;
        let mut side = SideTables::default();
        for record in records {
            match record {
                Record::Header(_) => return Err(RestoreError::SecondHeader),
                Record::Object(object) => load(&mut state.tables, object)?,
                Record::Alert(alert) => side.alerts.push(*alert),
                Record::PageSession(session) => side.page_sessions.push(*session),
                Record::BackupStatus(status) => side.backup_status = Some(*status),
                Record::FolderTie(tie) => side.folder_ties.push(*tie),
                Record::Rehearsal(rehearsal) => side.rehearsals.push(*rehearsal),
                Record::Request(request) => {
                    if request.at < newest || header.at < request.at {
                        return Err(RestoreError::RequestOutOfOrder(request.request));
                    }
                    newest = request.at;
                    state.load_request(request)?;
                }
                Record::PastChange(change) => {
                    if change.index < last || header.applied < change.index {
                        return Err(RestoreError::ChangeOutOfOrder(change.object));
                    }
                    last = change.index;
                    state.tables.changelog.insert(change);
                }
            }
        }
        state.tables.edit_side(|empty| *empty = side);
        state.verify(&header)?;
        state.keep_hash();
        Ok(state)
    }

    /// Removes the sessions of all nodes, as if the nodes had never connected. Otherwise the first
    /// leader after a restore would take their silence for a network failure, and replace their
    /// tasks slowly.
    ///
    /// # Errors
    ///
    /// [`Refusal`] when nodes conflict. The state is unchanged then.
    pub fn forget_sessions(&mut self) -> Result<(), Refusal> {
        self.edit(Txn::forget_sessions)
    }

    /// Replaces the cluster by `drill`, which has its own id and keys. Deletes all nodes, the keys and
    /// tokens of users, and the certificates of the former internal root.
    ///
    /// # Errors
    ///
    /// [`Refusal`] without a cluster. The state is unchanged then.
    pub fn begin_drill(&mut self, drill: Cluster) -> Result<(), Refusal> {
        self.edit(|txn| txn.begin_drill(drill))
    }

    /// Changes a state that is not replicated yet.
    fn edit(
        &mut self,
        change: impl FnOnce(&mut Txn) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let clock = ClockReading { now: self.at, ahead: self.clock_ahead };
        let mut txn = Txn::new(self.tables.clone(), self.applied + 1, clock, known_level());
        change(&mut txn)?;
        let Txn { mut tables, events, index, .. } = txn;
        tables.account(&events);
        self.tables = tables;
        self.applied = index;
        Ok(())
    }

    fn load_request(&mut self, request: RememberedRequest) -> Result<(), RestoreError> {
        if self.requests.get(&request.request).is_some() {
            return Err(RestoreError::RequestTwice(request.request));
        }
        self.requests.insert(request);
        Ok(())
    }

    fn verify(&self, header: &SnapshotHeader) -> Result<(), RestoreError> {
        let services = self.tables.services.into_iter();
        let deployments = self.tables.deployments.into_iter();
        let services =
            services.map(|(id, it)| (ObjectId::Service(*id), service_references(&it.spec)));
        let deployments =
            deployments.map(|(id, it)| (ObjectId::Deployment(*id), deployment_references(it)));
        for (user, objects) in services.chain(deployments) {
            if let Some(object) = objects.into_iter().find(|it| !exists(&self.tables, it)) {
                return Err(RestoreError::Dangling { object, user });
            }
        }
        let found = state_hash(&self.tables, &self.requests, self.at);
        match header.hash {
            Some(stored) if stored != found => Err(RestoreError::HashMismatch { stored, found }),
            _ => Ok(()),
        }
    }
}

fn load(tables: &mut Tables, object: Object) -> Result<(), RestoreError> {
    match object {
        Object::Cluster(it) => match &tables.cluster {
            Some(other) => Err(RestoreError::ObjectTwice(ObjectId::Cluster(other.id))),
            None => enter(tables, &it),
        },
        Object::Node(it) => enter(tables, &it),
        Object::Service(it) => enter(tables, &it),
        Object::Task(it) => enter(tables, &intern(tables, it)?),
        Object::Network(it) => enter(tables, &it),
        Object::Secret(it) => enter(tables, &it),
        Object::Config(it) => enter(tables, &it),
        Object::Volume(it) => enter(tables, &it),
        Object::Deployment(it) => enter(tables, &it),
        Object::User(it) => enter(tables, &it),
        Object::Certificate(it) => enter(tables, &it),
    }
}

fn enter<T: Stored>(tables: &mut Tables, object: &Arc<T>) -> Result<(), RestoreError> {
    let id = object.id();
    if T::find(tables, id).is_some() {
        return Err(RestoreError::ObjectTwice(T::object_id(id)));
    }
    let refuse = |why| RestoreError::Contradiction { object: T::object_id(id), why };
    tables.set(id, Some(object)).map_err(refuse)?;
    tables.account(&[Event::Created(T::object(Arc::clone(object)))]);
    Ok(())
}

/// Lets tasks of the same service and spec version share one template in memory.
fn intern(tables: &Tables, task: Arc<Task>) -> Result<Arc<Task>, RestoreError> {
    let shared = task.service().and_then(|service| {
        tables.templates.get(&(service, task.spec_version())).map(|it| &it.template)
    });
    let same = |other: &Arc<Template>| Arc::ptr_eq(other, &task.template);
    match shared {
        None => Ok(task),
        Some(template) if same(template) => Ok(task),
        Some(template) if *template == task.template => {
            Ok(Arc::new(Task { template: Arc::clone(template), ..(*task).clone() }))
        }
        Some(_) => Err(RestoreError::TwoTemplates(task.id)),
    }
}
