//! Why a volume operation failed or could not start, and what went wrong despite its success.

use std::time::Duration;

use super::table::faults;
use super::words::in_words;
use super::{CopyFault, FailoverFault, Output, TaskFault, VolumeFault};
use crate::advice::{Advice, Loss, Remedy};
use crate::disruption::BUDGET_EXCEEDED;
use crate::volume_policy::{BACKUP_PATH_LABEL, BACKUP_SERVICE_LABEL, MAX_PAUSE_LABEL};

faults! {
    /// Why a move, backup, restore, import, standby round or failover failed or could not start.
    OperationFault includes Volume(VolumeFault), Copy(CopyFault), Job(JobFault) {
        /// A user ran `swarm volume cancel`.
        Cancelled "operation_cancelled" => "a user cancelled it";
        /// A user started another operation, which took the place of this one.
        Replaced "operation_replaced" { by: String } => format!("a user's {by} has replaced it");
        /// A node that takes part in the operation is down.
        NodeDown "operation_node_down" { node: String } => format!("node {node} is down");
        /// A node that the operation needs is not connected.
        NodeNotReady "operation_node_not_ready" { node: String, remedy: Advice }
            => format!("node {node} is not ready");
        /// The node that has the volumes is not connected.
        SourceNotReady "source_not_ready" { volumes: Vec<String>, node: String }
            => format!("cannot read volume {}: node {node} is not ready", volumes.join(", "));
        /// The volume has the scope `per-node`, so there is no single copy to work on.
        PerNode "volume_per_node" { volume: String }
            => format!("volume {volume} has a copy on each node"),
            format!("run `swarm volume update --scope single {volume}` first");
        /// The volume has no node, and the request names none.
        NoNode "volume_without_node" { volume: String }
            => format!("volume {volume} is on no node"), "add --node";
        /// No task has used the volume yet.
        NoData "volume_without_data" { volume: String } => format!("volume {volume} has no data yet");
        /// The volume's node is still renaming a copy that was just made current.
        Switching "volume_switching" { volume: String }
            => format!("volume {volume} is switching to a new copy"), "try again shortly";
        /// The command of `swarm.backup.before` needs a task, and a user has stopped the stack.
        HookStopped "backup_hook_stopped" { volume: String, stack: String }
            => format!("the command before the backup of volume {volume} cannot run while stack {stack} is stopped"),
            format!("run `swarm stack start {stack}` first");
        /// Volumes that share services, and so are copied together, are on different nodes.
        GroupSplit "volume_group_split" { volumes: Vec<String> }
            => format!("these volumes are on different nodes: {}", volumes.join(", "));
        /// During the move, a service began to mount another volume, which would stay behind.
        GroupGrew "volume_group_grew" { volume: String }
            => format!("a service now also mounts volume {volume}"), "run the move again";
        /// A restore would put a volume on another node than the volumes that share services with it.
        RestoreSplitsGroup "restore_splits_group" { volume: String, node: String, other: String }
            => format!("volume {volume} would be restored on {node}, apart from volume {other}, which shares services with it"),
            "restore both from the same node";
        /// The specs that belong to the restored data can no longer be written, so the data stays too.
        SpecsRefused "restore_specs_refused" { why: String }
            => format!("cannot return to the earlier specs: {why}");
        /// The name for the restored volume is not valid.
        InvalidName "volume_name_invalid" { volume: String }
            => format!("invalid volume name {volume:?}"), "use 2 to 255 letters, digits, _ . and -";
        /// A volume already has the name for the restored volume.
        NameTaken "volume_name_taken" { volume: String, node: Option<String> }
            => format!(
                "volume {volume} exists{}", node.as_ref().map(|it| format!(" on {it}")).unwrap_or_default()
            ),
            "remove it, or use another name";
        /// A volume took the name for the restored volume during the restore.
        NameTakenMeanwhile "volume_name_taken_meanwhile" { volume: String, copy: String }
            => format!("volume {volume} exists now: the restored copy is {copy}");
        /// The target of the move already has the volume.
        AlreadyThere "target_has_volume" { volume: String, node: String }
            => format!("volume {volume} is already on {node}");
        /// No other node can run the services that mount the volumes.
        NoTarget "target_not_found" { volumes: Vec<String> }
            => format!("no other node can run the services of volume {}", volumes.join(", ")),
            "add a node, or relax their constraints";
        /// The target node's host is shutting down.
        TargetStopping "target_stopping" { node: String }
            => format!("node {node} takes no tasks: its host shuts down"), "choose another node";
        /// The target node is drained or paused.
        TargetInactive "target_inactive" { node: String, remedy: Advice }
            => format!("node {node} takes no tasks");
        /// The target node doesn't listen for other nodes.
        TargetWithoutPort "target_without_port" { node: String }
            => format!("node {node} has no port for peers"), "`swarm doctor` shows why";
        /// The target node fails a scheduler filter for a service that mounts the volume.
        TargetUnfit "target_unfit" { node: String, service: String, filter: String }
            => format!("node {node} cannot run service {service} ({filter})"),
            "change the service, or choose another node";
        /// The volume is a host folder, and cannot get another copy on that node.
        FolderUnfit "folder_unfit" { volume: String, node: String, reason: String }
            => format!("volume {volume} cannot have its folder on {node}: {reason}");
        /// The name is that of a host folder's volume, and the managers no longer know its path.
        FolderUnknown "folder_unknown" { volume: String }
            => format!("volume {volume} was a host folder, whose path is no longer recorded"),
            format!(
                "deploy the service that mounts the folder and repeat this, or run `swarm volume restore \
                 --node NODE --as NAME {volume}`"
            );
        /// A service that mounts the volume also mounts a folder of the host `home`, so it cannot follow.
        ServiceTied "service_tied_to_host"
            { service: String, mount: String, home: String, node: String }
            => format!("the mount {mount} ties service {service} to {home}, so it cannot run on {node}"),
            Advice::of([
                Remedy::harmless("replace the mount by a named volume, and import its files"),
                Remedy::losing(
                    Loss::VolumeData,
                    format!("run `swarm up --detach --move-without-data {service}={node}`"),
                    format!("leaves its data behind on {home}"),
                ),
            ]);
        /// A service that mounts the volume also uses a device of the host `home`, so it cannot follow.
        DeviceTied "service_tied_to_device"
            { service: String, device: String, home: String, node: String }
            => format!("the device {device} ties service {service} to {home}, so it cannot run on {node}"),
            format!("if {node} has the device too, run `swarm up --detach --move-without-data {service}={node}`");
        /// A task on an unreachable node has no lease, so nothing proves that it has stopped writing.
        WriterUnfenced "writer_unfenced" { service: String, node: String }
            => format!("service {service} may still write to the old copy on {node}, which does not answer"),
            Advice::of([
                Remedy::harmless(format!("if {node} can return, start it, and try again")),
                Remedy::losing(
                    Loss::RecentWrites,
                    "make sure that the host is off, then add --force",
                    format!("gives up the writes that only {node} has"),
                ),
            ]);
        /// Stopping the volume's tasks would leave too few members of their service available.
        OverBudget "operation_over_budget" { budget: String, remedy: Advice }
            => format!("{BUDGET_EXCEEDED}: {budget}");
        /// A task that mounts the volume didn't stop in time.
        StopTimedOut "writer_not_stopped" { task: String, limit: Duration }
            => format!("task {task} has not stopped within {} s", limit.as_secs());
        /// The target node doesn't report the copy that the operation made.
        CopyMissing "new_copy_missing" { node: String, copy: String }
            => format!("node {node} does not have the copy {copy}");
        /// The node reported a backup that lacks a snapshot for some volumes of the group.
        NotAllSaved "backup_incomplete" => "the node has not saved all volumes";
        /// Some nodes didn't finish their part of a restore point or a stack's backup in time.
        NodesLate "operation_nodes_late" { nodes: Vec<String>, limit: Duration }
            => format!("node {} did not finish within {} s", nodes.join(", "), limit.as_secs());
        /// The scheduled backup of several groups failed. Each group is saved separately next.
        StackBackupFailed "stack_backup_failed" { cause: Box<OperationFault> }
            => "the backup with the stack's other volumes failed";
        /// A failover was requested for a volume without a standby copy.
        NoStandby "failover_without_standby" { volume: String, remedy: Advice }
            => format!("volume {volume} has no standby copy");
        /// The node that has the standby copy is not connected.
        StandbyNotReady "standby_node_not_ready" { node: String }
            => format!("node {node} is not ready, which has the standby copy");
        /// The standby copies of the group don't show one point in time.
        StandbyUnusable "standby_unusable" { node: String, cause: Box<FailoverFault> }
            => "cannot use the standby copy",
            Advice::of([
                Remedy::harmless("if the volume's node can return, start it"),
                Remedy::losing(
                    Loss::RecentWrites,
                    format!(
                        "`swarm volume ls --node {node}` lists the copies there, and `swarm volume adopt \
                         --copy COPY VOLUME {node}` uses one"
                    ),
                    "gives up later writes, and the volumes may be from different times",
                ),
            ]);
        /// A failover ran as a move to keep all writes, and the move failed. The standby copy is still usable.
        FailoverMoveFailed "failover_move_failed"
            { volume: String, node: String, cause: Box<OperationFault> }
            => format!("cannot get the newest writes from {node}"),
            Advice::of([
                Remedy::harmless("fix the cause, and repeat the failover"),
                Remedy::losing(
                    Loss::RecentWrites,
                    format!("make sure that {node} is off, and run `swarm volume failover --force {volume}`"),
                    "gives up the newest writes",
                ),
            ]);
    }
}

