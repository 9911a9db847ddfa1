//! `swarm down [--file FILE] [--project-name NAME] [--timeout DURATION] [--volumes [--yes]]`
//!
//! Removes the stack that `swarm up` deployed from this folder. Its volumes stay without `--volumes`.

mod volumes;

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
    /// Also remove the stack's volumes, except external ones; lists them and asks first
    #[arg(long, short)]
    volumes: bool,
    /// Remove the volumes without asking
    #[arg(long, short)]
    yes: bool,
    /// Accepted for Compose's scripts: the command always removes all services of the stack
    #[arg(long)]
    remove_orphans: bool,
}

pub(crate) async fn run(args: Down, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let project = args.project.locate()?;
    project.check_name()?;
    project.warnings.iter().for_each(|warning| out.warn(warning));
    let mut confirmed = Vec::new();
    if args.volumes {
        confirmed = volumes::choose(&project, client, out).await?;
        if !confirmed.is_empty() && !args.yes {
            volumes::confirm(out)?;
        }
    }
    let how = StackRemoval::Wait { limit: args.timeout.left() };
    stack::remove(&project.name, how, client, out).await?;
    if args.volumes {
        return volumes::remove(&confirmed, client, out).await;
    }
    stack::note_volumes(&project.name, client, out).await;
    Ok(())
}
