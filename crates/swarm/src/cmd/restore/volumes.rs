//! Restores the volumes of lost nodes on the manager of a restored swarm.
//!
//! A backup is older than the data on a node that has survived. So a volume is restored only if its
//! node neither connects nor answers at its address, and no other node has a copy. A volume that has
//! got a copy since the restore of the swarm stays as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, ClusterVolume, StartedOperation, VolumeOperation, Writers};
use swarm_transfer::restic::{Root, Snapshot};
use swarm_types::object::cluster::RestorePoint;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::text::format_duration;
use swarm_types::{Node, NodeId, Timestamp, Volume};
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
/// The advice after a failure that needs no choice of a snapshot.
const RETRY: &str = "repeat this command, or run `swarm volume restore --force --node NODE VOLUME`";

/// A volume of the state or of the repository.
struct Saved<'v> {
    name: String,
    /// `None` if the swarm has no record of it.
    listed: Option<&'v ClusterVolume>,
    /// The snapshots with its data, oldest first.
    snapshots: Vec<Snapshot>,
    /// The origins of all snapshots with its name.
    origins: BTreeSet<String>,
}

/// Restores each lost volume on the restored manager, and says why it skips others. `newest` is the
/// newest backup of the swarm, whose catalog may have more volumes than the restored one.
pub(super) async fn restore(
    root: &Root,
    newest: &Snapshot,
    point: &RestorePoint,
    wait: Duration,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let volumes = client.cluster_volumes(Linearizable).await?.value;
    let written_at = system_time(point.written_at.wall(client.cluster().await?.clock_ahead));
    let mut saved = Vec::new();
    let mut failed = Vec::new();
    let catalog = root.cluster().catalog(&newest.id).await.map(|it| it.volumes);
    let catalog = catalog.unwrap_or_else(|error| {
        failed.push(format!("the list of newer volumes: {error}; {RETRY}"));
        BTreeMap::new()
    });
    let mut names: BTreeSet<String> = root.volume_folders().await?;
    names.extend(
        catalog.keys().cloned().chain(volumes.iter().map(|it| it.volume.name().to_owned())),
    );
    for name in names {
        let listed = volumes.iter().find(|it| it.volume.name() == name);
        let record = listed.map(|it| &it.volume);
        if record.is_some_and(|it| it.scope == VolumeScope::PerNode) {
            continue;
        }
        match root.volume(&name).snapshots().await {
            Ok(mut snapshots) => {
                let origins = snapshots.iter().map(Snapshot::origin).collect();
                snapshots.retain(|it| has_data_of(it, record, catalog.get(&name), written_at));
                saved.push(Saved { name, listed, snapshots, origins });
            }
            Err(error) => failed.push(format!("volume {name}: {error}; {RETRY}")),
        }
    }
    saved.retain(|it| {
        !it.snapshots.is_empty() || it.listed.is_some_and(|it| it.volume.copy.has_data())
    });
    let is_due = saved.iter().any(|it| it.listed.is_none_or(|it| !has_new_copy(&it.volume, point)));
    let nodes = client.nodes(Linearizable).await?.value;
    if is_due && nodes.iter().any(|it| it.id != point.node && !has_reported(it)) {
        out.note(format_args!(
            "Waiting up to {} for former nodes. Then the volumes of the others are restored here.",
            format_duration(wait)
        ));
    }
    wait_for_nodes(point.node, if is_due { wait } else { Duration::ZERO }, client).await?;
    if let Err(error) = super::placement::prepare(client, out).await {
        out.warn(format_args!("cannot waive the constraints for lost nodes: {error:#}"));
    }
    // An empty volume of a drill must not take part in the restore of its group.
    saved.sort_by_key(|it| it.snapshots.is_empty());
    for volume in &saved {
        match restore_one(volume, &saved, point, client, out).await {
            Ok(()) => {}
            Err(error) if error.is::<Exit>() => return Err(error),
            Err(error) => failed.push(format!("volume {}: {error:#}", volume.name)),
        }
    }
    all_done(&failed)
}

