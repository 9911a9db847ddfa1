//! `swarm dev kill [--containerd | --all | --pause] NODE...`, `swarm dev start NODE...`

use swarm_dev::Victim;

#[derive(clap::Args, Debug)]
pub(crate) struct Nodes {
    /// Names of nodes, such as m1 or m1,w2
    #[arg(required = true, value_name = "NODE", value_delimiter = ',')]
    pub(super) nodes: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Kill {
    #[command(flatten)]
    nodes: Nodes,
    /// Kill containerd instead; tasks keep running
    #[arg(long)]
    containerd: bool,
    /// Kill all processes of the node, including its tasks, like a power failure
    #[arg(long, conflicts_with = "containerd")]
    all: bool,
    /// Freeze all processes of the node with SIGSTOP instead, including its tasks
    #[arg(long, conflicts_with_all = ["containerd", "all"])]
    pub(super) pause: bool,
}

impl Kill {
    pub(super) fn nodes(&self) -> Vec<String> {
        self.nodes.nodes.clone()
    }

    pub(super) fn victim(&self) -> Victim {
        match (self.containerd, self.all) {
            (true, _) => Victim::Containerd,
            (_, true) => Victim::Node,
            _ => Victim::Daemon,
        }
    }
}
