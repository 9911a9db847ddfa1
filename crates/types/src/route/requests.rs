//! Counts of the requests that the proxies have answered, and the limit that a release must keep.

use std::fmt;
use std::time::Duration;

use crate::ClusterTime;

/// Label of a service: the share of 5xx answers above which a deployment fails.
pub const MAX_ERROR_RATE_LABEL: &str = "swarm.https.max-error-rate";
/// Label of a service: how long a deployment watches its requests after the rollout.
pub const WATCH_LABEL: &str = "swarm.https.watch";
/// Label of a service: the proxy logs each of its requests.
pub const ACCESS_LOG_LABEL: &str = "swarm.https.access-log";

/// Upper bounds of the buckets of latency, in milliseconds.
pub const LATENCY_BOUNDS_MS: [u32; 11] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000];
/// Maximum number of routes in one report of counts. Such a message is smaller than 1 MiB.
pub const MAX_REPORTED_ROUTES: usize = 1000;

/// A number of requests, and how many of them failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// Answers to clients. A request that the proxy has repeated counts once.
    pub requests: u64,
    /// Those with a status from 500 to 599.
    pub errors: u64,
}

impl Tally {
    /// The share of errors, from 0 to 1; 0 without requests.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "exact up to 2^53")]
    pub fn error_rate(self) -> f64 {
        self.errors as f64 / self.requests.max(1) as f64
    }

    /// The share of errors for people, such as `2.5%`; empty without requests.
    #[must_use]
    pub fn error_percent(self) -> String {
        match self.requests {
            0 => String::new(),
            _ => format!("{:.1}%", 100.0 * self.error_rate()),
        }
    }

    /// The sum of both.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            errors: self.errors.saturating_add(other.errors),
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} requests", self.errors, self.requests)
    }
}

/// Requests with a histogram of their latency. WebSockets and event streams are not timed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestCounts {
    /// Requests and errors.
    pub tally: Tally,
    /// Cumulative counts for each of [`LATENCY_BOUNDS_MS`]. The last element counts all timed requests.
    pub latency: [u64; LATENCY_BOUNDS_MS.len() + 1],
    /// The time of all timed requests, in microseconds.
    pub latency_sum_us: u64,
    /// Answers with the status 504.
    pub timeouts: u64,
}

impl RequestCounts {
    /// Adds other counts to these.
    pub fn merge(&mut self, other: &Self) {
        *self = self.combine(other, u64::saturating_add);
    }

    /// The increase of counters since an `earlier` reading. Counters that are lower have restarted at 0.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        if self.tally.requests < earlier.tally.requests {
            *self
        } else {
            self.combine(earlier, u64::saturating_sub)
        }
    }

    fn combine(&self, other: &Self, operation: fn(u64, u64) -> u64) -> Self {
        let requests = operation(self.tally.requests, other.tally.requests);
        let errors = operation(self.tally.errors, other.tally.errors).min(requests);
        Self {
            tally: Tally { requests, errors },
            latency: std::array::from_fn(|it| operation(self.latency[it], other.latency[it])),
            latency_sum_us: operation(self.latency_sum_us, other.latency_sum_us),
            timeouts: operation(self.timeouts, other.timeouts),
        }
    }

    /// Number of requests in the histogram.
    #[must_use]
    pub const fn timed(&self) -> u64 {
        self.latency[LATENCY_BOUNDS_MS.len()]
    }

    /// The bucket of a percentile of latency, such as `<250ms` or `>10s`; empty without timed requests.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> String {
        let rank = self.timed().saturating_mul(percent).div_ceil(100);
        let bucket = LATENCY_BOUNDS_MS.into_iter().zip(self.latency).find(|it| it.1 >= rank);
        let [.., longest] = LATENCY_BOUNDS_MS;
        let (sign, bound) = bucket.map_or(('>', longest), |(bound, _)| ('<', bound));
        match rank {
            0 => String::new(),
            _ => format!("{sign}{:?}", Duration::from_millis(bound.into())),
        }
    }
}

/// The share of errors that a deployment accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ErrorLimit {
    /// The share, in hundredths of a percent.
    pub basis_points: u32,
    /// How long the deployment watches after its rollout.
    pub watch: Duration,
}

impl ErrorLimit {
    const DEFAULT_WATCH: Duration = Duration::from_secs(30);
    /// A shorter watch could end between two reports of a proxy.
    pub(crate) const MIN_WATCH: Duration = Duration::from_secs(5);
    /// The longest watch.
    pub const MAX_WATCH: Duration = Duration::from_secs(3600);

    /// Reads a percentage from `0%` to `99.99%`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let number = text.strip_suffix('%')?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = format!("{whole}{fraction:0<2}");
        let is_valid = matches!((whole.len(), fraction.len()), (1..=2, 0..=2))
            && digits.bytes().all(|it| it.is_ascii_digit());
        if !is_valid {
            return None;
        }
        let basis_points = digits.parse().ok()?;
        Some(Self { basis_points, watch: Self::DEFAULT_WATCH })
    }

    /// The share, from 0 to 1.
    #[must_use]
    pub fn rate(self) -> f64 {
        f64::from(self.basis_points) / 10_000.0
    }
}

impl fmt::Display for ErrorLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MAX_ERROR_RATE_LABEL}={}%", f64::from(self.basis_points) / 100.0)
    }
}

/// How far a deployment has come with watching the requests of a service.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RequestWatch {
    /// The last requests before the deployment.
    pub baseline: Tally,
    /// Requests count from this time; `None` while errors could not be blamed on the release.
    pub counts_from: Option<ClusterTime>,
    /// When the rollout of all services ended.
    pub rolled_out_at: Option<ClusterTime>,
    /// Whether the requests have been judged.
    pub has_ended: bool,
    /// Why the release passed without proof that it keeps the limit; empty otherwise.
    pub warning: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_a_percentage_below_100() {
        for (text, expected) in [("5%", 500), ("0%", 0), ("0.5%", 50), ("99.99%", 9999)] {
            let limit = ErrorLimit::parse(text).unwrap();
            assert_eq!(limit.basis_points, expected);
            assert_eq!(limit.to_string(), format!("{MAX_ERROR_RATE_LABEL}={text}"));
        }
        for text in ["5", "0.05", "100%", "-1%", "+1%", "%", "0.001%", "1e1%", "5 %"] {
            assert_eq!(ErrorLimit::parse(text), None, "{text}");
        }
    }

    #[test]
    fn percentile_names_its_bucket() {
        let latency = [49, 50, 50, 50, 50, 50, 50, 50, 95, 95, 98, 100];
        let counts = RequestCounts { latency, ..RequestCounts::default() };

        assert_eq!([50, 95, 99].map(|it| counts.percentile(it)), ["<10ms", "<2.5s", ">10s"]);
        assert_eq!(RequestCounts::default().percentile(50), "");
    }
}
