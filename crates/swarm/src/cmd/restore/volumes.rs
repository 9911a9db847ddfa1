//! Restores the volumes of lost nodes on the manager of a restored swarm.
//!
//! A backup is older than the data on a node that has survived. So a volume is restored only if its
//! node neither connects nor answers at its address, and no other node has a copy.

use std::time::Duration;

use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, ClusterVolume, VolumeOperation};
use swarm_transfer::restic::{Root, Snapshot};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::text::format_duration;
use swarm_types::{Node, NodeId};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::repository::describe;
use crate::cmd::{all_done, volume};
use crate::output::{Exit, Printer};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the restored manager's own node may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a former node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A volume whose data no node has.
struct Lost<'v> {
    listed: &'v ClusterVolume,
    /// Its snapshots of the whole volume, oldest first.
    snapshots: Vec<Snapshot>,
}

/// Restores each lost volume on the node `here`, and says why it skips others. `recorded` are the
/// volumes from before a change of the repository's address.
pub(super) async fn restore(
    root: &Root,
    recorded: &[ClusterVolume],
    here: NodeId,
    wait: Duration,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    if recorded.is_empty() {
        return Ok(());
    }
    out.note(format_args!(
        "Waiting up to {} for former nodes. Then the volumes of the others are restored here.",
        format_duration(wait)
    ));
    let nodes = wait_for_nodes(here, wait, client).await?;
    let volumes = with_backups_of(recorded, volumes(client).await?);
    let local = client.volumes().await?;
    let (mut lost, mut failed) = (Vec::new(), Vec::new());
    for listed in &volumes {
        let name = listed.volume.name();
        // This node may not have reported its volumes yet.
        let is_here = local.iter().any(|it| it.name == name);
        let reason = match surviving_copy(listed, &nodes, is_here.then_some(here)) {
            None => running_node(listed, &nodes).await,
            reason => reason,
        };
        if let Some(reason) = reason {
            out.note(format_args!("Volume {name} is not restored: {reason}."));
            continue;
        }
        match root.volume(name).snapshots().await {
            Ok(snapshots) => lost.extend(restorable(listed, snapshots, out)),
            Err(error) => failed.push(format!("volume {name}: {error}")),
        }
    }
    for volume in &lost {
        let (name, Some(snapshot)) = (volume.listed.volume.name(), choose(volume, &lost)) else {
            failed.extend(volume.snapshots.last().map(|_| no_common_backup(volume.listed)));
            continue;
        };
        out.note(format_args!("Restoring volume {name} from {}.", describe(snapshot)));
        let mut operation = VolumeOperation::new(OperationKind::Restore, name);
        (operation.node, operation.force) = (Some(here), true);
        operation.snapshot.clone_from(&snapshot.id);
        match run(&operation, client, out).await {
            Ok(()) => out.note(format_args!("Volume {name} restored.")),
            Err(error) if error.is::<Exit>() => return Err(error),
            Err(error) => failed.push(format!("volume {name}: {error:#}")),
        }
    }
    all_done(&failed)
}

/// Does not wait for the services: they may need other volumes, images or labels of nodes.
async fn run(
    operation: &VolumeOperation,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let started = client.start_volume_operation(operation).await?;
    started.warnings.iter().for_each(|warning| out.warn(warning));
    volume::operation::follow(client, operation, &started, out).await.map(drop)
}

/// The `single` volumes, without those that a user has reset.
pub(super) async fn volumes(client: &Client) -> anyhow::Result<Vec<ClusterVolume>> {
    let mut volumes = client.cluster_volumes(Linearizable).await?.value;
    volumes.retain(|it| it.volume.scope == VolumeScope::Single);
    volumes.retain(|it| it.volume.copy != CurrentCopy::Empty);
    Ok(volumes)
}

/// Managers forget the backups when the repository gets another address. Here it has only moved, and its
/// backups still tell whether a standby copy is outdated.
fn with_backups_of(
    recorded: &[ClusterVolume],
    mut volumes: Vec<ClusterVolume>,
) -> Vec<ClusterVolume> {
    for ClusterVolume { volume, .. } in &mut volumes {
        if let Some(before) = recorded.iter().find(|it| it.volume.id == volume.id) {
            volume.activity.last_backup.clone_from(&before.volume.activity.last_backup);
        }
    }
    volumes
}

/// Returns the nodes when `here` is ready, and all former nodes have reported or `wait` is over.
async fn wait_for_nodes(
    here: NodeId,
    wait: Duration,
    client: &Client,
) -> anyhow::Result<Vec<Node>> {
    let start = Instant::now();
    loop {
        let nodes = client.nodes(Linearizable).await?.value;
        let is_ready = nodes.iter().any(|it| it.id == here && it.status.state == NodeState::Ready);
        if is_ready && (nodes.iter().all(has_reported) || start.elapsed() >= wait) {
            return Ok(nodes);
        }
        anyhow::ensure!(
            is_ready || start.elapsed() < wait.max(READY_TIMEOUT),
            "this node is not ready: `swarm doctor` says why"
        );
        sleep(POLL_INTERVAL).await;
    }
}

const fn has_reported(node: &Node) -> bool {
    node.unreported_since == 0
}

