//! `swarm stack rollback [--revision N] [--data] [--detach] [STACK]`
//!
//! Returns a stack to an earlier deployment, and prints a line for each object that changes. A repeat joins the
//! running rollback. With `--data`, it is a [restore](super::restore) to the restore point of a release.

use swarm_client::Consistency::Linearizable;
use swarm_client::deployment_report::revision_name;
use swarm_client::{Client, WriteMode};
use swarm_types::object::deployment::{DeployAction, PlannedObject};

use super::deploy::{Deadline, print_changes};
use super::follow::follow;
use super::name;
use super::restore::RestoreFlags;
use crate::cmd::folder;
use crate::cmd::service::wait::Wait;
use crate::cmd::volume::conversion::{self, Cause, Subject};
use crate::flags::downgrade::{self, Downgrade};
use crate::flags::port_conflict::PortConflict;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  swarm stack rollback shop\n  swarm stack rollback --revision 3 shop\n  \
                  swarm stack rollback --data shop"
)]
#[command(mut_args = only_with_data)]
pub(crate) struct Rollback {
    /// Return to this revision [default: the one before the last release]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    revision: Option<u64>,
    /// Also return the volumes with history to their state before the release; prints a plan, and asks
    #[arg(long, conflicts_with_all = ["allow_port_conflict", "allow_downgrade"])]
    data: bool,
    #[command(flatten)]
    restore: RestoreFlags,
    #[command(flatten)]
    deadline: Deadline,
    #[command(flatten)]
    wait: Wait,
    #[command(flatten)]
    port_conflict: PortConflict,
    #[command(flatten)]
    downgrade: Downgrade,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Rollback, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    args.wait.check()?;
    let client = &args.downgrade.apply(&args.port_conflict.apply(client));
    let stack = &folder::stack_or_default(args.stack)?;
    let deadline = args.deadline.progress_deadline;
    if args.data {
        let flags = &args.restore;
        return flags.undo_release(stack, args.revision, deadline, args.wait, client, out).await;
    }
    let before = client.cluster_volumes(Linearizable).await?.value;
    let outcome = client.rollback_stack(stack, args.revision, deadline, WriteMode::Write).await?;
    // If this call fails, the output only lacks the name of the target.
    let deployments = client.deployments(stack, Linearizable).await.map(|it| it.value);
    let target = revision_name(outcome.target_revision, &deployments.unwrap_or_default());
    let is_unchanged =
        |it: &PlannedObject| it.action == DeployAction::Keep && it.held_back.is_empty();
    // The answer to a repeated request lists no objects.
    if !outcome.objects.is_empty() && outcome.objects.iter().all(is_unchanged) {
        out.warn(format_args!(
            "Stack {stack} already runs {target}; `swarm stack status --all {stack}` lists the \
             revisions for --revision."
        ));
    } else if outcome.deployment.is_some() {
        out.note(format_args!("Returning to {target}"));
    }
    print_changes(&outcome, out);
    let followed = match &outcome.deployment {
        Some(deployment) => follow(deployment, args.wait, client, out).await,
        None => Ok(()),
    };
    downgrade::conclude(&outcome.objects, followed)?;
    if outcome.deployment.is_none() || args.wait.detach {
        return Ok(());
    }
    // The earlier specs may have a label that puts a volume back into the pool.
    let services = outcome.objects.iter().filter(|it| it.kind == "service");
    let names = Vec::from_iter(services.map(|it| it.name.clone()));
    let cause = Cause { subject: Subject::Services(&names), before: &before };
    conversion::follow(&cause, args.wait.timeout, client, out).await
}

fn only_with_data(arg: clap::Arg) -> clap::Arg {
    match arg.get_id().as_str() {
        "yes" => arg.help("With --data, do not ask; needed without a terminal"),
        "dry_run" | "partial" | "node" | "force" => {
            arg.requires("data").help_heading("With --data")
        }
        _ => arg,
    }
}
