//! Lengthens the lease after needless elections, and shortens it again. Pure: callers pass the time.
//!
//! Only a deposed leader knows that an election was needless: it was neither dead nor transferring
//! its leadership. It uses a doubled lease when it leads again. Followers take over the lease of
//! their leader, so a longer lease outlives the next election. A failover after a crash therefore
//! never becomes slower, and on starved hosts the lease doubles at least once in as many elections
//! as there are managers.

use std::time::Duration;

use tokio::time::Instant;

use super::lease;

/// The longest election timeout that backoff chooses. The cluster's setting can be longer.
const MAX_TIMEOUT: Duration = Duration::from_secs(12);
/// A leader that lasts this long is stable. The lease halves after each such period.
const STABLE: Duration = Duration::from_secs(5 * 60);

/// A term in which this member has led.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tenure {
    pub(crate) term: u64,
    pub(crate) elected_at: Instant,
    /// When this member last had a quorum.
    pub(crate) confirmed_at: Instant,
}

/// Longer leases, each with the time from which it shrinks.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    doubled: Option<(Duration, Instant)>,
    inherited: Option<(Duration, Instant)>,
}

impl Backoff {
    /// The minimum lease at `now`; zero without backoff.
    pub(crate) fn lease(&self, now: Instant) -> Duration {
        let shrunk = |(lease, since): (Duration, Instant)| {
            let periods = now.saturating_duration_since(since).as_secs() / STABLE.as_secs();
            lease / (1_u32 << periods.min(31))
        };
        let longest = self.doubled.into_iter().chain(self.inherited).map(shrunk).max();
        longest.unwrap_or_default().min(lease(MAX_TIMEOUT))
    }

    /// Notes that another term has ended the tenure, in which this member had the lease `used`.
    /// Returns whether the lease grows. It does not after a stable tenure, or after an outage that no
    /// lease would have covered.
    pub(crate) fn deposed(&mut self, tenure: Tenure, used: Duration, now: Instant) -> bool {
        let was_stable = now.saturating_duration_since(tenure.elected_at) >= STABLE;
        let was_brief = now.saturating_duration_since(tenure.confirmed_at) <= MAX_TIMEOUT;
        if was_stable || !was_brief {
            return false;
        }
        self.doubled = Some((used.saturating_mul(2).min(lease(MAX_TIMEOUT)), now));
        used < lease(MAX_TIMEOUT)
    }

    /// Takes over the lease of the leader; `None` if it is no longer than the configured one.
    pub(crate) fn inherit(&mut self, lease: Option<Duration>, now: Instant) {
        self.inherited = lease.map(|lease| (lease, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Duration = Duration::from_millis(900);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_a_short_tenure_that_ends_in_a_brief_outage_doubles_the_lease() {
        let start = Instant::now();
        for (led_s, outage_s, used, expected) in [
            (90, 3, BASE, 2 * BASE),
            (90, 3, 4 * BASE, 8 * BASE),
            (90, 3, 8 * BASE, 8 * BASE),
            (600, 3, BASE, Duration::ZERO),
            (90, 60, BASE, Duration::ZERO),
        ] {
            let confirmed_at = start + led_s * SECOND;
            let now = confirmed_at + outage_s * SECOND;
            let mut backoff = Backoff::default();

            backoff.deposed(Tenure { term: 1, elected_at: start, confirmed_at }, used, now);

            assert_eq!(backoff.lease(now), expected, "{led_s} s, {outage_s} s, {used:?}");
        }
    }

    #[test]
    fn the_lease_halves_after_each_stable_period() {
        let start = Instant::now();
        let mut backoff = Backoff::default();
        backoff.inherit(Some(8 * BASE), start);

        let leases = [0, 1, 2, 3].map(|periods| backoff.lease(start + periods * STABLE + SECOND));

        assert_eq!(leases, [8, 4, 2, 1].map(|factor| factor * BASE));
        assert_eq!(backoff.lease(start + 100 * STABLE).as_millis(), 0);
    }
}
