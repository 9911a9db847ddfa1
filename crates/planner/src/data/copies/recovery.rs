//! Advises how to get the data of a volume without its node.
//!
//! A member is a replica with its own volumes, as in a replicated database.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::advice::{Loss, Remedy};
use swarm_types::object::spare_copy::SpareRole;
use swarm_types::timeline::Lineage;
use swarm_types::{Node, NodeId, Service, Volume, VolumeId};

use super::standby::standby_problem;
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::locate::{locate, rejoined_holder};
use crate::data::placement::members::{member_of, own_volumes};
use crate::data::policy::history::period;
use crate::facts::mounts::users_of;

/// The newest usable data of a volume, apart from its current copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Recovery {
    Standby,
    /// The history on this node, which had the standby copy until a restore replaced the volume's data.
    History(NodeId),
    Backup,
    Dump,
}

impl Recovery {
    /// The best source for the volume's data; `None` if it has none.
    pub(crate) fn of(view: &Snapshot, volume: &Volume) -> Option<Self> {
        if let Some(standby) = volume.activity.standby_unless_older()
            && !view.is_down(standby.node)
            && standby_problem(view, volume).is_none()
        {
            return Some(Self::Standby);
        }
        if let Some(node) = former_standby_with_history(view, volume) {
            return Some(Self::History(node));
        }
        let backup = volume.activity.last_backup.as_ref()?;
        Some(if backup.is_partial { Self::Dump } else { Self::Backup })
    }

    /// How to continue with this data, and what the user gives up by that.
    pub(crate) fn remedy(self, view: &Snapshot, volume: &Volume) -> Remedy {
        let cost = match self {
            Self::History(_) => "loses the writes since that snapshot",
            Self::Standby => "loses the writes since that copy",
            Self::Backup | Self::Dump => "loses the writes since that backup",
        };
        Remedy::losing(Loss::RecentWrites, self.advice(view, volume, ""), cost)
    }

    /// The command that continues with this data. `force_flag` is ` --force` or empty, and follows the subcommand
    /// that replaces the current copy.
    fn advice(self, view: &Snapshot, volume: &Volume, force_flag: &str) -> String {
        let name = volume.name();
        let backup = volume.activity.last_backup.as_ref();
        // A restore or failover has taken the volume back to a state before its last backup.
        let is_abandoned = backup.is_some_and(|it| Lineage::of(volume).has_abandoned(it.stamp()));
        match self {
            Self::Standby => {
                format!("use its standby copy with `swarm volume failover{force_flag} {name}`")
            }
            Self::History(node) => newest_state_advice(view, name, node, force_flag),
            Self::Backup if is_abandoned => format!(
                "restore the last backup that no restore or failover has abandoned with `swarm volume \
                 restore{force_flag} --at now {name} --node NODE`"
            ),
            Self::Backup => {
                format!(
                    "restore its backup with `swarm volume restore{force_flag} {name} --node NODE`"
                )
            }
            Self::Dump => format!(
                "get its dump with `swarm volume restore {name} --node NODE --as {name}-dump`"
            ),
        }
    }
}

/// The node that had the volume's standby copy, if it is still up and the volume has history. A restore gives
/// up the standby copy until the next round, but that node keeps the snapshots.
fn former_standby_with_history(view: &Snapshot, volume: &Volume) -> Option<NodeId> {
    if volume.activity.standby.is_some() || period(view, volume).is_none() {
        return None;
    }
    let former = volume.activity.spare.iter().rfind(|copy| {
        let was_standby = copy.awaits_round && matches!(copy.role, SpareRole::Unused(_));
        let is_elsewhere = Some(copy.node) != volume.node;
        let is_reachable = view.node(&copy.node).is_some() && !view.is_down(copy.node);
        was_standby && is_elsewhere && is_reachable
    });
    former.map(|it| it.node)
}

/// The command that restores the volume from the history on `node`. `--at now` skips abandoned states, and uses
/// a backup instead if that is newer than the history.
fn newest_state_advice(view: &Snapshot, name: &str, node: NodeId, force_flag: &str) -> String {
    let host = view.node(&node).map(|it| it.reference(view.namesakes(it)));
    let host = host.unwrap_or_default();
    format!(
        "restore its newest usable state from the history on {host} with `swarm volume \
         restore{force_flag} --at now --node {host} {name}`"
    )
}

/// The commands that recover the volumes of a dead host; `None` if none has a standby copy, history on
/// another node, a backup or other members.
#[must_use]
pub fn recovery_advice(view: &Snapshot, node: NodeId) -> Option<String> {
    let mut volumes =
        Vec::from_iter(view.volumes_concerning(node).filter(|it| it.node == Some(node)));
    volumes.sort_by(|left, right| left.name().cmp(right.name()));
    let mut steps = Vec::new();
    let mut covered = BTreeSet::<VolumeId>::new();
    for volume in volumes.into_iter().filter(|it| it.copy.has_data()) {
        // An earlier step also recovers this volume.
        if covered.contains(&volume.id) {
            continue;
        }
        // Its host is back with all its writes.
        if rejoined_holder(view, volume).is_some() {
            continue;
        }
        let recovery = Recovery::of(view, volume);
        // Without a usable standby copy, a member gets its data from the other members.
        if recovery != Some(Recovery::Standby)
            && let Some(replace) = replacement(view, volume)
        {
            covered.extend(lost_with(view, volume).iter().map(|it| it.id));
            steps.push(replace);
            continue;
        }
        let Some(recovery) = recovery else { continue };
        // One command recovers a group. A second failover would move the group again.
        let group = VolumeGroup::of(view, volume).volumes.into_iter();
        let included = group.filter(|grouped| match recovery {
            Recovery::Standby | Recovery::History(_) => true,
            // The backup of a volume with a path is only a dump.
            Recovery::Backup => grouped.policy().path.is_none(),
            Recovery::Dump => false,
        });
        covered.extend(included.map(|it| it.id));
        let name = volume.name();
        steps.push(format!("for volume {name}, {}", recovery.advice(view, volume, " --force")));
    }
    (!steps.is_empty()).then(|| {
        format!("if the host is lost, make sure that it is off, and {}", steps.join(", and "))
    })
}

