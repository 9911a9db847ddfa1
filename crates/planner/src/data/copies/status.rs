//! Says whether tasks can use a volume, and what to do if they can't.

use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Remedy};
use swarm_types::fault::{FailoverFault, ProtectionFault, VolumeFault};
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::schedule::ScheduleSpec;
use swarm_types::spec::node::Availability;
use swarm_types::timeline::Lineage;
use swarm_types::{Node, NodeId, Service, Volume};

use super::recovery::{Recovery, forced_reset, is_stranded, replacement_remedy};
use super::standby::{missing_second_node, standby_problem};
use crate::data::operations::failover::conditions::is_pending;
use crate::data::placement::folders::check_move;
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::locate::{adoption, is_readable, locate, rejoined_holder, ways_out};
use crate::data::policy::{backup_hook, backups};
use crate::facts::constraint;
use crate::facts::mounts::users_of;
use crate::facts::node_names::{activation, hostname};
use crate::fit::services::best_node_for;

/// Whether tasks can use a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VolumeState {
    /// No node has its data yet.
    New,
    /// Tasks can use it.
    Ready,
    /// Its node takes no tasks now, or cannot use its pool.
    Unavailable,
    /// Its node was removed, or no longer has the current copy.
    Lost,
    /// A user must choose the copy that has the data.
    Conflict,
    /// A move or a conversion is in progress.
    Moving,
    /// A restore, an import or a failover is in progress.
    Restoring,
}

impl VolumeState {
    const fn of(fault: &VolumeFault) -> Self {
        use VolumeFault::*;
        match fault {
            NodeRemoved { .. }
            | FolderLost { .. }
            | CopyOutdated { .. }
            | CopyDeleted { .. }
            | NotRestored { .. } => Self::Lost,
            ForeignCopy { .. } | SeveralCopies { .. } | NewerCopy { .. } | Unreported { .. } => {
                Self::Conflict
            }
            NodeDown { .. }
            | NodeDrained { .. }
            | NodePaused { .. }
            | HostStopping { .. }
            | DaemonStopped { .. }
            | NodeUnknown { .. }
            | NodeExcluded { .. }
            | PoolUnavailable { .. }
            | Unknown(_) => Self::Unavailable,
        }
    }
}

/// A volume with the facts that follow from the rest of the state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeStatus {
    /// The volume.
    pub volume: Arc<Volume>,
    /// Whether tasks can use it.
    pub state: VolumeState,
    /// The node that has or had the data of a `single` volume; `None` if there is none or several.
    pub node: Option<NodeId>,
    /// Why tasks cannot use the volume; `None` if they can.
    pub problem: Option<VolumeFault>,
    /// Names of the services whose present spec mounts it, sorted.
    pub services: Vec<String>,
    /// All nodes that report a volume of its name.
    pub copies: Vec<NodeId>,
    /// Why a failover cannot use its standby copy; `None` if it can, or if it has none.
    pub standby_problem: Option<FailoverFault>,
    /// The warning that its standby rounds wait for a second node. It replaces their faults.
    pub missing_second_node: Option<ProtectionFault>,
    /// If it has a standby label and is in use: the plain volumes of its group.
    pub unconverted: Vec<Volume>,
    /// Its backups need a task, and wait because the stack is stopped.
    pub is_backup_suspended: bool,
    /// When it is saved: by its label, that of its group, or the default.
    pub backup_schedule: Option<ScheduleSpec>,
    /// That schedule is not only its group's.
    pub has_own_schedule: bool,
    /// No service mounts it any more, and a scheduled backup has yet to save its last writes.
    pub needs_last_backup: bool,
}

