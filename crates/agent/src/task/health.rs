//! Evaluates health checks by Docker's rules. Pure: no clock, no container.
//!
//! A container is starting until one probe succeeds. Within the start period failures do not count,
//! and probes run more often. After `retries` failures in a row the container is unhealthy, until
//! a probe succeeds again.

use std::time::Duration;

use swarm_types::spec::container::HealthConfig;

const DEFAULT_PROBE_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_PROBE_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_PROBE_RETRIES: u32 = 3;

/// The health check of a container, with all defaults filled in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    /// Command to run in the container; exit code 0 means healthy.
    pub(crate) command: Vec<String>,
    /// Time a probe may take.
    pub(crate) timeout: Duration,
    interval: Duration,
    retries: u32,
    start_period: Duration,
    start_interval: Duration,
    /// Neither the task nor the image sets an interval, so a starting container may get extra probes.
    pub(crate) has_default_intervals: bool,
}

impl Check {
    /// The check of a container: the settings of the task, completed by those of the image. `None`
    /// if there is no check, or if it is disabled.
    #[must_use]
    pub fn of(configured: Option<&HealthConfig>, image: Option<&HealthConfig>) -> Option<Self> {
        let mut check = configured.cloned().unwrap_or_default();
        let defaults = HealthConfig {
            timeout: DEFAULT_PROBE_TIMEOUT,
            interval: DEFAULT_PROBE_INTERVAL,
            retries: DEFAULT_PROBE_RETRIES,
            start_interval: DEFAULT_START_INTERVAL,
            ..HealthConfig::default()
        };
        if let Some(image) = image {
            check.inherit(image);
        }
        let has_default_intervals = check.interval.is_zero() && check.start_interval.is_zero();
        check.inherit(&defaults);
        let HealthConfig { test, interval, timeout, retries, start_period, start_interval } = check;
        let command = match test.split_first() {
            Some((kind, rest)) if kind == "CMD" && !rest.is_empty() => rest.to_vec(),
            // Words after the script become `$0`, `$1` and so on, as in Docker.
            Some((kind, rest)) if kind == "CMD-SHELL" && !rest.is_empty() => {
                [&["/bin/sh".to_owned(), "-c".to_owned()][..], rest].concat()
            }
            _ => return None,
        };
        Some(Self {
            command,
            timeout,
            interval,
            retries,
            start_period,
            start_interval,
            has_default_intervals,
        })
    }
}

/// Result of a probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Probed {
    /// The probe succeeded.
    Passed {
        /// Output of the probe.
        output: String,
    },
    /// The probe failed or took too long.
    Failed {
        /// Exit code; [`TIMED_OUT`] without one.
        code: i32,
        /// Output of the probe, or a message about the timeout.
        output: String,
    },
    /// The probe could not run, for example while containerd is stopped. The health is unknown.
    Unasked {
        /// The error message for the user.
        why: String,
    },
}

/// Docker's exit code of a probe that took too long.
pub(crate) const TIMED_OUT: i32 = -1;

/// Effect of a probe on the task.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// No change.
    Same,
    /// The first success, or the first one of an unhealthy container.
    Healthy,
    /// The failure that makes the container unhealthy.
    Unhealthy,
}

/// Health of a container in Docker's words.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum HealthState {
    /// No probe has succeeded yet.
    #[default]
    Starting,
    /// A probe succeeded, and since then fewer probes in a row failed than the check allows.
    Healthy,
    /// Too many probes failed in a row.
    Unhealthy,
}

/// The health of a container after all probes so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Health {
    starting: bool,
    failures: u32,
}

impl Health {
    /// The state before the first successful probe.
    const STARTING: Self = Self { starting: true, failures: 0 };
    /// The state of an adopted container, which was healthy before.
    const HEALTHY: Self = Self { starting: false, failures: 0 };

    /// The health of a container whose last known state is `state`.
    pub(crate) const fn resumed(state: HealthState, check: &Check) -> Self {
        match state {
            HealthState::Starting => Self::STARTING,
            HealthState::Healthy => Self::HEALTHY,
            HealthState::Unhealthy => Self { starting: false, failures: check.retries },
        }
    }

    /// True until the first success.
    pub(crate) const fn is_starting(self) -> bool {
        self.starting
    }

    /// Time between two probes, in a container of that age.
    pub(crate) fn pause(self, check: &Check, age: Duration) -> Duration {
        if self.is_young(check, age) { check.start_interval } else { check.interval }
    }

