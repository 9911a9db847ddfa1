//! Ties the first backup of a volume to a backup of the cluster.
//!
//! restic cannot list the repositories below an address, so a restore finds volumes by the catalog in the
//! cluster's backup. A volume's first backup therefore makes a backup of the cluster due, and is reported as
//! done only after that one. The same applies to its first backup after a change of a service, because the
//! restored files refuse an older image.

use swarm_state::Snapshot;
use swarm_types::fault::OperationWarning;
use swarm_types::object::cluster::ClusterBackupStatus;
use swarm_types::object::volume_operation::{Operation, OperationKind, PhaseResult};
use swarm_types::{ClusterTime, NodeId, OperationId, Volume};
use tonic::Status;

use super::schedule;

/// Whether the catalog in the repository has a volume.
#[derive(PartialEq, Eq, Debug)]
enum Listing {
    Listed,
    Pending,
    Failed,
}

/// The volume's running backup, if it is the first or a writer has changed since the cluster's backup.
pub(super) fn of<'v>(state: &Snapshot, volume: &'v Volume) -> Option<&'v Operation> {
    let operation = running_backup(volume)?;
    let saved_at = state.backup_status().last.map(|it| it.taken_at);
    let mut writers = volume.images.iter().filter_map(|it| state.service_by_name(&it.writer));
    // After a backup at rest, a restore must not bring back the services that were removed.
    let is_first = volume.activity.last_backup.is_none()
        || operation.is_scheduled
            && operation.at_rest.is_some()
            && writers.clone().next().is_none()
        || writers.any(|it| saved_at.is_none_or(|at| at < it.meta.updated_at));
    is_first.then_some(operation)
}

fn running_backup(volume: &Volume) -> Option<&Operation> {
    volume.operation().filter(|it| it.kind == OperationKind::Backup)
}

fn listing(status: &ClusterBackupStatus, started_at: ClusterTime) -> Listing {
    if status.last.as_ref().is_some_and(|it| it.taken_at >= started_at) {
        return Listing::Listed;
    }
    match &status.attempt {
        Some(it) if it.ended_at >= started_at && it.fault.is_some() => Listing::Failed,
        _ => Listing::Pending,
    }
}

/// The start of the oldest first backup that waits for a backup of the cluster.
pub(super) fn waiting_since(state: &Snapshot, status: &ClusterBackupStatus) -> Option<ClusterTime> {
    let starts = state.volumes().filter_map(|volume| Some(of(state, volume)?.started_at));
    starts.filter(|at| listing(status, *at) == Listing::Pending).min()
}

/// Checks the result of a node's job. Adds a warning if the backup of the cluster has failed.
///
/// # Errors
///
/// `UNAVAILABLE` until the backup of the cluster's state has ended. The node reports again. The images follow on their
/// own, and may take long.
pub(crate) fn confirm(
    state: &Snapshot,
    node: NodeId,
    id: OperationId,
    result: &mut PhaseResult,
) -> Result<(), Status> {
    let mut volumes = state
        .volumes_concerning(node)
        .filter(|it| running_backup(it).is_some_and(|it| it.id == id));
    let status = state.backup_status();
    let Some(operation) = volumes.find_map(|it| of(state, it)) else {
        return Ok(());
    };
    match listing(&status, operation.started_at) {
        Listing::Pending if schedule::next_job(state).is_some() => {
            return Err(Status::unavailable("the backup of the cluster lacks the volume"));
        }
        Listing::Failed => result.warnings.push(OperationWarning::NotInCatalog),
        Listing::Listed | Listing::Pending => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::ClusterBackupFault;
    use swarm_types::object::cluster::{Attempt, SavedBackup};

    use super::*;

    #[test]
    fn volume_is_listed_only_by_a_backup_that_began_after_its_own() {
        for (taken_at, ended_at, has_failed, expected) in [
            (1, 2, false, Listing::Pending),
            (1, 9, false, Listing::Pending),
            (1, 2, true, Listing::Pending),
            (1, 9, true, Listing::Failed),
            (6, 9, false, Listing::Listed),
            (6, 9, true, Listing::Listed),
        ] {
            let (snapshot, clock_ahead, content_hash, keys_hash) = Default::default();
            let taken_at = ClusterTime(taken_at);
            let ended_at = ClusterTime(ended_at);
            let status = ClusterBackupStatus {
                last: Some(SavedBackup {
                    snapshot,
                    taken_at,
                    clock_ahead,
                    content_hash,
                    keys_hash,
                }),
                attempt: Some(Attempt {
                    ended_at,
                    fault: has_failed.then_some(ClusterBackupFault::Deleted),
                    keys_hash,
                }),
                ..ClusterBackupStatus::default()
            };

            assert_eq!(listing(&status, ClusterTime(5)), expected, "{status:?}");
        }
    }
}
