//! Why the data of a volume or of the cluster is less protected than its settings promise.

use std::time::Duration;

use super::copy::SET_REPOSITORY;
use super::table::faults;
use super::words::{in_words, unless_advised};
use super::{CopyFault, FailoverFault, OperationFault, OperationWarning};
use crate::advice::Advice;
use crate::volume_policy::{BACKUP_PATH_LABEL, HISTORY_LABEL};

faults! {
    /// What is wrong with a volume's backups, its history or its standby copy.
    ProtectionFault {
        /// The last backup, repository check, conversion or standby round failed `age` ago.
        Failed "volume_operation_failed"
            { volume: String, operation: String, age: Duration, cause: Box<OperationFault> }
            => format!("the {operation} of volume {volume} failed {} ago", in_words(*age));
        /// The last backup saved a snapshot, but something else went wrong.
        BackupWarned "backup_warning" { volume: String, cause: Box<OperationWarning> }
            => format!("the backup of volume {volume} succeeded, but with a warning");
        /// The last backup of a plain directory froze its tasks for more than 2 s.
        LongPause "backup_long_pause" { volume: String, pause: Duration }
            => format!("the last backup of volume {volume} froze its tasks for {:.1} s", pause.as_secs_f64()),
            format!(
                "to avoid the pause, add the label {HISTORY_LABEL}, or save only a dump with {BACKUP_PATH_LABEL}"
            );
        /// A scheduled backup is over an hour late.
        BackupOverdue "backup_overdue" { volume: String, late: Duration }
            => format!("the backup of volume {volume} is overdue: it was due {} ago", in_words(*late)),
            format!("run `swarm volume backup {volume}`");
        /// A restore or a check found damage in the volume's repository.
        BackupsDamaged "backups_damaged" { volume: String, snapshot: String }
            => format!(
                "the backups of volume {volume} are damaged: snapshot {snapshot:.12} or others cannot be \
                 restored"
            ),
            format!(
                "restore what you still need, move the folder volumes/{volume} out of the repository, and \
                 run `swarm volume backup {volume}` in the cluster that owns it"
            );
        /// The stack's newest backups could not be restored, or it didn't start or pass its checks on them.
        VerificationFailed "backup_verification_failed" { stack: String, age: Duration, why: String }
            => format!("the backups of stack {stack} failed their verification {} ago: {why}", in_words(*age)),
            format!(
                "fix the cause, then run `swarm stack backup {stack}` and `swarm stack backup --verify {stack}`"
            );
        /// The last verification ended with "cannot rehearse", so nothing is known about the backups.
        NotVerified "backup_not_verified" { stack: String, age: Duration, why: String }
            => format!("cannot rehearse the backups of stack {stack} (tried {} ago): {why}", in_words(*age)),
            format!("fix the cause, then run `swarm stack backup --verify {stack}`");
        /// A scheduled verification is over 6 hours late.
        VerificationOverdue "backup_verification_overdue" { stack: String, late: Duration }
            => format!(
                "the verification of the backups of stack {stack} is overdue: it was due {} ago",
                in_words(*late)
            ),
            format!("run `swarm stack backup --verify {stack}`");
        /// The volume has a backup schedule, but the cluster has no repository.
        NoRepository "backup_without_repository" { volume: String }
            => format!("volume {volume} gets no backups yet, because the cluster has no backup repository"),
            SET_REPOSITORY;
        /// The volume has a history label, but its group is not in the pool yet.
        HistoryAwaitsConversion "history_awaits_conversion" { volume: String }
            => format!(
                "volume {volume} gets no history before its conversion, which starts when its \
                 services have settled and may be stopped"
            );
        /// The last attempt to move the volume's group into the pool failed.
        HistoryNotConverted "history_conversion_failed" { volume: String, cause: Box<OperationFault> }
            => format!("volume {volume} gets no history, because its conversion failed");
        /// The volume's node could not take the last periodic snapshot.
        HistoryFailing "history_failing" { volume: String, cause: Box<OperationFault> }
            => format!("volume {volume} gets no new snapshots");
        /// The node has removed snapshots early to make room. `reach` is the age of the oldest one left.
        HistoryCutShort "history_cut_short"
            { volume: String, node: String, period: Duration, reach: Option<Duration> }
            => match reach {
                Some(reach) => format!(
                    "the history of volume {volume} reaches back {} instead of {}, because the pool \
                     on {node} ran short of space",
                    in_words(*reach), in_words(*period)
                ),
                None => format!(
                    "volume {volume} has no history left, because the pool on {node} ran short of space"
                ),
            },
            format!("free disk space on {node}, or lower {HISTORY_LABEL}");
        /// The volume asks for a standby copy, but the cluster has a single host.
        NoSecondNode "standby_without_second_node" { volume: String, remedy: Advice }
            => format!("volume {volume} gets no standby copy until a second node takes tasks");
        /// The volume is a plain directory, and its group gets no standby round before its conversion.
        AwaitsConversion "standby_awaits_conversion" { volume: String }
            => format!(
                "volume {volume} gets no standby copy before its conversion, which starts when its \
                 services have settled and may be stopped"
            );
        /// A release has completed without the standby round that follows its migration.
        StandbyLacksMigration "standby_lacks_migration" { volume: String }
            => format!(
                "the standby copy of volume {volume} was not renewed after this job, so a failover before \
                 the next round undoes its work"
            ),
            format!("`swarm volume inspect {volume}` shows the last attempt");
        /// The standby copies of the volume's group are unusable until the next round.
        StandbyIncomplete "standby_incomplete" { volume: String, cause: Box<FailoverFault> }
            => format!("volume {volume} cannot fail over until its next standby round");
        /// The standby copy has missed a round.
        StandbyOverdue "standby_overdue" { volume: String, age: Duration }
            => format!(
                "the standby copy of volume {volume} is overdue: it was taken {} ago", in_words(*age)
            ),
            format!("`swarm volume inspect {volume}` shows the last attempt");
        /// The volume asks for automatic failover, but might not get it if its node were lost now.
        FailoverAtRisk "failover_at_risk" { volume: String, cause: Box<FailoverFault> }
            => format!("volume {volume} may not fail over");
    }
}

