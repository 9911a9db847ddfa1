//! Freezes containers for a limited time.
//!
//! A watchdog process does both the freeze and the thaw. So the limit holds even if the daemon is
//! killed or stalls at any point.

use std::collections::BTreeSet;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use tokio::process::{ChildStdin, Command};
use tokio::task::JoinHandle;

use crate::transfer::cgroup::{Cgroup, Control};
use crate::transfer::{Error, Writers, sandbox};

/// Arguments: the limit in seconds, then the file, freeze value and thaw value of each cgroup.
/// `cat` ends when the daemon closes the pipe or dies.
const WATCHDOG: &str = r#"
trap '' HUP INT TERM PIPE
limit=$1; shift
freeze() { while [ $# -gt 0 ]; do echo "$2" > "$1"; shift 3; done; }
thaw() { while [ $# -gt 0 ]; do echo "$3" > "$1"; shift 3; done; }
freeze "$@"
timeout --foreground --signal=KILL "$limit" cat
thaw "$@"
"#;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const THAW_TIMEOUT: Duration = Duration::from_secs(5);

/// The exclusive right to freeze the writers. It is dropped after the thaw, even on cancellation.
pub type Turn = Arc<dyn Send + Sync>;

/// A freeze that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pause {
    /// Zero if no writer ran.
    pub duration: Duration,
    /// False if the limit thawed the writers after the work, but before the end of the hold.
    pub has_held: bool,
}

/// Freezes the writers, runs `work` and thaws them. Returns the result and the pause.
///
/// After `work` has succeeded, the writers stay frozen until `hold` ends, but not past the limit.
///
/// A writer that is already frozen stays frozen. If no writer runs, there is no limit and no hold.
/// Dropping the future thaws the writers.
///
/// # Errors
///
/// The error of `work`, or [`Error::PauseExceeded`] if a writer was thawed before `work` ended.
/// At the limit, `work` is dropped.
pub async fn frozen<T>(
    writers: &Writers,
    limit: Duration,
    turn: Turn,
    work: impl Future<Output = Result<T, Error>>,
    hold: impl Future<Output = ()>,
) -> Result<(T, Pause), Error> {
    let cgroups = writers.cgroups()?;
    if cgroups.is_empty() {
        return Ok((work.await?, Pause { duration: Duration::ZERO, has_held: true }));
    }
    let start = Instant::now();
    let watchdog = Watchdog::spawn(&cgroups, limit, Arc::clone(&turn))?;
    let guarded = async {
        while !all_frozen(&cgroups)? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let value = work.await?;
        all_frozen(&cgroups)?.then_some(value).ok_or(Error::PauseExceeded { limit })
    };
    let result = tokio::time::timeout(limit, guarded).await;
    let mut has_held = false;
    if matches!(result, Ok(Ok(_))) {
        let held = tokio::time::timeout(limit.saturating_sub(start.elapsed()), hold).await;
        // The watchdog thaws on time, even if this daemon stalls.
        has_held = held.is_ok() && start.elapsed() < limit;
    }
    watchdog.thaw().await;
    let value = result.map_err(|_| Error::PauseExceeded { limit })??;
    Ok((value, Pause { duration: start.elapsed(), has_held }))
}

fn all_frozen(cgroups: &BTreeSet<Cgroup>) -> Result<bool, Error> {
    cgroups.iter().try_fold(true, |all, cgroup| Ok(all && cgroup.is_frozen()?))
}

struct Watchdog {
    /// The daemon's end of the pipe. Closing it makes the watchdog thaw.
    input: Option<ChildStdin>,
    exit: JoinHandle<io::Result<ExitStatus>>,
    /// The freezers that may still need a thaw.
    controls: Vec<Control>,
}

impl Watchdog {
    fn spawn(cgroups: &BTreeSet<Cgroup>, limit: Duration, turn: Turn) -> Result<Self, Error> {
        let mut command = Command::new(sandbox::find("setsid")?);
        // For `timeout`, 0 means no limit.
        let seconds = format!("{:.3}", limit.as_secs_f64().max(0.001));
        command.args(["sh", "-c", WATCHDOG, "swarm-thaw", &seconds]);
        let mut controls = Vec::new();
        for cgroup in cgroups {
            if cgroup.is_thawed()? {
                let control = cgroup.control();
                command.arg(&control.file).args([control.freeze, control.thaw]);
                controls.push(control);
            }
        }
        command.env_clear().env("PATH", "/usr/bin:/bin");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn().map_err(Error::io("start the freeze watchdog"))?;
        let input = child.stdin.take();
        // The watchdog of a cancelled call thaws late, which must not end the next freeze.
        let exit = tokio::spawn(async move {
            let _turn = turn;
            child.wait().await
        });
        Ok(Self { input, exit, controls })
    }

    async fn thaw(mut self) {
        drop(self.input.take());
        let exit = tokio::time::timeout(THAW_TIMEOUT, &mut self.exit).await;
        if matches!(exit, Ok(Ok(Ok(status))) if status.success()) {
            self.controls.clear();
        }
    }
}

impl Drop for Watchdog {
    /// Thaws directly too, because the watchdog may have been killed.
    fn drop(&mut self) {
        for Control { file, thaw, .. } in &self.controls {
            if let Err(error) = fs::write(file, thaw)
                && file.exists()
            {
                tracing::error!(%error, file = %file.display(), "cannot thaw a container");
            }
        }
    }
}
