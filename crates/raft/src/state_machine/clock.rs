//! The clock that stamps entries and measures delays.
//!
//! It shows the wall clock, or the time of the state if that is later: an earlier leader's clock
//! was ahead. The time of the state then continues 10 % slower, until the wall clock has caught up.
//! It does not stop, because that would delay every timeout.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use swarm_types::{ClusterTime, Timestamp};

/// A longer jump of the wall clock is logged, in seconds.
const JUMP: u64 = 60;

/// The clock, with its last reading.
#[derive(Debug)]
pub(crate) struct Clock(Mutex<Reading>);

impl Default for Clock {
    fn default() -> Self {
        Self(Mutex::new(Reading::now(ClusterTime::default())))
    }
}

impl Clock {
    /// The present time, and how far it is ahead of the wall clock; `state` is the time of the state.
    pub(crate) fn now(&self, state: ClusterTime) -> (ClusterTime, Duration) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let reading = Reading::now(state).following(&last);
        let jump_s = reading.jump(&last);
        if jump_s.unsigned_abs() > JUMP {
            tracing::warn!(
                jump_s,
                "this host's clock has jumped, as when it is set or the host slept: check the \
                 clocks of the managers"
            );
        }
        *last = reading;
        (reading.cluster_time(), reading.state.latest_wall().since(reading.wall))
    }
}

/// A reading of all clocks at the same moment.
#[derive(Clone, Copy, Debug)]
struct Reading {
    /// The monotonic clock.
    at: Instant,
    wall: Timestamp,
    /// The time of the state, extrapolated to this reading. Uncommitted entries do not count: the clock that
    /// stamped them may have been corrected since.
    state: ClusterTime,
}

impl Reading {
    fn now(state: ClusterTime) -> Self {
        Self { at: Instant::now(), wall: Timestamp::now(), state }
    }

    /// Extrapolates the state's time from `last`, unless the state already has a later time.
    fn following(self, last: &Self) -> Self {
        let passed = self.at.duration_since(last.at);
        Self { state: self.state.max(last.state.after(passed - passed / 10)), ..self }
    }

    /// Seconds by which the wall clock was set forward since `last`; negative if it was set back.
    fn jump(&self, last: &Self) -> i64 {
        let due = last.wall.after(self.at.duration_since(last.at));
        self.wall.0.saturating_sub(due.0) / 1_000_000_000
    }

    fn cluster_time(&self) -> ClusterTime {
        ClusterTime::from_wall(self.wall).max(self.state)
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::{Entry, LEVEL};

    use super::*;
    use crate::encoded_entry::EncodedEntry;
    use crate::tests::{found, options, put};

    const HOUR: Duration = Duration::from_secs(3600);
    const RIGHT: ClusterTime = ClusterTime(1_790_000_000_000_000_000);

    /// A reading `hours` after `start`, of a wall clock that is `ahead` hours fast.
    fn reading(start: Instant, hours: u32, ahead: u32, state: ClusterTime) -> Reading {
        Reading {
            at: start + hours * HOUR,
            wall: RIGHT.latest_wall().after((hours + ahead) * HOUR),
            state,
        }
    }

    #[test]
    fn time_continues_slower_until_a_late_wall_clock_has_caught_up() {
        let start = Instant::now();
        let ahead = RIGHT.after(2 * HOUR);
        let mut last = reading(start, 0, 0, ahead);
        assert_eq!(last.cluster_time(), ahead, "of another leader");

        let cluster_time = [1, 10, 20, 21].map(|hours| {
            last = reading(start, hours, 0, ahead).following(&last);
            last.cluster_time()
        });

        let slower = [1, 10].map(|hours: u32| ahead.after(hours * HOUR * 9 / 10));
        assert_eq!(cluster_time[..2], slower);
        assert_eq!(cluster_time[2..], [RIGHT.after(20 * HOUR), RIGHT.after(21 * HOUR)]);
    }

    /// Otherwise a partitioned leader with a wrong clock would bring its time into the cluster when
    /// it leads again.
    #[test]
    fn the_time_of_uncommitted_entries_does_not_survive_a_corrected_clock() {
        let start = Instant::now();
        let wrong = reading(start, 0, 2, RIGHT);
        assert_eq!(wrong.cluster_time(), RIGHT.after(2 * HOUR));

        let right = reading(start, 1, 0, RIGHT).following(&wrong);

        assert_eq!(right.cluster_time(), RIGHT.after(HOUR));
    }

    #[test]
    fn a_jump_is_reported_once_in_either_direction() {
        let start = Instant::now();
        let ahead = [0, 0, 2, 2, 0, 0];
        let readings: Vec<Reading> =
            (0..).zip(ahead).map(|(hours, ahead)| reading(start, hours, ahead, RIGHT)).collect();

        let jumps: Vec<i64> = readings.windows(2).map(|two| two[1].jump(&two[0])).collect();

        assert_eq!(jumps, [0, 7200, 0, -7200, 0]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn timestamps_grow_after_an_entry_of_a_fast_clock() {
        let dir = tempfile::tempdir().unwrap();
        let raft = found(options(dir.path())).await;
        let ahead = ClusterTime::from_wall(Timestamp::now()).after(2 * HOUR);
        let entry = Entry {
            level: LEVEL,
            at: ahead,
            groups: Vec::new(),
            check: None,
            clock_ahead: Default::default(),
        };
        raft.openraft().client_write(EncodedEntry::new(entry)).await.unwrap();

        put(&raft, "first", b"").await;
        let first = raft.snapshot().at();
        put(&raft, "second", b"").await;
        let second = raft.snapshot().at();

        assert!(ahead <= first && first < second, "{ahead:?}, {first:?}, {second:?}");
        assert!(raft.now() >= second);
        assert!(raft.clock().ahead > HOUR);
        let (_, mut watch) = raft.watch();
        put(&raft, "third", b"").await;
        assert!(watch.next().await.unwrap().at <= Timestamp::now(), "events show the wall clock");
        raft.shutdown().await;
    }
}
