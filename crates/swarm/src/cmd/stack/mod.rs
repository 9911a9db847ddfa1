//! `swarm stack`: groups of services that compose files describe.

mod backup;
mod clients;
mod config;
mod deploy;
mod diff;
pub(super) mod files;
mod follow;
mod forget;
mod fork;
mod fork_routes;
mod input;
mod logs;
mod ls;
mod plan;
mod plan_json;
pub(crate) mod provenance;
mod ps;
mod rehearsal;
mod restore;
mod rm;
mod rollback;
mod services;
mod serving;
mod snapshots;
mod start;
mod status;
mod stop;
mod volumes;

use swarm_client::Client;

use crate::output::{DeployFlags, EntryFormat, ListFlags, Printer, Quiet, With};
use crate::remote::Calls;
pub(super) use deploy::{OnFailure, conclude, submit};
pub(super) use diff::{dry_run_result, preview};
pub(super) use fork::{ForkArgs, note_volumes};
pub(super) use fork_routes::ForkRouteArgs;
pub(super) use input::{Images, prepare};
pub(super) use plan::{PlanArgs, first_plan, summary};
pub(super) use rehearsal::{RehearsalArgs, rehearse_and_submit};
pub(super) use rm::remove;
#[cfg(feature = "daemon")]
pub(super) use {deploy::dry_run, input::load};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create or update a stack from compose files
    #[command(visible_alias = "up")]
    Deploy(With<deploy::Deploy, DeployFlags>),
    /// Show or follow the newest deployment of a stack, or list its revisions
    Status(With<status::Status, ListFlags>),
    /// Return to an earlier revision, with --data also to its data. No job runs, and secrets rotated by hand stay
    Rollback(With<rollback::Rollback, DeployFlags>),
    /// Stop the services of a stack, dependents first; routes, secrets and data stay
    Stop(With<stop::Stop, Quiet>),
    /// Start a stopped stack, dependencies first
    Start(With<start::Start, Quiet>),
    /// Back up all volumes of a stack as of one instant
    Backup(backup::Backup),
    /// List the times that a stack can go back to: history, old copies and backups
    Snapshots(With<snapshots::Snapshots, ListFlags>),
    /// Return the data and the code of a stack to an earlier time
    Restore(With<restore::Restore, DeployFlags>),
    /// Give up the revisions of a stack, so that their secrets and images can be removed
    Forget(forget::Forget),
    /// Show the logs of all services of a stack, merged by time
    Logs(With<logs::Logs, EntryFormat>),
    /// List the stacks
    #[command(visible_alias = "list")]
    Ls(With<ls::Ls, ListFlags>),
    /// List the tasks of a stack, including those that have stopped
    Ps(With<ps::Ps, ListFlags>),
    /// List the services of a stack
    Services(With<services::Services, ListFlags>),
    /// Remove stacks; their volumes stay
    #[command(visible_aliases = ["remove", "down"])]
    Rm(With<rm::Rm, Quiet>),
    /// Print the merged compose files, and what they require of the nodes
    #[command(add = Calls::Nothing)]
    Config(config::Config),
}

pub(crate) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Deploy(args) => deploy::run(args.apply(out), client, out).await,
        Command::Rollback(args) => rollback::run(args.apply(out), client, out).await,
        Command::Status(args) => status::run(args.apply(out), client, out).await,
        Command::Stop(args) => stop::run(args.apply(out), client, out).await,
        Command::Start(args) => start::run(args.apply(out), client, out).await,
        Command::Backup(args) => backup::run(args, client, out).await,
        Command::Snapshots(args) => snapshots::run(args.apply(out), client, out).await,
        Command::Restore(args) => restore::run(args.apply(out), client, out).await,
        Command::Forget(args) => forget::run(args, client, out).await,
        Command::Logs(args) => logs::run(args.apply(out), client, out).await,
        Command::Ls(args) => {
            let ls::Ls {} = args.apply(out);
            ls::run(client, out).await
        }
        Command::Ps(args) => ps::run(args.apply(out), client, out).await,
        Command::Services(args) => services::run(args.apply(out), client, out).await,
        Command::Rm(args) => rm::run(args.apply(out), client, out).await,
        Command::Config(args) => config::run(&args, out),
    }
}

/// Reads a stack's name.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let is_blank = |letter: char| letter.is_whitespace() || matches!(letter, '"' | '\'');
    if text.chars().all(is_blank) {
        return Err("a stack needs a name".to_owned());
    }
    Ok(text.to_owned())
}
