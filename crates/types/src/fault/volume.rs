//! Why tasks cannot use a volume.

use super::table::faults;
use super::words::listed;
use super::{CopyFault, OperationFault};
use crate::advice::{Advice, Loss, Remedy};

/// The `gentler` action, and then a reset.
fn or_reset(gentler: String, volume: &str) -> Advice {
    let reset = format!("start empty with `swarm volume reset {volume}`");
    let cost = format!("its services run without the data of {volume}");
    Advice::of([Remedy::harmless(gentler), Remedy::losing(Loss::VolumeData, reset, cost)])
}

faults! {
    /// Why tasks cannot use a volume.
    VolumeFault {
        /// The node that has the volume's data is down.
        NodeDown "volume_node_down" { volume: String, node: String, remedy: Advice }
            => format!("volume {volume} is on {node}, which is down");
        /// The node that has the volume's data is drained.
        NodeDrained "volume_node_drained" { volume: String, node: String, remedy: Advice }
            => format!("volume {volume} is on {node}, which is drained");
        /// The node that has the volume's data is paused.
        NodePaused "volume_node_paused" { volume: String, node: String, remedy: Advice }
            => format!("volume {volume} is on {node}, which is paused");
        /// The host that has the volume's data is shutting down.
        HostStopping "volume_host_stopping" { volume: String, node: String, remedy: Advice }
            => format!("volume {volume} is on {node}, whose host shuts down");
        /// The daemon of the node that has the volume's data was stopped.
        DaemonStopped "volume_daemon_stopped" { volume: String, node: String, remedy: Advice }
            => format!("volume {volume} is on {node}, whose daemon is stopped");
        /// The node that has the volume's data hasn't connected to the current leader.
        NodeUnknown "volume_node_unknown" { volume: String, node: String, remedy: Advice }
            => format!("volume {volume} is on {node}, which is not connected");
        /// A service mounts the volume, but its constraints exclude the node that has the data.
        NodeExcluded "volume_node_excluded" { volume: String, node: String, service: String }
            => format!("volume {volume} is on {node}, which the constraints of service {service} exclude"),
            "change the constraints or the labels of the node";
        /// The volume's data is in a pool that is missing or damaged.
        PoolUnavailable "volume_pool_unavailable"
            { volume: String, node: String, cause: Box<CopyFault>, remedy: Advice }
            => format!("volume {volume} is on {node}, which cannot use its pool");
        /// The node that had the volume's data was removed from the cluster.
        NodeRemoved "volume_node_removed" { volume: String, node: String, remedy: Advice }
            => format!("volume {volume} is lost: its node {node} was removed");
        /// The volume's node has a copy, but not the one that tasks last wrote to.
        CopyOutdated "volume_copy_outdated" { volume: String, node: String, remedy: Advice }
            => format!(
                "volume {volume} is lost: {node} has an older or different copy than its tasks last wrote"
            );
        /// The volume's node no longer reports any copy.
        CopyDeleted "volume_copy_deleted" { volume: String, node: String, remedy: Advice }
            => format!(
                "volume {volume} is lost: {node} no longer has it, because it was deleted or the node left"
            );
        /// The volume is a host folder that lacks its data: its disk isn't mounted, a database's folder is empty, or
        /// another host has replaced its own.
        FolderLost "volume_folder_lost" { volume: String, node: String, reason: String, remedy: Advice }
            => format!("volume {volume} lacks its data on {node}: {reason}");
        /// A restore or an import into an empty volume failed, so tasks would start without their data.
        NotRestored "volume_not_restored"
            { volume: String, operation: String, cause: Box<OperationFault> }
            => format!("volume {volume} has no data, because its {operation} failed"),
            or_reset(format!("run `swarm volume {operation} --node NODE {volume}` again"), volume);
        /// The only copy with the volume's name belongs to another cluster, or to a removed volume.
        ForeignCopy "volume_copy_foreign" { volume: String, node: String }
            => format!("volume {volume} on {node} is a copy that this cluster has no record of"),
            or_reset(format!("if it has the data, run `swarm volume adopt {volume} {node}`"), volume);
        /// Several nodes had a volume of this name before a service mounted it.
        SeveralCopies "volume_copies_ambiguous" { volume: String, nodes: Vec<String>, more: u64 }
            => format!("volume {volume} exists on several nodes ({})", listed(nodes, *more)),
            format!(
                "choose the one with the data with `swarm volume adopt {volume} NODE`, or keep a copy on \
                 each with `swarm volume update --scope per-node {volume}`"
            );
        /// A node has a newer copy than the managers know, as after a restore of the cluster.
        NewerCopy "volume_copy_newer" { volume: String, node: String, remedy: Advice }
            => format!(
                "volume {volume} has a newer copy on {node} than the managers know, as after a restore of \
                 the cluster"
            );
        /// Since a restore or `--force-new-cluster`, some nodes haven't reported which copies they have.
        Unreported "volume_nodes_unreported"
            { volume: String, nodes: Vec<String>, more: u64, remedy: Advice }
            => format!(
                "volume {volume} may have a newer copy on a node that has not reported since the restore \
                 of the cluster or --force-new-cluster ({})",
                listed(nodes, *more)
            );
    }
}
