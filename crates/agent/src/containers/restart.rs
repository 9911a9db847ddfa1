//! Restart policy of standalone containers, with Docker's rules and figures, and their crash loops. Pure.

use std::time::Duration;

use swarm_proto::v1::local_container::Phase;
use swarm_proto::v1::{ContainerRecord, LocalContainer, RestartMode};
use swarm_types::Timestamp;
use swarm_types::crash_loop::{LOOP_LENGTH, MAX_CRASH_RUN, stable_run};

/// The delay before the first restart. It doubles with each restart.
const INITIAL_RESTART_DELAY: Duration = Duration::from_millis(100);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(60);
/// After a run of this length, the next pause is [`INITIAL_RESTART_DELAY`] again.
const LONG_RUN: Duration = Duration::from_secs(10);

/// The pause before a container that has ended starts again; `None` if it does not start again. `last` is the
/// pause before its last start.
pub(super) fn pause(record: &ContainerRecord, last: Duration) -> Option<Duration> {
    let request = record.settings.clone().unwrap_or_default();
    let starts = match request.restart() {
        _ if record.stopped => false,
        RestartMode::Unspecified => false,
        RestartMode::OnFailure => {
            let most = request.most_restarts;
            record.exit_code != 0 && (most == 0 || record.restarts < most)
        }
        RestartMode::Always | RestartMode::UnlessStopped => true,
    };
    let pause = if run_time(record) >= LONG_RUN {
        INITIAL_RESTART_DELAY
    } else {
        (last * 2).clamp(INITIAL_RESTART_DELAY, MAX_RESTART_DELAY)
    };
    starts.then_some(pause)
}

/// Whether the container waits for a restart, or would get one after a crash.
pub(super) fn is_expected(record: &ContainerRecord) -> bool {
    let has_policy =
        record.settings.as_ref().is_some_and(|it| it.restart() != RestartMode::Unspecified);
    let is_active = matches!(record.phase(), Phase::Running | Phase::Paused | Phase::Restarting);
    has_policy && is_active && !record.stopped
}

/// How long the last process ran; 0 if it didn't start.
fn run_time(record: &ContainerRecord) -> Duration {
    Timestamp(record.finished_at_ns).since(Timestamp(record.started_at_ns))
}

/// The consecutive crashes of a container since a user started it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Crashes {
    count: usize,
    longest_run: Duration,
}

impl Crashes {
    /// Counts the run that has just ended. A program that works for a while and exits with 0 hasn't
    /// crashed: some users repeat a task with `--restart always`.
    pub(super) fn after(self, record: &ContainerRecord) -> Self {
        let ran = run_time(record);
        if ran >= MAX_CRASH_RUN || record.exit_code == 0 && ran >= LONG_RUN {
            return Self::default();
        }
        let earlier = if ran >= stable_run(self.longest_run) && self.count >= LOOP_LENGTH {
            Self::default()
        } else {
            self
        };
        Self { count: earlier.count + 1, longest_run: earlier.longest_run.max(ran) }
    }

    /// Whether the container is in a crash loop. The loop lasts until a run is stable.
    pub(super) fn is_loop(self, container: &LocalContainer, now: Timestamp) -> bool {
        let age = now.since(Timestamp(container.started_at_ns));
        let is_unstable = match container.phase() {
            Phase::Restarting => true,
            Phase::Running => age < stable_run(self.longest_run),
            _ => false,
        };
        self.count >= LOOP_LENGTH && is_unstable
    }
}

/// Whether a container that does not run starts with the daemon.
pub(super) fn starts_with_daemon(record: &ContainerRecord) -> bool {
    let mode = record.settings.as_ref().map_or(RestartMode::Unspecified, |it| it.restart());
    mode == RestartMode::Always && record.stopped
}

#[cfg(test)]
mod tests {
    use swarm_proto::v1::ContainerSettings;

    use super::*;

    fn ended(restart: RestartMode, exit_code: i32) -> ContainerRecord {
        let request = ContainerSettings {
            restart: restart.into(),
            most_restarts: 3,
            ..ContainerSettings::default()
        };
        ContainerRecord { settings: Some(request), exit_code, ..ContainerRecord::default() }
    }

    #[test]
    fn the_policy_says_who_starts_again() {
        let starts = |record| pause(&record, Duration::ZERO).is_some();
        let stopped = |mode| ContainerRecord { stopped: true, ..ended(mode, 137) };

        assert!(!starts(ended(RestartMode::Unspecified, 1)));
        assert!(starts(ended(RestartMode::OnFailure, 1)));
        assert!(!starts(ended(RestartMode::OnFailure, 0)));
        assert!(!starts(ContainerRecord { restarts: 3, ..ended(RestartMode::OnFailure, 1) }));
        assert!(
            starts(ended(RestartMode::Always, 0)) && starts(ended(RestartMode::UnlessStopped, 0))
        );
        for mode in [RestartMode::OnFailure, RestartMode::Always, RestartMode::UnlessStopped] {
            assert!(!starts(stopped(mode)), "{mode:?}");
            assert_eq!(starts_with_daemon(&stopped(mode)), mode == RestartMode::Always);
        }
    }

    #[test]
    fn three_short_runs_are_a_crash_loop_until_a_run_is_stable() {
        use Phase::{Exited, Restarting, Running};
        let at = |seconds| Timestamp(0).after(Duration::from_secs(seconds));
        // The exit code and the seconds of each run, then the current phase and its age.
        for (code, runs, phase, age, expected) in [
            (1, &[1, 1][..], Restarting, 0, false),
            (1, &[1, 1, 1], Restarting, 100, true),
            (1, &[1, 1, 1], Running, 59, true),
            (1, &[1, 1, 1], Running, 60, false),
            (1, &[1, 1, 1], Exited, 0, false),
            (1, &[1, 1, 1, 90], Restarting, 0, false),
            (1, &[200, 200, 200], Running, 399, true),
            (1, &[1, 600, 1, 1], Restarting, 0, false),
            (0, &[1, 1, 1], Restarting, 0, true),
            (0, &[30, 30, 30], Restarting, 0, false),
        ] {
            let run = |seconds| ContainerRecord {
                finished_at_ns: at(seconds).0,
                ..ended(RestartMode::Always, code)
            };
            let container = LocalContainer { phase: phase.into(), ..LocalContainer::default() };

            let crashes = runs.iter().fold(Crashes::default(), |all, it| all.after(&run(*it)));

            assert_eq!(crashes.is_loop(&container, at(age)), expected, "{runs:?} {phase:?} {age}");
        }
    }

    #[test]
    fn pauses_double_until_it_runs_for_long() {
        let quick = ended(RestartMode::Always, 1);
        let long = ContainerRecord { finished_at_ns: 10_000_000_000, ..quick.clone() };
        let next = |record, last| pause(record, Duration::from_millis(last)).unwrap().as_millis();

        assert_eq!(next(&quick, 0), 100);
        assert_eq!(next(&quick, 100), 200);
        assert_eq!(next(&quick, 59_000), 60_000);
        assert_eq!(next(&long, 59_000), 100);
    }
}
