//! `swarm down [--file FILE] [--project-name NAME] [--timeout DURATION]`
//!
//! Removes the stack that `swarm up` deployed from this folder. Its volumes stay.

use swarm_client::{Client, StackRemoval};

use super::stack::{self, files::ProjectArgs};
use super::waiting::Timeout;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(mut_arg("timeout", super::waiting::needs_unit))]
pub(crate) struct Down {
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    timeout: Timeout,
    /// Accepted for Compose's scripts: the command always removes all services of the stack
    #[arg(long)]
    remove_orphans: bool,
}

pub(crate) async fn run(args: Down, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let project = args.project.locate()?;
    project.check_name()?;
    project.warnings.iter().for_each(|warning| out.warn(warning));
    stack::remove(&project.name, StackRemoval::Wait { limit: args.timeout.left() }, client, out)
        .await
}
