//! Problems of volumes, of their backups and of their copies.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::{Fault, ProtectionFault};
use swarm_types::object::node::NodeState;
use swarm_types::object::old_copy::OldCopy;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::volume_policy::DEFAULT_MAX_PAUSE;
use swarm_types::{ClockReading, Volume, VolumeId};

use super::observations::Observations;
use super::wording::{fault, in_words, of_faults};
use super::{expected, failovers, members, nodes, pools};
use crate::volumes::operations::last_failure;
use crate::volumes::pool::{is_pooled, pending_conversions};
use crate::volumes::standby::{MAX_FIRST_DELAY, first_round_delayed_until};
use crate::{VolumeState, VolumeStatus, missing_repository};

/// Age of a volume until which a delay of its first standby round is normal.
const USUAL_FIRST_DELAY: Duration = Duration::from_secs(120);

/// Key of the problem that tasks cannot use the volume.
pub(super) fn key(volume: &Volume) -> String {
    format!("volume/{}", volume.name())
}

/// Key of the problem that an automatic failover has left writes in the `old` copy.
pub(super) fn lost_writes_key(volume: &Volume, old: &OldCopy) -> String {
    format!("{}/failover/{}", key(volume), old.generation)
}

pub(super) fn problems(
    view: &Snapshot,
    observed: &Observations,
    statuses: &[VolumeStatus],
) -> Vec<Problem> {
    let mut all = stale_copies(view, statuses);
    let pending = pending_conversions(view).into_values();
    all.extend(pending.filter_map(|it| failed_departure(view, observed, it)));
    for status in statuses {
        let volume = &*status.volume;
        let clock = ClockReading { now: observed.now, ahead: observed.clock_ahead };
        let cause = status.node.and_then(|node| nodes::cause(view, node));
        let cause = cause.or_else(|| pools::cause_of(view, volume));
        let mut backup = status.backup_faults(clock);
        backup.extend(missing_repository(view, volume.name(), volume.policy()));
        // A drill saves nothing, so its backups cannot be late. But it must show damage.
        if view.is_drill() {
            backup.clear();
        }
        // The damage explains any failed check, and its advice is the most complete.
        let backup = Vec::from_iter(damage(volume).into_iter().chain(backup));
        let mut standby = status.standby_faults(clock.now);
        standby.retain(|fault| !expected::is_standby_fault(view, volume, fault, clock.now));
        let with_outlook = |it| failovers::with_outlook(view, volume, observed.now, it);
        let faults = [
            (unavailable(status).map(with_outlook), cause.clone()),
            (failed(volume, ProblemKind::Backup, &backup), cause.clone()),
            (
                failed(volume, ProblemKind::Standby, &standby),
                cause.or_else(|| standby_cause(view, volume)),
            ),
        ];
        let faults = faults.into_iter().filter_map(|(it, cause)| Some(Problem { cause, ..it? }));
        all.extend(faults.map(|it| members::explain_delay(view, observed, volume, it)));
        let mut waiting =
            no_second_node(view, status).or_else(|| no_standby(view, observed, status));
        if waiting.is_none() && standby.is_empty() {
            waiting = no_conversion(view, status);
        }
        all.extend(waiting);
        all.extend(long_pause(view, status));
        all.extend(failovers::problems(view, status, observed.now));
    }
    all
}

/// Key of the problem of the node that has the volume's standby copy. After a failover, the old node may
/// be the only place for one.
pub(super) fn standby_cause(view: &Snapshot, volume: &Volume) -> Option<String> {
    let activity = &volume.activity;
    let left = activity.old_copies.iter().filter_map(|it| Some(it.lost_writes.as_ref()?.node));
    let targets = activity.standby.iter().map(|it| it.node).chain(activity.failed_targets.clone());
    targets.chain(left).find_map(|it| nodes::cause(view, it).or_else(|| pools::cause(view, it)))
}

pub(super) fn of_volume(
    volume: &Volume,
    key: String,
    kind: ProblemKind,
    text: &str,
    advice: &str,
) -> Problem {
    let fault = fault(key, kind, volume.name(), text);
    Problem { stack: volume.stack.clone(), advice: advice.into(), ..fault }
}

/// A fault only while a service mounts the volume.
fn unavailable(status: &VolumeStatus) -> Option<Problem> {
    if status.services.is_empty() {
        return None;
    }
    let fault = status.problem.as_ref()?;
    let volume = &*status.volume;
    let problem =
        of_volume(volume, key(volume), ProblemKind::VolumeUnavailable, &fault.to_string(), "");
    Some(problem.with_fault(fault))
}

/// Key of the problem of the volume's backups, history or standby copy.
pub(super) fn failure_key(volume: &Volume, kind: ProblemKind) -> String {
    format!("{}/{}", key(volume), kind.as_str())
}

pub(super) fn failed(
    volume: &Volume,
    kind: ProblemKind,
    faults: &[ProtectionFault],
) -> Option<Problem> {
    let key = failure_key(volume, kind);
    let problem = of_faults(key, kind, volume.name(), faults.iter().map(Fault::from))?;
    Some(Problem { stack: volume.stack.clone(), ..problem })
}

/// It has the key of [`no_standby`], which may follow it.
fn no_second_node(view: &Snapshot, status: &VolumeStatus) -> Option<Problem> {
    let fault = status.missing_second_node.as_ref()?;
    if status.services.is_empty() || view.is_drill() {
        return None;
    }
    let volume = &*status.volume;
    let key = format!("{}/no_standby", key(volume));
    let waiting = of_volume(volume, key, ProblemKind::Standby, &fault.to_string(), "");
    Some(Problem { severity: Severity::Warning, ..waiting.with_fault(fault) })
}

