//! Limits the messages that tell nodes about the tasks of other nodes.
//!
//! One changed task concerns every node on its networks, and each of them answers with a heartbeat.
//! While a node waits for its turn, further changes join its next message. So the load of a manager
//! has a bound, and in a large cluster the delay grows instead. A node's own tasks never wait.

use std::time::Duration;

/// Time between two messages: 2,500 a second.
const GAP: Duration = Duration::from_micros(400);
/// Messages whose gaps add up to this time are sent at once: 250.
const BURST: Duration = Duration::from_millis(100);

/// The time at which all reserved turns are paid for.
#[derive(Debug, Default)]
pub(super) struct Pacer(Duration);

impl Pacer {
    /// Reserves the next turn, and returns the time until it. `now` comes from a monotonic clock.
    pub(super) fn reserve(&mut self, now: Duration) -> Duration {
        self.0 = self.0.max(now) + GAP;
        self.0.saturating_sub(now + BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_cluster_never_waits_and_a_large_one_takes_turns() {
        let mut pacer = Pacer::default();

        let waits: Vec<Duration> = (0..5000).map(|_| pacer.reserve(Duration::ZERO)).collect();

        assert_eq!(waits.iter().filter(|it| it.is_zero()).count(), 250);
        assert_eq!(waits.last(), Some(&Duration::from_millis(1900)));
        assert!(pacer.reserve(Duration::from_secs(2)).is_zero());
    }
}
