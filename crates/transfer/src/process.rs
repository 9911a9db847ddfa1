//! Starts, awaits and kills sandboxed programs, and sets deadlines for blocking calls.

use std::io;
use std::ops::ControlFlow;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::{Child, Command};

use crate::Error;
use crate::lines::{self, Excerpt, MAX_LINE};

/// Deadline for work on a local disk, such as a sync or a walk over all files.
pub(crate) const DISK_TIMEOUT: Duration = Duration::from_secs(3600);

/// A program that runs in `bwrap`. Dropping it kills the whole sandbox.
pub(crate) struct Process {
    program: &'static str,
    pub(crate) child: Child,
}

/// How a program ended.
pub(crate) struct Exit {
    program: &'static str,
    status: ExitStatus,
    messages: Excerpt,
}

impl Process {
    /// Consumes the command, so that only the child holds the descriptors that were passed to it.
    pub(crate) fn spawn(program: &'static str, mut command: Command) -> Result<Self, Error> {
        command.stderr(Stdio::piped()).process_group(0);
        let child = command.spawn().map_err(Error::io("start a program"))?;
        Ok(Self { program, child })
    }

    pub(crate) async fn wait(self) -> Result<Exit, Error> {
        self.wait_filtered(|_| true).await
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
        if lines::for_each(self.child.stderr.take(), MAX_LINE, on_line).await?.is_break() {
            self.kill();
        }
        self.child.wait().await
    }

    /// `--die-with-parent` is not enough: if `bwrap` is killed in its first milliseconds, its child
    /// blocks forever or goes on to run the program.
    fn kill(&self) {
        let Some(bwrap) = self.child.id() else { return };
        let pid = |id: u32| Pid::from_raw(id.try_into().ok()?);
        // The child is pid 1 of the sandbox, and leaves the group once it has set up the mounts.
        // Both calls fail only if the processes have ended.
        let _ = first_child(bwrap).and_then(pid).map(|init| kill_process(init, Signal::KILL));
        let _ = pid(bwrap).map(|group| kill_process_group(group, Signal::KILL));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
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

pub(crate) fn first_child(pid: u32) -> Option<u32> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::sandbox::Sandbox;

    #[tokio::test]
    #[ignore = "needs root and bubblewrap"]
    async fn drop_during_start_leaves_no_process() {
        for step in 0..40 {
            let mut command = Sandbox::default().command("sleep").unwrap();
            command.arg("60").stdout(Stdio::piped());
            let mut process = Process::spawn("sleep", command).unwrap();
            let mut stdout = process.child.stdout.take().unwrap();
            let start = Instant::now();
            while start.elapsed() < Duration::from_micros(200) * step {}

            drop(process);

            // The pipe closes when the last process of the sandbox ends.
            let closed = tokio::time::timeout(Duration::from_secs(20), stdout.read_u8()).await;
            assert!(closed.is_ok(), "step {step}");
        }
    }
}
