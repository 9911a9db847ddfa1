//! Counts of requests.

use swarm_types::route::requests::{ErrorLimit, RequestCounts, RequestWatch, Tally};

use crate::codec::{filled, mirror};
use crate::{DecodeError, v1};

mirror!(Tally { requests: same, errors: same });
mirror!(ErrorLimit { basis_points: same } as { watch_ns = watch: span });
mirror!(RequestWatch { baseline: filled, has_ended: same, warning: same } as {
    counts_from_ns = counts_from: maybe_time,
    rolled_out_at_ns = rolled_out_at: maybe_time,
});

impl From<&RequestCounts> for v1::RequestCounts {
    fn from(it: &RequestCounts) -> Self {
        let tally = filled::enc(&it.tally);
        let latency = it.latency.to_vec();
        Self { tally, latency, latency_sum_us: it.latency_sum_us, timeouts: it.timeouts }
    }
}

impl TryFrom<v1::RequestCounts> for RequestCounts {
    type Error = DecodeError;

    /// A histogram with another number of buckets is left out.
    fn try_from(it: v1::RequestCounts) -> Result<Self, DecodeError> {
        let histogram = it.latency.try_into().map(|latency| (latency, it.latency_sum_us));
        let (latency, latency_sum_us) = histogram.unwrap_or_default();
        Ok(Self {
            tally: filled::dec(it.tally, "tally")?,
            latency,
            latency_sum_us,
            timeouts: it.timeouts,
        })
    }
}
