//! `swarm stack rollback [--revision N] [--data] [--detach] [STACK]`
//!
//! Returns a stack to an earlier deployment, and prints a line for each object that changes. On a terminal,
//! it asks first if there are warnings. With `--data`, it is a [restore](super::restore) to the restore point
//! of a release.

use std::io::{self, IsTerminal};

use swarm_client::Consistency::Linearizable;
use swarm_client::deployment_report::revision_name;
use swarm_client::timeline::Target;
use swarm_client::{Client, DeployOutcome, WriteMode};
use swarm_types::object::deployment::DeployAction;

use super::deploy::{Deadline, print_changes};
use super::follow::follow;
use super::name;
use super::restore::RestoreFlags;
use crate::cmd::folder;
use crate::cmd::service::wait::Wait;
use crate::cmd::volume::conversion::{self, Cause, Subject};
use crate::flags::port_conflict::PortConflict;
use crate::output::Printer;
use crate::prompt;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  swarm stack rollback shop\n  swarm stack rollback --revision 3 shop\n  \
                  swarm stack rollback --data shop"
)]
#[command(mut_args = only_with_data)]
pub(crate) struct Rollback {
    /// Return to this revision [default: the newest completed one with other specs; with --data, the one before the last release]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Also return the volumes with history to their state before the release; prints a plan, and asks
    #[arg(long, conflicts_with = "allow_port_conflict")]
    data: bool,
    #[command(flatten)]
    restore: RestoreFlags,
    #[command(flatten)]
    deadline: Deadline,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    port_conflict: PortConflict,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Rollback, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let client = &args.port_conflict.apply(client);
    let stack = &folder::stack_or_default(args.stack)?;
    let deadline = args.deadline.progress_deadline;
    if args.data {
        let target = Target::BeforeRelease(args.revision);
        let mut plan =
            out.during("reading the snapshots", args.restore.plan(stack, &target, client)).await?;
        plan.request.progress_deadline = deadline;
        return args.restore.carry_out(&plan, args.wait, client, out).await;
    }
    let mut mode = WriteMode::Write;
    let mut confirmed = Vec::new();
    if !args.restore.yes && io::stdin().is_terminal() && io::stderr().is_terminal() {
        let plan = client.rollback_stack(stack, args.revision, deadline, WriteMode::DryRun).await?;
        mode = WriteMode::IfVersion(plan.stack_version);
        confirmed = confirm_warnings(stack, plan, out)?;
    }
    let before = client.cluster_volumes(Linearizable).await?.value;
    let mut outcome = client.rollback_stack(stack, args.revision, deadline, mode).await?;
    outcome.warnings.retain(|warning| !confirmed.contains(warning));
    // If this call fails, the output only lacks the name of the target.
    let deployments = client.deployments(stack, Linearizable).await.map(|it| it.value);
    let target = revision_name(outcome.target_revision, &deployments.unwrap_or_default());
    // The answer to a repeated request lists no objects.
    if !outcome.objects.is_empty()
        && outcome.objects.iter().all(|it| it.action == DeployAction::Keep)
    {
        out.warn(format_args!(
            "Stack {stack} already runs {target}; `swarm stack status --all {stack}` lists the \
             revisions for --revision."
        ));
    } else if outcome.deployment.is_some() {
        out.note(format_args!("Returning to {target}"));
    }
    print_changes(&outcome, out);
    let Some(deployment) = &outcome.deployment else { return Ok(()) };
    follow(deployment, args.wait, client, out).await?;
    if args.wait.detach {
        return Ok(());
    }
    // The earlier specs may have a label that puts a volume back into the pool.
    let services = outcome.objects.iter().filter(|it| it.kind == "service");
    let names = Vec::from_iter(services.map(|it| it.name.clone()));
    let cause = Cause { subject: Subject::Services(&names), before: &before };
    conversion::follow(&cause, args.wait.timeout, client, out).await
}

/// Prints the warnings of a dry run, such as that an older image starts on newer files, and asks whether to
/// continue. Returns those that it has printed, and fails if the user declines.
fn confirm_warnings(
    stack: &str,
    plan: DeployOutcome,
    out: &mut Printer,
) -> anyhow::Result<Vec<String>> {
    let is_change = plan.objects.iter().any(|object| object.action != DeployAction::Keep);
    // A blocked rollback is refused anyway, and its error says why.
    if plan.warnings.is_empty() || !is_change || plan.blocked_by.is_some() {
        return Ok(Vec::new());
    }
    out.warn_once(&plan.warnings);
    let is_agreed = prompt::agreed(format_args!("Roll back stack {stack}? [y/N] "), out)?;
    anyhow::ensure!(is_agreed, "nothing was rolled back: the warnings were not confirmed");
    Ok(plan.warnings)
}

fn only_with_data(arg: clap::Arg) -> clap::Arg {
    match arg.get_id().as_str() {
        "yes" => arg.help("Do not ask; with --data, needed without a terminal"),
        "dry_run" | "partial" | "node" | "force" => {
            arg.requires("data").help_heading("With --data")
        }
        _ => arg,
    }
}