/// Names a copy on a connected node, and how to use it. `holder` has a copy that may be unreported.
fn surviving_copy(
    listed: &ClusterVolume,
    nodes: &[Node],
    holder: Option<NodeId>,
) -> Option<String> {
    let (name, connected) = (listed.volume.name(), || nodes.iter().filter(|it| has_reported(it)));
    let holders = || connected().filter(|it| it.volume(name).is_some() || holder == Some(it.id));
    if let Some(node) = holders().find(|it| listed.volume.node == Some(it.id)) {
        return Some(format!("its node {} is back", node.description.hostname));
    }
    if let Some(Node { id, description, .. }) = holders().next() {
        let host = &description.hostname;
        return Some(format!(
            "{host} has a copy; to use it, run `swarm volume adopt --force {name} {id}`"
        ));
    }
    let standby = listed.volume.activity.standby_unless_older();
    let standby = standby.filter(|_| listed.standby_problem.is_empty())?;
    let node =
        connected().find(|it| it.id == standby.node && it.volume(&standby.name).is_some())?;
    Some(format!(
        "{} has a standby copy; to use it, run `swarm volume failover --force {name}`",
        node.description.hostname
    ))
}

/// Detects a node that still runs, but does not know the address of the restored manager.
async fn running_node(listed: &ClusterVolume, nodes: &[Node]) -> Option<String> {
    let node = nodes.iter().find(|it| listed.volume.node == Some(it.id) && !has_reported(it))?;
    let address = node.peer_addr()?;
    // A new host may have got the address.
    if nodes.iter().any(|it| has_reported(it) && it.peer_addr() == Some(address)) {
        return None;
    }
    timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
    Some(format!(
        "its node {} still answers at {address}; run `swarm leave --force` and `swarm join` there, \
         then `swarm volume adopt --force {} NODE`",
        node.description.hostname,
        listed.volume.name()
    ))
}

/// Keeps the snapshots that can replace the volume. Warns if a volume with data has none.
fn restorable<'v>(
    listed: &'v ClusterVolume,
    mut snapshots: Vec<Snapshot>,
    out: &mut Printer,
) -> Option<Lost<'v>> {
    let (name, has_data) = (listed.volume.name(), listed.volume.copy.has_data());
    // The volume may have got its data after the swarm's backup. Older snapshots are of a namesake.
    let created_at = Duration::from_nanos(listed.volume.meta.wall_created_at().0.unsigned_abs());
    snapshots.retain(|it| has_data || it.time >= std::time::UNIX_EPOCH + created_at);
    let newest_dump = snapshots.last().filter(|it| it.path.is_some()).map(describe);
    snapshots.retain(|it| it.path.is_none());
    if let Some(dump) = newest_dump {
        // An older snapshot of the whole volume would silently lose the writes that the dump has.
        out.warn(format_args!(
            "volume {name} is not restored: its newest backup ({dump}) has only a folder; run \
             `swarm volume restore --node NODE --as {name}-dump {name}`, and load the dump"
        ));
        return None;
    }
    if snapshots.is_empty() && has_data {
        out.warn(format_args!(
            "volume {name} is not restored: it has no backup; its tasks wait until you remove its \
             former node, make sure that its host is off, and run `swarm volume import --force --node \
             NODE -i FILE {name}` or `swarm volume reset --force {name}`"
        ));
    }
    Some(Lost { listed, snapshots })
}

fn no_common_backup(listed: &ClusterVolume) -> String {
    format!(
        "volume {0} is not restored: no backup has it together with the other volumes of its \
         services; to mix moments, run `swarm volume restore --only --force --node NODE {0}`",
        listed.volume.name()
    )
}

/// The newest snapshot of a backup that also has the volumes mounted with this one.
fn choose<'l>(volume: &'l Lost<'_>, all: &[Lost<'_>]) -> Option<&'l Snapshot> {
    let mut group = vec![volume.listed];
    let is_in = |group: &[&ClusterVolume], it: &ClusterVolume| {
        group.iter().any(|member| member.volume.id == it.volume.id)
    };
    while let Some(next) = all
        .iter()
        .map(|it| it.listed)
        .find(|other| !is_in(&group, other) && group.iter().any(|member| share_task(member, other)))
    {
        group.push(next);
    }
    let members = all.iter().filter(|it| is_in(&group, it.listed));
    newest_common(&volume.snapshots, &Vec::from_iter(members.map(|it| it.snapshots.as_slice())))
}

fn share_task(one: &ClusterVolume, other: &ClusterVolume) -> bool {
    one.volume.slot == other.volume.slot
        && one.services.iter().any(|it| other.services.contains(it))
}

fn newest_common<'s>(own: &'s [Snapshot], group: &[&[Snapshot]]) -> Option<&'s Snapshot> {
    let is_common = |snapshot: &&Snapshot| {
        let mut saved = group.iter().filter(|snapshots| !snapshots.is_empty());
        saved.all(|snapshots| snapshots.iter().any(|it| it.backup == snapshot.backup))
    };
    own.iter().rev().find(is_common)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshots(backups: &[&str]) -> Vec<Snapshot> {
        let snapshot = |backup: &&str| Snapshot {
            id: String::new(),
            time: std::time::UNIX_EPOCH,
            backup: (*backup).to_owned(),
            ..Snapshot::default()
        };
        backups.iter().map(snapshot).collect()
    }

    #[test]
    fn group_with_interrupted_backup_gets_last_complete_one() {
        let own = snapshots(&["a", "b", "c"]);
        let chosen = |other: &[&str]| {
            newest_common(&own, &[&own, &snapshots(other)]).map(|it| it.backup.as_str())
        };

        assert_eq!(
            [chosen(&["a", "b"]), chosen(&["x"]), chosen(&[])],
            [Some("b"), None, Some("c")]
        );
    }
}