faults! {
    /// What is wrong with the backups of the cluster's state and images.
    ClusterBackupFault includes Copy(CopyFault) {
        /// The leader could not save the cluster's state.
        Failed "cluster_backup_failed" { cause: Box<CopyFault> } => "the backup of the cluster failed";
        /// The state is saved, but expired backups are still in the repository.
        NotPruned "cluster_backups_not_pruned" { cause: Box<CopyFault> }
            => "old backups of the cluster were not removed";
        /// The weekly `restic check` failed.
        CheckFailed "cluster_backup_check_failed" { cause: Box<CopyFault> }
            => "the check of the cluster's backups failed";
        /// The leader found that the cluster's snapshots are gone from the repository.
        Deleted "cluster_backups_deleted"
            => "earlier backups of the cluster were deleted from the repository";
        /// The newest backup is more than a day old.
        Overdue "cluster_backup_overdue" { age: Duration }
            => format!(
                "the backup of the cluster is overdue: the last one was taken {} ago", in_words(*age)
            ),
            "read the log of the leader, and run `swarm backup FILE` meanwhile";
        /// The leader could not save all images that no registry has. Its log has the `more` other errors.
        ImagesFailed "image_backup_failed" { more: u64, cause: Box<ClusterBackupFault> }
            => match more {
                0 => "the backup of the images failed".to_owned(),
                _ => format!("the backup of the images failed with {} errors", more.saturating_add(1)),
            },
            unless_advised(Some(&cause.to_fault()), "run `swarm backup` to try again");
        /// A node that may have an unsaved image doesn't answer.
        ImageUnreported "image_holder_silent" { image: String, node: String }
            => format!("node {node} does not report whether it has {image}"),
            format!("start node {node}, then run `swarm backup`");
        /// A service names an image by its tag, and only workers, whose tags aren't trusted, have it.
        ImageOnlyOnWorkers "image_only_on_workers" { image: String }
            => format!("a service names {image} without a digest, and only workers have it"),
            "load it on a manager, then run `swarm backup`";
        /// No node that has the image could send it to the repository. `node` was tried last.
        ImageNotSaved "image_not_saved"
            { image: String, node: Option<String>, cause: Option<Box<CopyFault>> }
            => match node {
                Some(node) => format!("{image} from node {node}"),
                None => format!("{image}: its nodes are unknown"),
            };
    }
}

impl ClusterBackupFault {
    /// True if the fault ends when this cluster takes the backup repository over.
    #[must_use]
    pub fn needs_take_over(&self) -> bool {
        self.to_fault().chain().any(|it| CopyFault::from(it.clone()).needs_take_over())
    }
}
