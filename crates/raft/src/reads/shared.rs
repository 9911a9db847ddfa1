//! What the handle shares with the task that answers reads.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use swarm_state::Snapshot;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::ReadError;
use crate::types::LogId;

/// Time of the last contact with a leader that had a quorum.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderContact(Arc<Mutex<Option<Instant>>>);

impl LeaderContact {
    pub(super) fn note(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    pub(super) fn age(&self) -> Option<Duration> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).map(|at| at.elapsed())
    }
}

/// A read that waits for its answer.
pub(crate) enum PendingRead {
    /// Returns the state.
    State(oneshot::Sender<Result<Snapshot, ReadError>>),
    /// Returns the entry up to which another member must apply the log. Only a leader answers it.
    Index(oneshot::Sender<Result<Option<LogId>, ReadError>>),
}
