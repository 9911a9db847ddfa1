//! Problems of volumes, of their backups and of their copies.
//!
//! A round here is a standby round, which sends a volume's changed blocks to its standby copy.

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
use super::{expected, failovers, logs, members, nodes, pools};
use crate::data::copies::pool::{is_pooled, pending_conversions};
use crate::data::copies::standby::{MAX_FIRST_DELAY, first_round_delayed_until};
use crate::data::operations::last_failure;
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

/// The problems of all volumes, except those of their history and of their users.
pub(super) fn problems(
    view: &Snapshot,
    observed: &Observations,
    statuses: &[VolumeStatus],
) -> Vec<Problem> {
    let mut all = stale_copies(view, statuses);
    all.extend(logs::damaged_old_copies(view));
    let pending = pending_conversions(view).into_values();
    all.extend(pending.filter_map(|it| failed_departure(view, observed, it)));
    for status in statuses {
        all.extend(problems_of(view, observed, status));
    }
    all
}

/// The problems of one volume: tasks cannot use it, or its backups, standby copy or failover don't work.
fn problems_of(view: &Snapshot, observed: &Observations, status: &VolumeStatus) -> Vec<Problem> {
    let volume = &*status.volume;
    let now = observed.now;
    let node_cause = status.node.and_then(|node| nodes::cause(view, node));
    let host_cause = node_cause.or_else(|| pools::cause_of(view, volume));
    let mut all = Vec::new();

    if let Some(problem) = unavailable(status) {
        let problem = failovers::with_outlook(view, volume, now, problem);
        all.push(Problem { cause: host_cause.clone(), ..problem });
    }
    let backup_faults = backup_faults(view, observed, status);
    if let Some(problem) = failed(volume, ProblemKind::Backup, &backup_faults) {
        let cause = host_cause.clone();
        all.push(members::explain_delay(view, observed, volume, Problem { cause, ..problem }));
    }
    let mut standby_faults = status.standby_faults(now);
    standby_faults.retain(|fault| !expected::is_passing_standby_fault(view, volume, fault, now));
    if let Some(problem) = failed(volume, ProblemKind::Standby, &standby_faults) {
        let cause = host_cause.or_else(|| standby_cause(view, volume));
        all.push(members::explain_delay(view, observed, volume, Problem { cause, ..problem }));
    }

    // These three warnings share a key, so only the first one is listed.
    if let Some(problem) = no_second_node(view, status) {
        all.push(problem);
    } else if let Some(problem) = no_standby(view, observed, status) {
        all.push(problem);
    } else if standby_faults.is_empty() {
        all.extend(no_conversion(view, status));
    }
    all.extend(long_pause(view, status));
    all.extend(logs::problem(view, status, now));
    all.extend(failovers::problems(view, status, now));
    all
}

/// All that is wrong with the volume's backups.
fn backup_faults(
    view: &Snapshot,
    observed: &Observations,
    status: &VolumeStatus,
) -> Vec<ProtectionFault> {
    let volume = &*status.volume;
    // Damage comes first: it explains any failed check, and its advice is the most complete.
    let mut faults = Vec::from_iter(damage(volume));
    // A drill saves nothing, so its backups cannot be late. But it must show damage.
    if view.is_drill() {
        return faults;
    }
    let clock = ClockReading { now: observed.now, ahead: observed.clock_ahead };
    faults.extend(status.backup_faults(clock));
    faults.extend(missing_repository(view, volume.name(), volume.policy()));
    faults
}