fn system_time(time: Timestamp) -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(time.0.unsigned_abs())
}

/// Whether a snapshot is of this volume, and not of one that was reset or removed before the state
/// was `written_at`. `cataloged` is the volume's id in the newest catalog.
fn has_data_of(
    snapshot: &Snapshot,
    record: Option<&Volume>,
    cataloged: Option<&String>,
    written_at: SystemTime,
) -> bool {
    match record {
        Some(it) if it.id.as_str() == snapshot.volume => {
            it.copy != CurrentCopy::Empty || snapshot.generation >= it.generation
        }
        Some(it) if it.stack != snapshot.stack => false,
        Some(it) if it.copy.has_data() => true,
        _ => cataloged == Some(&snapshot.volume) || snapshot.time >= written_at,
    }
}

/// Whether a user or an earlier run has chosen the volume's copy since the restore of the swarm.
fn has_new_copy(volume: &Volume, point: &RestorePoint) -> bool {
    volume.meta.spec_version > point.index && volume.copy != CurrentCopy::Initial
}

async fn restore_one(
    volume: &Saved<'_>,
    all: &[Saved<'_>],
    point: &RestorePoint,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let name = &volume.name;
    // The volumes before this one may have taken hours, so the decision needs the present state.
    let listed = when_idle(name, client, out).await?;
    if listed.as_ref().is_some_and(|it| has_new_copy(&it.volume, point)) {
        let running = volume.listed.and_then(|it| it.volume.operation());
        let ended =
            listed.as_ref().and_then(|it| it.volume.activity.outcome(OperationKind::Restore));
        match running.zip(ended) {
            Some((running, ended)) if running.id == ended.id && ended.fault.is_none() => {
                out.note(format_args!("Volume {name} restored."));
            }
            _ => out.note(format_args!("Volume {name} keeps its present data.")),
        }
        return Ok(());
    }
    if let Some(reason) = survivor(name, listed.as_ref(), point.node, client).await? {
        out.note(format_args!("Volume {name} is not restored: {reason}."));
        return Ok(());
    }
    // Backups that have vanished must fail the drill.
    if let Some(unsaved) = listed.as_ref().filter(|it| it.volume.activity.last_backup.is_none())
        && volume.origins.is_empty()
        && client.info().await?.is_drill
    {
        out.warn(format_args!(
            "volume {name} has no backup, so it starts empty in this drill; after a real loss, its \
             data is gone and its tasks wait"
        ));
        client.reset_volume(unsaved.volume.id, Writers::Stop).await?;
        return Ok(());
    }
    if let Some(reason) = unrestorable(volume) {
        out.warn(format_args!("volume {name} is not restored: {reason}"));
        return Ok(());
    }
    let Some(snapshot) = choose(volume, all) else {
        anyhow::bail!(
            "no backup has it together with the other volumes of its services; to combine backups \
             from different times, run `swarm volume restore --only --force --node NODE {name}`"
        );
    };
    let recorded = volume.listed.map(|it| &it.volume).filter(|it| it.copy.has_data());
    let recorded = recorded.map(|it| (it.id.as_str(), it.activity.lineage));
    check_origin(volume, snapshot, recorded)?.iter().for_each(|warning| out.warn(warning));
    out.note(format_args!("Restoring volume {name} from {}.", describe(snapshot)));
    let mut operation = VolumeOperation::new(OperationKind::Restore, name);
    operation.node = Some(point.node);
    operation.force = true;
    operation.snapshot = snapshot.id.clone();
    operation.stack = snapshot.stack.clone();
    match run(&operation, client, out).await {
        Err(error) if !error.is::<Exit>() => anyhow::bail!("{error:#}; {RETRY}"),
        ended => ended?,
    }
    out.note(format_args!("Volume {name} restored."));
    if listed.is_none() {
        out.warn(format_args!(
            "volume {name} is newer than the swarm's backup, so no service mounts it; deploy its \
             services again"
        ));
    }
    Ok(())
}

/// Fails if only a user can choose among the origins, and warns if the state has settled the choice.
/// `recorded` has the id and lineage of the volume's data in the restored state.
fn check_origin(
    Saved { name, snapshots, origins, .. }: &Saved<'_>,
    chosen: &Snapshot,
    recorded: Option<(&str, u64)>,
) -> anyhow::Result<Option<String>> {
    let differs = recorded.is_some_and(|it| it != (chosen.volume.as_str(), chosen.lineage));
    let origin = chosen.origin();
    let cause = "was reset, replaced or created again";
    let advice = format!(
        "choose one of `swarm volume snapshots {name}`, and run `swarm volume restore --force \
         --node self --snapshot ID {name}`"
    );
    anyhow::ensure!(
        !differs || snapshots.iter().all(|it| it.origin() == origin),
        "its latest snapshot is in doubt, because the volume {cause}; {advice}"
    );
    Ok((differs || origins.len() > 1).then(|| {
        format!(
            "volume {name} {cause}, and gets the data of origin {origin}; for other data, {advice}"
        )
    }))
}

/// The record of a volume, after the end of an operation that an interrupted run has started.
async fn when_idle(
    name: &str,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Option<ClusterVolume>> {
    let listed = record(name, client).await?;
    let running = listed.as_ref().and_then(|it| it.volume.operation());
    let Some(running) = running.filter(|it| it.kind.switches_copy()) else { return Ok(listed) };
    let started = StartedOperation { id: running.id, warnings: Vec::new() };
    let operation = VolumeOperation::new(running.kind, name);
    match volume::operation::follow(client, &operation, &started, out).await {
        Ok(_) => {}
        Err(error) if error.is::<Exit>() => return Err(error),
        Err(error) => out.warn(format_args!("{error:#}")),
    }
    record(name, client).await
}

async fn record(name: &str, client: &Client) -> anyhow::Result<Option<ClusterVolume>> {
    let volumes = client.cluster_volumes(Linearizable).await?.value;
    Ok(volumes.into_iter().find(|it| it.volume.name() == name))
}

/// Names a node that has the volume's data, or may have it.
async fn survivor(
    name: &str,
    listed: Option<&ClusterVolume>,
    here: NodeId,
    client: &Client,
) -> anyhow::Result<Option<String>> {
    let nodes = client.nodes(Linearizable).await?.value;
    // This node may not have reported its volumes yet.
    let local = client.volumes().await?.iter().any(|it| it.name == name).then_some(here);
    let Some(listed) = listed else {
        let has_copy =
            |it: &&Node| has_reported(it) && it.volume(name).is_some() || local == Some(it.id);
        return Ok(nodes
            .iter()
            .find(has_copy)
            .map(|it| format!("{} has a copy", it.description.hostname)));
    };
    Ok(match surviving_copy(listed, &nodes, local) {
        None => running_node(listed, &nodes).await,
        reason => reason,
    })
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

/// Returns when `here` is ready, and all former nodes have reported or `wait` is over.
pub(super) async fn wait_for_nodes(
    here: NodeId,
    wait: Duration,
    client: &Client,
) -> anyhow::Result<()> {
    let start = Instant::now();
    loop {
        let nodes = client.nodes(Linearizable).await?.value;
        let is_ready = nodes.iter().any(|it| it.id == here && it.status.state == NodeState::Ready);
        if is_ready && (nodes.iter().all(has_reported) || start.elapsed() >= wait) {
            return Ok(());
        }
        anyhow::ensure!(
            is_ready || start.elapsed() < wait.max(READY_TIMEOUT),
            "this node is not ready: `swarm doctor` shows why"
        );
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) const fn has_reported(node: &Node) -> bool {
    node.unreported_since == 0
}

/// Names a copy on a connected node, and how to use it. `holder` has a copy that may be unreported.
fn surviving_copy(
    listed: &ClusterVolume,
    nodes: &[Node],
    holder: Option<NodeId>,
) -> Option<String> {
    let name = listed.volume.name();
    let connected = || nodes.iter().filter(|it| has_reported(it));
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
    let standby = standby.filter(|_| listed.standby_problem.is_none())?;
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

/// Why no snapshot can replace the volume, and what to do.
fn unrestorable(Saved { name, snapshots, .. }: &Saved<'_>) -> Option<String> {
    let Some(newest) = snapshots.last() else {
        return Some(format!(
            "it has no backup; its tasks wait until you remove its former node, make sure that its \
             host is off, and run `swarm volume import --force --node NODE -i FILE {name}` or `swarm \
             volume reset --force {name}`"
        ));
    };
    // An older snapshot of the whole volume would silently lose the writes that the dump has.
    newest.path.is_some().then(|| {
        format!(
            "its newest backup ({}) has only a folder; run `swarm volume restore --node NODE --as \
             {name}-dump {name}`, and load the dump",
            describe(newest)
        )
    })
}

/// The newest snapshot of a backup that also has the volumes mounted with this one. Volumes that an
/// earlier run has restored count too, so each run chooses the same backup.
fn choose<'l>(volume: &'l Saved<'_>, all: &[Saved<'_>]) -> Option<&'l Snapshot> {
    let candidates = || all.iter().filter(|it| unrestorable(it).is_none());
    let mut group = Vec::from_iter(volume.listed);
    let is_in = |group: &[&ClusterVolume], it: &ClusterVolume| {
        group.iter().any(|member| member.volume.id == it.volume.id)
    };
    while let Some(next) = all
        .iter()
        .filter_map(|it| it.listed)
        .find(|other| !is_in(&group, other) && group.iter().any(|member| share_task(member, other)))
    {
        group.push(next);
    }
    let members = candidates().filter(|it| it.listed.is_some_and(|it| is_in(&group, it)));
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
    own.iter().rev().filter(|it| it.path.is_none()).find(is_common)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshots(backups: &[&str]) -> Vec<Snapshot> {
        let snapshot =
            |backup: &&str| Snapshot { backup: (*backup).to_owned(), ..Snapshot::default() };
        backups.iter().map(snapshot).collect()
    }

    #[test]
    fn unknown_volume_returns_if_cataloged_or_saved_after_the_state() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        for (saved_at, cataloged, returns) in
            [(9, None, true), (1, Some("id"), true), (1, Some("namesake"), false), (1, None, false)]
        {
            let snapshot =
                Snapshot { time: at(saved_at), volume: "id".into(), ..Snapshot::default() };
            let cataloged = cataloged.map(str::to_owned);

            assert_eq!(
                has_data_of(&snapshot, None, cataloged.as_ref(), at(5)),
                returns,
                "{cataloged:?}"
            );
        }
    }

    #[test]
    fn reset_is_never_passed_in_silence() {
        for (case, lineages, recorded, warns) in [
            ("no reset", [0, 0], Some(0), Some(false)),
            ("the state has the reset", [0, 2], Some(2), Some(true)),
            ("no backup since the reset", [0, 0], Some(2), Some(true)),
            ("the state lacks the volume", [0, 2], None, Some(true)),
            ("the state lacks the reset", [0, 2], Some(0), None),
        ] {
            let snapshots = lineages.map(|lineage| Snapshot { lineage, ..Snapshot::default() });
            let origins = snapshots.iter().map(Snapshot::origin).collect();
            let saved =
                Saved { name: "pg".into(), listed: None, snapshots: snapshots.into(), origins };

            let checked = check_origin(&saved, &saved.snapshots[1], recorded.map(|it| ("", it)));

            assert_eq!(checked.ok().map(|it| it.is_some()), warns, "{case}");
        }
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
