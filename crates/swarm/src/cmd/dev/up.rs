//! `swarm dev up [--managers N] [--workers N]`
//!
//! Prints the nodes once they form a cluster, and the next steps on stderr. For an existing cluster,
//! a missing flag means its present size.

use std::path::Path;

use swarm_dev::{Cluster, Shape};

use super::status;
use crate::output::Printer;

/// Default size of a cluster.
const DEFAULT_SHAPE: Shape = Shape { managers: 1, workers: 2 };

#[derive(clap::Args, Debug)]
pub(crate) struct Up {
    /// Number of managers [default: as many as the cluster has; 1 for a new one]
    #[arg(long, value_name = "N")]
    managers: Option<u8>,
    /// Number of workers [default: as many as the cluster has; 2 for a new one]
    #[arg(long, value_name = "N")]
    workers: Option<u8>,
}

pub(crate) async fn run(
    args: &Up,
    name: &str,
    cluster: &Cluster,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let present = cluster.shape()?.unwrap_or(DEFAULT_SHAPE);
    let managers = args.managers.unwrap_or(present.managers);
    let workers = args.workers.unwrap_or(present.workers);
    cluster.up(Shape { managers, workers }).await?;
    status::run(cluster, out)?;
    if let Some(first) = cluster.status()?.first() {
        out.note(next_steps(name, &first.name, &first.docker_socket));
    }
    Ok(())
}

fn next_steps(name: &str, node: &str, docker_socket: &Path) -> String {
    let socket = docker_socket.display();
    format!(
        "\nRun a command on a node: `swarm dev exec --name {name} {node} -- swarm node ls`\n\
         Load an image (the nodes have no internet): `swarm dev image load --name {name} FILE`\n\
         Use the docker command: `export DOCKER_HOST=unix://{socket}`\n\
         Remove the cluster: `swarm dev down --name {name}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_steps_name_the_cluster_and_the_docker_socket() {
        let text = next_steps("lab", "m1", Path::new("/lab/m1/run/docker.sock"));

        assert_eq!(text.matches("--name lab").count(), 3, "{text}");
        assert!(text.contains("DOCKER_HOST=unix:///lab/m1/run/docker.sock"), "{text}");
    }
}
