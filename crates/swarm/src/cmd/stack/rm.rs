//! `swarm stack rm [--detach | --timeout DURATION] STACK...`
//!
//! Prints a line for each removed object. Returns when all tasks have ended.

use std::sync::{Mutex, PoisonError};

use swarm_client::{Client, StackRemoval, StackStep};

use super::name;
use crate::cmd::waiting::Timeout;
use crate::output::{Meter, Printer, with_ticks};

#[derive(clap::Args, Debug)]
pub(crate) struct Rm {
    /// Return before the tasks have stopped. Networks that they still use are not removed
    #[arg(long, short, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, action = clap::ArgAction::Set)]
    detach: bool,
    #[command(flatten)]
    timeout: Timeout,
    #[arg(required = true, value_name = "STACK", value_parser = name)]
    stacks: Vec<String>,
}

pub(crate) async fn run(args: Rm, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.timeout.check(args.detach, "leave out --detach")?;
    let mut failed = Vec::new();
    for stack in &args.stacks {
        let how = if args.detach {
            StackRemoval::Detach
        } else {
            StackRemoval::Wait { limit: args.timeout.left() }
        };
        match remove(stack, how, client, out).await {
            Ok(()) => super::note_volumes(stack, client, out).await,
            Err(error) => failed.push(error),
        }
    }
    crate::cmd::all_done(&failed)
}

/// Removes a stack and prints each step.
pub(crate) async fn remove(
    stack: &str,
    how: StackRemoval,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    // The steps and the meter take turns at the output.
    let shared = Mutex::new(&mut *out);
    let printer = || shared.lock().unwrap_or_else(PoisonError::into_inner);
    let removal = client.remove_stack(stack, how, |step| show(&step, &mut printer()));
    let mut meter = Meter::delayed();
    let tick = || meter.show(vec!["waiting for the tasks to stop".to_owned()], &mut printer());
    let removed = with_ticks(removal, tick).await;
    match removed {
        Ok(true) => Ok(()),
        Ok(false) => {
            out.warn(format_args!("Nothing found in stack: {stack}"));
            Ok(())
        }
        Err(failed) => {
            let failed: Vec<String> =
                failed.into_iter().map(|it| format!("{:#}", anyhow::Error::from(it))).collect();
            crate::cmd::all_done(&failed)
        }
    }
}

/// Prints a step. Ignores a closed stdout, which must not stop a removal halfway.
fn show(step: &StackStep, out: &mut Printer) {
    match step {
        StackStep::Warn(text) => out.warn(text),
        StackStep::Remove(..) if out.quiet() => {}
        StackStep::Remove(kind, name) => drop(out.line(format_args!("Removing {kind} {name}"))),
    }
}