/// True if only its node has the volume's data: it has no usable standby copy, backup or other member.
pub(crate) fn is_stranded(view: &Snapshot, volume: &Volume) -> bool {
    Recovery::of(view, volume).is_none() && replaceable(view, volume).is_none()
}

/// The last resort for the [stranded](is_stranded) volumes of a host that is down; `None` without volumes. Each
/// needs its own command.
pub(crate) fn forced_reset(view: &Snapshot, volumes: &[&Volume]) -> Option<Remedy> {
    if volumes.is_empty() {
        return None;
    }
    let commands =
        volumes.iter().map(|volume| format!("`swarm volume reset --force {}`", volume.name()));
    let commands = Vec::from_iter(commands).join(" and ");
    let action = format!("if the host is lost, make sure that it is off, and run {commands}");
    let costs = Vec::from_iter(volumes.iter().map(|volume| empty_start(view, volume)));
    Some(Remedy::losing(Loss::VolumeData, action, costs.join("; ")))
}

/// What the removal of the node costs if automatic failovers have left writes in its old copies; `None` otherwise.
pub(crate) fn left_writes_cost(view: &Snapshot, node: &Node) -> Option<String> {
    let with_writes = node.volumes.iter().filter(|copy| {
        let volume = copy.mark.and_then(|mark| view.volume(&mark.volume));
        let old = volume.and_then(|volume| volume.old_copy(&copy.name, copy.mark));
        old.and_then(|old| old.lost_writes).is_some_and(|lost| lost.node == node.id)
    });
    let mut names = Vec::from_iter(with_writes.map(|copy| copy.name.as_str()));
    if names.is_empty() {
        return None;
    }
    names.sort_unstable();
    Some(format!("gives up the writes that a failover has left only in {}", names.join(", ")))
}

/// The warning for the removal of a node on which failovers have left writes; `None` for other nodes.
#[must_use]
pub fn left_writes_warning(view: &Snapshot, node: &Node) -> Option<String> {
    let cost = left_writes_cost(view, node)?;
    let host = &node.description.hostname;
    Some(format!(
        "the cluster {cost}; the files stay on {host}, so save them before you erase its disk"
    ))
}

/// The text that follows a command which removes the node: a space and, in parentheses, the loss of the writes
/// that failovers have left there. Empty without such writes.
#[must_use]
pub fn removal_caveat(view: &Snapshot, node: &Node) -> String {
    left_writes_cost(view, node).map(|cost| format!(" ({cost})")).unwrap_or_default()
}

/// The cost of a reset.
pub(crate) fn empty_start(view: &Snapshot, volume: &Volume) -> String {
    let name = volume.name();
    let users = users_of(view, name, volume.slot);
    let users = Vec::from_iter(users.iter().map(|service| service.spec.annotations.name.as_str()));
    match users[..] {
        [] => format!("gives up the data of {name}"),
        [service] => format!("service {service} starts empty, without the data of {name}"),
        _ => format!("services {} start empty, without the data of {name}", users.join(", ")),
    }
}

/// As [`replacement`], with its cost.
pub(crate) fn replacement_remedy(view: &Snapshot, volume: &Volume) -> Option<Remedy> {
    let cost = "loses the writes that only this member has";
    Some(Remedy::losing(Loss::RecentWrites, replacement(view, volume)?, cost))
}

/// Whether the volume has a node, but that is down or can't provide the data.
fn is_lost(view: &Snapshot, volume: &Volume) -> bool {
    volume.node.is_some_and(|node| view.is_down(node) || locate(view, volume, |_| true).is_err())
}

/// The service and slot of the member that owns the volume, if a member on another node is healthy. An empty
/// replacement gets its data from there.
fn replaceable<'v>(view: &'v Snapshot, volume: &Volume) -> Option<(&'v Service, u64)> {
    let (service, slot) = member_of(view, volume)?;
    let has_source = view.tasks_of_service(&service.id).any(|task| {
        let is_elsewhere = task.slot != slot && task.node != volume.node;
        is_elsewhere && task.wanted() && task.status.is_healthy() && !view.is_lost(task)
    });
    has_source.then_some((service, slot))
}

/// If this volume is lost and its member can be replaced: the member's other lost volumes. A reset includes them,
/// because each would keep the member from starting. A volume with a standby copy is not included: a reset
/// forgets that copy.
#[must_use]
pub fn lost_with<'v>(view: &'v Snapshot, volume: &Volume) -> Vec<&'v Volume> {
    let Some((service, slot)) = replaceable(view, volume) else { return Vec::new() };
    if !is_lost(view, volume) {
        return Vec::new();
    }
    let own = own_volumes(view, service, slot).into_iter();
    own.filter(|it| it.id != volume.id && it.activity.standby.is_none() && is_lost(view, it))
        .collect()
}

/// The advice that replaces the member of a volume.
fn replacement(view: &Snapshot, volume: &Volume) -> Option<String> {
    let (service, slot) = replaceable(view, volume)?;
    let names =
        Vec::from_iter([volume].into_iter().chain(lost_with(view, volume)).map(Volume::name));
    Some(format!(
        "replace the member {}.{slot} by an empty one with `swarm volume reset --force {}`, if the \
         other members have the data of {}",
        service.spec.annotations.name,
        volume.name(),
        names.join(" and ")
    ))
}
