//! `swarm volume`: the volumes of the cluster on a manager, and those of this node elsewhere.

mod archive;
mod change;
pub(crate) mod conversion;
mod expire;
mod inspect;
mod ls;
pub(crate) mod operation;
mod prune_pool;
mod report;
pub(super) mod rm;
mod snapshots;
mod switch;
mod target;

use std::slice::from_mut;

use swarm_client::{Client, LocalVolume};
use swarm_types::labels::{self, Kind};

use super::folder;
use super::prune::confirmed;
use crate::flags::grammar;
use crate::output::{ListFlags, ObjectFormat, Printer, Quiet, With};
use crate::view::filter::{self, FilterArgs};

pub(super) use change::holder;
pub(super) use switch::wait_for_adoption;

const NEEDS_MANAGER: &str = "--node needs a manager: none runs on this node; run the command on \
                             a manager, or leave out --node";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create a volume on this node
    Create(Create),
    /// List the volumes: on a manager those of the cluster, elsewhere those of this node
    #[command(visible_alias = "list")]
    Ls(With<ls::Ls, ListFlags>),
    /// Show details of volumes
    Inspect(With<inspect::Inspect, ObjectFormat>),
    /// Change the labels or the scope of a volume
    Update(change::Update),
    /// Move a volume and its services to another node
    Move(With<operation::Move, Quiet>),
    /// Save a volume in the backup repository
    Backup(With<operation::Backup, Quiet>),
    /// List the times that a volume can go back to: history, old copies and backups
    Snapshots(With<snapshots::Snapshots, ListFlags>),
    /// Restore a volume from its history, an old copy or a backup
    Restore(With<snapshots::Restore, Quiet>),
    /// Delete snapshots of a volume
    Expire(With<expire::Expire, Quiet>),
    /// Start the services of a volume on its standby copy
    Failover(With<operation::Failover, Quiet>),
    /// Cancel the move, conversion, backup or restore of a volume
    Cancel(operation::Cancel),
    /// Write the files of a volume as a tar archive
    Export(With<archive::Export, Quiet>),
    /// Replace the files of a volume with those of a tar archive
    Import(With<archive::Import, Quiet>),
    /// Make the copy on a node the one that tasks use
    Adopt(change::Adopt),
    /// Let the tasks of a volume start with an empty copy
    Reset(change::Reset),
    /// Remove volumes of this node that no container uses and no service needs
    Prune(Prune),
    /// Remove volumes and their data
    #[command(visible_alias = "remove")]
    Rm(rm::Rm),
}

#[derive(clap::Args, Debug)]
pub(crate) struct Create {
    /// Driver of the volume
    #[arg(long, short, default_value = "local")]
    driver: String,
    /// Option of the driver
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = grammar::pair)]
    opt: Vec<(String, String)>,
    /// Label of the volume
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    label: Vec<(String, String)>,
    /// Name of the volume [default: a random name]
    #[arg(default_value = "", hide_default_value = true)]
    name: String,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Prune {
    /// Also remove volumes that have a name
    #[arg(long, short)]
    all: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
    /// Remove only what matches KEY=VALUE; may be repeated
    // -f is short for --force here.
    #[arg(long = "filter", value_name = "KEY=VALUE", value_parser = filter::parse)]
    filters: Vec<(String, String)>,
    /// Instead, delete all snapshots and old copies in this node's pool, once no volume uses the pool
    #[arg(long, value_name = "NODE", conflicts_with_all = ["all", "filters"])]
    pool: Option<String>,
}

