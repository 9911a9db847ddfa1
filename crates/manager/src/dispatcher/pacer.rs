//! Limits the rate of assignments, so that they leave time for heartbeats and users.
//!
//! A message costs the manager about 0.1 ms, and so does each call with which the node answers it. While a
//! stream waits for its turn, further changes join its next message. So the load of a manager has a
//! bound, and in a large cluster the delay grows instead.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Time between two messages about the tasks of other nodes: 1,600 a second.
pub(super) const NETWORK_GAP: Duration = Duration::from_micros(625);
/// Time between two messages about a node's own tasks: 800 a second. These also cause reports.
pub(super) const OWN_GAP: Duration = Duration::from_micros(1250);
/// A large message counts by its size instead: 100 MB a second. Encoding and sending at that rate uses one core.
const PER_BYTE: Duration = Duration::from_nanos(10);
/// Cost of each task in a message, because the node reports on every task. After a manager restart, all nodes
/// get all their tasks again.
const PER_TASK: Duration = Duration::from_micros(200);
/// Messages that are sent at once after a pause.
const BURST: u32 = 250;

/// A token bucket with a fair queue.
#[derive(Debug)]
pub(super) struct Pacer {
    gap: Duration,
    /// Held by the first stream that waits.
    queue: tokio::sync::Mutex<()>,
    /// When the bucket is full again.
    full_at: Mutex<Instant>,
}

impl Pacer {
    pub(super) fn new(gap: Duration) -> Self {
        Self { gap, queue: tokio::sync::Mutex::default(), full_at: Mutex::new(Instant::now()) }
    }

    /// Waits until the caller may send a small message. A dropped future costs nothing.
    pub(super) async fn turn(&self) {
        let _first = self.queue.lock().await;
        let wait = self.full_at().saturating_duration_since(Instant::now() + self.gap * BURST);
        if !wait.is_zero() {
            sleep(wait).await;
        }
        self.charge(self.gap);
    }

    /// Charges for the size and the tasks of a message, minus what its turn has already paid.
    pub(super) fn sent(&self, bytes: usize, tasks: usize) {
        let [bytes, tasks] = [bytes, tasks].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
        let cost = PER_BYTE * bytes + PER_TASK * tasks;
        self.charge(cost.saturating_sub(self.gap));
    }

    /// Refunds the cost of a turn in which the stream had nothing to send.
    pub(super) fn refund(&self) {
        let mut full_at = self.full_at();
        *full_at = full_at.checked_sub(self.gap).unwrap_or(*full_at);
    }

    fn charge(&self, cost: Duration) {
        let mut full_at = self.full_at();
        *full_at = Instant::now().max(*full_at) + cost;
    }

    fn full_at(&self) -> MutexGuard<'_, Instant> {
        self.full_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_grows_with_messages_bytes_and_tasks_beyond_the_burst() {
        for (turns, bytes, tasks, tenths) in [
            (250, 100, 1, 0),
            (5000, 100, 1, 29),
            (5000, 1_000_000, 0, 498),
            (5000, 100, 30, 298),
            (5000, 0, 0, 0),
        ] {
            let pacer = Pacer::new(NETWORK_GAP);
            let began = Instant::now();

            for _ in 0..turns {
                pacer.turn().await;
                match bytes {
                    0 => pacer.refund(),
                    bytes => pacer.sent(bytes, tasks),
                }
            }

            assert_eq!(began.elapsed().as_millis() / 100, tenths, "{turns} of {bytes} bytes");
        }
    }
}
