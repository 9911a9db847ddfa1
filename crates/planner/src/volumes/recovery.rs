//! Advises how to get the data of a volume without its node.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::{NodeId, Volume, VolumeId};

use super::folders::check_move;
use super::group::VolumeGroup;
use super::members::{lost_with, replacement};
use super::operations::auto_failover::is_pending;
use super::standby::standby_problem;
use crate::schedule::best_node_for;
use crate::{VolumeState, VolumeStatus};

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

impl VolumeStatus {
    /// False while an automatic failover is under way: a forced one would not wait for the lease.
    fn is_out_of_reach(&self, view: &Snapshot) -> bool {
        self.state == VolumeState::Lost
            || self.state == VolumeState::Unavailable
                && self.node.is_some_and(|it| view.is_down(it))
                && !is_pending(view, &self.volume, view.at())
    }

    /// While no task can reach the data: the node of a usable standby copy.
    #[must_use]
    pub fn failover_node(&self, view: &Snapshot) -> Option<NodeId> {
        let standby =
            self.volume.activity.standby.as_ref().filter(|_| self.is_out_of_reach(view))?;
        (Recovery::of(view, &self.volume)? == Recovery::Standby).then_some(standby.node)
    }

    /// While no task can reach the data: a node that can restore the last backup and run the services.
    #[must_use]
    pub fn restore_node(&self, view: &Snapshot) -> Option<NodeId> {
        let backup = self.volume.activity.last_backup.as_ref()?;
        if backup.is_partial || !self.is_out_of_reach(view) {
            return None;
        }
        let group = VolumeGroup::of(view, &self.volume);
        best_node_for(view, &group.services, |it| check_move(view, &group.services, it.id).is_ok())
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