/// Key of the problem of a node that has, or should have, the volume's standby copy.
pub(super) fn standby_cause(view: &Snapshot, volume: &Volume) -> Option<String> {
    let activity = &volume.activity;
    let standby_node = activity.standby.iter().map(|standby| standby.node);
    let failed_targets = activity.failed_targets.iter().copied();
    // After a failover, the old node may be the only place for a standby copy.
    let old_node =
        activity.old_copies.iter().rev().find_map(|old| Some(old.lost_writes.as_ref()?.node));
    let mut candidates = standby_node.chain(failed_targets).chain(old_node);
    candidates.find_map(|node| nodes::cause(view, node).or_else(|| pools::cause(view, node)))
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

/// The fault that tasks cannot use the volume; `None` while no service mounts it.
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

/// One problem for all `faults` of the volume's backups, history, standby copy or conversion; `None` without
/// any.
pub(super) fn failed(
    volume: &Volume,
    kind: ProblemKind,
    faults: &[ProtectionFault],
) -> Option<Problem> {
    let key = failure_key(volume, kind);
    let problem = of_faults(key, kind, volume.name(), faults.iter().map(Fault::from))?;
    Some(Problem { stack: volume.stack.clone(), ..problem })
}

/// The warning that standby rounds wait for a second node. It has the key of [`no_standby`], which may follow
/// it.
fn no_second_node(view: &Snapshot, status: &VolumeStatus) -> Option<Problem> {
    let fault = status.missing_second_node.as_ref()?;
    // No rounds are due for a volume that nothing mounts, or in a drill.
    if status.services.is_empty() || view.is_drill() {
        return None;
    }
    let volume = &*status.volume;
    let key = format!("{}/no_standby", key(volume));
    let waiting = of_volume(volume, key, ProblemKind::Standby, &fault.to_string(), "");
    Some(Problem { severity: Severity::Warning, ..waiting.with_fault(fault) })
}

/// The warning that the first standby round of a volume in use is delayed for longer than usual.
fn no_standby(view: &Snapshot, observed: &Observations, status: &VolumeStatus) -> Option<Problem> {
    let volume = &*status.volume;
    let name = status.volume.name();
    let age = observed.now.since(volume.meta.created_at);
    let is_in_use = status.state == VolumeState::Ready && !status.services.is_empty();
    if age < USUAL_FIRST_DELAY || !is_in_use {
        return None;
    }
    // Without a delay, there is nothing to report.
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

/// The warning that standby rounds wait for a volume of the group to move into the pool. It has the key of
/// [`no_standby`].
fn no_conversion(view: &Snapshot, status: &VolumeStatus) -> Option<Problem> {
    let plain = status.unconverted.first()?;
    // The conversion, or other work that it must wait for, is under way.
    if plain.operation().is_some() {
        return None;
    }
    if status.state != VolumeState::Ready || view.is_drill() {
        return None;
    }
    let volume = &*status.volume;
    let fault = ProtectionFault::AwaitsConversion { volume: plain.name().to_owned() };
    let key = format!("{}/no_standby", key(volume));
    let waiting = of_volume(volume, key, ProblemKind::Standby, &fault.to_string(), "");
    Some(Problem { severity: Severity::Warning, ..waiting.with_fault(&fault) })
}

/// A warning if the volume has failed to leave its pool. It still works where it is. A failure to enter the
/// pool is a fault of its history or standby copy instead.
fn failed_departure(view: &Snapshot, observed: &Observations, volume: &Volume) -> Option<Problem> {
    if !is_pooled(view, volume) {
        return None;
    }
    let fault = last_failure(volume, OperationKind::Convert, observed.now)?;
    let problem = failed(volume, ProblemKind::Conversion, &[fault])?;
    let cause = volume.node.and_then(|node| nodes::cause(view, node));
    Some(Problem { severity: Severity::Warning, cause, ..problem })
}

/// A warning if the last backup paused the volume's tasks for too long. It ends with the next short pause.
fn long_pause(view: &Snapshot, status: &VolumeStatus) -> Option<Problem> {
    let volume = &*status.volume;
    let pause = volume.activity.outcome(OperationKind::Backup)?.pause;
    if pause <= DEFAULT_MAX_PAUSE || status.services.is_empty() {
        return None;
    }
    // The user has since followed the advice, and moved the volume into the pool or limited its backups to one
    // path.
    if is_pooled(view, volume) || volume.policy().path.is_some() {
        return None;
    }
    let fault = ProtectionFault::LongPause { volume: volume.name().to_owned(), pause };
    let key = format!("{}/long_pause", key(volume));
    let paused = of_volume(volume, key, ProblemKind::Backup, &fault.to_string(), "");
    Some(Problem { severity: Severity::Warning, ..paused.with_fault(&fault) })
}

/// The fault that a restore or a check has found damage in the volume's backups.
fn damage(volume: &Volume) -> Option<ProtectionFault> {
    let snapshot = volume.activity.damaged_snapshot.clone();
    if snapshot.is_empty() {
        return None;
    }
    Some(ProtectionFault::BackupsDamaged { volume: volume.name().to_owned(), snapshot })
}

/// A warning for each copy that nothing needs. It covers only ready nodes, because no other can remove a copy.
fn stale_copies(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    let by_id: BTreeMap<VolumeId, &VolumeStatus> =
        statuses.iter().map(|it| (it.volume.id, it)).collect();
    let mut all = Vec::new();
    for node in view.nodes().filter(|node| node.status.state == NodeState::Ready) {
        for copy in &node.volumes {
            let name = &copy.name;
            let mark = copy.mark;
            // A copy belongs to the volume of the same name. A renamed one, such as an old copy, belongs to the
            // volume in its mark. Copies of unknown volumes are left to `volume_users::unrecorded`.
            let id_by_name = view.volume_by_name(name).map(|volume| volume.id);
            let Some(owner_id) = id_by_name.or(mark.map(|mark| mark.volume)) else { continue };
            let Some(owner) = by_id.get(&owner_id) else { continue };
            let volume = &*owner.volume;
            if owner.lacks_current_copy(view) {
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
