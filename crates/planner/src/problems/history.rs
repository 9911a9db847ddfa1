//! Volumes that get no snapshots, or whose history was cut short.

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::fault::ProtectionFault;
use swarm_types::problem::{Problem, ProblemKind, Severity};

use super::observations::Observations;
use super::{nodes, pools, volumes};
use crate::volumes::group::VolumeGroup;
use crate::{HistoryStatus, VolumeStatus, history_statuses};

/// Only for volumes that a service mounts, because the data of the others doesn't change.
pub(super) fn problems(
    view: &Snapshot,
    observed: &Observations,
    statuses: &[VolumeStatus],
) -> Vec<Problem> {
    let histories = history_statuses(view, observed.wall_now());
    let mounted = statuses.iter().filter(|it| !it.services.is_empty());
    mounted.filter_map(|it| problem(view, &it.volume, histories.get(&it.volume.id)?)).collect()
}

fn problem(view: &Snapshot, volume: &Volume, history: &HistoryStatus) -> Option<Problem> {
    let faults = Vec::from_iter(history.faults().cloned());
    let problem = volumes::failed(volume, ProblemKind::History, &faults)?;
    let group = VolumeGroup::of(view, volume);
    let severity = match history.stalled {
        Some(ProtectionFault::HistoryAwaitsConversion { .. }) => {
            if group.volumes.iter().any(|it| it.operation().is_some()) {
                return None;
            }
            Severity::Warning
        }
        Some(_) => Severity::Fault,
        None => Severity::Warning,
    };
    let cause = volume.node.and_then(|node| nodes::cause(view, node));
    let cause = cause.or_else(|| pools::cause_of(view, volume));
    Some(Problem { severity, cause: cause.or_else(|| group_cause(&group, history)), ..problem })
}

/// A group fails as a whole, so it is one incident. A standby label reports a failed conversion too.
fn group_cause(group: &VolumeGroup<'_>, history: &HistoryStatus) -> Option<String> {
    let replicated = group.volumes.iter().find(|it| it.policy().standby.is_some());
    Some(match (&history.stalled, replicated) {
        (Some(ProtectionFault::HistoryNotConverted { .. }), Some(volume)) => {
            volumes::failure_key(volume, ProblemKind::Standby)
        }
        _ => volumes::failure_key(group.volumes.first()?, ProblemKind::History),
    })
}
