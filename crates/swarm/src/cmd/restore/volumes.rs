//! Restores the volumes of lost nodes on the manager of a restored swarm.
//!
//! The planner decides which snapshot each volume gets, and whether its data has survived. This module reads
//! the inputs, carries out the plan, and prints its reasons.

use std::time::{Duration, UNIX_EPOCH};

use swarm_client::Consistency::Linearizable;
use swarm_client::{Client, ClusterVolume, StartedOperation, VolumeOperation, Writers};
use swarm_planner::{
    RecordedVolume, RepositoryListing, RestoreSource, Survivor, SurvivorSearch, VolumeRestore,
    has_new_copy, plan_restore, unreported_address,
};
use swarm_storage::transfer::restic::{Root, Snapshot};
use swarm_types::history;
use swarm_types::object::cluster::RestorePoint;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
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
/// The advice after a failure that needs no choice of a snapshot.
const RETRY: &str = "repeat this command, or run `swarm volume restore --force --node NODE VOLUME`";
/// The cause of a snapshot with an unexpected origin.
const OTHER_ORIGIN: &str = "was reset, replaced or created again";

/// Restores each lost volume on the restored manager, and says why it skips others. `newest` is the
/// newest backup of the swarm, whose catalog may have more volumes than the `restored` one.
pub(super) async fn restore(
    root: &Root,
    restored: &Snapshot,
    newest: &Snapshot,
    point: &RestorePoint,
    wait: Duration,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let volumes = client.cluster_volumes(Linearizable).await?.value;
    let records = Vec::from_iter(volumes.iter().map(recorded));
    let written_at = client.cluster().await?.meta.wall_time(point.written_at);
    let written_at = UNIX_EPOCH + Duration::from_nanos(written_at.0.unsigned_abs());
    let mut failed = Vec::new();
    let mut listing = list(root, newest, &volumes, &mut failed).await?;
    listing.owner.clone_from(&restored.cluster);
    let mut plan = plan_restore(&records, &listing, written_at, client.info().await?.is_drill);
    let find = |name: &str| volumes.iter().find(|it| it.volume.name() == name);
    // A host folder takes its services to this node, which their other volumes then follow.
    plan.sort_by_key(|planned| find(planned.name).is_none_or(|it| it.volume.folder.is_none()));
    let is_due =
        plan.iter().any(|it| find(it.name).is_none_or(|it| !has_new_copy(&it.volume, point)));
    let nodes = client.nodes(Linearizable).await?.value;
    if is_due && nodes.iter().any(|it| it.id != point.node && !it.has_reported()) {
        out.note(format_args!(
            "Waiting up to {} for former nodes. Then the volumes of the others are restored here.",
            format_duration(wait)
        ));
    }
    wait_for_nodes(point.node, if is_due { wait } else { Duration::ZERO }, client).await?;
    if let Err(error) = super::placement::prepare(client, out).await {
        out.warn(format_args!("cannot waive the constraints for lost nodes: {error:#}"));
    }
    for planned in &plan {
        match restore_one(planned, find(planned.name), point, client, out).await {
            Ok(()) => {}
            Err(error) if error.is::<Exit>() => return Err(error),
            Err(error) => failed.push(format!("volume {}: {error:#}", planned.name)),
        }
    }
    all_done(&failed)
}

pub(super) fn recorded(listed: &ClusterVolume) -> RecordedVolume<'_> {
    RecordedVolume {
        volume: &listed.volume,
        services: &listed.services,
        is_standby_usable: listed.standby_problem.is_none(),
    }
}

/// Reads the snapshots of each volume that the state or the repository knows. Adds what it cannot read to
/// `failed`.
async fn list(
    root: &Root,
    newest: &Snapshot,
    volumes: &[ClusterVolume],
    failed: &mut Vec<String>,
) -> anyhow::Result<RepositoryListing> {
    let mut listing = RepositoryListing::default();
    match root.cluster().catalog(&newest.id).await {
        Ok(catalog) => listing.catalog = catalog.volumes,
        Err(error) => failed.push(format!("the list of newer volumes: {error}; {RETRY}")),
    }
    let mut names = root.volume_folders().await?;
    names.extend(listing.catalog.keys().cloned());
    for ClusterVolume { volume, .. } in volumes {
        if volume.scope == VolumeScope::PerNode {
            names.remove(volume.name());
        } else {
            names.insert(volume.name().to_owned());
        }
    }
    for name in names {
        let snapshots = root.volume(&name).snapshots().await;
        match snapshots {
            Ok(snapshots) => _ = listing.snapshots.insert(name, snapshots),
            Err(error) => failed.push(format!("volume {name}: {error}; {RETRY}")),
        }
    }
    Ok(listing)
}