faults! {
    /// Why a node could not do its part of a volume operation.
    JobFault {
        /// The node has no volume of that name.
        NoVolume "local_volume_missing" { volume: String } => format!("no such volume: {volume}");
        /// The volume was created with driver options, so Swarm doesn't hold its files.
        NotOwnFiles "local_volume_external" { volume: String }
            => format!("volume {volume} is a folder of the host, a share or tmpfs"),
            "copy its files at their source";
        /// The node's copy is not the one that tasks last wrote to.
        NotCurrent "local_copy_not_current" { volume: String }
            => format!("this node no longer has the current copy of volume {volume}");
        /// A fork was to copy a host path that is a file, or is missing.
        NotFolder "host_path_not_folder" { path: String }
            => format!("{path} is not a folder"),
            "mount a file read-only (:ro), so that `swarm up` bundles it with the release";
        /// A fork was to copy a host folder that contains the node's volumes, and so its own copy.
        FolderHasVolumes "host_folder_has_volumes" { path: String }
            => format!("host folder {path} contains the node's volumes"),
            "mount a volume in its place in an override file";
        /// The copies for a fork would show different moments, because a daemon restarted during the copy.
        CopiesApart "copies_not_one_instant"
            => "the volumes could not be copied at one instant", "try again";
        /// A plain container mounts the volume. The managers can neither stop it nor move it.
        PlainContainer "plain_container_mounts_volume" { container: String }
            => format!("container {container} mounts the volume, and belongs to no service"),
            "remove it first";
        /// A container still ran on the volume when the last pass of a move began.
        WriterRuns "writer_still_runs" { container: String }
            => format!("container {container} still runs on the volume"), "try again";
        /// A container started during the copy, and may have written to the volume.
        WriterStarted "writer_started"
            => "a container started on the volume during the copy", "try again";
        /// The copy gave way to containers that had to stop, because a freeze would use up their grace period.
        WriterStopped "writer_stopped"
            => "a container on the volume was stopped during the copy", "try again";
        /// A standby round was restarted after a part of its copies was complete.
        RoundInterrupted "standby_round_interrupted"
            => "the round was interrupted: the next one starts again";
        /// The node's daemon restarted after the moment of a restore point had passed.
        PointInterrupted "restore_point_interrupted" => "the node was interrupted";
        /// The node doesn't know how to reach the other node.
        NoPeer "peer_without_port" => "the other node has no port for peers", "`swarm doctor` shows why";
        /// A consistent copy of a plain directory needs as much space again as the volume.
        NoRoomForSnapshot "local_snapshot_no_room" { cause: Box<CopyFault> }
            => "cannot take a local snapshot",
            format!(
                "if history holds enough, a failed backup makes the node free it: try again in a few minutes; \
                 otherwise free space for a second local copy, or back up a dump with the label \
                 {BACKUP_PATH_LABEL}"
            );
        /// The first backup of a volume without a schedule found too much data.
        TooLargeUnasked "backup_too_large_unasked" { volume: String }
            => format!("volume {volume} has over 50 GB, and is saved only if you ask for that"),
            format!(
                "run `swarm volume update --label-add swarm.backup.schedule='0 3 * * *' {volume}`, or set \
                 that label to off"
            );
        /// The command of `swarm.backup.before` exited with an error.
        HookFailed "backup_hook_failed" { volume: String, exit_code: u32, output: Output }
            => format!("the command before the backup of volume {volume} exited with code {exit_code}");
        /// The command of `swarm.backup.before` didn't exit in time.
        HookTimedOut "backup_hook_timed_out" { volume: String, limit: Duration, output: Output }
            => format!(
                "the command before the backup of volume {volume} took over {} hours", limit.as_secs() / 3600
            );
        /// No task is running in which the command of `swarm.backup.before` could run.
        HookWithoutTask "backup_hook_without_task" { volume: String, service: Option<String> }
            => format!(
                "the command before the backup cannot run: no running task{} mounts volume {volume}",
                service.as_ref().map(|it| format!(" of service {it}")).unwrap_or_default()
            );
        /// The command of `swarm.backup.before` could run in the tasks of several services.
        HookAmbiguous "backup_hook_ambiguous" { volume: String, services: Vec<String> }
            => format!(
                "the command before the backup cannot run: {} both mount volume {volume}",
                services.join(" and ")
            ),
            format!("choose one with the label {BACKUP_SERVICE_LABEL}");
        /// The snapshot or the old copy has expired or was removed, or is on another node.
        NoSnapshot "restore_source_missing" { snapshot: String, volume: String }
            => format!("the node has no snapshot {snapshot} of volume {volume}"),
            format!("choose one from `swarm volume snapshots {volume}`");
        /// A deployer tried to restore a snapshot that another stack saved.
        ForeignSnapshot "snapshot_of_other_stack" { snapshot: String, volume: String }
            => format!(
                "snapshot {snapshot} belongs to another stack: only an admin can restore it into volume \
                 {volume}"
            );
        /// The snapshot has only the folder of `swarm.backup.path`, so it cannot replace the volume.
        PartialSnapshot "snapshot_partial" { path: String }
            => format!(
                "the snapshot has only the folder {path}, so the services would start without their data"
            ),
            "restore it as another volume with --as";
        /// The chosen backup lacks a volume of the group. `complete` is the newest snapshot that has them all.
        BackupLacksVolume "backup_lacks_volume"
            { snapshot: String, volume: String, complete: Option<String> }
            => format!(
                "the backup with snapshot {snapshot} lacks volume {volume}, which shares services with it"
            ),
            format!(
                "{}add --only to restore one volume",
                complete.as_ref().map(|it| format!("use --snapshot {it}, or ")).unwrap_or_default()
            );
        /// The target node cannot get the image of a service that mounts the volume.
        ImageUnavailable "target_lacks_image" { cause: Box<TaskFault> } => "cannot get an image";
        /// containerd or the node's volume store failed.
        Runtime "volume_store_failed" { output: Output } => "the node's runtime failed";
        /// The node hit a bug in Swarm.
        Bug "volume_job_bug" { output: Output }
            => "internal error", "report this bug with the log of the node";
    }
}

