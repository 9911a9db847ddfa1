//! The messages of `swarm restore --drill`. The managers and nodes enforce the drill.

use swarm_client::Client;
use swarm_types::Sensitive;
use swarm_types::drill::{ENDING, LIMITS};
use swarm_types::problem::ProblemKind;

use crate::cmd::unlock_key;
use crate::output::Printer;

/// With autolock, the drill has an unlock key that the user does not know yet.
pub(super) fn print_unlock_key(key: &Sensitive, out: &mut Printer) -> anyhow::Result<()> {
    if !key.expose().is_empty() && !out.quiet() {
        let command = unlock_key::Command(key);
        out.line(format_args!("\nThe drill has its own unlock key.\n{command}\n"))?;
    }
    Ok(())
}

/// Names the services that do not start, and says how the drill ends.
pub(super) async fn report(client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let problems = client.problems().await?;
    for skipped in problems.iter().filter(|it| it.kind == ProblemKind::SkippedInDrill) {
        out.warn(&skipped.text);
    }
    out.note(format_args!("This cluster is a drill: {LIMITS}.\nTo end it, {ENDING}."));
    Ok(())
}