    /// Applies the result of a probe that started when the container had that age.
    pub(crate) fn take(&mut self, check: &Check, age: Duration, probed: &Probed) -> Verdict {
        match probed {
            Probed::Passed { .. } => {
                let first = self.starting || self.failures >= check.retries;
                *self = Self::HEALTHY;
                if first { Verdict::Healthy } else { Verdict::Same }
            }
            Probed::Failed { .. } if !self.is_young(check, age) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures == check.retries { Verdict::Unhealthy } else { Verdict::Same }
            }
            Probed::Failed { .. } | Probed::Unasked { .. } => Verdict::Same,
        }
    }

    /// The health and the number of failures in a row, for users.
    pub(crate) fn summary(self, check: &Check) -> (HealthState, u32) {
        let state = match self {
            _ if self.failures >= check.retries => HealthState::Unhealthy,
            Self { starting: true, .. } => HealthState::Starting,
            _ => HealthState::Healthy,
        };
        (state, self.failures)
    }

    fn is_young(self, check: &Check, age: Duration) -> bool {
        self.starting && age < check.start_period
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn config(test: &[&str]) -> HealthConfig {
        let test = test.iter().map(ToString::to_string).collect();
        HealthConfig { test, ..HealthConfig::default() }
    }

    fn check(retries: u32, start_period: u32) -> Check {
        let start_period = start_period * SECOND;
        let config = HealthConfig { retries, start_period, ..config(&["CMD", "true"]) };
        Check::of(Some(&config), None).unwrap()
    }

    fn failed() -> Probed {
        Probed::Failed { code: 1, output: String::new() }
    }

    fn well() -> Probed {
        Probed::Passed { output: String::new() }
    }

    #[test]
    fn a_check_is_the_tasks_completed_by_the_images() {
        let image = HealthConfig { interval: SECOND, retries: 7, ..config(&["CMD-SHELL", "a b"]) };
        let configured = HealthConfig { retries: 2, ..HealthConfig::default() };

        let check = Check::of(Some(&configured), Some(&image)).unwrap();

        assert_eq!(check.command, ["/bin/sh", "-c", "a b"]);
        assert_eq!((check.interval, check.retries), (SECOND, 2));
        assert_eq!((check.timeout, check.start_interval), (30 * SECOND, 5 * SECOND));
        let own = Check::of(Some(&config(&["CMD", "x", "y"])), Some(&image)).unwrap();
        assert_eq!(own.command, ["x", "y"]);
    }

    #[test]
    fn no_test_and_none_mean_no_check() {
        let image = config(&["CMD", "true"]);

        assert_eq!(Check::of(None, None), None);
        assert_eq!(Check::of(Some(&config(&["NONE"])), Some(&image)), None);
        assert_eq!(Check::of(None, Some(&config(&["CMD"]))), None);
        assert_eq!(Check::of(None, Some(&config(&["CMD-SHELL"]))), None);
        let words = Check::of(None, Some(&config(&["CMD-SHELL", "a", "b"]))).unwrap();
        assert_eq!(words.command, ["/bin/sh", "-c", "a", "b"]);
        assert_eq!(Check::of(None, Some(&config(&["GUESS", "x"]))), None);
    }

    #[test]
    fn failures_in_a_row_make_it_unhealthy() {
        let check = check(3, 0);
        let mut health = Health::HEALTHY;
        let mut take = |probed: Probed| health.take(&check, SECOND, &probed);

        assert_eq!(take(failed()), Verdict::Same);
        assert_eq!(take(failed()), Verdict::Same);
        assert_eq!(take(well()), Verdict::Same);
        assert_eq!(take(failed()), Verdict::Same);
        assert_eq!(take(Probed::Unasked { why: String::new() }), Verdict::Same);
        assert_eq!(take(failed()), Verdict::Same);
        assert_eq!(take(failed()), Verdict::Unhealthy);
    }

    #[test]
    fn unhealthy_container_changes_only_at_its_next_success() {
        let check = check(2, 0);
        let mut health = Health::resumed(HealthState::Unhealthy, &check);

        assert_eq!(health.take(&check, SECOND, &failed()), Verdict::Same);
        assert_eq!(health.summary(&check), (HealthState::Unhealthy, 3));
        assert_eq!(health.take(&check, SECOND, &well()), Verdict::Healthy);
        assert_eq!(health.take(&check, SECOND, &well()), Verdict::Same);
    }

    #[test]
    fn the_start_period_forgives_until_the_first_success() {
        let check = check(1, 10);
        let mut health = Health::STARTING;

        assert_eq!(health.pause(&check, SECOND), 5 * SECOND);
        assert_eq!(health.take(&check, 9 * SECOND, &failed()), Verdict::Same);
        assert_eq!(health.take(&check, 9 * SECOND, &well()), Verdict::Healthy);
        assert_eq!(health.pause(&check, SECOND), 30 * SECOND, "started, however young");
        assert_eq!(health.take(&check, 9 * SECOND, &failed()), Verdict::Unhealthy);

        let mut late = Health::STARTING;
        assert_eq!(late.pause(&check, 10 * SECOND), 30 * SECOND);
        assert_eq!(late.take(&check, 10 * SECOND, &failed()), Verdict::Unhealthy);
    }

    proptest! {
        /// A container becomes unhealthy exactly when the last `retries` counted probes have
        /// failed.
        #[test]
        fn only_a_full_row_of_failures_counts(
            retries in 1u32..5,
            passed in prop::collection::vec(any::<bool>(), 0..30),
        ) {
            let check = check(retries, 0);
            let mut health = Health::STARTING;
            let mut row = 0;
            for passes in passed {
                row = if passes { 0 } else { row + 1 };
                let probed = if passes { well() } else { failed() };
                let verdict = health.take(&check, SECOND, &probed);
                prop_assert_eq!(verdict == Verdict::Unhealthy, row >= retries);
                if verdict == Verdict::Unhealthy {
                    break;
                }
            }
        }
    }
}
