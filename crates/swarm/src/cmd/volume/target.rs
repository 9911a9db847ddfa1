//! Chooses the node that reads a backup repository or gets a new copy of a volume.

use anyhow::{Context, ensure};
use swarm_client::timeline::Timeline;
use swarm_client::{Client, ClientError, RefusalCode};
use swarm_types::NodeId;

use super::change::holder;
use crate::view::volumes::ClusterVolumes;

/// What to do if the volume's node is not ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum IfDown {
    /// The command would take the volume to another node, which the user must name.
    Refuse,
    UseThisNode,
}

/// Reads the state for a command that works only on a manager.
pub(super) async fn cluster(command: &str, client: &Client) -> anyhow::Result<ClusterVolumes> {
    ClusterVolumes::read(client)
        .await?
        .with_context(|| format!("this node is not a manager: run `swarm volume {command}` on one"))
}

/// The value of `--node`, or else the volume's node, or else this node.
pub(super) async fn node(
    cluster: &ClusterVolumes,
    volume: &str,
    named: Option<&str>,
    if_down: IfDown,
    client: &Client,
) -> anyhow::Result<NodeId> {
    match named {
        Some(name) => Ok(holder(name, client).await?),
        None => default_node(cluster, volume, if_down),
    }
}

/// The error for an id that is neither in the `local` timeline nor, as `error` says, in the repository. A
/// user who means the history must not be told to set up backups.
pub(super) fn not_a_backup(local: &Timeline, id: &str, error: ClientError) -> anyhow::Error {
    let has_no_repository = error.refusal_code() == Some(RefusalCode::NoRepository);
    let has_history = local.states.iter().any(|it| it.kind.is_history());
    if id == "latest" && has_history {
        let list = local.subject.list_command();
        return anyhow::anyhow!("{error}\nThe volume also has history: choose an id from `{list}`");
    }
    match local.find(id) {
        Err(missing) if id != "latest" && has_no_repository => missing.into(),
        _ => error.into(),
    }
}

fn default_node(cluster: &ClusterVolumes, volume: &str, if_down: IfDown) -> anyhow::Result<NodeId> {
    let found = cluster.volume(volume).and_then(|it| Some((it.node?, &it.hostname)));
    let Some((node, host)) = found else { return Ok(cluster.here) };
    if cluster.is_ready(node) {
        return Ok(node);
    }
    ensure!(
        if_down == IfDown::UseThisNode,
        "node {host} is not ready: choose another one with --node"
    );
    Ok(cluster.here)
}

#[cfg(test)]
mod tests {
    use swarm_types::object::node::NodeState;

    use super::*;

    #[test]
    fn default_node_of_a_volume_whose_node_is_down_depends_on_the_command() {
        let mut cluster = crate::view::volumes::tests::cluster();
        assert_eq!(default_node(&cluster, "pg", IfDown::Refuse).unwrap(), cluster.nodes[1].id);
        assert_eq!(default_node(&cluster, "new", IfDown::Refuse).unwrap(), cluster.here);

        cluster.nodes[1].status.state = NodeState::Down;

        assert_eq!(default_node(&cluster, "pg", IfDown::UseThisNode).unwrap(), cluster.here);
        let refusal = default_node(&cluster, "pg", IfDown::Refuse).unwrap_err().to_string();
        assert!(refusal.contains("--node"), "{refusal}");
    }
}
