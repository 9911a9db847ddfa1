//! `swarm stack snapshots [--no-backups] [STACK]`
//!
//! Lists the times that a stack can go back to, oldest first. It also works for a removed stack.

use swarm_client::Client;
use swarm_client::timeline::{Backups, Subject};
use swarm_types::Timestamp;

use super::name;
use crate::cmd::folder;
use crate::output::Printer;
use crate::view::timeline;

#[derive(clap::Args, Debug)]
#[command(after_help = format!("{}

Examples:
  swarm stack snapshots shop
  swarm stack snapshots --no-backups --format json shop", timeline::KINDS))]
pub(crate) struct Snapshots {
    /// Don't read the backup repository
    #[arg(long)]
    no_backups: bool,
    /// [default: the stack of this folder's compose file]
    #[arg(value_parser = name)]
    stack: Option<String>,
}

pub(crate) async fn run(args: Snapshots, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let subject = Subject::Stack(folder::stack_or_default(args.stack)?);
    let backups = if args.no_backups { Backups::Skip } else { Backups::Read };
    let found = out.during("reading the snapshots", client.timeline(&subject, backups)).await?;
    timeline::report_gaps(&found, out)?;
    for name in &found.outside_volumes {
        out.warn(format_args!(
            "volume {name} doesn't belong to this stack: see `swarm volume snapshots {name}`"
        ));
    }
    out.list(&timeline::of_stack(&found, Timestamp::now()))
}
