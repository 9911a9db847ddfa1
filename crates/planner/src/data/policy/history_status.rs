//! Compares the history that volumes should have with what their nodes report.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::ProtectionFault;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{Timestamp, Volume, VolumeId};

use crate::data::placement::group::VolumeGroup;
use crate::facts::node_names::hostname;

/// The history of a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HistoryStatus {
    /// The period in force for its group.
    pub period: Duration,
    /// Why it gets no new snapshots; `None` if it does.
    pub stalled: Option<ProtectionFault>,
    /// The warning that its node has removed snapshots within the period.
    pub cut: Option<ProtectionFault>,
}

impl HistoryStatus {
    /// Its faults, the most urgent first.
    pub fn faults(&self) -> impl Iterator<Item = &ProtectionFault> {
        self.stalled.iter().chain(&self.cut)
    }
}

/// The status of each volume with history, also if the label is on another volume of its group.
#[must_use]
pub fn history_statuses(view: &Snapshot, now: Timestamp) -> BTreeMap<VolumeId, HistoryStatus> {
    let mut all = BTreeMap::new();
    for labeled in view.volumes().filter(|it| it.history().is_some()) {
        // An earlier volume of the same group has added the status.
        if all.contains_key(&labeled.id) {
            continue;
        }
        let group = VolumeGroup::of(view, labeled);
        let Some(period) = group.history() else { continue };
        let plain = group.unconverted(view);
        for volume in &group.volumes {
            let mut status = reported(view, volume, period, now);
            status.stalled = unconverted(volume, &plain).or(status.stalled);
            all.insert(volume.id, status);
        }
    }
    all
}

/// Why the volume's history waits for a conversion. A group is saved at one instant, so each of its volumes
/// waits for the `plain` ones.
fn unconverted(volume: &Volume, plain: &[&Volume]) -> Option<ProtectionFault> {
    if plain.is_empty() {
        return None;
    }
    let failure = plain
        .iter()
        .find_map(|member| member.activity.outcome(OperationKind::Convert)?.fault.clone());
    let name = volume.name().to_owned();
    Some(match failure {
        Some(cause) => {
            ProtectionFault::HistoryNotConverted { volume: name, cause: Box::new(cause) }
        }
        None => ProtectionFault::HistoryAwaitsConversion { volume: name },
    })
}

/// The status as the volume's own node reports it. No other node can raise an alert for it.
fn reported(view: &Snapshot, volume: &Volume, period: Duration, now: Timestamp) -> HistoryStatus {
    let healthy = HistoryStatus { period, stalled: None, cut: None };
    let Some(node) = volume.node.and_then(|id| view.node(&id)) else { return healthy };
    let Some(pool) = &node.pool else { return healthy };
    let Some(shortfall) = pool.histories.iter().find(|entry| entry.volume == volume.id) else {
        return healthy;
    };
    let stalled = shortfall.fault.clone().map(|cause| ProtectionFault::HistoryFailing {
        volume: volume.name().to_owned(),
        cause: Box::new(cause),
    });
    // The node has removed snapshots early. That no longer matters once the oldest one is a whole period old.
    let reach = shortfall.oldest.map(|oldest| now.since(oldest));
    let covers_period = reach.is_some_and(|reach| reach >= period);
    let is_short = shortfall.is_cut && !covers_period;
    let cut = is_short.then(|| ProtectionFault::HistoryCutShort {
        volume: volume.name().to_owned(),
        node: hostname(node).to_owned(),
        period,
        reach,
    });
    HistoryStatus { period, stalled, cut }
}
