//! Freezes containers for a limited time.
//!
//! A watchdog process does both the freeze and the thaw. So the limit holds even if the daemon is
//! killed or stalls at any point. Freezes of one container take turns.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{fs, io};

use tokio::process::{ChildStdin, Command};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinHandle;

use crate::cgroup::{Cgroup, Control};
use crate::{Error, Writers, sandbox};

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

/// Freezes the writers, runs `work` and thaws them. Returns the result and the pause.
///
/// A writer that is already frozen stays frozen. If no writer runs, there is no limit and the
/// pause is zero. Dropping the future thaws the writers.
///
/// Waits until no other call freezes one of the writers. That time does not count as pause.
///
/// # Errors
///
/// The error of `work`, or [`Error::PauseExceeded`] if a writer was thawed before `work` ended.
/// At the limit, `work` is dropped.
pub async fn frozen<T>(
    writers: &Writers,
    limit: Duration,
    work: impl Future<Output = Result<T, Error>> + Send,
) -> Result<(T, Duration), Error> {
    frozen_with_events(writers, limit, &|_| (), work).await
}

/// Like [`frozen`]. `on_pause` gets `true` before the freeze and `false` after the thaw.
pub(crate) async fn frozen_with_events<T>(
    writers: &Writers,
    limit: Duration,
    on_pause: &(dyn Fn(bool) + Sync),
    work: impl Future<Output = Result<T, Error>> + Send,
) -> Result<(T, Duration), Error> {
    let cgroups = writers.cgroups()?;
    let locks = lock(&cgroups).await;
    on_pause(true);
    let _resume = Resume(on_pause);
    if cgroups.is_empty() {
        return Ok((work.await?, Duration::ZERO));
    }
    let start = Instant::now();
    let watchdog = Watchdog::spawn(&cgroups, limit, Arc::clone(&locks))?;
    let guarded = async {
        while !all_frozen(&cgroups)? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let value = work.await?;
        all_frozen(&cgroups)?.then_some(value).ok_or(Error::PauseExceeded { limit })
    };
    let result = tokio::time::timeout(limit, guarded).await;
    watchdog.thaw().await;
    let value = result.map_err(|_| Error::PauseExceeded { limit })??;
    Ok((value, start.elapsed()))
}

/// Waits until no writer is frozen, and blocks new freezes until the result is dropped.
///
/// # Errors
///
/// Fails if a writer has no cgroup of its own.
pub async fn delay_freezes(writers: &Writers) -> Result<Box<dyn Send>, Error> {
    let cgroups = writers.cgroups()?;
    Ok(Box::new(lock(&cgroups).await))
}

/// The exclusive right to freeze some cgroups.
type Locks = Arc<Vec<OwnedMutexGuard<()>>>;

/// Locks in sorted order, so that two calls cannot deadlock.
async fn lock(cgroups: &BTreeSet<Cgroup>) -> Locks {
    let mut guards = Vec::new();
    for cgroup in cgroups {
        guards.push(mutex_of(cgroup).lock_owned().await);
    }
    Arc::new(guards)
}

fn mutex_of(cgroup: &Cgroup) -> Arc<Mutex<()>> {
    static MUTEXES: std::sync::Mutex<BTreeMap<Cgroup, Weak<Mutex<()>>>> =
        std::sync::Mutex::new(BTreeMap::new());
    let mut mutexes = MUTEXES.lock().unwrap_or_else(PoisonError::into_inner);
    mutexes.retain(|_, mutex| mutex.strong_count() > 0);
    let mutex = mutexes.get(cgroup).and_then(Weak::upgrade).unwrap_or_default();
    mutexes.insert(cgroup.clone(), Arc::downgrade(&mutex));
    mutex
}

/// Reports the end of a pause when dropped.
struct Resume<'a>(&'a (dyn Fn(bool) + Sync));

impl Drop for Resume<'_> {
    fn drop(&mut self) {
        (self.0)(false);
    }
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
    fn spawn(cgroups: &BTreeSet<Cgroup>, limit: Duration, locks: Locks) -> Result<Self, Error> {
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
            let _locks = locks;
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
