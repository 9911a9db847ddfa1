//! The progress and the result of an operation on a volume, as text.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_client::{ClusterVolume, EndedOperation, VolumeOperation};
use swarm_types::Node;
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationPhase, OperationProgress,
};
use swarm_types::text::{decimal_size, format_duration, short_id};

/// Such as `move of volume pg`.
pub(super) fn subject(wanted: &VolumeOperation) -> String {
    if wanted.volume.is_empty() {
        return format!("{} of stack {}", wanted.kind.as_str(), wanted.stack);
    }
    format!("{} of volume {}", wanted.kind.as_str(), wanted.volume)
}

pub(super) const fn phase(phase: OperationPhase) -> &'static str {
    match phase {
        OperationPhase::Preparing => "preparing",
        OperationPhase::Freezing => "freezing",
        OperationPhase::Copying => "copying",
        OperationPhase::Stopping => "stopping",
        OperationPhase::Finishing => "finishing",
    }
}

pub(super) fn progress(operation: &Operation) -> String {
    match operation.phase {
        OperationPhase::Copying if operation.kind == OperationKind::Failover => {
            "preparing the standby node".to_owned()
        }
        OperationPhase::Copying if operation.kind == OperationKind::Expire => "deleting".to_owned(),
        OperationPhase::Copying if operation.kind == OperationKind::Check => "reading".to_owned(),
        OperationPhase::Copying => copied(operation.progress),
        OperationPhase::Preparing => "preparing the nodes".to_owned(),
        OperationPhase::Freezing => "taking the snapshots".to_owned(),
        OperationPhase::Stopping => "stopping any running tasks".to_owned(),
        OperationPhase::Finishing => "copying the last changes".to_owned(),
    }
}

fn copied(progress: OperationProgress) -> String {
    let OperationProgress { bytes, total_bytes, rate, expected_pause } = progress;
    let amount = match (bytes, total_bytes) {
        (0, 0) => "copying".to_owned(),
        (_, 0) => decimal_size(bytes),
        _ => format!("{} of {}", decimal_size(bytes), decimal_size(total_bytes)),
    };
    let rate = (rate > 0).then(|| format!("{}/s", decimal_size(rate)));
    let pause =
        (!expected_pause.is_zero()).then(|| format!("expected pause {}", rounded(expected_pause)));
    Vec::from_iter([Some(amount), rate, pause].into_iter().flatten()).join(", ")
}

/// Rounds up to 10 ms.
fn rounded(pause: Duration) -> String {
    let millis = u64::try_from(pause.as_micros().div_ceil(10_000) * 10).unwrap_or(u64::MAX);
    format_duration(Duration::from_millis(millis))
}

pub(super) fn failure(wanted: &VolumeOperation, ended: &EndedOperation) -> String {
    let why = ended.outcome.fault.as_ref().map(|it| it.with_advice()).unwrap_or_default();
    let text = format!("{} failed: {why}", subject(wanted));
    if wanted.kind != OperationKind::Move {
        return text;
    }
    let Some(first) = ended.group().next() else { return text };
    let services = BTreeSet::from_iter(ended.group().flat_map(|it| it.services.iter().cloned()));
    let stays = match &Vec::from_iter(services)[..] {
        [] => format!("volume {} stays on {} with its data", wanted.volume, first.hostname),
        [one] => format!("service {one} stays on {} with its data", first.hostname),
        all => format!("services {} stay on {} with their data", all.join(", "), first.hostname),
    };
    format!("{text}\n{stays}")
}

/// One line for each volume of the group, then the pause and the old copy.
pub(super) fn success(
    wanted: &VolumeOperation,
    ended: &EndedOperation,
    old_host: Option<&str>,
) -> Vec<String> {
    use OperationKind::{Backup, Expire, RestoreAs};
    let place =
        |it: &ClusterVolume| format!("volume {} is now on {}", it.volume.name(), it.hostname);
    let saved = |it: &ClusterVolume| {
        let snapshot = it.volume.activity.last_backup.as_ref().map_or("", |it| &it.snapshot);
        format!("volume {} is saved as snapshot {}", it.volume.name(), short_id(snapshot))
    };
    let is_new = |it: &&ClusterVolume| it.volume.name() == wanted.new_volume;
    let mut lines: Vec<String> = match wanted.kind {
        Backup => ended.group().map(saved).collect(),
        Expire => vec![format!(
            "deleted {} from the backups of volume {}",
            wanted.snapshot, wanted.volume
        )],
        RestoreAs => ended.volumes.iter().filter(is_new).map(place).collect(),
        _ => ended.group().map(place).collect(),
    };
    if !ended.outcome.pause.is_zero() && ended.group().any(|it| !it.services.is_empty()) {
        lines.push(format!("pause: {}", rounded(ended.outcome.pause)));
    }
    // A failover may have run as a move, whose source the leader removes.
    let has_moved = ended.group().any(|it| it.volume.activity.spare.moved().next().is_some());
    let is_restore = wanted.kind == OperationKind::Restore;
    let becomes_history = is_restore && ended.group().any(|it| it.volume.history().is_some());
    if !has_moved
        && !becomes_history
        && let Some(host) = old_host
    {
        lines.push(format!(
            "the old copy stays on {host} until you remove it: see `swarm volume ls --node {host}`"
        ));
    }
    if is_restore && old_host.is_some() {
        lines.push(format!(
            "to undo the restore, run `{}`",
            undo_command(wanted, ended.outcome.id.as_str())
        ));
    }
    lines
}

