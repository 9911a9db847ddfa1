//! Exponential backoff between retries. It has jitter, so that nodes do not retry at the same
//! time. The longest pause is shorter than the time after which managers declare a silent node
//! down.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use rand::RngExt;

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(3);

/// Random pauses below a bound that grows from 100 ms to 3 s. The jitter of `backon` does not fit: it
/// adds to a pause, also to the longest.
#[derive(Debug)]
pub(crate) struct Backoff {
    /// Each bound plus [`INITIAL_BACKOFF`].
    delays: ExponentialBackoff,
}

impl Default for Backoff {
    fn default() -> Self {
        let delays = ExponentialBuilder::new()
            .with_min_delay(2 * INITIAL_BACKOFF)
            .with_max_delay(MAX_BACKOFF + INITIAL_BACKOFF);
        Self { delays: delays.without_max_times().build() }
    }
}

impl Backoff {
    /// The pause after one more failure: a random time up to the present bound.
    pub(crate) fn next(&mut self) -> Duration {
        self.within(MAX_BACKOFF)
    }

    /// As [`next`](Self::next), but at most `limit`.
    pub(crate) fn within(&mut self, limit: Duration) -> Duration {
        rand::rng().random_range(Duration::ZERO..=self.next_bound().min(limit))
    }

    /// Starts again with the shortest pause.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    fn next_bound(&mut self) -> Duration {
        self.delays.next().map_or(MAX_BACKOFF, |delay| delay.saturating_sub(INITIAL_BACKOFF))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_three_seconds() {
        let mut backoff = Backoff::default();

        let bounds: Vec<u128> = (0..7).map(|_| backoff.next_bound().as_millis()).collect();

        assert_eq!(bounds, [100, 300, 700, 1500, 3000, 3000, 3000]);
        assert!(backoff.within(INITIAL_BACKOFF) <= INITIAL_BACKOFF);
        backoff.reset();
        assert!(backoff.next() <= INITIAL_BACKOFF);
    }
}
