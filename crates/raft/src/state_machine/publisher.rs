//! Publishes the state after each entry, and the changes that the entry made.
//!
//! Publishing and subscribing exclude each other, so a watcher gets each change exactly once. A
//! watcher that is too slow gets an error instead of a gap.

use std::sync::{Arc, PoisonError, RwLock};

use swarm_state::{Batch, Snapshot};
use swarm_types::HashCheck;
use tokio::sync::broadcast::{self, error::RecvError};

use super::clock::Clock;
use crate::error::StopReason;
use crate::fault::Fault;

#[derive(Debug)]
pub(crate) struct Publisher {
    current: RwLock<Current>,
    clock: Clock,
    backlog: usize,
    fault: Fault,
}

#[derive(Debug)]
struct Current {
    snapshot: Snapshot,
    check: Option<HashCheck>,
    batches: broadcast::Sender<Arc<Batch>>,
}

impl Publisher {
    /// A watcher may lag by `backlog` entries.
    pub(crate) fn new(snapshot: Snapshot, clock: Clock, backlog: usize, fault: Fault) -> Self {
        let batches = broadcast::Sender::new(backlog.max(1));
        let current = RwLock::new(Current { snapshot, check: None, batches });
        Self { current, clock, backlog, fault }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        self.current.read().unwrap_or_else(PoisonError::into_inner).snapshot.clone()
    }

    /// The cluster's clock on this member.
    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// The newest state hash that other replicas can compare.
    pub(crate) fn check(&self) -> Option<HashCheck> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).check
    }

    /// Publishes the state after an entry.
    pub(crate) fn publish(&self, snapshot: Snapshot, batch: Arc<Batch>, check: Option<HashCheck>) {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        current.snapshot = snapshot;
        current.check = check;
        // An error means that there is no watcher.
        let _ = current.batches.send(batch);
    }

    /// Replaces the state by a snapshot's. All watchers get an error and must subscribe again.
    pub(crate) fn replace(&self, snapshot: Snapshot) {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        *current =
            Current { snapshot, check: None, batches: broadcast::Sender::new(self.backlog.max(1)) };
    }

    pub(crate) fn watch(self: &Arc<Self>) -> (Snapshot, Watch) {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        let batches = current.batches.subscribe();
        (current.snapshot.clone(), Watch { batches, fault: self.fault.clone() })
    }
}

/// The changes after the snapshot that was returned with this watch.
#[derive(Debug)]
pub struct Watch {
    batches: broadcast::Receiver<Arc<Batch>>,
    fault: Fault,
}

/// Why a watch has ended.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WatchError {
    /// The watcher is too slow, or a snapshot replaced the state.
    #[error("the watcher fell behind and missed changes")]
    Lagged,
    /// The store has stopped.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

impl Watch {
    /// Whether all changes so far have been read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Waits for the changes of the next entry. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`WatchError`]; begin again with a new watch and its snapshot.
    pub async fn next(&mut self) -> Result<Arc<Batch>, WatchError> {
        tokio::select! {
            biased;
            batch = self.batches.recv() => match batch {
                Ok(batch) => Ok(batch),
                Err(RecvError::Lagged(_) | RecvError::Closed) => Err(WatchError::Lagged),
            },
            reason = self.fault.raised() => Err(reason.into()),
        }
    }
}
