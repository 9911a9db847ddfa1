//! `swarm node lead NODE`

use swarm_client::{Client, Consistency};

use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Lead {
    /// Manager by id, name or unique start of the id; `self` is this one
    #[arg(value_name = "NODE")]
    node: String,
}

pub(crate) async fn run(args: Lead, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let node = client.node(&args.node, Consistency::Linearizable).await?.value;
    client.transfer_leadership(node.id).await?;
    out.line(format!("Node {} is the leader of the cluster.", args.node))?;
    Ok(())
}
