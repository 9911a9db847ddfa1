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

/// How far the cluster's clock is ahead of a wall clock, in nanoseconds; negative if it is behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// Both clocks show the same time.
    pub const ZERO: Self = Self(0);
    /// Readings of synchronized clocks differ by less.
    const JITTER: Duration = Duration::from_millis(100);

    /// The offset of a moment that has these two times.
    #[must_use]
    pub const fn between(at: ClusterTime, wall: Timestamp) -> Self {
        Self(at.0.saturating_sub(wall.0))
    }

    /// How far the cluster's clock is ahead; zero if it is behind.
    #[must_use]
    pub fn lead(self) -> Duration {
        Duration::from_nanos(self.0.max(0).unsigned_abs())
    }

    /// How far the cluster's clock is behind; zero if it is ahead.
    #[must_use]
    pub fn lag(self) -> Duration {
        Duration::from_nanos(self.0.min(0).unsigned_abs())
    }

    /// Whether a wall clock was set between the two readings, or they are from hosts that disagree.
    #[must_use]
    pub fn differs_from(self, other: Self) -> bool {
        Duration::from_nanos(self.0.abs_diff(other.0)) > Self::JITTER
    }
}

impl From<Duration> for ClockOffset {
    /// The offset of a cluster's clock that is so far ahead.
    fn from(lead: Duration) -> Self {
        Self(i64::try_from(lead.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// The cluster's time, and its offset from the wall clock at that moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockReading {
    /// The cluster's time.
    pub now: ClusterTime,
    /// How far `now` is ahead of the wall clock.
    pub ahead: ClockOffset,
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
/// This clock starts at the wall time, and then counts elapsed time. Setting a wall clock doesn't move it, so
/// the two can differ permanently, in either direction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ClusterTime(pub i64);

impl ClusterTime {
    /// The time of a cluster's clock that agrees with the wall clock.
    #[must_use]
    pub const fn from_wall(wall: Timestamp) -> Self {
        Self(wall.0)
    }

    /// The time of a cluster's clock that is so far `ahead` of the wall clock.
    #[must_use]
    pub const fn ahead_of(wall: Timestamp, ahead: ClockOffset) -> Self {
        Self(wall.0.saturating_add(ahead.0))
    }

    /// The wall time of this moment, at which the cluster's clock was that far `ahead`.
    #[must_use]
    pub fn wall(self, ahead: impl Into<ClockOffset>) -> Timestamp {
        Timestamp(self.0.saturating_sub(ahead.into().0))
    }

    /// The latest wall time that this moment can have had, unless the cluster's clock was behind. It is exact
    /// if the clocks agreed.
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
