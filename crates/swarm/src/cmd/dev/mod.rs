//! `swarm dev COMMAND [--name CLUSTER]`: a cluster on this machine, each node a network namespace
//! with its own daemon and containerd.

mod exec;
mod hidden;
mod image;
mod logs;
mod nodes;
mod partition;
mod status;
mod up;

use clap::Subcommand;
use swarm_dev::Cluster;

use crate::output::{ListFlags, Printer, Quiet, With};

#[derive(clap::Args, Debug)]
pub(crate) struct Dev {
    /// Name of the test cluster
    #[arg(long, global = true, default_value = "dev", value_name = "CLUSTER")]
    name: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Create a test cluster, or start the stopped parts of an existing one
    Up(With<up::Up, ListFlags>),
    /// Remove a test cluster and all its data
    Down(With<(), Quiet>),
    /// Show the nodes
    #[command(visible_alias = "ps")]
    Status(With<(), ListFlags>),
    /// Run a command in the network of a node; `swarm` and `ctr` then talk to that node
    Exec(exec::Exec),
    /// Kill or pause the processes of nodes; by default only their daemons
    Kill(nodes::Kill),
    /// Start the killed or paused processes of nodes
    Start(nodes::Nodes),
    /// Cut the network between nodes
    Partition(partition::Partition),
    /// Restore the network between all nodes
    Heal,
    /// Show the log of a node
    Logs(logs::Logs),
    /// Load images into the nodes
    #[command(subcommand)]
    Image(image::Command),
    #[command(hide = true)]
    Run(hidden::Run),
    #[command(hide = true)]
    LogKeeper(hidden::LogKeeper),
}

pub(crate) async fn run(args: Dev, out: &mut Printer) -> anyhow::Result<()> {
    if let Command::LogKeeper(command) = args.command {
        return hidden::keep(&command);
    }
    let cluster = Cluster::new(&args.name)?;
    match args.command {
        Command::Up(command) => up::run(&command.apply(out), &args.name, &cluster, out).await,
        Command::Down(flags) => {
            flags.apply(out);
            if !cluster.down().await? {
                out.note(format_args!("there is no cluster {}", args.name));
            }
            Ok(())
        }
        Command::Status(flags) => {
            flags.apply(out);
            status::run(&cluster, out)
        }
        Command::Exec(command) => exec::run(&command, &cluster),
        Command::Kill(command) if command.pause => Ok(cluster.pause(command.nodes()).await?),
        Command::Kill(command) => Ok(cluster.kill(command.nodes(), command.victim()).await?),
        Command::Start(command) => Ok(cluster.start(command.nodes).await?),
        Command::Partition(command) => partition::run(command, &cluster).await,
        Command::Heal => Ok(cluster.heal().await?),
        Command::Logs(command) => logs::run(&command, &cluster, out),
        Command::Image(command) => image::run(command, &args.name, &cluster, out).await,
        Command::Run(command) => hidden::run(&command, &cluster),
        Command::LogKeeper(_) => Ok(()),
    }
}