/// `before` is the volume's record when the plan was made.
async fn restore_one(
    planned: &VolumeRestore<'_>,
    before: Option<&ClusterVolume>,
    point: &RestorePoint,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let name = planned.name;
    let listed = when_idle(name, client, out).await?;
    if listed.as_ref().is_some_and(|it| has_new_copy(&it.volume, point)) {
        let running = before.and_then(|it| it.volume.operation());
        let ended =
            listed.as_ref().and_then(|it| it.volume.activity.outcome(OperationKind::Restore));
        match running.zip(ended) {
            Some((running, ended)) if running.id == ended.id && ended.fault.is_none() => {
                out.note(format_args!("Volume {name} restored."));
            }
            _ => out.note(format_args!("Volume {name} keeps its current data.")),
        }
        return Ok(());
    }
    if let Some(reason) = survivor(name, listed.as_ref(), point.node, client).await? {
        out.note(format_args!("Volume {name} is not restored: {reason}."));
        return Ok(());
    }
    if planned.source == RestoreSource::EmptyInDrill
        && let Some(unsaved) = &listed
    {
        out.warn(format_args!(
            "volume {name} has no backup, so it starts empty in this drill; after a real loss, its \
             data is gone and its tasks wait"
        ));
        client.reset_volume(unsaved.volume.id, Writers::Stop).await?;
        return Ok(());
    }
    let Some(snapshot) = announce(planned, out)? else { return Ok(()) };
    out.note(format_args!("Restoring volume {name} from {}.", describe(snapshot)));
    let mut operation = VolumeOperation::new(OperationKind::Restore, name);
    operation.node = Some(point.node);
    operation.force = true;
    operation.source = Some(history::RestoreSource {
        taken_at: snapshot.taken.as_ref().map(|span| *span.end()),
        ..history::RestoreSource::backup(name, &snapshot.id)
    });
    let recorded = listed.as_ref().filter(|_| !snapshot.has_origin());
    operation.stack = recorded.map_or(&snapshot.stack, |it| &it.volume.stack).clone();
    match run(&operation, client, out).await {
        Err(error) if !error.is::<Exit>() => anyhow::bail!("{error:#}; {RETRY}"),
        ended => ended?,
    }
    out.note(format_args!("Volume {name} restored."));
    if listed.is_none() {
        out.warn(format_args!(
            "volume {name} is newer than the cluster's backup, so no service mounts it; deploy its \
             services again"
        ));
    }
    Ok(())
}

/// Prints the plan's warning, and returns its snapshot. Fails if the user must choose one.
fn announce<'a>(
    planned: &VolumeRestore<'a>,
    out: &mut Printer,
) -> anyhow::Result<Option<&'a Snapshot>> {
    let name = planned.name;
    let choice = format!(
        "choose one of `swarm volume snapshots {name}`, and run `swarm volume restore --force \
         --node self --snapshot ID {name}`"
    );
    let reason = match planned.source {
        RestoreSource::Snapshot(snapshot) => return Ok(Some(snapshot)),
        RestoreSource::OneOfSeveralOrigins(snapshot) => {
            let origin = snapshot.origin();
            out.warn(format_args!(
                "volume {name} {OTHER_ORIGIN}, and gets the data of origin {origin}; for other data, {choice}"
            ));
            return Ok(Some(snapshot));
        }
        RestoreSource::InDoubt => anyhow::bail!(
            "its latest snapshot is in doubt, because the volume {OTHER_ORIGIN}; {choice}"
        ),
        RestoreSource::Abandoned => anyhow::bail!(
            "a restore or failover had taken it back before all its backups; {choice}"
        ),
        RestoreSource::MaybeAbandoned => anyhow::bail!(
            "a restore or failover may have abandoned its newest backups: a clock was wrong, or a \
             lost node has saved replaced data; {choice}"
        ),
        RestoreSource::NoCommonBackup => anyhow::bail!(
            "no backup has it together with the other volumes of its services; to combine backups \
             from different times, run `swarm volume restore --only --force --node NODE {name}`"
        ),
        RestoreSource::NoBackup | RestoreSource::EmptyInDrill => format!(
            "it has no backup; its tasks wait until you remove its former node, make sure that its \
             host is off, and run `swarm volume import --force --node NODE -i FILE {name}` or `swarm \
             volume reset --force {name}`"
        ),
        RestoreSource::OnlyFolder(newest) => format!(
            "its newest backup ({}) has only a folder; run `swarm volume restore --node NODE --as \
             {name}-dump {name}`, and load the dump",
            describe(newest)
        ),
    };
    out.warn(format_args!("volume {name} is not restored: {reason}"));
    Ok(None)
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
    let is_local = client.volumes().await?.iter().any(|it| it.name == name);
    let is_answering = match listed.and_then(|it| unreported_address(&it.volume, &nodes)) {
        Some((_, address)) => {
            matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
        }
        None => false,
    };
    let local_holder = nodes.iter().find(|it| is_local && it.id == here);
    let record = listed.map(recorded);
    let search = SurvivorSearch { name, record, nodes: &nodes, local_holder, is_answering };
    Ok(search.survivor().map(|it| describe_survivor(name, it)))
}

fn describe_survivor(name: &str, survivor: Survivor<'_>) -> String {
    let host = |node: &Node| node.description.hostname.clone();
    match survivor {
        Survivor::OwnNode(node) => format!("its node {} is back", host(node)),
        Survivor::UnrecordedCopy(node) => format!("{} has a copy", host(node)),
        Survivor::Copy(node) => format!(
            "{} has a copy; to use it, run `swarm volume adopt --force {name} {}`",
            host(node),
            node.id
        ),
        Survivor::Standby(node) => format!(
            "{} has a standby copy; to use it, run `swarm volume failover --force {name}`",
            host(node)
        ),
        Survivor::UnconnectedNode(node, address) => format!(
            "its node {} still answers at {address}; run `swarm leave --force` and `swarm join` there, \
             then `swarm volume adopt --force {name} NODE`; if that is another host, run `swarm volume \
             restore --force --node NODE {name}`",
            host(node)
        ),
    }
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
        if is_ready && (nodes.iter().all(Node::has_reported) || start.elapsed() >= wait) {
            return Ok(());
        }
        anyhow::ensure!(
            is_ready || start.elapsed() < wait.max(READY_TIMEOUT),
            "this node is not ready: `swarm doctor` shows why"
        );
        sleep(POLL_INTERVAL).await;
    }
}
