//! The time of the last contact with the managers, for tasks with `stop_after_disconnect`.
//!
//! The contact counts from the moment a confirmed request was sent, so the node's deadline comes
//! before that of the managers. A file in the run directory keeps it over a restart of the daemon.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tracing::debug;

/// File in the run directory with the time of the last contact with the managers.
pub const LEASE_FILE: &str = "last-contact";
/// Time to reach a manager if the limit ran out while no daemon ran. The limit is then missed in any
/// case, and after an orderly stop of the daemon the managers have not replaced the task.
pub(crate) const STARTUP_ALLOWANCE: Duration = Duration::from_secs(5);

/// The last contact with the managers. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    /// `None` until this agent has had contact.
    renewed_at: watch::Sender<Option<Instant>>,
    started_at: Instant,
    /// Time without contact when this agent started.
    initial_age: Duration,
    file: Option<PathBuf>,
}

impl Default for Lease {
    fn default() -> Self {
        let renewed_at = watch::Sender::default();
        Self { renewed_at, started_at: Instant::now(), initial_age: Duration::ZERO, file: None }
    }
}

impl Lease {
    /// The lease of the last agent since the host has started.
    pub(crate) fn load(run_dir: &Path) -> Self {
        let file = run_dir.join(LEASE_FILE);
        let age = || uptime()?.checked_sub(seconds(&file)?);
        Self { initial_age: age().unwrap_or(Duration::MAX), file: Some(file), ..Self::default() }
    }

    /// Whether no earlier agent has had contact since the host has started.
    pub(crate) fn is_after_reboot(&self) -> bool {
        self.initial_age == Duration::MAX
    }

    /// Records that the managers have confirmed a request which was sent at `sent_at`.
    pub(crate) fn renew(&self, sent_at: Instant) {
        self.renewed_at.send_replace(Some(sent_at));
        let at = || uptime()?.checked_sub(sent_at.elapsed());
        if let Some((file, at)) = self.file.as_ref().and_then(|file| Some((file, at()?)))
            && let Err(error) = std::fs::write(file, at.as_secs_f64().to_string())
        {
            debug!(%error, "cannot store the time of the last contact");
        }
    }

    /// Resolves when a task must get its stop signal, and returns when SIGKILL is due. `limit` is the
    /// longest time without contact. The task gets its grace period, but at most a quarter of `limit`.
    pub(crate) async fn expiry(&self, limit: Duration, grace: Duration) -> Instant {
        let mut renewals = self.renewed_at.subscribe();
        loop {
            let (since, left) = match *renewals.borrow_and_update() {
                Some(renewed_at) => (renewed_at, limit),
                None => match limit.checked_sub(self.initial_age) {
                    Some(left) => (self.started_at, left),
                    None => (self.started_at + STARTUP_ALLOWANCE, Duration::ZERO),
                },
            };
            tokio::select! {
                biased;
                _ = renewals.changed() => {}
                () = sleep_until(since + left.saturating_sub(grace.min(limit / 4))) => {
                    return since + left;
                }
            }
        }
    }
}

/// Time since the start of the host. No change of the wall clock affects it.
fn uptime() -> Option<Duration> {
    seconds(Path::new("/proc/uptime"))
}

/// The number of seconds with which a file begins.
fn seconds(file: &Path) -> Option<Duration> {
    let text = std::fs::read_to_string(file).ok()?;
    Duration::try_from_secs_f64(text.split_whitespace().next()?.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn expiry_counts_from_the_last_contact_also_over_a_restart() {
        // Seconds: age at the start of the agent, renewal, grace period; stop signal, SIGKILL.
        for (age, renewal, grace, expected) in [
            (0, None, 10, (15, 20)),
            (0, None, 2, (18, 20)),
            (0, Some(7), 10, (22, 27)),
            (12, None, 10, (3, 8)),
            (18, None, 10, (0, 2)),
            (60, None, 10, (5, 5)),
            (60, Some(1), 10, (16, 21)),
        ] {
            let lease = Lease { initial_age: age * SECOND, ..Lease::default() };
            let start = lease.started_at;
            let renew = async {
                if let Some(at) = renewal {
                    sleep_until(start + at * SECOND).await;
                    lease.renew(Instant::now());
                }
            };

            let (kill_at, ()) = tokio::join!(lease.expiry(20 * SECOND, grace * SECOND), renew);

            let found = (start.elapsed().as_secs(), (kill_at - start).as_secs());
            assert_eq!(found, expected, "{age} {renewal:?} {grace}");
        }
    }

    #[tokio::test]
    async fn next_agent_reads_the_last_contact() {
        let dir = tempfile::tempdir().unwrap();
        let first = Lease::load(dir.path());
        assert_eq!(first.initial_age, Duration::MAX);

        first.renew(Instant::now() - SECOND);

        let age = Lease::load(dir.path()).initial_age;
        assert!(age > SECOND / 2 && age < 600 * SECOND, "{age:?}");
    }
}
