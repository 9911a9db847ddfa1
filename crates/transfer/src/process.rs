//! Waits for programs and blocking calls, with deadlines and bounded memory.

use std::collections::VecDeque;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use crate::Error;

/// Deadline for work on a local disk, such as a sync or a walk over all files.
pub(crate) const DISK_TIMEOUT: Duration = Duration::from_secs(3600);
const MAX_LINES: usize = 4;
const MAX_LINE_BYTES: usize = 512;

/// A running program. It is killed when dropped.
pub(crate) struct Process {
    program: &'static str,
    pub(crate) child: Child,
}

/// How a program ended.
pub(crate) struct Exit {
    program: &'static str,
    status: ExitStatus,
    last_lines: VecDeque<String>,
}

impl Process {
    /// Consumes the command, so that only the child holds the descriptors that were passed to it.
    pub(crate) fn spawn(program: &'static str, mut command: Command) -> Result<Self, Error> {
        let child = command.stderr(Stdio::piped()).spawn().map_err(Error::io("start a program"))?;
        Ok(Self { program, child })
    }

    pub(crate) async fn wait(self) -> Result<Exit, Error> {
        self.wait_filtered(|_| true).await
    }

    /// Waits for the exit. Only lines of the error output that pass `is_message` are retained.
    pub(crate) async fn wait_filtered(
        mut self,
        mut is_message: impl FnMut(&str) -> bool,
    ) -> Result<Exit, Error> {
        let (mut last_lines, mut line) = (VecDeque::new(), Vec::new());
        let mut buffer = vec![0; 4096];
        while let Some(stderr) = &mut self.child.stderr {
            let count = stderr.read(&mut buffer).await.map_err(Error::io("read error output"))?;
            if count == 0 {
                break;
            }
            for &byte in &buffer[..count] {
                if matches!(byte, b'\n' | b'\r') {
                    let text = String::from_utf8_lossy(&line);
                    if !text.is_empty() && is_message(&text) {
                        last_lines.push_back(text.into_owned());
                        last_lines.drain(..last_lines.len().saturating_sub(MAX_LINES));
                    }
                    line.clear();
                } else if line.len() < MAX_LINE_BYTES {
                    line.push(byte);
                }
            }
        }
        let status = self.child.wait().await.map_err(Error::io("wait for a program"))?;
        Ok(Exit { program: self.program, status, last_lines })
    }
}

impl Exit {
    /// The exit code, or an error unless it is 0 or one of `accepted`.
    pub(crate) fn check(self, accepted: &[i32]) -> Result<i32, Error> {
        let message = match self.status.code() {
            Some(code) if code == 0 || accepted.contains(&code) => return Ok(code),
            _ if self.last_lines.is_empty() => self.status.to_string(),
            _ => Vec::from(self.last_lines).join("; "),
        };
        Err(Error::Program { program: self.program, message })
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
