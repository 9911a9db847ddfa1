//! Starts a rehearsal, follows it to its verdict, and prints that.
//!
//! The managers drive and judge it. They also remove its fork, so the command may stop at any time.

mod release;
mod report;

use swarm_client::{Client, RehearsalOptions, RehearsalProgress};
use swarm_types::rehearsal::Verdict;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::text::format_duration;

use crate::cmd::waiting::{self, Timeout};
use crate::output::{Event, Printer};
pub(crate) use release::{RehearsalArgs, rehearse_and_submit};

/// What happens to a rehearsal when the command stops waiting for it.
const ABANDONED: &str = "the managers finish or abandon it without this command";

/// What to rehearse.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// The request that production would get.
    Release { stack: &'a StackSpec, options: &'a DeployOptions, keeps_fork: bool },
    /// The stack's newest backups.
    Backup { stack: &'a str, options: RehearsalOptions },
}

/// A rehearsal has ended with the verdict "failed" or "cannot rehearse".
#[derive(Debug)]
struct NotPassed {
    verdict: Verdict,
    /// The cause, and where to look for more. It may have several lines.
    text: String,
}

impl std::fmt::Display for NotPassed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for NotPassed {}

/// Waits for its turn, starts the rehearsal, and returns at its verdict. Waits through elections.
///
/// # Errors
///
/// The verdict is neither "verified" nor "started", and the error is its report. Or the wait has ended
/// before the verdict, by `timeout`, Ctrl-C or a failed call.
pub(crate) async fn follow(
    subject: Subject<'_>,
    timeout: Timeout,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let show = |progress: RehearsalProgress<'_>| show_progress(progress, out);
    let verdict = async move {
        match subject {
            Subject::Release { stack, options, keeps_fork } => {
                client.rehearse_release(stack, options, keeps_fork, show).await
            }
            Subject::Backup { stack, options } => {
                client.rehearse_backup(stack, options, show).await
            }
        }
    };
    let rehearsal = tokio::select! {
        rehearsal = Box::pin(verdict) => rehearsal?,
        after = timeout.over() => anyhow::bail!("the rehearsal has no verdict after {after}; {ABANDONED}"),
        _ = tokio::signal::ctrl_c() => anyhow::bail!("stopped waiting for the rehearsal; {ABANDONED}"),
    };
    out.progress(Vec::new());
    out.event(Event::Rehearsal(report::json(&rehearsal)));
    let Some(outcome) = &rehearsal.outcome else {
        anyhow::bail!("the rehearsal of stack {} has ended without a verdict", rehearsal.stack);
    };
    report::findings(&rehearsal).iter().for_each(|line| out.note(line));
    let mut text = report::verdict(&rehearsal, outcome);
    if outcome.verdict.has_passed() {
        out.note(text);
        return Ok(());
    }
    text += &waiting::quoted_output(&client.rehearsal_output(&rehearsal).await);
    for step in report::next_steps(&rehearsal) {
        text.push('\n');
        text += &step;
    }
    Err(NotPassed { verdict: outcome.verdict, text }.into())
}

fn show_progress(progress: RehearsalProgress<'_>, out: &mut Printer) {
    match progress {
        RehearsalProgress::Queued(why) => {
            let limit = format_duration(RehearsalProgress::MAX_QUEUED);
            let line = format!("  waiting up to {limit} for its turn: {why}");
            out.progress(vec![line]);
        }
        RehearsalProgress::Warning(text) => out.warn(text),
        RehearsalProgress::Running(rehearsal) => {
            out.event(Event::Rehearsal(report::json(rehearsal)));
            out.progress(Vec::from_iter(report::activity(rehearsal)));
        }
    }
}
