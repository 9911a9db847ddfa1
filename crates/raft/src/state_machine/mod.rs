//! The state machine: applies committed entries to the state and publishes the result.
//!
//! The state is in memory. A start restores it from the last snapshot and the entries after it.
//! `swarm-state` computes the effect of an entry. If it fails, the store stops.

mod clock;
pub(crate) mod publisher;

use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder};
use swarm_state::{Snapshot, State};

use self::publisher::Publisher;
use crate::error::StopReason;
use crate::fault::Fault;
use crate::snapshot::{SnapshotFile, Snapshots};
use crate::types::{
    LogEntry, LogId, Reply, SnapshotMeta, StorageError, StorageIoError, StoredMembership, Types,
};

pub(crate) struct StateMachine {
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Snapshots,
    publisher: Arc<Publisher>,
    fault: Fault,
}

impl StateMachine {
    /// Begins with the snapshot on disk, or with an empty state.
    pub(crate) fn new(
        found: Option<(SnapshotMeta, State)>,
        snapshots: Snapshots,
        backlog: usize,
        fault: Fault,
    ) -> Self {
        let (meta, state) = found.unwrap_or_default();
        let publisher = Arc::new(Publisher::new(state.snapshot(), backlog, fault.clone()));
        let (applied, membership) = (meta.last_log_id, meta.last_membership);
        Self { state, applied, membership, snapshots, publisher, fault }
    }

    pub(crate) fn publisher(&self) -> Arc<Publisher> {
        self.publisher.clone()
    }

    fn apply_entry(&mut self, entry: LogEntry) -> Result<Reply, StopReason> {
        let id = entry.log_id;
        let mut reply = Reply::default();
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(id), membership);
            }
            EntryPayload::Normal(encoded) => {
                let groups = encoded.take().map_err(|error| StopReason::Raft(error.to_string()))?;
                let applied = self.state.apply(id.index, &groups).map_err(StopReason::State)?;
                let check = self.state.newest_check();
                self.publisher.publish(self.state.snapshot(), applied.events, check);
                reply.results = applied.results;
            }
        }
        self.applied = Some(id);
        Ok(reply)
    }

    fn halted(&self, id: LogId, reason: StopReason) -> StorageError {
        let error = StorageIoError::apply(id, AnyError::new(&reason));
        self.fault.raise(reason);
        error.into()
    }

    fn failed(&self, reason: StopReason) -> StorageError {
        failed(&self.fault, reason)
    }
}

fn failed(fault: &Fault, reason: StopReason) -> StorageError {
    let error = StorageIoError::read_snapshot(None, AnyError::new(&reason));
    fault.raise(reason);
    error.into()
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Reply>, StorageError>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut replies = Vec::new();
        for entry in entries {
            let id = entry.log_id;
            let reply = self.apply_entry(entry).map_err(|reason| self.halted(id, reason))?;
            replies.push(reply);
        }
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: String::new(),
        };
        let (snapshots, fault) = (self.snapshots.clone(), self.fault.clone());
        Builder { meta, state: self.state.snapshot(), snapshots, fault }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotFile>, StorageError> {
        self.snapshots.receive().map(Box::new).map_err(|reason| self.failed(reason))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotFile>,
    ) -> Result<(), StorageError> {
        let installed = self.snapshots.install(meta.clone(), *snapshot).await;
        self.state = installed.map_err(|reason| self.failed(reason))?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publisher.replace(self.state.snapshot());
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::Snapshot<Types>>, StorageError> {
        let current = self.snapshots.get();
        Ok(current.map(|(meta, file)| openraft::Snapshot { meta, snapshot: Box::new(file) }))
    }
}

/// Writes a snapshot of the state at its creation, while the state machine applies later entries.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    state: Snapshot,
    snapshots: Snapshots,
    fault: Fault,
}

impl RaftSnapshotBuilder<Types> for Builder {
    async fn build_snapshot(&mut self) -> Result<openraft::Snapshot<Types>, StorageError> {
        let built = self.snapshots.build(self.meta.clone(), self.state.clone()).await;
        let (meta, file) = built.map_err(|reason| failed(&self.fault, reason))?;
        Ok(openraft::Snapshot { meta, snapshot: Box::new(file) })
    }
}
