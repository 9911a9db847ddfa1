//! `swarm node`: nodes of the cluster.

mod add;
mod drain;
mod inspect;
mod lead;
mod ls;
mod move_volumes;
mod ps;
mod rm;
mod role;
mod update;

use swarm_client::Client;
use swarm_types::spec::node::NodeRole;

use crate::global_options::Global;
use crate::output::Printer;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Install Swarm on hosts by ssh, and create or join a cluster
    Add(add::Add),
    /// List the nodes
    #[command(visible_alias = "list")]
    Ls(ls::Ls),
    /// Show details of nodes
    Inspect(inspect::Inspect),
    /// List the tasks of nodes
    Ps(ps::Ps),
    /// Remove nodes from the cluster
    #[command(visible_alias = "remove")]
    Rm(rm::Rm),
    /// Turn workers into managers
    Promote(role::Nodes),
    /// Turn managers into workers
    Demote(role::Nodes),
    /// Make a manager the leader
    Lead(lead::Lead),
    /// Change a node's availability, role or labels
    Update(update::Update),
}

pub(crate) async fn run(
    command: Command,
    global: &Global,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Add(args) => add::run(args, global, out).await,
        Command::Ls(args) => ls::run(args, client, out).await,
        Command::Inspect(args) => inspect::run(args, client, out).await,
        Command::Ps(args) => ps::run(args, client, out).await,
        Command::Rm(args) => rm::run(args, client, out).await,
        Command::Promote(args) => role::run(args, NodeRole::Manager, client, out).await,
        Command::Demote(args) => role::run(args, NodeRole::Worker, client, out).await,
        Command::Lead(args) => lead::run(args, client, out).await,
        Command::Update(args) => update::run(args, client, out).await,
    }
}
