//! `swarm init [--advertise-addr IP|INTERFACE[:PORT]] [--availability ...] [--autolock] ...`, and
//! `swarm init --force-new-cluster [--advertise-addr ...]`.
//!
//! Prints the new node's id, and the command that joins a worker.

use anyhow::Context;
use swarm_client::{Client, Founded, NewCluster};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::node::{Availability, NodeRole};

use crate::cmd::join_token::Command;
use crate::cmd::unlock_key;
use crate::flags::choices;
use crate::flags::cluster::ClusterFlags;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm init --advertise-addr 10.0.0.1
  swarm init --advertise-addr eth0 --autolock
  swarm init --advertise-addr eth0 --data-path-addr eth1 --data-path-port 7789")]
pub(crate) struct Init {
    /// Address at which other nodes reach this one; needed if the host has several
    #[arg(long, default_value = "", value_name = "IP|INTERFACE[:PORT]", hide_default_value = true)]
    advertise_addr: String,
    /// Address on which this node listens [default: that of `swarm daemon --listen-addr`]
    #[arg(long, default_value = "", value_name = "IP|INTERFACE[:PORT]", hide_default_value = true)]
    listen_addr: String,
    /// Whether this node takes tasks: active, pause (no new tasks) or drain (no tasks at all)
    #[arg(
        long,
        default_value = "active",
        value_name = "AVAILABILITY",
        value_parser = choices::availability(),
        hide_possible_values = true
    )]
    availability: Availability,
    /// Require the unlock key after each restart of a manager
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_value = "false",
        default_missing_value = "true"
    )]
    autolock: bool,
    /// Make this manager the only one, with its copy of the data. Last resort after a permanent
    /// loss of quorum
    #[arg(long, conflicts_with_all = ["availability", "autolock"])]
    force_new_cluster: bool,
    /// Address ranges from which networks get their subnets [default: 10.0.0.0/8]
    #[arg(long, value_name = "CIDR", value_delimiter = ',', conflicts_with = "force_new_cluster")]
    default_addr_pool: Vec<String>,
    /// Prefix length of each network's subnet
    #[arg(long, value_name = "BITS", default_value_t = 24, conflicts_with = "force_new_cluster")]
    default_addr_pool_mask_length: u32,
    /// Address or interface for the traffic between containers [default: the advertised address]
    #[arg(long, default_value = "", value_name = "IP|INTERFACE", hide_default_value = true)]
    data_path_addr: String,
    /// UDP port for the traffic between containers, on every node, 1024 to 49151 [default: 4789]
    #[arg(
        long,
        default_value_t = 0,
        value_name = "PORT",
        hide_default_value = true,
        conflicts_with = "force_new_cluster"
    )]
    data_path_port: u32,
    #[command(flatten)]
    flags: ClusterFlags,
}

pub(crate) async fn run(args: Init, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    if args.force_new_cluster {
        anyhow::ensure!(
            args.flags.is_empty(),
            "--force-new-cluster keeps the settings of the cluster: change them with `swarm update`"
        );
        let forced = client
            .force_new(&args.advertise_addr, &args.listen_addr, &args.data_path_addr)
            .await
            .context("cannot force a new cluster")?;
        return print_result(&forced, out);
    }
    let mut spec = ClusterSpec { autolock: args.autolock, ..ClusterSpec::default() };
    args.flags.apply(&mut spec)?;
    let new = NewCluster {
        advertise: args.advertise_addr,
        listen: args.listen_addr,
        data_path: args.data_path_addr,
        data_path_port: args.data_path_port,
        availability: args.availability,
        spec,
        address_pools: args.default_addr_pool,
        mask_length: args.default_addr_pool_mask_length,
    };
    let founded = client.init_with(&new).await.context("cannot create the cluster")?;
    print_result(&founded, out)?;
    if args.autolock && !out.quiet() {
        out.line(format_args!("\n{}", unlock_key::Command(&founded.unlock_key)))?;
    }
    Ok(())
}

fn print_result(founded: &Founded, out: &mut Printer) -> anyhow::Result<()> {
    founded.warnings.iter().for_each(|warning| out.warn(warning));
    if out.quiet() {
        return Ok(out.line(founded.node)?);
    }
    out.line(format_args!(
        "Swarm initialized: current node ({}) is now a manager.\n",
        founded.node
    ))?;
    out.line(Command { role: NodeRole::Worker, token: &founded.worker })?;
    let next = "swarm join-token manager";
    out.line(format_args!(
        "To add a manager to this cluster, run '{next}' and follow the instructions."
    ))?;
    Ok(())
}
