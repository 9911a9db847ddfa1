//! Claims an unused backup repository, and notices another owner and lost backups.
//!
//! No write to the repository relies on this loop, because each write checks the owner itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_raft::Lane;
use swarm_state::Snapshot;
use swarm_storage::transfer::Error;
use swarm_storage::transfer::restic::Root;
use swarm_types::backup_snapshot::BackupSnapshot;
use swarm_types::fault::{ClusterBackupFault, CopyFault};
use swarm_types::object::cluster::{Attempt, RepositoryState, RepositoryStatus};
use swarm_types::object::volume_operation::{BackupRecord, OperationKind, OperationOutcome};
use swarm_types::timeline::POSITION_LEVEL;
use swarm_types::{
    Change, Cluster, Expect, Expected, Group, IdSource, Meta, ObjectId, Volume, VolumeId,
};
use tokio::time::{sleep, timeout};

use super::while_leading;
use crate::{Core, backup_root};

/// How long a read of the state or a commit may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Time between two rounds. A round runs restic twice, for about 1 s of CPU.
const INTERVAL: Duration = Duration::from_secs(60);
/// The backups of the cluster are listed once in this many rounds.
const CLUSTER_ROUNDS: usize = 5;
/// Time until the next round after a failure.
const RETRY: Duration = Duration::from_secs(10);

/// Examines the repository whenever this manager leads, until it stops.
pub(crate) async fn run(core: Arc<Core>) {
    while_leading(&core, |_| lead(&core)).await;
}

async fn lead(core: &Core) {
    let mut searched = BTreeSet::new();
    for round in 0..usize::MAX {
        let (state, mut watch) = core.raft.watch();
        let is_needed = state.cluster().is_some_and(|it| it.spec.backup.is_some() && !it.is_drill);
        let is_restored = state.cluster().is_some_and(|it| {
            it.restored.is_some() && it.repository.state != RepositoryState::Missing
        });
        drop(state);
        let mut wait = INTERVAL;
        if is_needed && let Err(error) = examine(core, round).await {
            tracing::debug!(%error, "cannot examine the backup repository");
            wait = RETRY;
        }
        if is_restored {
            recover_last_backups(core, &mut searched).await;
        }
        let cluster_changed = async {
            while let Ok(batch) = watch.next().await {
                if batch.events.iter().any(|it| matches!(it.object(), ObjectId::Cluster(_))) {
                    return;
                }
            }
            sleep(RETRY).await;
        };
        // Both a change and the timeout begin the next round.
        let _ = timeout(wait, cluster_changed).await;
    }
}

async fn examine(core: &Core, round: usize) -> Result<(), String> {
    if refresh(core).await? != RepositoryState::Owned {
        return Ok(());
    }
    if round.is_multiple_of(CLUSTER_ROUNDS) {
        examine_cluster(core).await?;
    }
    examine_volume(core, round).await
}

/// Reads the owner from the repository, and records the result.
pub(crate) async fn refresh(core: &Core) -> Result<RepositoryState, String> {
    let state = read(core).await?;
    let cluster = state.cluster().ok_or_else(|| CopyFault::NoRepository.with_advice())?;
    let old = &cluster.repository;
    let is_split = state.unreported_nodes().next().is_some();
    let found = match backup_root(&state) {
        Ok(root) => observe(&root, cluster).await.map_err(CopyFault::from),
        Err(fault) => Err(fault),
    };
    let repository = match found.clone() {
        Ok(RepositoryState::Owned) if old.state == RepositoryState::Forced && is_split => {
            old.state.into()
        }
        Ok(new) => new.into(),
        // Both are faults already. The text of an error can differ in each round.
        Err(_) if old.state == RepositoryState::Foreign || old.fault.is_some() => old.clone(),
        Err(fault) => RepositoryStatus { state: old.state, fault: Some(fault) },
    };
    if (old.state, repository.state) == (RepositoryState::Missing, RepositoryState::Owned) {
        recover_last_backups(core, &mut BTreeSet::new()).await;
    }
    if repository != *old {
        let change =
            Change::SetCluster(Box::new(Cluster { repository, ..Cluster::clone(cluster) }));
        commit(core, ObjectId::Cluster(cluster.id), &cluster.meta, change).await?;
    }
    found.map_err(|fault| fault.with_advice())
}

/// Records the backups that only the repository knows: it was unmounted, or a restored state was
/// saved during a volume's first backup. Skips the `searched` volumes, and adds to them.
async fn recover_last_backups(core: &Core, searched: &mut BTreeSet<VolumeId>) {
    let state = core.raft.snapshot();
    let Ok(root) = backup_root(&state) else { return };
    searched.retain(|id| state.volume(id).is_some());
    for volume in state.volumes() {
        if volume.activity.last_backup.is_none()
            && !searched.contains(&volume.id)
            && let Err(error) = recover_last_backup(core, &root, volume).await
        {
            tracing::warn!(%error, volume = volume.name(), "cannot recover the last backup");
        } else {
            searched.insert(volume.id);
        }
    }
}

