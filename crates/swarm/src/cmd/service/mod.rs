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

use crate::cmd::{folder, logs};
use crate::output::{EntryFormat, ListFlags, ObjectFormat, Printer, Quiet, With};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create a service
    Create(With<Box<create::Create>, Quiet>),
    /// List the services
    #[command(visible_alias = "list")]
    Ls(With<ls::Ls, ListFlags>),
    /// List the tasks of services, including those that have stopped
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
    Logs(With<logs::Logs, EntryFormat>),
    /// Remove services
    #[command(visible_alias = "remove")]
    Rm(rm::Rm),
}

impl Command {
    /// Replaces the short names of this folder's project with full ones.
    async fn expand_names(&mut self, client: &Client) -> anyhow::Result<()> {
        let is_change = !matches!(self, Self::Ps(_) | Self::Inspect(_));
        let names: Vec<&mut String> = match self {
            // `logs` also finds removed services, so it expands its name itself.
            Self::Create(_) | Self::Ls(_) | Self::Logs(_) => Vec::new(),
            Self::Ps(it) => it.args_mut().services.iter_mut().collect(),
            Self::Inspect(it) => it.args_mut().services.iter_mut().collect(),
            Self::Scale(it) => it.args_mut().targets.iter_mut().map(|(name, _)| name).collect(),
            Self::Update(it) => vec![&mut it.args_mut().service],
            Self::Rollback(it) => vec![&mut it.args_mut().service],
            Self::Run(it) => vec![&mut it.args_mut().service],
            Self::Rm(it) => it.services.iter_mut().collect(),
        };
        for name in names {
            *name = if is_change {
                folder::name_to_change(name, client).await?
            } else {
                folder::full_name(name, client).await?
            };
        }
        Ok(())
    }
}

pub(crate) async fn run(
    mut command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    command.expand_names(client).await?;
    match command {
        Command::Create(args) => create::run(*args.apply(out), client, out).await,
        Command::Ls(args) => ls::run(args.apply(out), client, out).await,
        Command::Ps(args) => ps::run(args.apply(out), client, out).await,
        Command::Inspect(args) => inspect::run(args.apply(out), client, out).await,
        Command::Scale(args) => scale::run(args.apply(out), client, out).await,
        Command::Update(args) => update::run(*args.apply(out), client, out).await,
        Command::Rollback(args) => rollback::run(args.apply(out), client, out).await,
        Command::Run(args) => run::run(args.apply(out), client, out).await,
        Command::Logs(args) => logs::run(args.apply(out), client, out).await,
        Command::Rm(args) => rm::run(args, client, out).await,
    }
}
