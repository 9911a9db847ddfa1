//! Volumes that get no snapshots, or whose history was cut short.

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::fault::ProtectionFault;
use swarm_types::problem::{Problem, ProblemKind, Severity};

use super::observations::Observations;
use super::{nodes, pools, volumes};
use crate::data::placement::group::VolumeGroup;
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

/// A fault if the volume's history gets no snapshots, or a warning for its other faults.
fn problem(view: &Snapshot, volume: &Volume, history: &HistoryStatus) -> Option<Problem> {
    let faults = Vec::from_iter(history.faults().cloned());
    let problem = volumes::failed(volume, ProblemKind::History, &faults)?;
    let group = VolumeGroup::of(view, volume);
    let severity = match history.stalled {
        Some(ProtectionFault::HistoryAwaitsConversion { .. }) => {
            // The conversion, or other work that it must wait for, is under way.
            if group.volumes.iter().any(|it| it.operation().is_some()) {
                return None;
            }
            Severity::Warning
        }
        Some(_) => Severity::Fault,
        // Snapshots are still taken, but the history is incomplete.
        None => Severity::Warning,
    };
    let cause = volume
        .node
        .and_then(|node| nodes::cause(view, node))
        .or_else(|| pools::cause_of(view, volume))
        .or_else(|| group_cause(&group, history));
    Some(Problem { severity, cause, ..problem })
}

/// The key of the one problem that stands for all volumes of the group, because their snapshots fail together.
/// Usually that is the history problem of the first volume.
fn group_cause(group: &VolumeGroup<'_>, history: &HistoryStatus) -> Option<String> {
    // A volume with a standby label reports the same failed conversion.
    if matches!(history.stalled, Some(ProtectionFault::HistoryNotConverted { .. }))
        && let Some(replicated) = group.volumes.iter().find(|it| it.policy().standby.is_some())
    {
        return Some(volumes::failure_key(replicated, ProblemKind::Standby));
    }
    Some(volumes::failure_key(group.volumes.first()?, ProblemKind::History))
}
