//! `swarm image`: images of this node.

mod filter;
mod inspect;
pub(super) mod load;
mod ls;
mod name;
mod prune;
pub(super) mod pull;
mod push;
mod rm;

use swarm_client::Client;

use crate::output::{ListFlags, ObjectFormat, Printer, Quiet, With};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Show details of images
    Inspect(With<inspect::Inspect, ObjectFormat>),
    /// Load images from a docker-archive or OCI layout tar
    Load(With<load::Load, Quiet>),
    /// List the images
    #[command(visible_alias = "list")]
    Ls(With<ls::Ls, ListFlags>),
    /// Remove unused images
    Prune(prune::Prune),
    /// Download an image from its registry
    Pull(With<pull::Pull, Quiet>),
    /// Upload an image to its registry
    Push(With<push::Push, Quiet>),
    /// Remove images
    #[command(visible_alias = "remove")]
    Rm(rm::Rm),
}

pub(crate) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Inspect(args) => inspect::run(args.apply(out), client, out).await,
        Command::Load(args) => load::run(args.apply(out), client, out).await,
        Command::Ls(args) => ls::run(args.apply(out), client, out).await,
        Command::Prune(args) => prune::run(args, client, out).await,
        Command::Pull(args) => pull::run(args.apply(out), client, out).await,
        Command::Push(args) => push::run(args.apply(out), client, out).await,
        Command::Rm(args) => rm::run(args, client, out).await,
    }
}
