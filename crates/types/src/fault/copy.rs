//! Why files could not be copied to another node, or to or from the backup repository.

use std::time::Duration;

use super::table::faults;
use super::{Fault, Output};
use crate::advice::{Advice, Loss, Remedy};
use crate::text::format_duration;
use crate::volume_policy::{BACKUP_PATH_LABEL, HISTORY_LABEL, MAX_PAUSE_LABEL, STANDBY_LABEL};

/// The advice for a cluster without a backup repository.
pub(super) const SET_REPOSITORY: &str =
    "run `swarm update --backup-repository ADDRESS --backup-secret SECRET`";
/// The harmless way out of a repository that isn't this cluster's.
const OWN_REPOSITORY: &str =
    "choose another repository with `swarm update --backup-repository ADDRESS`";
/// The way to a new pool.
const GIVE_UP_POOL: &str = "to get a new pool instead, fail its volumes over or restore them elsewhere, \
    then remove their unavailable copies with `swarm volume rm --node NODE COPY`";

/// The `gentler` action, and then one with a loss.
fn or_else(gentler: &str, loss: Loss, action: &str, cost: &str) -> Advice {
    Advice::of([Remedy::harmless(gentler), Remedy::losing(loss, action, cost)])
}

/// For a repository that another cluster may still save to.
fn or_take_over(gentler: &str, action: &str) -> Advice {
    or_else(gentler, Loss::Protection, action, "the other cluster then saves no backups")
}

