//! When an unfinished round or conversion is tried again, and which nodes a round then avoids.
//!
//! The delay grows with each failure, and faster the more the attempt has cost.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault};
use swarm_types::object::volume_operation::{Operation, OperationKind, VolumeActivity};
use swarm_types::{ClusterTime, Volume};

use crate::volumes::standby::last_migration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
/// Delay after the first failure of an attempt that has cost little.
const FIRST_DELAY: Duration = Duration::from_secs(5);
/// The delay of such rounds grows to their interval, within these limits.
const SHORT_LIMIT: Duration = Duration::from_secs(30);
const LONG_LIMIT: Duration = Duration::from_secs(300);
/// An increment of this many bytes counts like a full copy.
const LARGE_INCREMENT: u64 = 256 << 20;
/// Maximum number of nodes that a round avoids.
const MAX_FAILED_TARGETS: usize = 16;

/// Records in `activity` that the volume's operation of that kind has failed, or could not start.
pub(super) fn record_failure(
    volume: &Volume,
    kind: OperationKind,
    fault: &OperationFault,
    activity: &mut VolumeActivity,
) {
    let operation = volume.operations().find(|it| it.kind == kind);
    activity.retry_delay = match kind {
        OperationKind::Convert => conversion_delay(volume, operation, fault),
        OperationKind::Standby => round_delay(volume, operation, fault),
        _ => return,
    };
    if let Some(round) = operation.filter(|it| is_fault_of_target(volume, it, fault)) {
        let targets = &mut activity.failed_targets;
        targets.retain(|node| *node != round.node);
        targets.push(round.node);
        targets.drain(..targets.len().saturating_sub(MAX_FAILED_TARGETS));
    }
}

/// Records in `activity` that a conversion has given up its copy for other work. The next one copies everything
/// again, so it waits at least as long as this one has run.
pub(super) fn record_giving_way(
    conversion: &Operation,
    now: ClusterTime,
    activity: &mut VolumeActivity,
) {
    let last = activity.retry_delay;
    let doubled = last.saturating_mul(2).clamp(SHORT_LIMIT, HOUR).max(last);
    activity.retry_delay = doubled.max(now.since(conversion.started_at).min(HOUR));
    activity.gave_way_at = Some(now);
}

fn conversion_delay(
    volume: &Volume,
    operation: Option<&Operation>,
    fault: &OperationFault,
) -> Duration {
    let last = volume.activity.retry_delay;
    if *fault == OperationFault::Cancelled {
        last.max(24 * HOUR)
    } else if operation.is_some_and(|it| it.stopping_since.is_some()) {
        last.saturating_mul(10).clamp(MINUTE, WEEK)
    } else {
        last.saturating_mul(2).clamp(FIRST_DELAY, HOUR).max(last)
    }
}

fn round_delay(volume: &Volume, round: Option<&Operation>, fault: &OperationFault) -> Duration {
    let last = volume.activity.retry_delay;
    let policy = volume.policy();
    let is_costly = round.is_some_and(|round| {
        let sent = round.progress.bytes;
        let is_full_copy = sent > 0 && !renews_standby(volume, round);
        is_full_copy || sent >= LARGE_INCREMENT
    });
    // An automatic failover needs a recent copy.
    let interval = if policy.auto_failover.is_some() {
        Duration::ZERO
    } else {
        policy.standby.unwrap_or_default()
    };
    if is_costly {
        last.saturating_mul(4).clamp(SHORT_LIMIT, 2 * HOUR)
    } else if *fault == OperationFault::Cancelled {
        interval.max(SHORT_LIMIT)
    } else {
        last.saturating_mul(2).clamp(FIRST_DELAY, interval.clamp(SHORT_LIMIT, LONG_LIMIT))
    }
}

fn renews_standby(volume: &Volume, round: &Operation) -> bool {
    volume.activity.standby.as_ref().is_some_and(|it| it.node == round.node)
}

/// The standby node gets a second attempt, because any other node needs a full copy.
fn is_fault_of_target(volume: &Volume, round: &Operation, fault: &OperationFault) -> bool {
    use CopyFault::{PeerFailed, PeerTimedOut, PeerUnreachable};
    let is_of_peer = matches!(
        fault,
        OperationFault::Copy(PeerFailed { .. } | PeerTimedOut { .. } | PeerUnreachable { .. })
    );
    let gets_second_attempt =
        renews_standby(volume, round) && volume.activity.retry_delay.is_zero();
    is_of_peer && !gets_second_attempt
}

/// When the volume's conversion may start again; `None` unless the last one has failed or given way.
pub(super) fn conversion_at(volume: &Volume) -> Option<ClusterTime> {
    let ended_at = failed_at(volume, OperationKind::Convert).max(volume.activity.gave_way_at)?;
    Some(ended_at.after(volume.activity.retry_delay))
}

/// When the next round is due; `None` unless the last one has failed.
pub(super) fn round_at(view: &Snapshot, volume: &Volume) -> Option<ClusterTime> {
    let failed_at = failed_at(volume, OperationKind::Standby)?;
    let delay = volume.activity.retry_delay;
    // A node that joins or returns may be what the round lacked, and a release waits for a round.
    let arrivals = view.nodes().flat_map(|it| [it.status.activated_at, it.status.returned_at]);
    let has_news = arrivals.chain([last_migration(view, volume)]).any(|at| at > Some(failed_at));
    if !has_news {
        return Some(failed_at.after(delay));
    }
    // The full copy itself may be what takes the node down.
    if delay > LONG_LIMIT {
        return Some(failed_at.after(LONG_LIMIT));
    }
    Some(failed_at)
}

fn failed_at(volume: &Volume, kind: OperationKind) -> Option<ClusterTime> {
    volume.activity.outcome(kind).filter(|it| it.fault.is_some()).map(|it| it.ended_at)
}
