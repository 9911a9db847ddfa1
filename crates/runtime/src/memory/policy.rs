//! Decides the limit of all containers, and when a shortage counts as pressure. Pure; sizes are bytes.

use super::{MIB, MIN_CONTAINER_MEMORY};

/// Number of samples after which pressure begins or ends.
const LASTING_SAMPLES: u8 = 12;
/// The host is short of memory if all runnable processes stall on it for this percentage of the time.
const STALL_PERCENT: f64 = 10.0;

/// The reserve of a host that has not set one.
pub(super) fn default_reserve(total: u64) -> u64 {
    (total / 10).clamp(256 * MIB, 2048 * MIB).min(total / 3)
}

/// The next limit of all containers, in whole MiB; `None` without a reserve.
///
/// A limit below `used` would kill at once, so it approaches its target as the use falls. It never
/// rises with the use, because it would follow a leak.
pub(super) fn limit(total: u64, reserve: u64, used: u64, present: Option<u64>) -> Option<u64> {
    let target = total.saturating_sub(reserve).max(MIN_CONTAINER_MEMORY);
    let harmless = used.saturating_add(used / 8).min(present.unwrap_or(u64::MAX));
    (reserve > 0).then_some(target.max(harmless) / MIB * MIB)
}

/// Whether containers are within 5 % of their limit, or the host thrashes. `stalls` is the text of
/// `/proc/pressure/memory`.
pub(super) fn is_short(unreclaimable: u64, limit: u64, stalls: &str) -> bool {
    let full = stalls.lines().find_map(|line| line.strip_prefix("full avg10="));
    let percent = full.and_then(|rest| rest.split(' ').next()?.parse::<f64>().ok());
    unreclaimable > limit - limit / 20 || percent.is_some_and(|it| it >= STALL_PERCENT)
}

/// What containers can still use, within their limit and beside the host's processes. `meminfo` is the text
/// of `/proc/meminfo`.
pub(super) fn free(unreclaimable: u64, limit: u64, meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let available_kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(limit.saturating_sub(unreclaimable).min(available_kib.saturating_mul(1024)))
}

/// The `reported` figure while it is close to `free`, because each change is a write to the replicated state.
fn free_to_report(free: u64, reported: Option<u64>, limit: u64) -> u64 {
    let Some(reported) = reported else { return free };
    let tolerance = (free.min(reported) / 2).max(limit / 50);
    if free.abs_diff(reported) <= tolerance { reported } else { free }
}

/// The free memory as last reported. It falls at once, but rises only so often, so that a load that swings
/// doesn't write to the replicated state all the time.
#[derive(Debug, Default)]
pub(super) struct FreeMemory {
    reported: Option<u64>,
    /// Each rise adds [`Self::RISE_COST`], and each sample takes 1 away.
    debt: u32,
}

impl FreeMemory {
    /// The samples between two rises in the long run: 5 minutes.
    const RISE_COST: u32 = 60;
    /// Several rises may follow each other quickly, as after some rehearsals in a row.
    const MAX_DEBT: u32 = 4 * Self::RISE_COST;

    /// Returns the figure to report.
    pub(super) fn sample(&mut self, free: u64, limit: u64) -> u64 {
        self.debt = self.debt.saturating_sub(1);
        let next = free_to_report(free, self.reported, limit);
        if let Some(reported) = self.reported
            && next > reported
        {
            if self.debt > Self::MAX_DEBT {
                return reported;
            }
            self.debt += Self::RISE_COST;
        }
        self.reported = Some(next);
        next
    }
}

/// Debounces shortages, because each change is a write to the replicated state.
#[derive(Debug, Default)]
pub(super) struct Pressure {
    level: u8,
    is_on: bool,
}

impl Pressure {
    /// Adds a sample, and returns whether there is pressure.
    pub(super) fn sample(&mut self, is_short: bool) -> bool {
        let step = if is_short { 1 } else { -1 };
        self.level = self.level.saturating_add_signed(step).min(LASTING_SAMPLES);
        self.is_on = self.level == LASTING_SAMPLES || self.is_on && self.level > 0;
        self.is_on
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_reserve_grows_with_the_host() {
        let reserves = [480, 1024, 8000, 65_536].map(|total| default_reserve(total * MIB) / MIB);

        assert_eq!(reserves, [160, 256, 800, 2048]);
    }

    #[test]
    fn limit_stays_above_the_use_and_does_not_follow_a_leak() {
        for (case, reserve, used, present, expected) in [
            ("idle host", 250, 0, None, Some(750)),
            ("leak", 250, 749, Some(750), Some(750)),
            ("full host", 250, 800, None, Some(900)),
            ("leak on the full host", 250, 899, Some(900), Some(900)),
            ("use falls", 250, 100, Some(900), Some(750)),
            ("smaller reserve", 100, 100, Some(750), Some(900)),
            ("no reserve", 0, 100, Some(750), None),
        ] {
            let found = limit(1000 * MIB, reserve * MIB, used * MIB, present.map(|it| it * MIB));

            assert_eq!(found, expected.map(|it| it * MIB), "{case}");
        }
    }

    #[test]
    fn shortage_is_a_nearly_reached_limit_or_stalls() {
        let stalls = |full| format!("some avg10=50.00 avg60=0.00\nfull avg10={full} avg60=0.00\n");

        assert!(is_short(96, 100, "") && is_short(0, 100, &stalls("12.50")));
        assert!(!is_short(90, 100, &stalls("2.00")));
    }

    #[test]
    fn free_memory_is_bounded_by_the_limit_and_by_the_host() {
        let meminfo = "MemTotal:  8000 kB\nMemAvailable:    2 kB\n";

        assert_eq!(free(900, 1000, meminfo), Some(100));
        assert_eq!(free(900, 9000, meminfo), Some(2048));
        assert_eq!(free(900, 1000, ""), None);
    }

    #[test]
    fn reported_free_memory_follows_only_large_changes() {
        for (free, reported, expected) in [
            (500, None, 500),
            (400, Some(500), 500),
            (300, Some(500), 300),
            (800, Some(500), 800),
            (5, Some(20), 20),
            (5, Some(60), 5),
        ] {
            assert_eq!(free_to_report(free, reported, 1000), expected, "{free} after {reported:?}");
        }
    }

    #[test]
    fn swinging_free_memory_is_rarely_reported_and_never_too_high() {
        let mut memory = FreeMemory::default();

        let hour = Vec::from_iter(
            [800, 100].repeat(360).into_iter().map(|free| memory.sample(free, 1000)),
        );

        assert!(hour.windows(2).filter(|pair| pair[0] != pair[1]).count() <= 36);
        assert!(hour.chunks(2).all(|pair| pair[1] == 100));
    }

    #[test]
    fn pressure_ignores_brief_changes() {
        let mut pressure = Pressure::default();
        for is_short in [true, false] {
            assert!((1..LASTING_SAMPLES).all(|_| pressure.sample(is_short) != is_short));
            assert_eq!(pressure.sample(is_short), is_short);
        }
    }
}
