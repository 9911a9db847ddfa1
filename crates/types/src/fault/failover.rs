//! Why a volume cannot fail over to its standby copy.

use std::time::Duration;

use super::OperationFault;
use super::table::faults;
use crate::text::format_duration;
use crate::volume_policy::AUTO_FAILOVER_LABEL;

faults! {
    /// Why a volume cannot fail over to its standby copy, or won't do so automatically.
    FailoverFault includes Operation(OperationFault) {
        /// The standby node no longer reports the standby copy of a volume in the group.
        StandbyMissing "standby_copy_missing" { volume: String, node: String }
            => format!("node {node} lacks the standby copy of volume {volume}");
        /// The volume `other` joined the group, or got other data, after the last standby round.
        GroupChanged "standby_group_changed" { volume: String, other: String, node: String }
            => format!(
                "volume {other} shares services with {volume}, but was replaced or added after the standby \
                 copy of {volume} on {node} was taken"
            );
        /// The first standby round hasn't finished.
        NoStandbyYet "standby_copy_pending" => "it has no standby copy yet";
        /// A failover would lose more writes than the volume's label accepts.
        StandbyTooOld "standby_copy_too_old" { age: Duration, accepted: Duration }
            => format!(
                "its standby copy is up to {} old at the end of the lease, and {AUTO_FAILOVER_LABEL} \
                 accepts {}",
                format_duration(*age),
                format_duration(*accepted)
            );
        /// The cluster is a drill, or some nodes haven't reported their copies since a restore.
        ClusterRestored "failover_after_restore"
            => "the cluster was restored, and a node may have newer data";
        /// The volume is lost, or a user must choose its copy.
        NoCurrentCopy "failover_without_source" => "no node has its current copy";
        /// The volume's node announced its stop, so it's expected back with all writes.
        CleanShutdown "failover_after_shutdown" { node: String }
            => format!("{node} was shut down cleanly, and has all writes");
        /// No service mounts the volume.
        Unused "failover_of_unused_volume" => "no service mounts it";
        /// Another volume of the group is on another node.
        MemberElsewhere "failover_group_split" { volume: String }
            => format!("volume {volume} is on another node");
        /// Another volume of the group doesn't accept an automatic failover.
        MemberUnlabeled "failover_group_unlabeled" { volume: String }
            => format!("volume {volume} shares services with it, and lacks the label {AUTO_FAILOVER_LABEL}");
        /// A plain container writes to the volume, and no lease stops it.
        PlainWriter "failover_plain_writer" { volume: String, node: String }
            => format!("a plain container on {node} writes to volume {volume}, and has no lease");
        /// The managers have given up the tasks on the volume's node.
        WriterOrphaned "failover_writer_orphaned" { node: String }
            => format!("{node} has been down for more than a day");
        /// The node hasn't confirmed that it stops the task when its lease expires.
        LeaseUnconfirmed "failover_lease_unconfirmed" { node: String, task: String }
            => format!("{node} has not confirmed the lease of task {task}");
        /// Losing one manager can cost the quorum, and without a quorum nothing fails over.
        FewManagers "failover_few_managers"
            => "the cluster has fewer than three managers, so the loss of one stops the volume's tasks";
        /// An automatic failover has been running for over two minutes.
        Stuck "failover_stuck" => "the failover has not finished";
        /// An automatic failover failed. The leader retries.
        AttemptFailed "failover_attempt_failed" { cause: Box<OperationFault> }
            => "the last attempt has failed";
    }
}