impl Command {
    /// The arguments that name existing volumes.
    fn volumes_mut(&mut self) -> &mut [String] {
        match self {
            Self::Create(_) | Self::Import(_) | Self::Ls(_) | Self::Prune(_) => &mut [],
            Self::Inspect(it) => &mut it.args_mut().volumes,
            Self::Rm(it) => &mut it.volumes,
            Self::Move(it) => from_mut(&mut it.args_mut().volume),
            Self::Backup(it) => from_mut(&mut it.args_mut().volume),
            Self::Snapshots(it) => from_mut(&mut it.args_mut().volume),
            Self::Restore(it) => from_mut(&mut it.args_mut().volume),
            Self::Expire(it) => from_mut(&mut it.args_mut().volume),
            Self::Failover(it) => from_mut(&mut it.args_mut().volume),
            Self::Export(it) => from_mut(&mut it.args_mut().volume),
            Self::Update(it) => from_mut(&mut it.volume),
            Self::Cancel(it) => from_mut(&mut it.volume),
            Self::Adopt(it) => from_mut(&mut it.volume),
            Self::Reset(it) => from_mut(&mut it.volume),
        }
    }
}

pub(crate) async fn run(
    mut command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    for name in command.volumes_mut() {
        *name = folder::volume_name(name, client).await?;
    }
    match command {
        Command::Create(args) => {
            let wanted = LocalVolume {
                name: args.name,
                driver: args.driver,
                labels: args.label.into_iter().collect(),
                options: args.opt.into_iter().collect(),
                ..LocalVolume::default()
            };
            // The node refuses invalid labels.
            let warnings = labels::check(Kind::LocalVolume, &wanted.labels).unwrap_or_default();
            warnings.iter().for_each(|warning| out.warn(warning));
            Ok(out.line(client.create_volume(&wanted).await?.name)?)
        }
        Command::Ls(args) => ls::run(&args.apply(out), client, out).await,
        Command::Inspect(args) => inspect::run(&args.apply(out), client, out).await,
        Command::Update(args) => change::update(&args, client, out).await,
        Command::Move(args) => operation::move_to(&args.apply(out), client, out).await,
        Command::Backup(args) => operation::backup(&args.apply(out), client, out).await,
        Command::Snapshots(args) => snapshots::run(&args.apply(out), client, out).await,
        Command::Restore(args) => snapshots::restore(&args.apply(out), client, out).await,
        Command::Expire(args) => expire::run(&args.apply(out), client, out).await,
        Command::Failover(args) => operation::failover(&args.apply(out), client, out).await,
        Command::Cancel(args) => operation::cancel(&args, client, out).await,
        Command::Export(args) => archive::export(&args.apply(out), client, out).await,
        Command::Import(args) => archive::import(&args.apply(out), client, out).await,
        Command::Adopt(args) => change::adopt(&args, client, out).await,
        Command::Reset(args) => change::reset(&args, client, out).await,
        Command::Prune(args) => prune(args, client, out).await,
        Command::Rm(args) => rm::run(&args, client, out).await,
    }
}

async fn prune(args: Prune, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    if let Some(host) = &args.pool {
        return prune_pool::run(host, &args, client, out).await;
    }
    let filters = FilterArgs::new(args.filters).of(&["all", "label", "label!"])?;
    let all = args.all || filters.flag("all")?.unwrap_or(false);
    if !args.force {
        let which = if all { "all" } else { "anonymous" };
        let what = format!("{which} local volumes not used by at least one container");
        confirmed(&what, "volume", out)?;
    }
    let is_selected = |it: &LocalVolume| filters.prunes(&it.labels);
    let pruned = client.prune_volumes(all, is_selected).await?;
    if !pruned.removed.is_empty() {
        out.line("Deleted Volumes:")?;
        pruned.removed.iter().try_for_each(|name| out.line(name))?;
    } else if pruned.skipped.is_empty() && pruned.failed.is_empty() {
        out.note(if all {
            "no unused volumes"
        } else {
            "no unused anonymous volumes; --all removes named ones too"
        });
    }
    pruned.warnings.iter().for_each(|warning| out.warn(warning));
    pruned.skipped.iter().for_each(|reason| out.warn(format_args!("kept: {reason}")));
    super::all_done(&pruned.failed)
}