fn no_standby(view: &Snapshot, observed: &Observations, status: &VolumeStatus) -> Option<Problem> {
    let volume = &*status.volume;
    let name = status.volume.name();
    let age = observed.now.since(volume.meta.created_at);
    if age < USUAL_FIRST_DELAY || status.state != VolumeState::Ready || status.services.is_empty() {
        return None;
    }
    first_round_delayed_until(view, volume, observed.now)?;
    let text = format!(
        "volume {name} has no standby copy yet: the first round waits until its tasks stay healthy, or \
         until the volume is {} old",
        in_words(MAX_FIRST_DELAY)
    );
    let key = format!("{}/no_standby", key(volume));
    let missing = of_volume(volume, key, ProblemKind::Standby, &text, "");
    Some(Problem { severity: Severity::Warning, ..missing })
}

/// A conversion that has not started. It has the key of [`no_standby`].
fn no_conversion(view: &Snapshot, status: &VolumeStatus) -> Option<Problem> {
    let plain = status.unconverted.first().filter(|it| it.operation().is_none())?;
    if status.state != VolumeState::Ready || view.is_drill() {
        return None;
    }
    let volume = &*status.volume;
    let fault = ProtectionFault::AwaitsConversion { volume: plain.name().to_owned() };
    let key = format!("{}/no_standby", key(volume));
    let waiting = of_volume(volume, key, ProblemKind::Standby, &fault.to_string(), "");
    Some(Problem { severity: Severity::Warning, ..waiting.with_fault(&fault) })
}

/// The volume works where it is, so this is a warning. The other direction is a fault of its history or standby copy.
fn failed_departure(view: &Snapshot, observed: &Observations, volume: &Volume) -> Option<Problem> {
    if !is_pooled(view, volume) {
        return None;
    }
    let fault = last_failure(volume, OperationKind::Convert, observed.now)?;
    let problem = failed(volume, ProblemKind::Conversion, &[fault])?;
    let cause = volume.node.and_then(|node| nodes::cause(view, node));
    Some(Problem { severity: Severity::Warning, cause, ..problem })
}

/// The warning ends with the next short pause, or as soon as the user has followed its advice.
fn long_pause(view: &Snapshot, status: &VolumeStatus) -> Option<Problem> {
    let volume = &*status.volume;
    let pause = volume.activity.outcome(OperationKind::Backup)?.pause;
    let is_avoided = is_pooled(view, volume) || volume.policy().path.is_some();
    if pause <= DEFAULT_MAX_PAUSE || is_avoided || status.services.is_empty() {
        return None;
    }
    let fault = ProtectionFault::LongPause { volume: volume.name().to_owned(), pause };
    let key = format!("{}/long_pause", key(volume));
    let paused = of_volume(volume, key, ProblemKind::Backup, &fault.to_string(), "");
    Some(Problem { severity: Severity::Warning, ..paused.with_fault(&fault) })
}

fn damage(volume: &Volume) -> Option<ProtectionFault> {
    let snapshot = Some(volume.activity.damaged_snapshot.clone()).filter(|it| !it.is_empty())?;
    Some(ProtectionFault::BackupsDamaged { volume: volume.name().to_owned(), snapshot })
}

/// Only a node that is ready can remove a copy. While a volume is lost, any copy may be needed.
fn stale_copies(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    use VolumeState::{Conflict, Lost, Restoring};
    let by_id: BTreeMap<VolumeId, &VolumeStatus> =
        statuses.iter().map(|it| (it.volume.id, it)).collect();
    let mut all = Vec::new();
    for node in view.nodes().filter(|node| node.status.state == NodeState::Ready) {
        for copy in &node.volumes {
            let name = &copy.name;
            let mark = copy.mark;
            let owner = view.volume_by_name(name).map(|it| it.id).or(mark.map(|it| it.volume));
            let Some(owner) = owner.and_then(|id| by_id.get(&id)) else { continue };
            let volume = &*owner.volume;
            if matches!(owner.state, Conflict | Lost | Restoring) {
                continue;
            }
            // It is the current copy, or has a role such as that of the standby copy.
            if !volume.is_other_copy(owner.node, node.id, name)
                || volume.copy_role(node.id, name, mark).is_some()
            {
                continue;
            }
            // The writes that a failover has left behind are a problem of their own.
            if volume.old_copy(name, mark).is_some_and(|old| old.lost_writes.is_some()) {
                continue;
            }
            let host = node.reference(view.namesakes(node));
            let key = format!("{}/stale_copy/{name}", nodes::key(node.id));
            let why = volume.why_left(name, mark);
            let text =
                format!("volume {name} on {host} is a stale copy, which no task uses: {why}");
            let advice = Advice::of([export(&host, name), removal(&host, name)]);
            let stale = of_volume(volume, key, ProblemKind::StaleCopy, &text, "");
            all.push(Problem { severity: Severity::Warning, advice, ..stale });
        }
    }
    all
}

/// Saves the files of a copy that no task uses.
pub(super) fn export(host: &str, copy: &str) -> Remedy {
    Remedy::harmless(format!(
        "to keep its files: `swarm volume export --node {host} -o FILE {copy}`"
    ))
}

/// Deletes a copy that no task uses.
pub(super) fn removal(host: &str, copy: &str) -> Remedy {
    let action = format!("if you do not need its data: `swarm volume rm --node {host} {copy}`");
    Remedy::losing(Loss::OldData, action, "deletes that copy, which may have newer writes")
}
