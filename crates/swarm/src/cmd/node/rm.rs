//! `swarm node rm [--force] NODE...`
//!
//! Prints each node as it was typed.

use anyhow::Context;
use swarm_client::{Client, ClientError, Consistency, Removal};

use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Rm {
    /// Remove a node even if it is not down, or has the only copy of a volume; deletes no data
    #[arg(long, short)]
    force: bool,
    /// Nodes by id, name or unique start of the id
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

pub(crate) async fn run(args: Rm, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let removal = if args.force { Removal::Forced } else { Removal::OfDown };
    let remove = async |name: &str| remove(name, removal, client).await;
    crate::cmd::each_with_warnings(&args.nodes, out, remove).await
}

async fn remove(name: &str, removal: Removal, client: &Client) -> anyhow::Result<Vec<String>> {
    let found = client.node(name, Consistency::Linearizable).await;
    let node = found.map_err(ClientError::without_suggestion)?.value;
    client.remove_node(node.id, removal).await.with_context(|| format!("remove node {name}"))
}
