//! `swarm leave [--force]`
//!
//! Stops the tasks of this node and removes the swarm's data from it. The managers list the node as
//! down until `swarm node rm`. Exits with 1 if the node left but may still count as a manager; the
//! message then says what to do.

use anyhow::bail;
use swarm_client::{Client, Leaving};

use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Leave {
    /// Leave even if this node is a manager, or has the only copy of a volume. Volumes stay on the
    /// node; the state of the cluster is lost with its last manager
    #[arg(long, short)]
    force: bool,
}

pub(crate) async fn run(args: Leave, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let counted =
        client.leave(if args.force { Leaving::Forced } else { Leaving::WorkerOnly }).await?;
    out.line("Node left the cluster.")?;
    match counted {
        Some(counted) => bail!(counted),
        None => Ok(()),
    }
}
