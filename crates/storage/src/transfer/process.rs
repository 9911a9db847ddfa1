//! Starts, awaits and kills sandboxed programs, and sets deadlines for blocking calls.

use std::io;
use std::ops::ControlFlow;
use std::pin::pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use tokio::process::Child;

use crate::transfer::Error;
use crate::transfer::lines::{self, Excerpt, MAX_LINE};
use crate::transfer::sandbox::{Command, Started};

/// Deadline for work on a local disk, such as a sync or a walk over all files.
pub(crate) const DISK_TIMEOUT: Duration = Duration::from_secs(3600);
/// Deadline for the start of a sandbox. A mount hangs if the NFS server of its folder is gone.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A program that runs in a sandbox. Dropping it kills the whole sandbox.
pub(crate) struct Process {
    program: &'static str,
    pub(crate) child: Child,
    /// See [`Started::init`].
    init: Child,
}

/// How a program ended.
pub(crate) struct Exit {
    program: &'static str,
    status: ExitStatus,
    messages: Excerpt,
}

impl Process {
    /// Consumes the command, so that only the child holds the descriptors that were passed to it.
    pub(crate) async fn spawn(program: &'static str, command: Command) -> Result<Self, Error> {
        const ACTION: &str = "start the sandbox";
        let waiting = Arc::new(());
        let caller = Arc::downgrade(&waiting);
        let started = within(START_TIMEOUT, ACTION, blocking(ACTION, || command.start(caller)));
        let Started { init, child } = started.await?;
        Ok(Self { program, child, init })
    }

    pub(crate) async fn wait(self) -> Result<Exit, Error> {
        self.wait_filtered(|_| true).await
    }

    /// Runs `work`, which serves the program's pipes, until both succeed or one fails. After
    /// `work`, the program has `timeout` to exit. Unless that passes, no process is left on return.
    pub(crate) async fn serve<T>(
        mut self,
        timeout: Duration,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let init_input = self.init.stdin.take();
        let mut exit = pin!(async { self.wait().await?.check(&[]) });
        let mut work = pin!(work);
        let result = tokio::select! {
            result = &mut work => result,
            code = &mut exit => {
                code?;
                return work.await;
            }
        };
        if result.is_err() {
            drop(init_input);
        }
        let code = within(timeout, "wait for a program", exit).await;
        result.and_then(|value| code.map(|_| value))
    }

    /// Waits for the exit. Only lines of the error output that pass `is_message` are retained.
    pub(crate) async fn wait_filtered(
        self,
        mut is_message: impl FnMut(&str) -> bool,
    ) -> Result<Exit, Error> {
        let program = self.program;
        let mut messages = Excerpt::default();
        let status = self.watch(|line| {
            if is_message(line) {
                messages.push(line.trim_start_matches("/usr/bin/"));
            }
            ControlFlow::Continue(())
        });
        let status = status.await.map_err(Error::io("wait for a program"))?;
        Ok(Exit { program, status, messages })
    }

    /// Passes the error output to `on_line` until the exit. Kills the program if `on_line` breaks.
    pub(crate) async fn watch(
        mut self,
        on_line: impl FnMut(&str) -> ControlFlow<()>,
    ) -> io::Result<ExitStatus> {
        let mut messages = pin!(lines::for_each(self.child.stderr.take(), MAX_LINE, on_line));
        let status = tokio::select! {
            status = self.child.wait() => {
                // The program may have left children, which keep the pipe open.
                self.init.start_kill()?;
                let _ = messages.await?;
                status?
            }
            flow = &mut messages => {
                if flow?.is_break() {
                    self.init.start_kill()?;
                }
                self.child.wait().await?
            }
        };
        // Pid 1 exits last, so no process writes to the folders after this.
        self.init.kill().await?;
        Ok(status)
    }
}

impl Exit {
    /// The exit code, or an error unless it is 0 or one of `accepted`.
    pub(crate) fn check(self, accepted: &[i32]) -> Result<i32, Error> {
        match self.status.code() {
            Some(code) if code == 0 || accepted.contains(&code) => Ok(code),
            _ => Err(Error::Program {
                program: self.program,
                message: self.messages.or(self.status),
            }),
        }
    }
}

/// A pipe of a [`Child`] that the command has asked for.
pub(crate) fn piped<T>(pipe: Option<T>) -> Result<T, Error> {
    pipe.ok_or_else(|| Error::io("connect to a program")(io::ErrorKind::BrokenPipe.into()))
}

/// Fails with "cannot `action`: timed out" if the work takes longer than `timeout`.
pub(crate) async fn within<T>(
    timeout: Duration,
    action: &'static str,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let result = tokio::time::timeout(timeout, work).await;
    result.map_err(|_| Error::io(action)(io::ErrorKind::TimedOut.into()))?
}

/// Runs disk work on a blocking thread, for at most [`DISK_TIMEOUT`].
pub(crate) async fn blocking<T: Send + 'static>(
    action: &'static str,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let thread = tokio::task::spawn_blocking(work);
    let result = async { thread.await.map_err(|cause| Error::io(action)(cause.into()))? };
    within(DISK_TIMEOUT, action, result).await
}