/// Where a conversion has put a volume, and how to free the space of its source.
pub(super) fn conversion(volume: &ClusterVolume, pause: Duration, nodes: &[Node]) -> Vec<String> {
    let name = volume.volume.name();
    let host = &volume.hostname;
    let (place, effect) = if volume.pool(nodes).is_some() {
        ("in the pool", "frees that space now")
    } else {
        ("a plain directory", "removes it now, but any snapshots hold its space until they expire")
    };
    let mut line = format!("volume {name} is now {place} on {host}");
    if !volume.services.is_empty() {
        line += &format!("; pause: {}", rounded(pause));
    }
    let source = volume.volume.activity.spare.moved().next_back().map(|(_, copy, _)| copy);
    let mut copies = volume.old_copies(nodes).into_iter();
    let old = copies.find(|(_, it)| it.mark.is_some_and(|mark| Some(mark.id) == source));
    let old = old.filter(|(_, it)| it.name != name).map(|(_, it)| {
        format!(
            "its old copy stays for 7 days: `swarm volume rm --node {host} {}` {effect}",
            it.name
        )
    });
    [line].into_iter().chain(old).collect()
}

/// The command that returns to the state that the restore with this id replaces.
pub(super) fn undo_command(wanted: &VolumeOperation, id: &str) -> String {
    let only = if wanted.with_group { "" } else { " --only" };
    format!("swarm volume restore{only} --snapshot {} {}", short_id(id), wanted.volume)
}

/// The host whose copy the operation replaces and keeps. `volumes` are those before its start.
pub(super) fn old_host(wanted: &VolumeOperation, volumes: &[ClusterVolume]) -> Option<String> {
    use OperationKind::{Failover, Import, Restore};
    let volume = volumes.iter().find(|it| it.volume.name() == wanted.volume)?;
    let is_replaced = matches!(wanted.kind, Restore | Import | Failover);
    (has_copy(volume) && is_replaced).then(|| volume.hostname.clone())
}

/// Whether its node has last reported the current copy.
pub(super) fn has_copy(volume: &ClusterVolume) -> bool {
    volume.node.is_some_and(|node| volume.copies.contains(&node))
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::Fault;
    use swarm_types::object::volume_operation::OperationOutcome;
    use swarm_types::{ClusterTime, OperationId};

    use super::*;
    use crate::view::volumes::tests::cluster;

    fn ended(kind: OperationKind, error: &str) -> (VolumeOperation, EndedOperation) {
        let outcome = OperationOutcome {
            id: OperationId::MIN,
            kind,
            ended_at: ClusterTime::default(),
            fault: (!error.is_empty())
                .then(|| Fault { text: error.to_owned(), ..Fault::default() }.into()),
            warnings: Vec::new(),
            pause: Duration::from_micros(1_234_567),
        };
        let mut volumes = cluster().volumes;
        volumes[0].volume.activity.outcomes.push(outcome.clone());
        (VolumeOperation::new(kind, "pg"), EndedOperation { outcome, volumes })
    }

    #[test]
    fn progress_with_unknown_numbers_leaves_them_out() {
        let bytes = 1_500_000;
        let expected_pause = Duration::from_millis(1500);
        let all = OperationProgress { bytes, total_bytes: 3_000_000, rate: 2_000, expected_pause };

        assert_eq!(copied(OperationProgress::default()), "copying");
        assert_eq!(copied(OperationProgress { bytes, ..OperationProgress::default() }), "1.5MB");
        assert_eq!(copied(all), "1.5MB of 3MB, 2kB/s, expected pause 1.5s");
    }

    #[test]
    fn failed_move_names_the_node_of_the_service() {
        let (wanted, ended) = ended(OperationKind::Move, "node w2 is down");

        assert_eq!(
            failure(&wanted, &ended),
            "move of volume pg failed: node w2 is down\nservice db stays on w1 with its data"
        );
    }

    #[test]
    fn successful_failover_names_node_pause_and_old_copy() {
        let (wanted, ended) = ended(OperationKind::Failover, "");

        let lines = success(&wanted, &ended, old_host(&wanted, &ended.volumes).as_deref());

        assert_eq!(lines[..2], ["volume pg is now on w1", "pause: 1.24s"]);
        assert!(lines[2].starts_with("the old copy stays on w1"), "{lines:?}");
    }
}
