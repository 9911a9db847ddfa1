//! `swarm node promote NODE...` and `swarm node demote NODE...`
//!
//! Prints a line for each node, even if it already has the role. Stops at the first node that
//! cannot be changed, as Docker does.

use swarm_client::{Client, Consistency};
use swarm_types::spec::node::{NodeRole, NodeSpec};

use crate::cmd::edits;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct Nodes {
    /// Nodes by id, name or unique start of the id; `self` is this one
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

/// Sets the role of the nodes, one after the other.
pub(crate) async fn run(
    args: Nodes,
    role: NodeRole,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    for name in &args.nodes {
        out.line(change(name, role, client).await?)?;
    }
    Ok(())
}

async fn change(name: &str, role: NodeRole, client: &Client) -> anyhow::Result<String> {
    let node = client.node(name, Consistency::Linearizable).await?.value;
    if node.spec.role == role {
        return Ok(format!("Node {name} is already a {}.", role.as_str()));
    }
    edits::node(name, client, |spec| Ok(NodeSpec { role, ..spec.clone() })).await?;
    Ok(match role {
        NodeRole::Manager => format!("Node {name} promoted to a manager in the cluster."),
        NodeRole::Worker => format!("Manager {name} demoted in the cluster."),
    })
}