async fn recover_last_backup(core: &Core, root: &Root, volume: &Volume) -> Result<(), String> {
    let all = root.volume(volume.name()).snapshots().await.map_err(|error| error.to_string())?;
    // An operation may have begun during the listing. A backup records itself.
    let state = read(core).await?;
    let volume = state.volume(&volume.id).filter(|it| {
        it.activity.last_backup.is_none()
            && it.operation().is_none_or(|it| it.kind != OperationKind::Backup)
    });
    let Some(volume) = volume else { return Ok(()) };
    let origin = (volume.id.as_str(), volume.activity.lineage);
    let last = all.into_iter().rfind(|it| (it.volume.as_str(), it.lineage) == origin);
    let Some(last) = last else { return Ok(()) };
    let stamp = last.stamp(state.cluster().map_or("", |it| &it.repository_owner));
    let mut activity = volume.activity.clone();
    activity.last_backup = Some(BackupRecord {
        snapshot: last.id,
        taken_at: stamp.time,
        position: stamp.position.filter(|_| state.level() >= POSITION_LEVEL),
        is_partial: last.path.is_some(),
        at_rest: None,
        revision: last.revision,
    });
    let change = Change::SetVolumeActivity(volume.id, Box::new(activity));
    commit(core, ObjectId::Volume(volume.id), &volume.meta, change).await
}

async fn observe(root: &Root, cluster: &Cluster) -> Result<RepositoryState, Error> {
    use RepositoryState::{Forced, Foreign, Missing, Owned, Unclaimed};
    Ok(match (root.owner().await?, cluster.repository.state) {
        (Some(owner), _) if owner == cluster.repository_owner => Owned,
        (Some(_), _) | (None, Foreign) => Foreign,
        (None, Owned | Forced | Missing) => Missing,
        (None, Unclaimed) => {
            // Only a cluster from before repositories had owners goes by its own id.
            let is_own = |it: &BackupSnapshot| {
                !it.has_origin() && cluster.repository_owner == cluster.id.as_str()
            };
            let is_free = root.cluster().snapshots().await?.iter().all(is_own);
            if is_free { root.claim().await.map(|()| Owned)? } else { Foreign }
        }
    })
}

/// If the backups of the cluster are lost, their check counts as failed, and a backup becomes due.
async fn examine_cluster(core: &Core) -> Result<(), String> {
    let state = read(core).await?;
    let mut status = state.backup_status();
    let (Some(cluster), Some(last)) = (state.cluster(), status.last.take()) else { return Ok(()) };
    let snapshots =
        backup_root(&state).map_err(|fault| fault.to_string())?.cluster().snapshots().await;
    if !snapshots.map_err(|error| error.to_string())?.is_empty() {
        return Ok(());
    }
    let fault = Some(ClusterBackupFault::Deleted);
    status.check = Some(Attempt { ended_at: core.raft.now(), fault, keys_hash: last.keys_hash });
    let change = Change::SetBackupStatus(Box::new(status));
    commit(core, ObjectId::Cluster(cluster.id), &cluster.meta, change).await
}

/// Lists the snapshots of one saved volume. If they are lost, its last backup counts as failed.
async fn examine_volume(core: &Core, round: usize) -> Result<(), String> {
    let state = read(core).await?;
    let saved = Vec::from_iter(state.volumes().filter(|it| it.activity.last_backup.is_some()));
    let volume = saved.get(round % saved.len().max(1)).filter(|it| it.operation().is_none());
    let Some(volume) = volume else { return Ok(()) };
    let root = backup_root(&state).map_err(|fault| fault.to_string())?;
    let fault = match root.volume(volume.name()).snapshots().await {
        Ok(snapshots) if snapshots.is_empty() => {
            CopyFault::SnapshotsDeleted { volume: volume.name().to_owned() }
        }
        Err(error @ (Error::Damaged { .. } | Error::WrongPassword { .. })) => error.into(),
        listed => return listed.map(drop).map_err(|error| error.to_string()),
    };
    let id = IdSource::system().draw();
    let kind = OperationKind::Backup;
    let ended_at = core.raft.now();
    let fault = Some(fault.into());
    let (warnings, pause) = Default::default();
    let mut activity = volume.activity.clone();
    activity.last_backup = None;
    activity.outcomes.retain(|it| it.kind != kind);
    activity.outcomes.push(OperationOutcome { id, kind, ended_at, fault, warnings, pause });
    let change = Change::SetVolumeActivity(volume.id, Box::new(activity));
    commit(core, ObjectId::Volume(volume.id), &volume.meta, change).await
}

async fn read(core: &Core) -> Result<Snapshot, String> {
    core.raft.read(Instant::now() + DEADLINE).await.map_err(|error| error.to_string())
}

/// Fails if the object has changed since it had `meta`.
async fn commit(core: &Core, object: ObjectId, meta: &Meta, change: Change) -> Result<(), String> {
    let versions =
        [Expected::Decided(meta.decided_version), Expected::SpecVersion(meta.spec_version)];
    let expect = versions.map(|what| Expect { object, what }).into();
    let group = Group { request: IdSource::system().draw(), expect, changes: vec![change] };
    let proposed = core.raft.propose(Lane::Control, group, Instant::now() + DEADLINE).await;
    proposed.map(drop).map_err(|error| error.to_string())
}
