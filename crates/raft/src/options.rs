//! Settings of the Raft store: timeouts, snapshots and queues.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_types::NodeId;

use crate::error::OpenError;
use crate::leadership::lease::{ELECTION_TIMEOUT, election_delay, heartbeat};
use crate::rpc::transport::Dial;

/// The settings of one member. They are not replicated; [`Options::new`] has the defaults.
#[derive(Clone, Debug)]
pub struct Options {
    /// The store's directory. Its parent must exist.
    pub dir: PathBuf,
    /// The node that runs this member. It is not the Raft id, which is random for each store.
    pub node: NodeId,
    /// Address at which other members reach this one, `host:port`. Only a new cluster uses it.
    pub addr: String,
    /// Interval between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// A follower starts an election at a random time between these two after the lease of its
    /// leader. The longer time is also the shortest lease.
    pub election: (Duration, Duration),
    /// Limits on memory and disk.
    pub limits: Limits,
    /// How this member connects to other managers.
    pub dial: Dial,
}

/// Limits on memory and disk.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The snapshot interval, in bytes: a snapshot is written when the log since the last one is
    /// larger than this and than that snapshot.
    pub snapshot_after: u64,
    /// Bytes of log that stay although a snapshot contains them.
    pub keep_log: u64,
    /// Maximum bytes of groups in each queue; more are refused as busy.
    pub queue_bytes: usize,
    /// Maximum number of groups in each queue; more are refused as busy.
    pub queue_groups: usize,
    /// Maximum number of waiting reads; more are refused as busy.
    pub reads: usize,
    /// Maximum number of entries by which a watcher may lag.
    pub watch_backlog: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            snapshot_after: 64 << 20,
            keep_log: 64 << 20,
            queue_bytes: 16 << 20,
            queue_groups: 10_000,
            reads: 10_000,
            watch_backlog: 256,
        }
    }
}

impl Options {
    /// The default settings for a store in `dir`.
    ///
    /// With these settings the member cannot reach any other. Set [`dial`](Self::dial) for a
    /// cluster of more than one.
    #[must_use]
    pub fn new(dir: PathBuf, node: NodeId, addr: String) -> Self {
        Self {
            dir,
            node,
            addr,
            heartbeat: heartbeat(ELECTION_TIMEOUT),
            election: election_delay(ELECTION_TIMEOUT),
            limits: Limits::default(),
            dial: Dial::nowhere(),
        }
    }

    /// Sets another election timeout, for a host with a slow disk or network.
    #[must_use]
    pub fn with_election_timeout(self, timeout: Duration) -> Self {
        Self { heartbeat: heartbeat(timeout), election: election_delay(timeout), ..self }
    }

    pub(crate) fn config(&self) -> Result<Arc<openraft::Config>, OpenError> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let config = openraft::Config {
            cluster_name: "swarm".into(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election.0),
            election_timeout_max: millis(self.election.1),
            // A member that catches up needs a round trip and a sync for each request. The log also
            // limits a request by bytes.
            max_payload_entries: 1_024,
            replication_lag_threshold: u64::MAX,
            // `Compactor` decides by size when to write a snapshot and how much log to keep.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            enable_pre_vote: Some(true),
            // A former leader would raise its term at its start, and depose its successor.
            enable_leader_restore: Some(false),
            // A follower that was restored from an image gets its lost entries again. Otherwise
            // it would refuse every append until the next election.
            allow_log_reversion: Some(true),
            ..openraft::Config::default()
        };
        let config = config.validate().map_err(|why| OpenError::Settings(why.to_string()))?;
        Ok(Arc::new(config))
    }
}
