//! Snapshots that answer reads.

use std::time::{Duration, Instant};

use swarm_state::Snapshot;
use swarm_types::Cluster;
use tonic::Status;

use super::Control;
use crate::errors;

/// How long a read may wait for a quorum.
const READ_DEADLINE: Duration = Duration::from_secs(3);

/// A snapshot to answer from.
pub(super) struct View {
    pub(super) snapshot: Snapshot,
    /// Only for stale reads: milliseconds since a leader with a quorum confirmed this replica.
    pub(super) age_ms: Option<u64>,
}

impl View {
    pub(super) fn index(&self) -> u64 {
        self.snapshot.applied()
    }
}

impl Control {
    /// The state after a new quorum round; with `stale`, the present state of this replica.
    pub(super) async fn view(&self, stale: bool) -> Result<View, Status> {
        let raft = &self.core.raft;
        if stale {
            // Without any confirmation, return the maximum age.
            let age = self.core.quorum_age().map(|age| age.as_millis());
            let age = age.and_then(|age| u64::try_from(age).ok()).unwrap_or(u64::MAX);
            return Ok(View { snapshot: raft.snapshot(), age_ms: Some(age) });
        }
        let snapshot = raft
            .read(Instant::now() + READ_DEADLINE)
            .await
            .map_err(|error| self.core.with_hostnames(&errors::not_read(&error)))?;
        Ok(View { snapshot, age_ms: None })
    }
}

pub(super) fn cluster(snapshot: &Snapshot) -> Result<&Cluster, Status> {
    let cluster = snapshot.cluster().ok_or_else(|| Status::not_found("there is no cluster yet"))?;
    Ok(cluster)
}