faults! {
    /// Why files could not be copied to another node, or to or from the backup repository.
    CopyFault {
        /// A program that the copy needs, such as rsync or restic, is not installed on the node.
        NotInstalled "program_not_installed" { program: String, package: String }
            => format!("program {program} not found"), format!("install the package {package}");
        /// rsync, restic or tar failed for a reason that Swarm doesn't recognize.
        ProgramFailed "program_failed" { program: String, output: Output }
            => format!("{program} failed");
        /// A system call failed during the copy.
        Io "copy_io_failed" { action: String, output: Output } => format!("cannot {action}");
        /// The leader cannot write to its folder for temporary files.
        TemporaryFile "temporary_file_failed" { folder: String, output: Output }
            => "cannot write a temporary file", format!("free space in {folder}");
        /// A consistent copy would freeze the volume's writers for longer than they allow.
        PauseExceeded "pause_exceeded" { limit: Duration }
            => format!("pause limit exceeded: the copy needs to freeze the writers for more than {limit:?}"),
            format!("allow a longer pause with the label {MAX_PAUSE_LABEL}");
        /// A consistent copy of a plain directory needs a longer pause than its writers allow. With an `estimate`,
        /// the node saw that coming and froze nothing.
        PlainPauseExceeded "plain_pause_exceeded" { volume: String, limit: Duration, estimate: Option<Duration> }
            => match estimate {
                Some(estimate) => format!(
                    "pause limit exceeded: the copy of volume {volume} would need a pause of about {}, but may \
                     take only {}, so nothing was frozen",
                    format_duration(*estimate), format_duration(*limit)
                ),
                None => format!(
                    "pause limit exceeded: the copy of volume {volume} was not done after a pause of {}",
                    format_duration(*limit)
                ),
            },
            format!(
                "add the label {HISTORY_LABEL}, which needs no long pause, save only a dump with \
                 {BACKUP_PATH_LABEL}, or allow a longer pause with {MAX_PAUSE_LABEL}"
            );
        /// The destination has too little free space. Both amounts are in bytes.
        NoSpace "no_space" { needed: u64, free: u64 }
            => format!(
                "not enough disk space: {} MiB needed, {} MiB free", needed.div_ceil(1 << 20), free >> 20
            ),
            "if history holds enough, the node is freeing it: try again in a few minutes; otherwise free \
             space on its disk";
        /// The destination has too few free inodes.
        NoInodes "no_inodes" { needed: u64, free: u64 }
            => format!("not enough inodes: {needed} needed, {free} free");
        /// The node cannot have a btrfs pool, as without `btrfs-progs`, kernel support or loop devices.
        PoolUnsupported "pool_unsupported" { output: Output }
            => "the host cannot have a btrfs pool",
            format!(
                "install btrfs-progs and run `swarm daemon --check` on it, or remove the labels \
                 {HISTORY_LABEL} and {STANDBY_LABEL}"
            );
        /// Volumes of the node are in a pool whose file or disk is gone.
        PoolMissing "pool_missing" { path: String }
            => format!("the pool {path} is missing"),
            or_else(
                "put it back, and the daemon mounts it automatically",
                Loss::NodeData,
                GIVE_UP_POOL,
                "gives up the data in that pool",
            );
        /// The node cannot mount its pool, or btrfs has made the pool read-only after an error.
        PoolDamaged "pool_damaged" { path: String, output: Output }
            => format!("the pool {path} is damaged"),
            or_else(
                "put an intact one back, and the daemon mounts it automatically",
                Loss::NodeData,
                &format!("{GIVE_UP_POOL}, and delete the damaged file"),
                "gives up the data in that pool",
            );
        /// The pool has too little free space, and cannot grow. Both amounts are in bytes.
        PoolFull "pool_full" { needed: u64, free: u64 }
            => format!("the pool is full: {} MiB needed, {} MiB free", needed.div_ceil(1 << 20), free >> 20),
            "if history holds enough, the node is freeing it: try again in a few minutes; otherwise free \
             space on its disk; if that is nearly full, `swarm doctor` names what holds it";
        /// The volume contains a btrfs subvolume, whose files a snapshot would omit.
        NestedSubvolume "nested_subvolume" { path: String }
            => format!("a snapshot would omit the nested subvolume {path:?}"),
            "stop the volume's containers, set the shell variable d to that path, and make it a plain directory: \
             `t=$(mktemp -d \"$d.XXXXXX\") && cp -aT \"$d\" \"$t\" && rm -r \"$d\" && mv -T \"$t\" \"$d\"`";
        /// The volume's log outside the pool, or the record of it, is missing or doesn't match the volume.
        LogDamaged "log_damaged" { volume: String, reason: String }
            => format!("the log of volume {volume} is damaged: {reason}"),
            or_else(
                "undo the damage, as \"When the log is damaged\" in docs/reference/volumes.md says",
                Loss::RecentWrites,
                &format!(
                    "go back to a snapshot or backup with `swarm volume restore --snapshot ID {volume}`, or to \
                     the standby copy with `swarm volume failover --force {volume}`"
                ),
                "you give up the writes since then",
            );
        /// The copy needs a snapshot, but the volume is a plain directory.
        NotPooled "volume_not_pooled" { volume: String }
            => format!("volume {volume} is not in the pool"), "wait for its conversion";
        /// The volume's history has the maximum number of restore points of this kind. The older ones stay.
        TooManySnapshots "too_many_snapshots" { volume: String, limit: u64 }
            => format!("volume {volume} already has {limit} snapshots of this kind"),
            or_else(
                "wait until some expire",
                Loss::OldData,
                &format!("let an admin run `swarm volume expire {volume} SNAPSHOT`"),
                "deletes that snapshot",
            );
        /// The volume's history has another state under this id, which is never overwritten.
        SnapshotExists "snapshot_exists" { volume: String, snapshot: String }
            => format!("volume {volume} already has a snapshot {snapshot:.12}");
        /// A file has a `trusted.*` extended attribute, which the copy would lose.
        TrustedAttribute "trusted_attribute" { path: String, name: String }
            => format!("cannot copy extended attribute {name} of {path:?}: trusted.* is not supported");
        /// The repository address, the backup secret, a backup path or an archive is malformed.
        Invalid "copy_input_invalid" { subject: String, reason: String, remedy: Advice }
            => format!("invalid {subject}: {reason}");
        /// The connection to the receiving node failed.
        PeerUnreachable "receiver_unreachable" { address: String, output: Output }
            => format!("the connection to {address} failed"),
            "check that firewalls allow this port between all nodes";
        /// The receiving node didn't finish a step in time.
        PeerTimedOut "receiver_timed_out" { limit: Duration }
            => format!("the receiving node has not finished within {} s", limit.as_secs()),
            "check its disk";
        /// The receiving node failed, or refused the transfer.
        PeerFailed "receiver_failed" { cause: Option<Box<Fault>>, output: Output }
            => "on the receiving node";
        /// The cluster has no backup repository.
        NoRepository "repository_not_set" => "the cluster has no backup repository", SET_REPOSITORY;
        /// The secret with the repository's credentials doesn't exist.
        NoSecret "repository_secret_missing" { secret: String }
            => format!("backup secret {secret} not found"),
            format!("create it with `swarm secret create {secret} FILE`");
        /// The cluster is a drill, which only reads the backup repository.
        Drill "repository_read_only" => "a drill never writes to the backup repository";
        /// The repository address is new, and the leader hasn't claimed it yet.
        Unclaimed "repository_unclaimed"
            => "the leader has not claimed the backup repository yet", "try again, or run `swarm doctor`";
        /// The leader has found that another cluster owns the backup repository.
        Foreign "repository_foreign"
            => "no backups are saved: another cluster owns the backup repository",
            or_take_over(
                OWN_REPOSITORY,
                "if that cluster is gone or must stop saving, run `swarm update --take-over`",
            );
        /// The leader no longer finds this cluster's claim in the backup repository.
        Vanished "repository_vanished"
            => "no backups are saved: the backup repository was deleted, or its storage is not mounted",
            or_else(
                "bring it back",
                Loss::OldData,
                "create it again with `swarm update --take-over`",
                "the new repository has none of the earlier backups",
            );
        /// After `--force-new-cluster`, the excluded managers may still write to the backup repository.
        Contested "repository_contested"
            => "backups of the cluster are paused: nodes have not connected since --force-new-cluster, \
                and may still save backups",
            Advice::of([
                Remedy::losing(Loss::Protection, "remove them", "they must join again as new nodes"),
                Remedy::losing(
                    Loss::Protection,
                    "run `swarm update --take-over`",
                    "those nodes then save no backups",
                ),
            ]);
        /// A write was refused, because the repository names another cluster as its owner.
        NotOwner "repository_not_owned" { address: String }
            => format!("cannot write to backup repository {address}: this cluster does not own it"),
            or_take_over(
                OWN_REPOSITORY,
                "unless another cluster still needs it, run `swarm update --take-over`",
            );
        /// A write was refused, because the node finds no owner in the repository.
        NoOwner "repository_without_owner" { address: String }
            => format!(
                "cannot write to backup repository {address}: it was deleted, or this node does not share \
                 its storage"
            ),
            "mount a folder at the same path on all nodes, or follow `swarm doctor`";
        /// The password in the backup secret doesn't open the repository.
        WrongPassword "repository_wrong_password" { address: String }
            => format!("wrong password for backup repository {address}"),
            "set RESTIC_PASSWORD to the password that the backups were made with";
        /// Files of the repository are missing or corrupt. `restic check --read-data` shows which.
        Damaged "repository_damaged" { address: String, output: Output }
            => format!("damaged backup repository {address}"),
            "restore what you still need, then move that folder aside and back up again";
        /// The repository's storage doesn't answer, or refuses access.
        Unreachable "repository_unreachable" { address: String, output: Output }
            => format!("cannot reach backup repository {address}"),
            "check the address, the storage and the keys in the backup secret";
        /// The storage answers, but has no repository at the address.
        NotFound "repository_not_found" { address: String }
            => format!("backup repository {address} not found"),
            "check the address, or make a backup first";
        /// Another cluster, or a user's restic, holds a lock on the repository.
        Locked "repository_locked" { address: String }
            => format!("backup repository {address} is locked by another cluster or program"),
            "wait for its end; the lock of a dead program expires after 30 minutes";
        /// No snapshot matches the request, or several do.
        NoSnapshot "snapshot_not_selected" { reason: String, remedy: Advice }
            => format!("cannot select a snapshot: {reason}");
        /// The snapshot is what a failed backup left behind, and lacks files.
        IncompleteSnapshot "snapshot_incomplete" { snapshot: String, files: u64, expected: u64 }
            => format!(
                "invalid snapshot: {snapshot:.12} has only {files} of {expected} files, because its backup \
                 failed"
            ),
            Remedy::losing(
                Loss::RecentWrites,
                "choose an older one with `swarm volume restore --snapshot ID VOLUME`",
                "loses the writes since that backup",
            );
        /// The leader found that the volume's snapshots are gone from the repository.
        SnapshotsDeleted "snapshots_deleted" { volume: String }
            => "its snapshots were deleted from the repository",
            format!("run `swarm volume backup {volume}`");
    }
}

impl CopyFault {
    /// True if the fault ends when this cluster takes the backup repository over.
    #[must_use]
    pub const fn needs_take_over(&self) -> bool {
        matches!(self, Self::Foreign | Self::Vanished | Self::Contested | Self::NotOwner { .. })
    }
}
