//! Points in time. The wall clock and the cluster's clock have a type each, because they can differ by hours.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Nanoseconds since the Unix epoch on a host's wall clock, which can jump in both directions.
///
/// Users see this time. Schedules and certificates follow it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The wall clock now. Not for use in anything that must be deterministic.
    #[must_use]
    pub fn now() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// The cluster's time, and its offset from the wall clock at that moment.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// The cluster's time.
    pub now: ClusterTime,
    /// How far `now` is ahead of the wall clock.
    pub ahead: Duration,
}

impl ClockReading {
    /// The wall time of this reading.
    #[must_use]
    pub fn wall(self) -> Timestamp {
        self.now.wall(self.ahead)
    }
}

/// Nanoseconds since the Unix epoch on the cluster's clock, which orders changes and measures delays.
///
/// This clock never goes back. After a leader's wall clock was fast, it stays ahead for a while.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ClusterTime(pub i64);

impl ClusterTime {
    /// The time of a cluster's clock that is not ahead.
    #[must_use]
    pub const fn from_wall(wall: Timestamp) -> Self {
        Self(wall.0)
    }

    /// The wall time of this moment, at which the cluster's clock was that far `ahead`.
    #[must_use]
    pub fn wall(self, ahead: Duration) -> Timestamp {
        self.latest_wall().before(ahead)
    }

    /// The latest wall time that this moment can have had. It is exact if the cluster's clock was not ahead.
    #[must_use]
    pub const fn latest_wall(self) -> Timestamp {
        Timestamp(self.0)
    }
}

macro_rules! points {
    ($($time:ident)*) => {$(
        impl $time {
            /// This point moved into the future, stopping at the end of time.
            #[must_use]
            pub fn after(self, by: Duration) -> Self {
                Self(self.0.saturating_add(i64::try_from(by.as_nanos()).unwrap_or(i64::MAX)))
            }

            /// The time that much earlier.
            #[must_use]
            pub fn before(self, by: Duration) -> Self {
                Self(self.0.saturating_sub(i64::try_from(by.as_nanos()).unwrap_or(i64::MAX)))
            }

            /// How long ago `earlier` was; zero when it lies in the future.
            #[must_use]
            pub fn since(self, earlier: Self) -> Duration {
                Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
            }
        }

        impl fmt::Debug for $time {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}ns", self.0)
            }
        }
    )*};
}

points!(Timestamp ClusterTime);
