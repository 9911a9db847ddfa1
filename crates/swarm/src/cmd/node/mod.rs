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
mod upgrade;

use swarm_client::Client;
use swarm_types::spec::node::NodeRole;

use crate::global_options::Global;
use crate::output::{ListFlags, ObjectFormat, Printer, Quiet, With};
use crate::remote::Calls;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Install Swarm on hosts by ssh, and create or join a cluster
    #[command(add = Calls::OnItsOwn)]
    Add(With<add::Add, Quiet>),
    /// Install a newer version of Swarm by ssh, on one node after the other
    #[command(add = Calls::OnItsOwn)]
    Upgrade(upgrade::Upgrade),
    /// List the nodes
    #[command(visible_alias = "list")]
    Ls(With<ls::Ls, ListFlags>),
    /// Show details of nodes
    Inspect(With<inspect::Inspect, ObjectFormat>),
    /// List the tasks of nodes
    Ps(With<ps::Ps, ListFlags>),
    /// Remove nodes from the cluster
    #[command(visible_alias = "remove")]
    Rm(rm::Rm),
    /// Turn workers into managers
    Promote(role::Nodes),
    /// Turn managers into workers
    Demote(role::Nodes),
    /// Make a manager the leader
    Lead(lead::Lead),
    /// Change a node's availability, role, labels or public address
    Update(update::Update),
}

pub(crate) async fn run(
    command: Command,
    global: &Global,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Add(args) => add::run(args.apply(out), global, out).await,
        Command::Upgrade(args) => upgrade::run(args, global, out).await,
        Command::Ls(args) => ls::run(args.apply(out), client, out).await,
        Command::Inspect(args) => inspect::run(args.apply(out), client, out).await,
        Command::Ps(args) => ps::run(args.apply(out), client, out).await,
        Command::Rm(args) => rm::run(args, client, out).await,
        Command::Promote(args) => role::run(args, NodeRole::Manager, client, out).await,
        Command::Demote(args) => role::run(args, NodeRole::Worker, client, out).await,
        Command::Lead(args) => lead::run(args, client, out).await,
        Command::Update(args) => update::run(args, client, out).await,
    }
}
