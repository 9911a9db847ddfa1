//! When an unfinished round or conversion is tried again, and which nodes a round then avoids.
//!
//! The delay grows with each failure, and faster the more the attempt has cost.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault};
use swarm_types::object::volume_operation::{Operation, OperationKind, VolumeActivity};
use swarm_types::{ClusterTime, Volume};

use crate::data::copies::standby::last_migration;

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
    // The receiving node was at fault, so the next rounds avoid it. The list has the latest failure last.
    if let Some(round) = operation
        && is_fault_of_target(volume, round, fault)
    {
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
    let doubled = last.saturating_mul(2).clamp(SHORT_LIMIT, HOUR);
    let wasted = now.since(conversion.started_at).min(HOUR);
    activity.retry_delay = last.max(doubled).max(wasted);
    activity.gave_way_at = Some(now);
}

/// The delay after a failed conversion. `operation` is `None` if it could not start.
fn conversion_delay(
    volume: &Volume,
    operation: Option<&Operation>,
    fault: &OperationFault,
) -> Duration {
    let last = volume.activity.retry_delay;
    // A user doesn't want it now.
    if *fault == OperationFault::Cancelled {
        return last.max(24 * HOUR);
    }
    // The attempt has stopped the services in vain, and the next one would do so again.
    if operation.is_some_and(|conversion| conversion.stopping_since.is_some()) {
        return last.saturating_mul(10).clamp(MINUTE, WEEK);
    }
    let doubled = last.saturating_mul(2).clamp(FIRST_DELAY, HOUR);
    last.max(doubled)
}

/// The delay after a failed standby round. `round` is `None` if it could not start.
fn round_delay(volume: &Volume, round: Option<&Operation>, fault: &OperationFault) -> Duration {
    let last = volume.activity.retry_delay;
    if round.is_some_and(|round| was_costly(volume, round)) {
        return last.saturating_mul(4).clamp(SHORT_LIMIT, 2 * HOUR);
    }
    let policy = volume.policy();
    // An automatic failover needs a recent copy, so a long interval doesn't lengthen the delay.
    let interval = if policy.auto_failover.is_some() {
        Duration::ZERO
    } else {
        policy.standby.unwrap_or_default()
    };
    // A user has cancelled it, so the next round doesn't follow at once.
    if *fault == OperationFault::Cancelled {
        return interval.max(SHORT_LIMIT);
    }
    let max_delay = interval.clamp(SHORT_LIMIT, LONG_LIMIT);
    last.saturating_mul(2).clamp(FIRST_DELAY, max_delay)
}

/// Whether the round has sent a part of a full copy, or a large increment.
fn was_costly(volume: &Volume, round: &Operation) -> bool {
    let sent = round.progress.bytes;
    let is_full_copy = sent > 0 && !renews_standby(volume, round);
    is_full_copy || sent >= LARGE_INCREMENT
}

/// Whether the round goes to the node that already has the standby copy.
fn renews_standby(volume: &Volume, round: &Operation) -> bool {
    volume.activity.standby.as_ref().is_some_and(|it| it.node == round.node)
}

/// Whether the failure counts against the round's node. The standby node gets a second attempt first, because
/// any other node needs a full copy.
fn is_fault_of_target(volume: &Volume, round: &Operation, fault: &OperationFault) -> bool {
    use CopyFault::{PeerFailed, PeerTimedOut, PeerUnreachable};
    let is_of_peer = matches!(
        fault,
        OperationFault::Copy(PeerFailed { .. } | PeerTimedOut { .. } | PeerUnreachable { .. })
    );
    // A complete round resets the delay to zero.
    let is_first_failure = volume.activity.retry_delay.is_zero();
    let gets_second_attempt = is_first_failure && renews_standby(volume, round);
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
    // Retry early if something has happened since the failure. A node that has joined or returned may be the target
    // that the round lacked, and after a migration the release waits for a round. `None` is less than any time.
    let arrivals = view.nodes().flat_map(|it| [it.status.activated_at, it.status.returned_at]);
    let has_news = arrivals.chain([last_migration(view, volume)]).any(|at| at > Some(failed_at));
    if !has_news {
        return Some(failed_at.after(delay));
    }
    // Costly rounds still pause, because the full copy itself may be what takes the node down.
    if delay > LONG_LIMIT {
        return Some(failed_at.after(LONG_LIMIT));
    }
    Some(failed_at)
}

fn failed_at(volume: &Volume, kind: OperationKind) -> Option<ClusterTime> {
    volume.activity.outcome(kind).filter(|it| it.fault.is_some()).map(|it| it.ended_at)
}
