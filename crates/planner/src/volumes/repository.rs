//! Whether the cluster may write to its backup repository, and whether restores found damage there.

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::object::cluster::RepositoryState;
use swarm_types::object::volume_operation::{
    DAMAGED_REPOSITORY, INCOMPLETE_SNAPSHOT, OperationKind, OperationOutcome,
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

/// The volume's damaged snapshot after its operation has ended, which is empty for none. `None` if the
/// outcome says nothing about that snapshot, as after the restore of an older one.
pub(super) fn damaged_snapshot(volume: &Volume, outcome: &OperationOutcome) -> Option<String> {
    use OperationKind::{Expire, Restore, RestoreAs};
    let (snapshot, error) = (&volume.operation()?.snapshot, &outcome.error);
    let is_damaged = error.contains(INCOMPLETE_SNAPSHOT)
        || error.starts_with(DAMAGED_REPOSITORY)
            && error.contains(&format!("/{}: ", volume.name()));
    let is_resolved = error.is_empty() && volume.activity.damaged_snapshot == *snapshot;
    match outcome.kind {
        Restore | RestoreAs if is_damaged => Some(snapshot.clone()),
        Restore | RestoreAs | Expire if is_resolved => Some(String::new()),
        _ => None,
    }
}
