//! Remembers applied and aborted requests, so that a retry gets the same result, even after a restore.
//!
//! A request is forgotten when it is older than [`REQUEST_MEMORY`] by the state's clock, or when
//! there are more than [`REQUEST_LIMIT`] newer ones. The newest [`REQUEST_MIN_ENTRIES`] are always kept,
//! because a clock that is set ahead makes all of them old at once. Ages are checked once per
//! entry, so that all replicas forget a request at the same entry.
//!
//! Requests are stored in the order in which they were applied. Their times do not show this order:
//! the state's clock stops while a proposer's clock is behind.

use std::sync::Arc;
use std::time::Duration;

use swarm_proto::canonical;
use swarm_types::{AbortReason, ClusterTime, RememberedRequest, RequestId};

use crate::hash::Sum;
use crate::map::Map;

/// How long a request is remembered, on the state's clock.
pub const REQUEST_MEMORY: Duration = Duration::from_secs(600);

/// How many requests are remembered; the oldest are forgotten first.
pub const REQUEST_LIMIT: usize = 65_536;

/// Number of the newest requests that are kept at any age.
pub const REQUEST_MIN_ENTRIES: usize = 4096;

/// The remembered requests.
#[derive(Clone, Default)]
pub(crate) struct Requests {
    /// Holds sequence numbers instead of requests. Writes are scattered over this map, so copying a leaf must
    /// be cheap.
    by_id: Map<RequestId, u64>,
    /// Oldest first, keyed by sequence number. Each request comes with its contribution to `sum`.
    by_age: Map<u64, Arc<(RememberedRequest, Sum)>>,
    next: u64,
    sum: Sum,
}

impl Requests {
    pub(crate) fn get(&self, id: &RequestId) -> Option<&RememberedRequest> {
        self.by_age.get(self.by_id.get(id)?).map(|it| &it.0)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &RememberedRequest> {
        self.by_age.values().map(|it| &it.0)
    }

    pub(crate) const fn sum(&self) -> Sum {
        self.sum
    }

    pub(crate) fn remember(
        &mut self,
        id: RequestId,
        at: ClusterTime,
        outcome: Result<u64, Box<AbortReason>>,
    ) {
        self.insert(RememberedRequest { request: id, at, outcome });
    }

    /// Adds a new request. It must be newer than all others.
    pub(crate) fn insert(&mut self, remembered: RememberedRequest) {
        let digest = Sum::of(&canonical::request(&remembered));
        self.sum.add(digest);
        self.by_id.insert(remembered.request, self.next);
        self.by_age.insert(self.next, Arc::new((remembered, digest)));
        self.next += 1;
    }

    /// Removes requests that are too old at `now`, or too many.
    pub(crate) fn forget(&mut self, now: ClusterTime) {
        let surplus = self.len().saturating_sub(REQUEST_LIMIT);
        let aging = self.len().saturating_sub(REQUEST_MIN_ENTRIES);
        let old = |it: &RememberedRequest| now.since(it.at) >= REQUEST_MEMORY;
        let all = self.by_age.into_iter().enumerate();
        let leaving = all.take_while(|(at, (_, it))| *at < surplus || (*at < aging && old(&it.0)));
        let leaving: Vec<_> = leaving.map(|(_, (key, it))| (*key, it.0.request)).collect();
        for (key, id) in leaving {
            self.by_id.remove(&id);
            if let Some(gone) = self.by_age.remove(&key) {
                self.sum.subtract(gone.1);
            }
        }
    }
}