impl VolumeStatus {
    /// Whether no task can reach the data. False while an automatic failover is under way: a forced one
    /// would not wait for the lease.
    fn is_out_of_reach(&self, view: &Snapshot) -> bool {
        // An adoption loses no writes, unlike a failover or a restore.
        if rejoined_holder(view, &self.volume).is_some() {
            return false;
        }
        if self.state == VolumeState::Lost {
            return true;
        }
        if matches!(self.problem, Some(VolumeFault::PoolUnavailable { .. })) {
            return true;
        }
        let is_down =
            self.state == VolumeState::Unavailable && self.node.is_some_and(|it| view.is_down(it));
        is_down && !is_pending(view, &self.volume, view.at())
    }

    /// How to use the current copy, if its host has joined again as another node.
    pub(crate) fn adoption(&self, view: &Snapshot) -> Option<Remedy> {
        adoption(view, &self.volume)
    }

    /// Whether its other copies may be needed, because no ready node has a usable current one.
    pub(crate) fn lacks_current_copy(&self, view: &Snapshot) -> bool {
        use VolumeState::{Conflict, Lost, Restoring};
        matches!(self.state, Conflict | Lost | Restoring)
            || (self.volume.copy.has_data() && !is_readable(view, &self.volume))
    }

    /// While no task can reach the data: the node of a usable standby copy.
    #[must_use]
    pub fn failover_node(&self, view: &Snapshot) -> Option<NodeId> {
        let standby = self.volume.activity.standby.as_ref()?;
        if !self.is_out_of_reach(view) {
            return None;
        }
        (Recovery::of(view, &self.volume)? == Recovery::Standby).then_some(standby.node)
    }

    /// While no task can reach the data: a node that can restore the last backup and run the services.
    #[must_use]
    pub fn restore_node(&self, view: &Snapshot) -> Option<NodeId> {
        let backup = self.volume.activity.last_backup.as_ref()?;
        // A partial backup has only the folder of `swarm.backup.path`, so it can't replace the volume.
        if backup.is_partial || !self.is_out_of_reach(view) {
            return None;
        }
        // The volume has gone back to a state before that backup. Its `problem` names the command for that case.
        if Lineage::of(&self.volume).has_abandoned(backup.stamp()) {
            return None;
        }
        let group = VolumeGroup::of(view, &self.volume);
        best_node_for(view, &group.services, |it| {
            it.pool_fault(self.volume.name()).is_none() && check_move(view, &group, it.id).is_ok()
        })
    }
}

/// The status of every volume, sorted by name.
#[must_use]
pub fn volume_statuses(view: &Snapshot) -> Vec<VolumeStatus> {
    view.volumes_with_prefix("").map(|volume| status_of(view, volume)).collect()
}

/// The status of one volume. While an operation moves or replaces its data, it has no problem.
fn status_of(view: &Snapshot, volume: &Arc<Volume>) -> VolumeStatus {
    let users = users_of(view, volume.name(), volume.slot);
    let mut services: Vec<String> =
        users.iter().map(|it| it.spec.annotations.name.clone()).collect();
    services.sort();
    let copies: Vec<NodeId> = view.nodes_reporting(volume.name()).map(|node| node.id).collect();
    let located = locate(view, volume, |_| true);
    let found = located.as_ref().ok().copied().flatten();
    let kind = volume.operation().map(|operation| operation.kind);
    let fault = match located {
        Ok(Some(node)) => {
            unavailable(view, volume, node).or_else(|| excluded(volume, node, &users))
        }
        Ok(None) => None,
        Err(fault) => Some(fault),
    };
    // A `per-node` volume never has a node, so only its copies show that it has data.
    let is_new = found.is_none() && (volume.scope == VolumeScope::Single || copies.is_empty());
    // Only a move or a conversion has a last pass, which copies the final changes after the tasks have stopped.
    let (state, problem) = if kind.is_some_and(OperationKind::has_last_pass) {
        (VolumeState::Moving, None)
    } else if kind.is_some_and(OperationKind::switches_copy) {
        (VolumeState::Restoring, None)
    } else if let Some(fault) = fault {
        (VolumeState::of(&fault), Some(fault))
    } else if is_new {
        (VolumeState::New, None)
    } else {
        (VolumeState::Ready, None)
    };
    let unconverted = if volume.policy().standby.is_some() && !users.is_empty() {
        VolumeGroup::of(view, volume).unconverted(view).into_iter().cloned().collect()
    } else {
        Vec::new()
    };
    let has_own_schedule = backups::own_schedule(view, volume).is_some();
    VolumeStatus {
        backup_schedule: backups::schedule(view, volume),
        has_own_schedule,
        needs_last_backup: has_own_schedule && backups::needs_last_backup(view, volume),
        volume: Arc::clone(volume),
        state,
        node: found.map(|node| node.id).or_else(|| view.volume_node(volume)),
        problem,
        services,
        copies,
        standby_problem: standby_problem(view, volume),
        missing_second_node: missing_second_node(view, volume.name(), volume.policy()),
        unconverted,
        is_backup_suspended: backup_hook::is_suspended(view, volume),
    }
}

