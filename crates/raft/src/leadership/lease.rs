//! The election timeout, and the Raft heartbeat and leader lease, which are fractions of it.
//!
//! Every append carries the lease of its leader. Followers vote for no other member within it, so
//! managers with different timeouts are as safe as managers with the same one.

pub(super) mod backoff;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use self::backoff::{Backoff, Tenure};
use crate::state_machine::publisher::Publisher;

/// The default, and the minimum: time without a leader after which managers elect another.
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(1500);

/// Interval between two heartbeats of a leader.
pub(crate) fn heartbeat(timeout: Duration) -> Duration {
    timeout / 10
}

/// How long a leader may lead after a quorum last acknowledged it.
pub(crate) fn lease(timeout: Duration) -> Duration {
    timeout * 3 / 5
}

/// A follower starts an election at a random time between these two after the lease of its leader.
pub(crate) fn election_delay(timeout: Duration) -> (Duration, Duration) {
    (timeout * 2 / 5, timeout * 3 / 5)
}

/// The lease that this member uses as leader. It follows the cluster's setting, but is longer if this host
/// needs more time or after needless elections.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    own: Duration,
    publisher: Arc<Publisher>,
    backoff: Arc<Mutex<Backoff>>,
}

impl Lease {
    pub(crate) fn new(own: Duration, publisher: Arc<Publisher>) -> Self {
        Self { own, publisher, backoff: Arc::default() }
    }

    pub(crate) fn get(&self) -> Duration {
        self.configured().max(self.backoff().lease(Instant::now()))
    }

    /// The lease without backoff.
    fn configured(&self) -> Duration {
        let snapshot = self.publisher.snapshot();
        let setting = snapshot.cluster().map(|cluster| cluster.spec.raft.election_timeout);
        self.own.max(lease(setting.unwrap_or_default()))
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the other members started an election while this member was a running leader.
    pub(crate) fn deposed(&self, tenure: Tenure) {
        let used = self.get();
        let grows = self.backoff().deposed(tenure, used, Instant::now());
        if grows {
            tracing::warn!(
                election_timeout_ms = self.timeout().as_millis(),
                "election timeout raised: this manager lost its leadership while it was running; \
                 look for an overloaded CPU, disk or network"
            );
        }
    }

    /// Adopts the lease that the leader sent in an append.
    pub(crate) fn inherit(&self, lease: Duration) {
        let longer = (lease > self.configured()).then_some(lease);
        self.backoff().inherit(longer, Instant::now());
    }

    /// The base lease, ignoring the cluster's setting and backoff. openraft knows only this value.
    pub(crate) fn shortest(&self) -> Duration {
        self.own
    }

    /// The election timeout that belongs to this lease.
    pub(crate) fn timeout(&self) -> Duration {
        self.get() * 5 / 3
    }
}
