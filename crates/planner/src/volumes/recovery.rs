//! Advises how to get the data of a volume without its node.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::advice::{Loss, Remedy};
use swarm_types::{NodeId, Service, Volume, VolumeId};

use super::group::VolumeGroup;
use super::locate::locate;
use super::members::{member_of, own_volumes};
use super::standby::standby_problem;
use crate::mounts::users_of;

/// The newest usable data of a volume, apart from its current copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Recovery {
    Standby,
    Backup,
    Dump,
}

impl Recovery {
    pub(crate) fn of(view: &Snapshot, volume: &Volume) -> Option<Self> {
        let standby = volume.activity.standby_unless_older();
        if standby
            .is_some_and(|it| !view.is_down(it.node) && standby_problem(view, volume).is_none())
        {
            return Some(Self::Standby);
        }
        let backup = volume.activity.last_backup.as_ref()?;
        Some(if backup.is_partial { Self::Dump } else { Self::Backup })
    }

    /// What the user gives up by continuing with this data.
    pub(super) const fn cost(self) -> &'static str {
        match self {
            Self::Standby => "loses the writes since that copy",
            Self::Backup | Self::Dump => "loses the writes since that backup",
        }
    }

    /// `force_flag` follows the subcommand that replaces the current copy.
    pub(super) fn advice(self, name: &str, force_flag: &str) -> String {
        match self {
            Self::Standby => {
                format!("use its standby copy with `swarm volume failover{force_flag} {name}`")
            }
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

/// The commands that recover the volumes of a dead host; `None` if none has a standby copy, a backup or
/// other members.
#[must_use]
pub fn recovery_advice(view: &Snapshot, node: NodeId) -> Option<String> {
    let mut volumes =
        Vec::from_iter(view.volumes_concerning(node).filter(|it| it.node == Some(node)));
    volumes.sort_by(|left, right| left.name().cmp(right.name()));
    let mut steps = Vec::new();
    let mut covered = BTreeSet::<VolumeId>::new();
    for volume in volumes.into_iter().filter(|it| it.copy.has_data()) {
        let recovery = Recovery::of(view, volume).filter(|_| !covered.contains(&volume.id));
        let is_open = recovery != Some(Recovery::Standby) && !covered.contains(&volume.id);
        if let Some(replace) = replacement(view, volume).filter(|_| is_open) {
            covered.extend(lost_with(view, volume).iter().map(|it| it.id));
            steps.push(replace);
            continue;
        }
        let Some(recovery) = recovery else { continue };
        // One command recovers a group. A second failover would move the group again.
        let group = VolumeGroup::of(view, volume).volumes.into_iter();
        let included = group.filter(|it| match recovery {
            Recovery::Standby => true,
            Recovery::Backup => it.policy().path.is_none(),
            Recovery::Dump => false,
        });
        covered.extend(included.map(|it| it.id));
        let name = volume.name();
        steps.push(format!("for volume {name}, {}", recovery.advice(name, " --force")));
    }
    (!steps.is_empty()).then(|| {
        format!("if the host is lost, make sure that it is off, and {}", steps.join(", and "))
    })
}

/// True if only its node has the volume's data: it has no usable standby copy, backup or other member.
pub(crate) fn is_stranded(view: &Snapshot, volume: &Volume) -> bool {
    Recovery::of(view, volume).is_none() && replaceable(view, volume).is_none()
}

/// The last resort for a [stranded](is_stranded) volume whose host is down.
pub(crate) fn forced_reset(view: &Snapshot, volume: &Volume) -> Remedy {
    let name = volume.name();
    let action = format!(
        "if the host is lost, make sure that it is off, and run `swarm volume reset --force {name}`"
    );
    Remedy::losing(Loss::VolumeData, action, empty_start(view, volume))
}

/// The cost of a reset.
pub(super) fn empty_start(view: &Snapshot, volume: &Volume) -> String {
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
pub(super) fn replacement_remedy(view: &Snapshot, volume: &Volume) -> Option<Remedy> {
    let cost = "loses the writes that only this member has";
    Some(Remedy::losing(Loss::RecentWrites, replacement(view, volume)?, cost))
}

fn is_lost(view: &Snapshot, volume: &Volume) -> bool {
    volume.node.is_some_and(|node| view.is_down(node) || locate(view, volume, |_| true).is_err())
}

/// As [`member_of`], if a member on another node is healthy. An empty member gets its data from there.
fn replaceable<'v>(view: &'v Snapshot, volume: &Volume) -> Option<(&'v Service, u64)> {
    let (service, slot) = member_of(view, volume)?;
    let mut others = view.tasks_of_service(&service.id).filter(|it| it.slot != slot && it.wanted());
    let has_source =
        others.any(|it| it.node != volume.node && it.status.is_healthy() && !view.is_lost(it));
    has_source.then_some((service, slot))
}

/// The other lost volumes of a replaceable member that has lost this one. A reset includes them, because each
/// would keep the member from starting. A volume with a standby copy is not included: a reset forgets that copy.
#[must_use]
pub fn lost_with<'v>(view: &'v Snapshot, volume: &Volume) -> Vec<&'v Volume> {
    let member = replaceable(view, volume).filter(|_| is_lost(view, volume));
    let own = member.into_iter().flat_map(|(service, slot)| own_volumes(view, service, slot));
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
