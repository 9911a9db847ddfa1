//! `swarm service`: services of the cluster.

mod create;
mod image;
mod inspect;
mod ls;
mod ps;
mod rm;
mod rollback;
mod run;
mod scale;
mod update;
pub(super) mod wait;

use swarm_client::Client;

pub(crate) use ls::list;

use crate::cmd::logs;
use crate::output::{ListFlags, ObjectFormat, Printer, Quiet, With};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create a service
    Create(With<Box<create::Create>, Quiet>),
    /// List the services
    #[command(visible_alias = "list")]
    Ls(With<ls::Ls, ListFlags>),
    /// List the tasks of services, including those that have ended
    Ps(With<ps::Ps, ListFlags>),
    /// Show details of services
    Inspect(With<inspect::Inspect, ObjectFormat>),
    /// Change the number of replicas of services
    Scale(With<scale::Scale, Quiet>),
    /// Change a service
    Update(With<Box<update::Update>, Quiet>),
    /// Return a service to its last spec whose update completed
    Rollback(With<rollback::Rollback, Quiet>),
    /// Run a job now
    Run(With<run::Run, Quiet>),
    /// Show the logs of a service
    #[command(after_help = "Examples:
  swarm service logs --follow --tail 20 web
  swarm service logs --since 24h --grep Traceback web")]
    Logs(logs::Logs),
    /// Remove services
    #[command(visible_alias = "remove")]
    Rm(rm::Rm),
}

pub(crate) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Create(args) => create::run(*args.apply(out), client, out).await,
        Command::Ls(args) => ls::run(args.apply(out), client, out).await,
        Command::Ps(args) => ps::run(args.apply(out), client, out).await,
        Command::Inspect(args) => inspect::run(args.apply(out), client, out).await,
        Command::Scale(args) => scale::run(args.apply(out), client, out).await,
        Command::Update(args) => update::run(*args.apply(out), client, out).await,
        Command::Rollback(args) => rollback::run(args.apply(out), client, out).await,
        Command::Run(args) => run::run(args.apply(out), client, out).await,
        Command::Logs(args) => logs::run(args, client, out).await,
        Command::Rm(args) => rm::run(args, client, out).await,
    }
}
