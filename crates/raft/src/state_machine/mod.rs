//! The state machine: applies committed entries to the state and publishes the result.
//!
//! The state is in memory. A start restores it from the last snapshot and the entries after it.
//! `swarm-state` computes the effect of an entry. If it fails, the store stops.

pub(crate) mod clock;
pub(crate) mod publisher;

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use swarm_state::{Snapshot, State};

use self::clock::Clock;
use self::publisher::Publisher;
use crate::error::StopReason;
use crate::fault::Fault;
use crate::snapshot::{SnapshotFile, Snapshots};
use crate::types::{LogEntry, LogId, Reply, SnapshotMeta, StoredMembership, Types};

/// openraft with this state machine.
pub(crate) type OpenRaft = openraft::Raft<Types, StateMachine>;
pub(crate) type SnapshotData = (SnapshotMeta, SnapshotFile);
pub(crate) type RaftSnapshot = SnapshotOf<Types, SnapshotData>;

/// A snapshot as openraft passes it around.
pub(crate) fn raft_snapshot(snapshot: SnapshotData) -> RaftSnapshot {
    let SnapshotMeta { last_log_id, last_membership, .. } = snapshot.0.clone();
    RaftSnapshot { meta: openraft::SnapshotMeta { last_log_id, last_membership }, snapshot }
}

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
        clock: Clock,
        backlog: usize,
        fault: Fault,
    ) -> Self {
        let (meta, state) = found.unwrap_or_default();
        let publisher = Arc::new(Publisher::new(state.snapshot(), clock, backlog, fault.clone()));
        let applied = meta.last_log_id;
        let membership = meta.last_membership;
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
}

fn failed(fault: &Fault, reason: StopReason) -> io::Error {
    fault.raise(reason.clone());
    io::Error::other(reason)
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let reply = self.apply_entry(entry).map_err(|reason| failed(&self.fault, reason))?;
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: String::new(),
        };
        let snapshots = self.snapshots.clone();
        let fault = self.fault.clone();
        Builder { meta, state: self.state.snapshot(), snapshots, fault }
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMetaOf<Types>,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let (meta, file) = snapshot;
        let installed = self.snapshots.install(meta.clone(), file).await;
        self.state = installed.map_err(|reason| failed(&self.fault, reason))?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership;
        self.publisher.replace(self.state.snapshot());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        Ok(self.snapshots.get().map(raft_snapshot))
    }
}

/// Writes a snapshot of the state as it was when this builder was created. Later entries are applied
/// meanwhile.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    state: Snapshot,
    snapshots: Snapshots,
    fault: Fault,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let built = self.snapshots.build(self.meta.clone(), self.state.clone()).await;
        built.map(raft_snapshot).map_err(|reason| failed(&self.fault, reason))
    }
}
