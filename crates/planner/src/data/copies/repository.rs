//! Whether the cluster may write to its backup repository, and whether jobs found damage there.

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault};
use swarm_types::object::cluster::RepositoryState;
use swarm_types::object::volume_operation::{OperationKind, OperationOutcome, VolumeActivity};
use swarm_types::{ClusterTime, Volume};

/// Why the cluster saves no backups; `None` if it does, or has no repository.
#[must_use]
pub fn repository_refusal(view: &Snapshot) -> Option<CopyFault> {
    let cluster = view.cluster().filter(|cluster| cluster.spec.backup.is_some())?;
    if cluster.is_drill {
        return Some(CopyFault::Drill);
    }
    Some(match cluster.repository.state {
        RepositoryState::Unclaimed => CopyFault::Unclaimed,
        RepositoryState::Foreign => CopyFault::Foreign,
        RepositoryState::Missing => CopyFault::Vanished,
        // After `--force-new-cluster`, the excluded managers may still save backups there.
        RepositoryState::Forced if view.unreported_nodes().next().is_some() => CopyFault::Contested,
        RepositoryState::Owned | RepositoryState::Forced => return None,
    })
}

/// Updates the known damage after the volume's operation has ended. The removal of a snapshot proves
/// nothing, because other snapshots share its data.
pub(crate) fn record_damage(
    volume: &Volume,
    outcome: &OperationOutcome,
    activity: &mut VolumeActivity,
) {
    use OperationKind::{Backup, Check, Restore, RestoreAs};
    // `volume` still has the operation that has ended, and `activity` already has its outcome.
    let Some(operation) = volume.operation() else { return };
    let has_failed_check = activity.outcome(Check).is_some_and(|last| shows_damage(volume, last));
    let has_succeeded = outcome.fault.is_none();
    let damaged = &mut activity.damaged_snapshot;
    match outcome.kind {
        Restore | RestoreAs => {
            let Some(source) = operation.backup_source() else { return };
            let restored = source.id.as_str();
            // Only a named snapshot of this volume's own repository says something about its damage.
            if source.volume != volume.name() || restored.is_empty() {
                return;
            }
            if shows_damage(volume, outcome) {
                restored.clone_into(damaged);
            } else if has_succeeded && !has_failed_check && *damaged == restored {
                // The damaged snapshot can be read again, and no check has found other damage.
                damaged.clear();
            }
        }
        // A check names no snapshot, so the newest one counts as damaged.
        Check if has_failed_check => {
            if let Some(last) = &activity.last_backup {
                damaged.clone_from(&last.snapshot);
            }
        }
        // The node has read the whole repository, and warns of any damage.
        Backup if has_succeeded && outcome.warnings.is_empty() && !damaged.is_empty() => {
            damaged.clear();
            activity.outcomes.retain(|it| it.kind != Check || it.fault.is_none());
        }
        _ => {}
    }
}

/// The volume whose backup a fork's `copy` restores, with the activity that it has after the repository was
/// read with that `fault`. `None` if its known damage stays the same.
///
/// restic reuses damaged data in later backups, unless the record makes the node read them back.
pub(crate) fn damage_of_original<'v>(
    view: &'v Snapshot,
    copy: &Volume,
    fault: Option<&OperationFault>,
) -> Option<(&'v Volume, VolumeActivity)> {
    let fork = copy.annotations.fields.fork.as_ref()?;
    let source = copy.operation()?.backup_source()?;
    let original: &Volume = view.volume_by_name(&source.volume)?;
    if original.stack != fork.source || source.id.is_empty() {
        return None;
    }
    if fault.is_some() && may_have_pruned(view, &fork.source, copy.meta.created_at) {
        return None;
    }
    let is_damaged = match fault {
        // The fault may be that of another volume in the same restore.
        Some(OperationFault::Copy(CopyFault::IncompleteSnapshot { snapshot, .. })) => {
            snapshot.starts_with(&source.id)
        }
        _ => is_damage(original, fault),
    };
    let mut activity = original.activity.clone();
    let last_check = activity.outcome(OperationKind::Check);
    let has_failed_check = last_check.is_some_and(|last| shows_damage(original, last));
    if is_damaged {
        activity.damaged_snapshot.clone_from(&source.id);
    } else if fault.is_none() && !has_failed_check && activity.damaged_snapshot == source.id {
        activity.damaged_snapshot.clear();
    }
    (activity != original.activity).then_some((original, activity))
}

/// Whether data may have been removed from the repositories of the stack's volumes after `since`. To a restore
/// that began then, this looks like damage.
pub(crate) fn may_have_pruned(view: &Snapshot, stack: &str, since: ClusterTime) -> bool {
    view.volumes().filter(|volume| volume.stack == stack).any(|volume| {
        [OperationKind::Backup, OperationKind::Expire].into_iter().any(|kind| {
            volume.operation().is_some_and(|running| running.kind == kind)
                || volume.activity.outcome(kind).is_some_and(|last| last.ended_at > since)
        })
    })
}

/// Whether an operation has failed because the volume's repository is damaged.
fn shows_damage(volume: &Volume, outcome: &OperationOutcome) -> bool {
    is_damage(volume, outcome.fault.as_ref())
}

fn is_damage(volume: &Volume, fault: Option<&OperationFault>) -> bool {
    match fault {
        Some(OperationFault::Copy(CopyFault::IncompleteSnapshot { .. })) => true,
        // All volumes of a group share the outcome, but each has its own repository.
        Some(OperationFault::Copy(CopyFault::Damaged { address, .. })) => {
            address.rsplit('/').next() == Some(volume.name())
        }
        _ => false,
    }
}
