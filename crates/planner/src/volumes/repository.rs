//! Whether the cluster may write to its backup repository, and whether jobs found damage there.

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::object::cluster::RepositoryState;
use swarm_types::object::volume_operation::{
    DAMAGED_REPOSITORY, INCOMPLETE_SNAPSHOT, OperationKind, OperationOutcome, VolumeActivity,
};

/// Why the cluster saves no backups, for the user; `None` if it does, or has no repository.
#[must_use]
pub fn repository_refusal(view: &Snapshot) -> Option<&'static str> {
    let cluster = view.cluster().filter(|it| it.spec.backup.is_some())?;
    Some(match cluster.repository.state {
        _ if cluster.is_drill => "a drill never writes to the backup repository",
        RepositoryState::Unclaimed => {
            "the leader has not claimed the backup repository yet: try again, or run `swarm doctor`"
        }
        RepositoryState::Foreign => {
            "no backups are saved: another cluster owns the backup repository; if that cluster is \
             gone or must stop saving, run `swarm update --take-over`"
        }
        RepositoryState::Missing => {
            "no backups are saved: the backup repository was deleted, or its storage is not mounted; \
             bring it back, or create it again with `swarm update --take-over`"
        }
        RepositoryState::Forced if view.unreported_nodes().next().is_some() => {
            "backups of the cluster are paused: nodes have not connected since --force-new-cluster, \
             and may still save backups; remove them, or run `swarm update --take-over`"
        }
        RepositoryState::Owned | RepositoryState::Forced => return None,
    })
}

/// Updates the known damage after the volume's operation has ended. The removal of a snapshot proves
/// nothing, because other snapshots share its data.
pub(super) fn record_damage(
    volume: &Volume,
    outcome: &OperationOutcome,
    activity: &mut VolumeActivity,
) {
    use OperationKind::{Backup, Check, Restore, RestoreAs};
    let Some(operation) = volume.operation() else { return };
    let shows_damage = |it: &OperationOutcome| {
        it.error.contains(INCOMPLETE_SNAPSHOT)
            || it.error.starts_with(DAMAGED_REPOSITORY)
                && it.error.contains(&format!("/{}: ", volume.name()))
    };
    let has_failed_check = activity.outcome(Check).is_some_and(shows_damage);
    let damaged = &mut activity.damaged_snapshot;
    let is_ok = outcome.error.is_empty();
    match outcome.kind {
        Restore | RestoreAs if shows_damage(outcome) => damaged.clone_from(&operation.snapshot),
        Restore | RestoreAs if is_ok && !has_failed_check && *damaged == operation.snapshot => {
            damaged.clear();
        }
        Check if has_failed_check => {
            if let Some(last) = &activity.last_backup {
                damaged.clone_from(&last.snapshot);
            }
        }
        // The node has read the whole repository, and warns of any damage.
        Backup if is_ok && outcome.warning.is_empty() && !damaged.is_empty() => {
            damaged.clear();
            activity.outcomes.retain(|it| it.kind != Check || it.error.is_empty());
        }
        _ => {}
    }
}
