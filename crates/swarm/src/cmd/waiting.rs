//! Code that all waiting commands share: `--timeout`, and the errors.

use std::fmt::Write as _;
use std::time::Duration;

use swarm_client::Client;
use swarm_types::TaskId;
use swarm_types::convergence::ServiceProgress;
use swarm_types::fault::Fault;
use swarm_types::text::format_duration;
use tokio::time::Instant;

use crate::credentials;
use crate::flags::grammar;

#[derive(clap::Args, Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Timeout {
    /// Stop waiting after this time, with exit code 1. The change itself continues
    #[arg(long, value_name = "DURATION", value_parser = limit)]
    timeout: Option<Limit>,
}

/// A deadline, counted from the start of the command.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Limit {
    after: Duration,
    end: Instant,
}

impl Limit {
    fn new(after: Duration) -> Self {
        // A duration that the clock cannot represent means no deadline.
        let now = Instant::now();
        let end =
            now.checked_add(after).unwrap_or_else(|| now + Duration::from_secs(u32::MAX.into()));
        Self { after, end }
    }
}

fn limit(text: &str) -> Result<Limit, grammar::InvalidValue> {
    grammar::duration(text).map(Limit::new)
}

/// Makes `--timeout` refuse a bare number, which Compose reads as the grace period of containers.
pub(crate) fn needs_unit(timeout: clap::Arg) -> clap::Arg {
    timeout.value_parser(|text: &str| match text.parse::<i64>() {
        Ok(_) => Err(grammar::InvalidValue::from(
            "this flag limits how long the command waits, and needs a unit, as in 5m; to limit \
             how long containers take to stop, set stop_grace_period in the compose file",
        )),
        Err(_) => limit(text),
    })
}

impl Timeout {
    /// A deadline that is this far ahead.
    pub(crate) fn after(limit: Duration) -> Self {
        Self { timeout: Some(Limit::new(limit)) }
    }

    /// Waits for the deadline. Returns the time limit as text. Never returns without a deadline.
    pub(crate) async fn over(self) -> String {
        let Some(limit) = self.timeout else { return std::future::pending().await };
        tokio::time::sleep_until(limit.end).await;
        format_duration(limit.after)
    }

    /// Returns the remaining time.
    pub(crate) fn left(self) -> Option<Duration> {
        self.timeout.map(|limit| limit.end.saturating_duration_since(Instant::now()))
    }

    /// Fails if `--timeout` was given to a command that does not wait. `waits` is the flag that
    /// makes it wait.
    pub(crate) fn check(self, detach: bool, waits: &str) -> anyhow::Result<()> {
        let is_vain = detach && self.timeout.is_some();
        anyhow::ensure!(!is_vain, "--timeout needs a command that waits: {waits}");
        Ok(())
    }
}

/// Returns the error for a service that does not run in time, with the reason and the last output
/// of a failed task.
pub(crate) async fn late(
    service: &str,
    after: &str,
    progress: Option<&ServiceProgress>,
    client: &Client,
) -> anyhow::Error {
    let mut text = format!("service {service}: not all tasks run after {after}");
    if let Some(progress) = progress {
        let _ = write!(text, ": {}/{} running", progress.running, progress.wanted);
        if let Some(reason) = progress.reason() {
            let _ = write!(text, ", {reason}");
        }
    }
    let output = match progress.and_then(|it| it.failed) {
        Some(task) => last_output(task, client).await,
        None => String::new(),
    };
    anyhow::anyhow!("{text}; the change continues: see `swarm service ps {service}`{output}")
}

/// Returns the error for a service that does not run, with the reason and the last output of the
/// failed task.
pub(crate) async fn failed(
    service: &str,
    verdict: &ServiceProgress,
    client: &Client,
) -> anyhow::Error {
    let why = verdict.failure_message();
    let output = match verdict.failed {
        Some(task) => last_output(task, client).await,
        None => String::new(),
    };
    // A task whose container never started has no logs.
    let list = if output.is_empty() { "ps" } else { "logs" };
    let of_update = verdict.failed_update.as_ref().and_then(|it| it.cause.as_ref());
    let fault = of_update.map(Fault::from).or_else(|| verdict.failure.clone());
    let advice = fault.as_ref().map(credentials::advice).unwrap_or_default();
    anyhow::anyhow!(
        "service {service}: {why}; see `swarm service {list} {service}`{output}{advice}"
    )
}

/// Returns the last lines that a task wrote, below a heading. Returns an empty text if there are
/// none.
pub(crate) async fn last_output(task: TaskId, client: &Client) -> String {
    quoted_output(&client.last_output(task).await)
}

/// As [`last_output`], for lines that the caller already has.
pub(crate) fn quoted_output(lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    format!("\nIts last output:\n  {}", lines.join("\n  "))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        timeout: Timeout,
    }

    #[tokio::test]
    async fn a_limit_counts_from_the_start_of_the_command() {
        let of = |words: &[&str]| Line::try_parse_from([&["x"], words].concat()).unwrap().timeout;
        let limit = of(&["--timeout", "1h"]);

        assert!(limit.left().is_some_and(|left| left <= Duration::from_secs(3600)));
        assert_eq!(of(&["--timeout", "1ms"]).over().await, "1ms");
        assert_eq!(of(&[]).left(), None);
        let refusal = limit.check(true, "pass --detach=false").unwrap_err().to_string();
        assert!(refusal.contains("--detach=false"), "{refusal}");
        assert!(limit.check(false, "").is_ok() && of(&[]).check(true, "").is_ok());
    }
}
