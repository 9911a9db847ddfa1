//! Starts the resolver's process and detects its end.
//!
//! Each run directory has one process. It locks the file `dns/lock`, which contains its process id.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{
    Pid, PidfdFlags, Resource, Rlimit, Signal, getrlimit, pidfd_open, pidfd_send_signal, setrlimit,
};
use tokio::io::unix::AsyncFd;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, timeout};

use super::changes::polled;
use super::files::{Files, LOCK};
use super::hand_over::{self, Earlier};
use super::log::{describe, log};
use super::program::{TAKE_OVER, command};
use super::{backoff, resolver};
use crate::error::NetError;
use crate::private;

/// Longest wait until a new process holds the lock.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait until an unused process exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const STEP: Duration = Duration::from_millis(5);
/// Pause before an ended process is started again. It doubles if the process ends at once.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Runs the resolver in this process: `PROGRAM dns RUN_DIR`, started by [`ensure_running`].
///
/// # Errors
///
/// The process cannot use its files or sockets.
pub fn run(arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let mut arguments = arguments;
    let run_dir = PathBuf::from(arguments.next().ok_or(io::ErrorKind::InvalidInput)?);
    let ended = start(run_dir, arguments.next().is_some_and(|argument| argument == TAKE_OVER));
    if let Err(error) = &ended {
        log(&format!("the resolver exits: {error}"));
    }
    ended
}

fn start(run_dir: PathBuf, take_over: bool) -> io::Result<()> {
    let files = Files::below(&run_dir);
    let (mut lock, earlier) = if take_over {
        let socket: OwnedFd = std::os::fd::AsFd::as_fd(&io::stdin()).try_clone_to_owned()?;
        hand_over::take(socket)?
    } else {
        match locked(&files)? {
            Some(lock) => (lock, Earlier::default()),
            None => return Ok(()),
        }
    };
    lock.set_len(0)?;
    lock.rewind()?;
    write!(lock, "{}", std::process::id())?;
    allow_sockets();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, resolver::run(run_dir, lock, earlier))
}

/// Raises the limit of open files: each task needs four descriptors, and each forwarded query needs
/// one.
fn allow_sockets() {
    let limit = getrlimit(Resource::Nofile);
    let all = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, all) {
        log(&format!("cannot raise the limit of open files: {error}"));
    }
}

/// Takes the lock; `None` if another process keeps it.
fn locked(files: &Files) -> io::Result<Option<File>> {
    let path = files.tasks.join(LOCK);
    let file = private::options().read(true).write(true).truncate(false).open(path)?;
    // Processes that only test the lock hold it for an instant, so try several times.
    for _ in 0..100 {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(Some(file)),
            Err(rustix::io::Errno::WOULDBLOCK) => std::thread::sleep(STEP),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// The process that holds the lock. `None` without one, and for a moment after it has taken the
/// lock.
fn running(files: &Files) -> io::Result<Option<Pid>> {
    let mut file = match File::open(files.tasks.join(LOCK)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    match flock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => return Ok(None),
        Err(rustix::io::Errno::WOULDBLOCK) => {}
        Err(error) => return Err(error.into()),
    }
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    Ok(text.parse().ok().and_then(Pid::from_raw))
}

/// Starts the resolver of `run_dir` unless it runs. If it runs another program than `program`, it
/// hands over to `program` without losing a query. The resolver outlives the calling process.
///
/// # Errors
///
/// Files cannot be written, or the program does not start. The caller may try again.
pub async fn ensure_running(program: &Path, run_dir: &Path) -> Result<(), NetError> {
    let files = Files::below(run_dir);
    files.create()?;
    files.write_program(program)?;
    let failed = |source| NetError::file("start the resolver of", run_dir, source);
    if running(&files).map_err(failed)?.is_some() {
        return Ok(());
    }
    let mut command = tokio::process::Command::from(command(program, run_dir));
    // The runtime reaps the child when it exits, even though this handle is dropped.
    let mut child = command.spawn().map_err(failed)?;
    let deadline = Instant::now() + START_TIMEOUT;
    while running(&files).map_err(failed)?.is_none() {
        let ended = child.try_wait().map_err(failed)?;
        if ended.is_some() || Instant::now() >= deadline {
            return Err(failed(io::ErrorKind::TimedOut.into()));
        }
        sleep(STEP).await;
    }
    Ok(())
}

/// Keeps the resolver of `run_dir` running: calls [`ensure_running`] now, and again after each end
/// of the process. Never returns.
pub async fn keep_running(program: &Path, run_dir: &Path) {
    let mut pauses = backoff::pauses(FIRST_PAUSE, LONGEST_PAUSE);
    let mut reported = false;
    loop {
        let started = Instant::now();
        match ensure_running(program, run_dir).await {
            Ok(()) => ended(&Files::below(run_dir)).await,
            Err(error) if reported => drop(error),
            Err(error) => {
                tracing::error!(why = describe(&error), "names cannot be resolved in tasks");
                reported = true;
            }
        }
        if started.elapsed() > LONGEST_PAUSE {
            pauses = backoff::pauses(FIRST_PAUSE, LONGEST_PAUSE);
            reported = false;
        }
        sleep(pauses.next().unwrap_or(LONGEST_PAUSE)).await;
    }
}

/// Waits for the end of the present process.
async fn ended(files: &Files) {
    if let Some(process) = handle(files) {
        let _ = process.readable().await;
    }
}

/// A descriptor of the present process, which becomes readable when the process has ended.
fn handle(files: &Files) -> Option<AsyncFd<OwnedFd>> {
    let pid = running(files).ok()??;
    let process = pidfd_open(pid, PidfdFlags::empty()).map_err(io::Error::from);
    let process = process.and_then(polled).ok()?;
    // Check again: the process may have ended, and another process may have its id.
    running(files).is_ok_and(|now| now == Some(pid)).then_some(process)
}

/// Stops the resolver of `run_dir`, and removes all of its files. `Ok` if it does not run.
///
/// # Errors
///
/// The files cannot be removed.
pub async fn remove(run_dir: &Path) -> Result<(), NetError> {
    let files = Files::below(run_dir);
    let process = handle(&files);
    // The process exits when its lock file is removed.
    for dir in [&files.tasks, &files.networks] {
        match fs::remove_dir_all(dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(NetError::file("remove", dir, error));
            }
            _ => {}
        }
    }
    if let Some(process) = process
        && timeout(EXIT_TIMEOUT, process.readable()).await.is_err()
    {
        let killed = pidfd_send_signal(process.get_ref(), Signal::KILL);
        killed.map_err(|source| NetError::kernel("stop the resolver", source.into()))?;
    }
    Ok(())
}