faults! {
    /// What went wrong in a volume operation that succeeded.
    OperationWarning {
        /// The new snapshot is readable, but the repository's check failed.
        OlderBackupsDamaged "older_backups_damaged" { cause: Box<CopyFault> }
            => "older backups failed their check";
        /// A node thawed its tasks before all other nodes had frozen theirs.
        NotOneInstant "not_one_instant" { volumes: Vec<String> }
            => format!(
                "volume {} was not saved at the same instant as the stack's other volumes", volumes.join(", ")
            ),
            format!("if this repeats, allow a longer pause with the label {MAX_PAUSE_LABEL}");
        /// The volume was saved separately, because the scheduled backup of its stack had failed.
        SavedAlone "saved_alone" { cause: Box<OperationFault> }
            => "the stack's volumes could not be saved together";
        /// A release started although a volume with history got no restore point.
        NoRestorePoint "no_restore_point" { volume: String, cause: Box<OperationFault> }
            => format!("this release started without a restore point of volume {volume}");
        /// The first attempt at a restore point ran out of time. The second one may pause the tasks for longer.
        PointRepeated "restore_point_repeated" { cause: Box<OperationWarning> }
            => "the restore point is taken again";
        /// The new snapshot is saved, but expired ones are still in the repository.
        NotPruned "backups_not_pruned" { cause: Box<CopyFault> } => "old backups were not removed";
        /// The backup found that all earlier snapshots are gone.
        EarlierSnapshotsDeleted "earlier_snapshots_deleted" { volume: String }
            => format!("the earlier snapshots of {volume} were deleted from the repository"),
            format!("find out what deleted them, then run `swarm volume backup {volume}`");
        /// A Redis without an append-only file did not write its dump before the backup. `age` is that of the dump.
        RedisNotSaved "redis_not_saved" { service: String, age: Option<Duration> }
            => match age {
                Some(age) => format!(
                    "service {service} did not save its keys first, so they are as of {} ago",
                    in_words(*age)
                ),
                None => format!("service {service} did not save its keys first, and has no dump.rdb"),
            },
            "start it with `--appendonly yes`, or set swarm.backup.before to a command that saves";
        /// The backup stopped waiting for the leader to save the image that wrote the volume.
        ImageNotSavedYet "image_not_saved_yet"
            => "the volume's image may not be saved yet: an upload still runs";
        /// The backup of the cluster that lists the volume failed.
        NotInCatalog "volume_not_in_cluster_backup"
            => "a restore of the cluster may not find the volume or its image: the backup of the cluster \
                failed",
            "`swarm doctor` shows an admin why";
        /// A failover used the standby copy, so the volume lacks the writes of the last `age`.
        WritesLeftBehind "writes_left_behind" { node: String, age: Duration } => loss(node, *age);
        /// A forced failover began as a move, and fell back to the standby copy when the old node failed.
        FellBackToStandby "fell_back_to_standby" { node: String, age: Duration }
            => format!("the old node failed meanwhile, and {}", loss(node, *age));
    }
}

fn loss(node: &str, age: Duration) -> String {
    format!(
        "the standby copy on {node} was taken {} ago: later writes are only in the old copy",
        in_words(age)
    )
}