/// Why the node of a volume takes no tasks; `None` if it does.
pub(crate) fn unavailable(view: &Snapshot, volume: &Volume, node: &Node) -> Option<VolumeFault> {
    if node.takes_tasks() {
        return None;
    }
    let status = &node.status;
    let availability = node.spec.availability;
    // The node is not down, but it is drained or paused.
    let is_inactive = status.state != NodeState::Down && availability != Availability::Active;
    let remedy =
        if is_inactive { activation(view, node).into() } else { outage_advice(view, volume, node) };
    let volume = volume.name().to_owned();
    let node = hostname(node).to_owned();
    Some(match (status.state, availability) {
        (NodeState::Down, _) => VolumeFault::NodeDown { volume, node, remedy },
        (_, Availability::Drain) => VolumeFault::NodeDrained { volume, node, remedy },
        (_, Availability::Pause) => VolumeFault::NodePaused { volume, node, remedy },
        (_, Availability::Active) if status.host_stops => {
            VolumeFault::HostStopping { volume, node, remedy }
        }
        (NodeState::Disconnected, _) => VolumeFault::DaemonStopped { volume, node, remedy },
        (NodeState::Unknown | NodeState::Ready, _) => {
            VolumeFault::NodeUnknown { volume, node, remedy }
        }
    })
}

/// What to do while the volume's node is down or not connected.
fn outage_advice(view: &Snapshot, volume: &Volume, node: &Node) -> Advice {
    if let Some(adoption) = adoption(view, volume) {
        return Advice::of([adoption]);
    }
    let host = hostname(node);
    if volume.operation().is_none() && is_pending(view, volume, view.at()) {
        return Advice::from(format!("wait for its automatic failover, or start {host} again"));
    }
    let mut remedies = vec![Remedy::harmless(format!("start {host} again"))];
    // A node that isn't down yet may only be restarting, so nothing is reset for it.
    let is_down = view.is_down(node.id);
    // No standby copy, history or backup can bring the data back, but the service's other members have it.
    if is_down
        && Recovery::of(view, volume).is_none()
        && let Some(replace) = replacement_remedy(view, volume)
    {
        let action = format!("make sure that it stays off and {}", replace.action);
        remedies.push(Remedy { action, ..replace });
        return Advice::of(remedies);
    }
    let mut way_out = ways_out(view, volume, Some(node.id));
    way_out.action +=
        &format!(", and add --force if {host} cannot report that its task has stopped");
    remedies.push(way_out);
    if is_down && is_stranded(view, volume) {
        remedies.extend(forced_reset(view, &[volume]));
    }
    Advice::of(remedies)
}

/// A service whose constraints exclude the node of its volume, as after a change of the node's labels.
fn excluded(volume: &Volume, node: &Node, users: &[&Service]) -> Option<VolumeFault> {
    let is_excluded = |it: &&&Service| !constraint::met(&it.spec.task.placement.constraints, node);
    let service = users.iter().find(is_excluded)?.spec.annotations.name.clone();
    let node = hostname(node).to_owned();
    Some(VolumeFault::NodeExcluded { volume: volume.name().to_owned(), node, service })
}
