//! Decides whether a release has too many errors.
//!
//! A fixed threshold would roll back a good release for 2 errors in 20 requests, or for an outage that
//! began before it.
//! A measured rate is only an estimate. So the rates before and after a release are compared by their
//! Wilson score intervals, which are wide for few requests and narrow for many.

use swarm_types::route::requests::{ErrorLimit, Tally};

/// Minimum number of requests for a verdict. Half as many failed requests are also enough.
pub(crate) const MIN_REQUESTS: u64 = 20;
/// Minimum number of errors to fail a release. The interval is too narrow for lower counts.
const MIN_ERRORS: u64 = 5;
/// Width of the interval after the release, in standard deviations. A deployment tests it every second.
const Z_AFTER: f64 = 3.0;
/// Width of the interval before the release.
const Z_BEFORE: f64 = 2.0;
/// Minimum relative drop in successes, or rise in errors, that counts as worse. Under heavy traffic, the
/// intervals would separate for any drift.
const MIN_CHANGE: f64 = 0.2;

/// What the requests say about a release.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Finding {
    /// There are fewer than [`MIN_REQUESTS`].
    TooFew,
    /// The rate is not above the limit.
    WithinLimit,
    /// The rate is above the limit, but not clearly above the rate before.
    NotClearlyWorse,
    /// The rate is above the limit, and clearly above the rate before.
    Worse,
    /// The rate is clearly above both, so further requests are not needed.
    FarWorse,
}

/// Compares the requests `after` a release with the limit, and with those `before` it.
pub(crate) fn judge(limit: ErrorLimit, before: Tally, after: Tally) -> Finding {
    if after.requests < MIN_REQUESTS && after.errors < MIN_REQUESTS / 2 {
        return Finding::TooFew;
    }
    if after.error_rate() <= limit.rate() {
        return Finding::WithinLimit;
    }
    if after.errors < MIN_ERRORS {
        return Finding::NotClearlyWorse;
    }
    let lowest_after = wilson_bound(after, -Z_AFTER);
    // The intervals overlap, so the difference may be chance.
    if lowest_after <= highest_unchanged_rate(limit, before) {
        return Finding::NotClearlyWorse;
    }
    // The true rate may still be within the limit.
    if lowest_after <= limit.rate() {
        return Finding::Worse;
    }
    Finding::FarWorse
}

/// The highest error rate that is no worse than that of the requests `before` a release.
fn highest_unchanged_rate(limit: ErrorLimit, before: Tally) -> f64 {
    let upper_bound = wilson_bound(before, Z_BEFORE);
    // Without an error, nothing suggests that the earlier release broke the limit.
    if before.errors == 0 {
        return upper_bound.min(limit.rate());
    }
    // Under heavy traffic the interval is very narrow, so a drift of `MIN_CHANGE` is tolerated in any case.
    let error_rate = before.error_rate();
    let success_rate = 1.0 - error_rate;
    let tolerated_drift = MIN_CHANGE * error_rate.min(success_rate);
    upper_bound.max(error_rate + tolerated_drift)
}

/// Number of requests that a baseline should have: at the limit, 20 of them fail. More would reach further
/// back, and hide an outage that began just before the release.
pub(crate) fn baseline_size(limit: ErrorLimit) -> u64 {
    20 * 10_000 / u64::from(limit.basis_points.max(1))
}

/// The upper end of the Wilson score interval, or the lower end for a negative `z`.
#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53")]
fn wilson_bound(tally: Tally, z: f64) -> f64 {
    let errors = tally.errors as f64;
    let squared = z * z;
    let spread = z * (errors * (1.0 - tally.error_rate()) + squared / 4.0).sqrt();
    (errors + squared / 2.0 + spread) / (tally.requests as f64 + squared)
}

#[cfg(test)]
mod tests {
    use std::hash::{DefaultHasher, Hasher};
    use std::time::Duration;

    use super::*;

    const LIMIT: ErrorLimit = ErrorLimit { basis_points: 500, watch: Duration::from_secs(30) };

    #[test]
    fn release_fails_only_above_the_limit_and_clearly_above_the_rate_before() {
        let tally = |(errors, requests)| Tally { requests, errors };
        for (before, after, expected) in [
            ((0, 400), (9, 19), Finding::TooFew),
            ((0, 400), (10, 10), Finding::FarWorse),
            ((0, 400), (20, 20), Finding::FarWorse),
            ((0, 0), (20, 20), Finding::FarWorse),
            ((0, 3), (300, 1000), Finding::FarWorse),
            ((0, 400), (50, 1000), Finding::WithinLimit),
            ((0, 400), (60, 1000), Finding::Worse),
            ((0, 0), (60, 1000), Finding::NotClearlyWorse),
            ((0, 400), (4, 20), Finding::NotClearlyWorse),
            ((80, 400), (230, 1000), Finding::NotClearlyWorse),
            ((80, 400), (500, 1000), Finding::FarWorse),
            ((400, 400), (1000, 1000), Finding::NotClearlyWorse),
            ((100_000, 1_000_000), (105_000, 1_000_000), Finding::NotClearlyWorse),
        ] {
            assert_eq!(judge(LIMIT, tally(before), tally(after)), expected, "{before:?} {after:?}");
        }
    }

    /// How many of 1,000 releases fail, with 10 requests and one test in each of 30 seconds.
    fn failed_releases(percent_before: u64, percent_after: u64) -> usize {
        let mut random = DefaultHasher::new();
        let mut draw = |requests, percent| {
            let failed = (0..requests).filter(|it| {
                random.write_u64(*it);
                random.finish() % 100 < percent
            });
            Tally { requests, errors: failed.count() as u64 }
        };
        let releases = (0..1000).filter(|_| {
            let before = draw(baseline_size(LIMIT), percent_before);
            let mut after = Tally::default();
            let fails_early = (0..30).any(|_| {
                after = after.plus(draw(10, percent_after));
                judge(LIMIT, before, after) == Finding::FarWorse
            });
            fails_early || judge(LIMIT, before, after) == Finding::Worse
        });
        releases.count()
    }

    #[test]
    fn chance_rarely_fails_an_unchanged_release_or_passes_a_worse_one() {
        for percent in [1, 3, 5, 10, 50] {
            let failed = failed_releases(percent, percent);
            assert!(failed < 10, "{failed} at {percent}%");
        }
        for (before, after) in [(0, 10), (1, 15), (20, 50)] {
            let failed = failed_releases(before, after);
            assert!(failed > 990, "{failed} from {before}% to {after}%");
        }
    }
}
