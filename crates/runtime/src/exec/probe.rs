//! Runs a command to completion and returns its result, as for a health check.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;

use super::{ExecConfig, ExecEvent};
use crate::{Error, Runtime, Signal};

/// Most output that is kept of a probe.
const MAX_PROBE_OUTPUT_BYTES: usize = 4096;

/// Result of a probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Probe {
    /// How it ended.
    pub end: ProbeEnd,
    /// The first 4096 bytes of its output and error.
    pub output: Vec<u8>,
    /// How long it took, without the wait for a thaw before its start.
    pub elapsed: Duration,
    /// The part of `elapsed` in which copies of its volumes froze the container.
    pub frozen: Duration,
}

/// How a probe ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProbeEnd {
    /// With this code; 126 when it cannot be run, 127 when there is no such command.
    Exited(u32),
    /// It did not end in time, and was killed.
    TimedOut,
}

impl Runtime {
    /// Runs a command and waits for its end, for at most `max_wait` after its start. Its input is
    /// always empty. Dropping the call kills the command. It waits for a thaw as [`Self::exec`] does.
    ///
    /// # Errors
    ///
    /// [`Error::NoProcess`] when the container does not run.
    pub fn probe<'a>(
        &'a self,
        id: &'a str,
        config: &'a ExecConfig,
        max_wait: Duration,
    ) -> BoxFuture<'a, Result<Probe, Error>> {
        Box::pin(async move {
            let config = ExecConfig { stdin: super::Stdin::Empty, ..config.clone() };
            let thawed = self.await_thaw(id).await?;
            let start = Instant::now();
            let frozen_before = self.frozen_time(id);
            let result = |end, output| {
                let frozen = self.frozen_time(id).saturating_sub(frozen_before);
                Probe { end, output, elapsed: start.elapsed(), frozen }
            };
            let mut exec = match self.start_exec(id, &config).await {
                Err(Error::NotExecuted { code, why, .. }) => {
                    let output =
                        why.into_bytes().into_iter().take(MAX_PROBE_OUTPUT_BYTES).collect();
                    return Ok(result(ProbeEnd::Exited(code), output));
                }
                started => started?,
            };
            drop(thawed);
            let mut output = Vec::new();
            let ended = tokio::time::timeout(max_wait, async {
                loop {
                    match exec.next().await? {
                        ExecEvent::Stdout(bytes) | ExecEvent::Stderr(bytes) => {
                            let room = MAX_PROBE_OUTPUT_BYTES - output.len();
                            output.extend(bytes.into_iter().take(room));
                        }
                        ExecEvent::Exit(code) => return Ok::<u32, Error>(code),
                    }
                }
            });
            let end = match ended.await {
                Ok(code) => ProbeEnd::Exited(code?),
                Err(_) => {
                    exec.control().signal(Signal::KILL).await?;
                    ProbeEnd::TimedOut
                }
            };
            Ok(result(end, output))
        })
    }
}
