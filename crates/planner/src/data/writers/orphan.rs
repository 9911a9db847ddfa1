//! Orphaned tasks that may still write. The managers orphan a task when its node is removed, or has been
//! down for a day. Neither stops its container.

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume_operation::OrphanedWriter;
use swarm_types::{ClusterTime, Node, Volume};

use crate::data::placement::locate::reports_current_copy;
use crate::facts::node_names::hostname;
use crate::plan::fencing::FENCE_MARGIN;

/// The orphaned task on the current copy. `None` if the host of that copy has joined again, because its
/// agent stops the task.
pub(crate) fn orphaned_writer<'v>(
    view: &Snapshot,
    volume: &'v Volume,
) -> Option<&'v OrphanedWriter> {
    let has_joined =
        |node: &Node| node.status.state == NodeState::Ready && reports_current_copy(node, volume);
    let writer = volume.activity.orphaned_writer.as_ref()?;
    if view.nodes_reporting(volume.name()).any(has_joined) {
        return None;
    }
    Some(writer)
}

/// The time from which the volume is fenced: the lease of its orphaned writer has expired. Without such a
/// writer the time is zero, so nothing waits.
///
/// # Errors
///
/// A fault that asks for `--force` if the orphaned task has no lease.
pub(crate) fn orphan_fenced_at(
    view: &Snapshot,
    volume: &Volume,
) -> Result<ClusterTime, OperationFault> {
    let Some(writer) = orphaned_writer(view, volume) else { return Ok(ClusterTime::default()) };
    let at = writer.lease_ends_at.ok_or_else(|| orphan_needs_force(view, volume, writer))?;
    Ok(at.after(FENCE_MARGIN))
}

/// Checks that no orphaned task writes to the current copy at `now`.
///
/// # Errors
///
/// A fault that asks for `--force`.
pub fn check_orphaned_writer(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
) -> Result<(), OperationFault> {
    let Some(writer) = orphaned_writer(view, volume) else { return Ok(()) };
    if now < orphan_fenced_at(view, volume)? {
        return Err(orphan_needs_force(view, volume, writer));
    }
    Ok(())
}

pub(crate) fn orphan_needs_force(
    view: &Snapshot,
    volume: &Volume,
    writer: &OrphanedWriter,
) -> OperationFault {
    let node = volume.node.and_then(|node| view.node(&node));
    let host = node.map_or(volume.removed_hostname.as_str(), |node| hostname(node));
    OperationFault::WriterUnfenced { service: writer.service.clone(), node: host.to_owned() }
}
