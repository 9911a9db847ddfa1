//! `swarm volume expire VOLUME ID|ORIGIN`: deletes a snapshot of any kind, or the backups of an origin.

use anyhow::{Context, ensure};
use swarm_client::timeline::{Backups, IdError, SavedState, Subject, Timeline};
use swarm_client::{Client, Missing, VolumeOperation};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CurrentCopy, ReportedVolume};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::volume_names::original;
use swarm_types::{Node, NodeId};

use super::operation::Wait;
use super::target::{self, IfDown};
use crate::output::Printer;
use crate::view::volumes::ClusterVolumes;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Backups from before a reset, an import or a removal never expire automatically.
Only admins can delete history and backups. `swarm volume rm --purge` deletes a volume with all its history.

Examples:
  swarm volume expire pg 4f1c09ab
  swarm volume expire shop_pg shop/k3f09xq2.0"
)]
pub(crate) struct Expire {
    /// Node that deletes them; `self` is this one [default: each node that has the snapshot; for backups, the volume's node]
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    wait: Wait,
    #[arg(value_name = "VOLUME")]
    pub(super) volume: String,
    /// One snapshot, or all backups of an origin, as `swarm volume snapshots` shows them
    #[arg(value_name = "ID|ORIGIN")]
    snapshots: String,
}

pub(super) async fn run(args: &Expire, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let cluster = target::cluster("expire", client).await?;
    let name = &args.volume;
    let node =
        target::node(&cluster, name, args.node.as_deref(), IfDown::UseThisNode, client).await?;
    let timeline = client.timeline(&Subject::Volume(name.clone()), Backups::Skip).await?;
    match timeline.find(&args.snapshots) {
        Ok(state) => {
            let only = args.node.as_ref().map(|_| node);
            return delete_on_nodes(&timeline, state, only, client, out).await;
        }
        Err(IdError::Unknown { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let mut snapshot = args.snapshots.clone();
    let all = out.during("reading the snapshots", client.volume_snapshots(node, name, None)).await;
    let all = all.map_err(|error| target::not_a_backup(&timeline, &snapshot, error))?;
    if snapshot == "latest"
        && let Some(newest) = all.last()
    {
        snapshot.clone_from(&newest.id);
    } else if all.iter().all(|it| it.origin != snapshot) {
        let found = client.volume_snapshots(node, name, Some(&snapshot)).await?.pop();
        snapshot = found.with_context(|| format!("no such snapshot: {snapshot}"))?.id;
    }
    let wanted = VolumeOperation::new(OperationKind::Expire, name);
    args.wait.run(client, &VolumeOperation { node: Some(node), snapshot, ..wanted }, out).await
}

/// Deletes a snapshot from the history, or an old copy.
async fn delete_on_nodes(
    timeline: &Timeline,
    wanted: &SavedState,
    only: Option<NodeId>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let name = &wanted.volume;
    let states = timeline.states.iter().filter(|it| it.id == wanted.id);
    let mut states = Vec::from_iter(states.filter(|it| only.is_none() || it.node == only));
    ensure!(!states.is_empty(), "that node doesn't have {wanted}: leave out --node");
    // The volume's node goes first, or its next round would send the snapshot again.
    let home = timeline.volumes.get(name).and_then(|it| it.node);
    states.sort_by_key(|it| it.node != home);
    for state in states {
        let Some(node) = state.node else { continue };
        if state.kind.is_history() {
            client.purge_history(node, name, Some(state.id.parse()?)).await?;
        } else {
            // Under the volume's own name, the copy could have become the current one meanwhile.
            ensure!(
                state.copy != *name,
                "{state} still has the volume's name: remove it with `swarm volume rm --node {} {name}`",
                state.host
            );
            out.warn_once(&client.remove_volume_of(node, &state.copy, Missing::Refuse).await?);
        }
        out.line(format_args!("deleted {state}"))?;
    }
    if only.is_some() || !wanted.kind.is_history() {
        return Ok(());
    }
    let gaps = timeline.gaps.iter();
    let gaps = gaps.map(|gap| format!("the snapshot may remain on another node: {gap}"));
    crate::cmd::all_done(&Vec::from_iter(gaps))
}

/// The names of a volume's old copies and standby copies on a node. `cluster` is from before its removal.
fn other_copies<'n>(cluster: &ClusterVolumes, node: &'n Node, name: &str) -> Vec<&'n str> {
    let is_of_another = |copy: &ReportedVolume| {
        let mut others = cluster.volumes.iter().map(|it| &it.volume).filter(|it| it.name() != name);
        others.any(|it| {
            it.name() == copy.name
                || it.copy == CurrentCopy::Adopted(copy.name.clone())
                || copy.mark.is_some_and(|mark| mark.volume == it.id)
        })
    };
    let own = node.volumes.iter().filter(|copy| {
        cluster.volume(name).is_some_and(|it| it.has_left(node.id, &copy.name, copy.mark))
            || copy.mark.is_some() && original(&copy.name) == Some(name)
    });
    own.filter(|it| !is_of_another(it)).map(|it| it.name.as_str()).collect()
}

/// Deletes all that the nodes still have of a removed volume: its other copies, and its history. Returns
/// their number.
pub(super) async fn purge_remains(
    cluster: &ClusterVolumes,
    name: &str,
    client: &Client,
) -> anyhow::Result<u64> {
    let mut deleted = 0;
    let mut failures = Vec::new();
    for node in &cluster.nodes {
        let copies = other_copies(cluster, node, name);
        if copies.is_empty() && node.pool.is_none() {
            continue;
        }
        let host = cluster.host(node.id);
        if node.status.state != NodeState::Ready {
            failures.push(format!("{host} is not ready"));
            continue;
        }
        for copy in copies {
            match client.purge_volume_of(Some(node.id), copy, Missing::Ignore, true).await {
                Ok(_) => deleted += 1,
                Err(error) if error.is_denied() => return Err(error.into()),
                Err(error) => failures.push(format!("{copy} on {host}: {}", error.reason())),
            }
        }
        match client.purge_history(node.id, name, None).await {
            Ok(count) => deleted += count,
            Err(error) if error.is_denied() => return Err(error.into()),
            Err(error) => failures.push(format!("{host}: {}", error.reason())),
        }
    }
    ensure!(
        failures.is_empty(),
        "some data of volume {name} may remain: {}; repeat this command later",
        failures.join("; ")
    );
    Ok(deleted)
}
