//! Starts the operations that are due: backups, conversions, standby copies and checks of repositories. Also
//! names those that have failed or are overdue.
//!
//! All times follow from the state, so a new leader neither repeats nor skips a run. Schedules of backups
//! follow the wall clock. Intervals follow the cluster's clock.
//!
//! A member here is one volume of a group: the volumes that must be on one node. A round here is a standby
//! round, which sends a volume's changed blocks to its standby copy.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, OperationFault, ProtectionFault};
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::object::volume_operation::{Operation, OperationKind, OperationOutcome};
use swarm_types::schedule::Schedule;
use swarm_types::volume_policy::VolumePolicy;
use swarm_types::{ClockReading, ClusterTime, TaskState, Timestamp, Volume};

use super::budget::has_turn;
use super::running::{Step, VolumeDecision, ended};
use super::start::{Checked, OperationRequest, check};
use super::{conversion, retry, spare, whole_stack};
use crate::data::copies::pool::chooses_storage;
use crate::data::copies::standby::{first_round_delayed_until, last_migration, needs_early_round};
use crate::data::copies::status::VolumeStatus;
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::locate::is_readable;
use crate::data::policy::{backup_hook, backups};
use crate::data::repository_refusal;
use crate::facts::stack::newest;
use crate::plan::builder::PlanBuilder;

const HOUR: Duration = Duration::from_secs(3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
/// A standby round may take one interval before the copy is overdue, and at least this time.
const MIN_ROUND_TIME: Duration = Duration::from_secs(30);
/// Maximum clock skew between two leaders that does not cause a repeated backup.
const MAX_SKEW: Duration = Duration::from_secs(60);
/// Retry delay for a backup that failed while a task was starting.
const START_RETRY: Duration = Duration::from_secs(30);
/// How long a running task counts as starting. A database refuses a dump while it replays its log.
const START_PERIOD: Duration = Duration::from_secs(300);
/// How long a release of its stack may delay a backup.
const RELEASE_WAIT: Duration = Duration::from_secs(900);
/// How long a fork that restores a stack's backups may delay the next one.
const READER_WAIT: Duration = Duration::from_secs(1800);
/// The age at which a volume without a schedule gets its first backup. A database has set itself up by then.
const FIRST_BACKUP_AGE: Duration = Duration::from_secs(120);
/// How long a volume has been left alone before its last backup. A `swarm up` often follows a `swarm down` at once.
const REST_TIME: Duration = Duration::from_secs(30);
/// Time until the next attempt while another volume of the group is busy.
const BUSY_RETRY: Duration = Duration::from_secs(5);

/// Starts an operation that is due, unless a running one excludes it.
pub(super) fn step(builder: &mut PlanBuilder<'_>, volume: &Volume) -> Step {
    // A drill only rehearses a cluster restore, so it runs nothing on a schedule.
    if builder.view.is_drill() {
        return Step::Wait(None);
    }
    start_due(builder, volume)
        .or_else(|| spare::expire_source(builder.view, volume, builder.now))
        .or_else(|| follow_label(builder, volume))
        .or_else(|| conversion::move_log(builder.view, volume, builder.now))
}

/// Follows a change of the group's standby or history labels. Both need the node's pool, so this converts the
/// group into the pool or out of it. It also drops the records that no longer apply.
fn follow_label(builder: &mut PlanBuilder<'_>, volume: &Volume) -> Step {
    let view = builder.view;
    let awaits_round = volume.activity.spare.iter().any(|copy| copy.awaits_round);
    let may_convert = chooses_storage(volume) && volume.copy.has_data();
    if !may_convert && !awaits_round {
        return Step::Wait(None);
    }
    let group = VolumeGroup::of(view, volume);
    builder.examined += group.examined;
    // Some old copies are kept until the next standby round, but the standby label is gone, so none will come.
    // Without their records they become stale copies, which a user removes.
    if awaits_round && group.standby_interval().is_none() {
        let mut activity = volume.activity.clone();
        activity.spare.retain(|copy| !copy.awaits_round);
        let mut decision = VolumeDecision::default();
        decision.set(volume, activity);
        return Step::Decide(decision);
    }
    if let Some(decision) = conversion::stay_in_pool(&group) {
        return Step::Decide(decision);
    }
    let to_convert = group.to_convert(view);
    let Some(first) = to_convert.first().copied() else { return Step::Wait(None) };
    if !may_start(view, OperationKind::Convert) || !is_readable(view, first) {
        return Step::Wait(None);
    }
    match conversion::delayed_until(view, &group, &to_convert, builder.now) {
        Some(until) => Step::Wait(Some(until)),
        None => start(builder, first, &group, OperationKind::Convert),
    }
}

/// Starts the first backup, check or standby round that is due. Otherwise waits for the next one.
fn start_due(builder: &mut PlanBuilder<'_>, volume: &Volume) -> Step {
    let view = builder.view;
    let now = builder.now;
    // The volume has no data yet, or its node is still adopting a new copy.
    if !matches!(volume.copy, CurrentCopy::Recorded { .. }) {
        return Step::Wait(None);
    }
    let mut due_kinds = Vec::new();
    let mut later_times = Vec::new();
    for (kind, at) in due_times(builder, volume) {
        if is_busy(volume, kind) || !may_start(view, kind) {
            continue;
        }
        if at <= now {
            due_kinds.push(kind);
        } else {
            later_times.push(at);
        }
    }
    let mut step = Step::Wait(later_times.into_iter().min());
    if due_kinds.is_empty() || !is_readable(view, volume) {
        return step;
    }
    let group = VolumeGroup::of(view, volume);
    builder.examined += group.examined;
    for kind in due_kinds {
        if is_needed(view, &group, kind) {
            step = step.or_else(|| start(builder, volume, &group, kind));
        }
    }
    step
}

/// Whether the group has any use for an operation of that kind now.
fn is_needed(view: &Snapshot, group: &VolumeGroup<'_>, kind: OperationKind) -> bool {
    // Without a service the data does not change, and further backups would only expire old ones.
    if group.services.is_empty() {
        return kind == OperationKind::Backup
            && group.volumes.iter().any(|it| backups::needs_last_backup(view, it));
    }
    match kind {
        // A backup is suspended while its hook's service is stopped or starting again. This needs no timer: a
        // change in the task's health makes the planner look at the volume.
        OperationKind::Backup => {
            !group.volumes.iter().any(|member| backup_hook::is_suspended(view, member))
        }
        // Rounds send snapshots, so they begin after the conversion.
        OperationKind::Standby => group.unconverted(view).is_empty(),
        _ => true,
    }
}

/// Starts a scheduled operation, or records why it can't start. Waits while other work comes first.
fn start(
    builder: &mut PlanBuilder<'_>,
    volume: &Volume,
    group: &VolumeGroup<'_>,
    kind: OperationKind,
) -> Step {
    let view = builder.view;
    let now = builder.now;
    let is_of_group =
        matches!(kind, OperationKind::Backup | OperationKind::Standby | OperationKind::Convert);
    // A volume of the group has just switched to a new copy, which its node has yet to adopt.
    if is_of_group && group.volumes.iter().any(|other| awaits_adoption(view, other)) {
        return Step::Wait(Some(now.after(BUSY_RETRY)));
    }
    if kind == OperationKind::Backup && awaits_release(view, volume, now) {
        return Step::Wait(Some(now.after(BUSY_RETRY)));
    }
    if kind == OperationKind::Backup && awaits_reader(view, volume, now) {
        return Step::Wait(Some(now.after(BUSY_RETRY)));
    }
    let request = OperationRequest::new(builder.operation_id(), kind, volume.name());
    let mut decision = VolumeDecision::default();
    match check(view, volume, &request, now) {
        Ok(checked) => {
            // Another volume of the group has an operation that excludes this one.
            if checked.volumes.iter().any(|member| is_busy(member, kind)) {
                return Step::Wait(Some(now.after(BUSY_RETRY)));
            }
            for (member, operation) in operations(view, volume, &checked, &request, now) {
                let operation = Operation { is_scheduled: true, ..operation };
                decision.set(member, member.activity.with(operation));
            }
        }
        // Nobody waits for a refusal, so it is recorded as a failed attempt.
        Err(fault) => {
            let failed = OperationOutcome {
                id: request.id,
                kind,
                ended_at: now,
                fault: Some(fault),
                warnings: Vec::new(),
                pause: Duration::ZERO,
            };
            decision.set(volume, ended(volume, &failed));
        }
    }
    // Replicas share a disruption budget, so the volume that has waited longest for its copy goes first.
    let is_due_longer = |other: &Volume| {
        let Some(other_due_at) = copy_due_at(builder, other) else { return false };
        copy_due_at(builder, volume).is_some_and(|own_due_at| other_due_at < own_due_at)
    };
    if has_turn(view, &decision, is_due_longer, now) {
        Step::Decide(decision)
    } else {
        Step::Wait(Some(now.after(crate::plan::disruption::RETRY)))
    }
}

/// Each volume with its part of the operation that is due for `volume`.
fn operations<'v>(
    view: &'v Snapshot,
    volume: &Volume,
    checked: &Checked<'v>,
    request: &OperationRequest,
    now: ClusterTime,
) -> Vec<(&'v Volume, Operation)> {
    // A backup takes along the stack's other groups with the same schedule.
    if request.kind == OperationKind::Backup {
        let point = whole_stack::scheduled(view, volume, checked, request, now);
        return point.operations(view, request, now);
    }
    checked
        .volumes
        .iter()
        .map(|&member| (member, request.operation(member, checked.node, now)))
        .collect()
}

/// A time by which to order two volumes that want to be copied: the earliest possible one if a backup is due, or
/// else that of the next standby round. `None` without either, and if the volume is busy or can't be read.
fn copy_due_at(builder: &PlanBuilder<'_>, volume: &Volume) -> Option<ClusterTime> {
    let view = builder.view;
    if volume.operation().is_some() || !is_readable(view, volume) {
        return None;
    }
    let mut times = Vec::new();
    for (kind, at) in due_times(builder, volume) {
        if !may_start(view, kind) {
            continue;
        }
        // A late backup's due time is always `now`, so overdue standby rounds would overtake it forever.
        if kind == OperationKind::Backup && at <= builder.now {
            times.push(ClusterTime::default());
        }
        // Rounds begin only after the conversion.
        if kind == OperationKind::Standby
            && VolumeGroup::of(view, volume).unconverted(view).is_empty()
        {
            times.push(at);
        }
    }
    times.into_iter().min()
}

/// Whether a backup waits for a release of the volume's stack. A new task or a migration that meets a frozen
/// database may exit, which would roll the release back.
fn awaits_release(view: &Snapshot, volume: &Volume, now: ClusterTime) -> bool {
    newest(view, &volume.stack).is_some_and(|release| {
        release.status.state.is_active() && now.since(release.meta.created_at) < RELEASE_WAIT
    })
}

/// Whether a backup waits for a fork that restores the backups of the volume's stack. A backup prunes the
/// repository, which would look like damage to the reader.
fn awaits_reader(view: &Snapshot, volume: &Volume, now: ClusterTime) -> bool {
    view.volumes().any(|copy| {
        let Some(fork) = &copy.annotations.fields.fork else { return false };
        let Some(restore) = copy.operation() else { return false };
        fork.source == volume.stack
            && restore.backup_source().is_some()
            && now.since(restore.started_at) < READER_WAIT
    })
}

fn is_busy(volume: &Volume, kind: OperationKind) -> bool {
    volume.operations().any(|it| it.kind.excludes(kind))
}

/// Whether the cluster allows scheduled operations of that kind. Those that write to the backup repository need
/// the right to do so. The others may destroy copies, so after a cluster restore they wait until all nodes have
/// reported.
fn may_start(view: &Snapshot, kind: OperationKind) -> bool {
    if kind.writes_repository() {
        repository_refusal(view).is_none()
    } else {
        view.unreported_nodes().next().is_none()
    }
}

/// True if the node of the volume is about to adopt a new copy.
fn awaits_adoption(view: &Snapshot, volume: &Volume) -> bool {
    matches!(volume.copy, CurrentCopy::Adopted(_)) && is_readable(view, volume)
}

/// When each operation is due next.
fn due_times(builder: &PlanBuilder<'_>, volume: &Volume) -> Vec<(OperationKind, ClusterTime)> {
    use OperationKind::{Backup, Check, Standby};
    let policy = policy(volume);
    let all = [
        (Backup, next_backup_at(builder, volume)),
        (Check, check_due_at(volume)),
        (Standby, policy.standby.and_then(|interval| round_due_at(builder, volume, interval))),
    ];
    all.into_iter().filter_map(|(kind, at)| Some((kind, at?))).collect()
}

/// When the next backup is due: by the schedule, or as the retry of a failed one. `None` without a schedule.
fn next_backup_at(builder: &PlanBuilder<'_>, volume: &Volume) -> Option<ClusterTime> {
    let view = builder.view;
    if volume.scope != VolumeScope::Single || !volume.copy.has_data() {
        return None;
    }
    let schedule = backups::own_schedule(view, volume)?.times()?;
    let Some(failed) = failure(volume, OperationKind::Backup) else {
        if backups::needs_last_backup(view, volume) {
            return Some(volume.meta.updated_at.after(REST_TIME));
        }
        if volume.policy().schedule.is_none() && volume.activity.last_backup.is_none() {
            return Some(volume.meta.created_at.after(FIRST_BACKUP_AGE));
        }
        let clock = ClockReading { now: builder.now, ahead: builder.clock_ahead };
        return backup_due_at(volume, &schedule, clock).map(|at| builder.cluster_time(at));
    };
    // The backup of the whole stack has failed, so the group tries again alone.
    if matches!(failed.fault, Some(OperationFault::StackBackupFailed { .. })) {
        return Some(failed.ended_at);
    }
    let failed_at = failed.ended_at.wall(builder.clock_ahead);
    let next_scheduled = builder.cluster_time(schedule.next(failed_at)?);
    // The backup needed a longer pause than allowed. A retry would only freeze the tasks in vain again, and at a
    // time that the user hasn't chosen.
    if failed.fault.as_ref().is_some_and(exceeds_pause_limit) {
        return Some(next_scheduled);
    }
    let retry_delay = if failed_during_start(builder.view, volume) { START_RETRY } else { HOUR };
    Some(next_scheduled.min(failed.ended_at.after(retry_delay)))
}

/// When the volume's repository is checked next; `None` before its first backup.
fn check_due_at(volume: &Volume) -> Option<ClusterTime> {
    volume.activity.last_backup.as_ref()?;
    Some(match volume.activity.outcome(OperationKind::Check) {
        Some(last) if last.fault.is_none() => last.ended_at.after(WEEK),
        Some(last) => last.ended_at.after(24 * HOUR),
        None => volume.meta.created_at.after(WEEK),
    })
}

const fn exceeds_pause_limit(fault: &OperationFault) -> bool {
    matches!(fault, OperationFault::Copy(CopyFault::PlainPauseExceeded { .. }))
}

/// When the next standby round is due; `None` on a single host.
fn round_due_at(
    builder: &PlanBuilder<'_>,
    volume: &Volume,
    interval: Duration,
) -> Option<ClusterTime> {
    let view = builder.view;
    if view.is_single_host() {
        return None;
    }
    let at_once = ClusterTime::default();
    let due = retry::round_at(view, volume).or_else(|| regular_round_at(builder, volume, interval));
    let not_before = first_round_delayed_until(view, volume, builder.now);
    // `None` means no reason to wait, and is less than any time. So the later time wins, and without any the
    // round is due at once.
    Some(due.max(not_before).unwrap_or(at_once))
}

/// When the interval of the standby copy ends; `None` if the volume needs a new copy at once.
fn regular_round_at(
    builder: &PlanBuilder<'_>,
    volume: &Volume,
    interval: Duration,
) -> Option<ClusterTime> {
    let view = builder.view;
    let standby = volume.activity.standby.as_ref()?;
    // The standby node is down, and an automatic failover needs a copy on a node that is up. Without automatic
    // failover, that node has the rest of the interval to return.
    if volume.policy().auto_failover.is_some() && builder.is_down(standby.node) {
        return None;
    }
    // The copy lacks what a migration has written since.
    if last_migration(view, volume).is_some_and(|at| at > standby.round_started_at) {
        return None;
    }
    if needs_early_round(view, volume) {
        return None;
    }
    // The interval counts from the start of a round, so the time that a round takes doesn't add to it.
    Some(standby.round_started_at.after(interval))
}

/// True if the last backup has failed before or during the start of a task on the volume.
fn failed_during_start(view: &Snapshot, volume: &Volume) -> bool {
    let Some(failed) = failure(volume, OperationKind::Backup) else { return false };
    // A user has ended it, so the start was not the cause.
    if failed.fault == Some(OperationFault::Cancelled) {
        return false;
    }
    let mut service_tasks = view
        .tasks_mounting(volume.name())
        .filter(|task| task.wanted() && task.job_iteration.is_none());
    service_tasks.any(|task| {
        // The task is still starting, or the backup failed before it had been up for `START_PERIOD`.
        let start_ends_at = task.status.applied_at.after(START_PERIOD);
        task.status.state == TaskState::Starting || failed.ended_at < start_ends_at
    })
}

/// The first time of the schedule after the volume's last backup, by the wall clock.
fn backup_due_at(volume: &Volume, schedule: &Schedule, clock: ClockReading) -> Option<Timestamp> {
    let wall = clock.wall();
    let created_at = volume.meta.wall_created_at();
    match volume.activity.last_backup.as_ref().map(|backup| backup.taken_at) {
        // The wall clock was ahead at the last backup. Without a new one, all backups would wait for that
        // time.
        Some(taken_at) if taken_at > wall.after(MAX_SKEW) => Some(wall),
        Some(taken_at) => schedule.next(taken_at),
        // The wall clock was ahead when the volume was created, so its age comes from the cluster's clock.
        None if created_at > wall => schedule.next(volume.meta.created_at.wall(clock.ahead)),
        None => schedule.next(created_at),
    }
}

/// Whether a backup with a hook has begun within the last hour. It may have been suspended overnight with the
/// hook's service, and is then late when it begins.
fn is_catching_up(volume: &Volume, now: ClusterTime) -> bool {
    let has_hook = policy(volume).before.is_some();
    has_hook
        && volume.operations().any(|operation| {
            operation.kind == OperationKind::Backup && now.since(operation.started_at) < HOUR
        })
}

impl VolumeStatus {
    /// True for a `single` volume with data that a service mounts. Only such a volume gets regular
    /// backups and standby copies.
    fn is_used(&self) -> bool {
        let volume = &self.volume;
        volume.scope == VolumeScope::Single && volume.copy.has_data() && !self.services.is_empty()
    }

    /// True if the volume is in use, and no backups save it although nobody has turned them off.
    pub(crate) fn lacks_schedule(&self) -> bool {
        self.is_used() && self.backup_schedule.is_none() && !self.volume.policy().is_backup_off
    }

    /// How long ago the backup was due, if that is more than an hour.
    fn overdue_by(&self, clock: ClockReading) -> Option<Duration> {
        let volume = &self.volume;
        // The repository may have been set only now. And the volume whose label saves this one is overdue itself.
        let is_due = volume.policy().schedule.is_some()
            || self.has_own_schedule && volume.activity.last_backup.is_some();
        if !is_due || !self.is_used() {
            return None;
        }
        let schedule = self.backup_schedule.as_ref()?.times()?;
        let late = clock.wall().since(backup_due_at(volume, &schedule, clock)?);
        (late > HOUR).then_some(late)
    }

    /// [`Self::backup_faults`] and [`Self::standby_faults`].
    #[must_use]
    pub fn faults(&self, clock: ClockReading) -> Vec<ProtectionFault> {
        [self.backup_faults(clock), self.standby_faults(clock.now)].concat()
    }

    /// The failed and overdue backups of a volume that is in use, or still awaits its last backup.
    #[must_use]
    pub fn backup_faults(&self, clock: ClockReading) -> Vec<ProtectionFault> {
        use OperationKind::{Backup, Check};
        if !(self.is_used() || self.needs_last_backup) || backups::is_left_out(&self.volume) {
            return Vec::new();
        }
        let volume = &self.volume;
        let name = || volume.name().to_owned();
        let mut faults = Vec::new();
        for kind in [Backup, Check] {
            faults.extend(last_failure(volume, kind, clock.now));
        }
        if let Some(last_backup) = volume.activity.outcome(Backup) {
            for warning in &last_backup.warnings {
                let cause = Box::new(warning.clone());
                faults.push(ProtectionFault::BackupWarned { volume: name(), cause });
            }
        }
        // A backup isn't overdue while its hook's service is stopped, or while it is catching up afterwards.
        if self.is_backup_suspended || is_catching_up(volume, clock.now) {
            return faults;
        }
        if let Some(late) = self.overdue_by(clock) {
            faults.push(ProtectionFault::BackupOverdue { volume: name(), late });
        }
        faults
    }

    /// The failed conversion of the volume's group, or else its failed, incomplete and overdue standby copy.
    #[must_use]
    pub fn standby_faults(&self, now: ClusterTime) -> Vec<ProtectionFault> {
        let volume = &self.volume;
        let name = || volume.name().to_owned();
        for member in &self.unconverted {
            if let Some(failed) = last_failure(member, OperationKind::Convert, now) {
                return vec![failed];
            }
        }
        // An unused volume gets no rounds, nor does one without a second node, so none can be late.
        if !self.is_used() || self.missing_second_node.is_some() {
            return Vec::new();
        }
        let Some(interval) = policy(volume).standby else { return Vec::new() };
        let mut faults = Vec::from_iter(last_failure(volume, OperationKind::Standby, now));
        if let Some(problem) = &self.standby_problem {
            let cause = Box::new(problem.clone());
            faults.push(ProtectionFault::StandbyIncomplete { volume: name(), cause });
        }
        if let Some(standby) = &volume.activity.standby {
            let allowed_round_time = interval.max(MIN_ROUND_TIME);
            let age = now.since(standby.taken_at);
            if age > interval.saturating_add(allowed_round_time) {
                faults.push(ProtectionFault::StandbyOverdue { volume: name(), age });
            }
        }
        faults
    }
}

/// The failure of the volume's last operation of that kind; `None` if it succeeded, or none has run.
pub(crate) fn last_failure(
    volume: &Volume,
    kind: OperationKind,
    now: ClusterTime,
) -> Option<ProtectionFault> {
    let outcome = volume.activity.outcome(kind)?;
    let fault = outcome.fault.clone()?;
    Some(ProtectionFault::Failed {
        cause: Box::new(fault),
        volume: volume.name().to_owned(),
        operation: kind.as_str().to_owned(),
        age: now.since(outcome.ended_at),
    })
}

/// The outcome of the volume's last operation of that kind, if it has failed.
fn failure(volume: &Volume, kind: OperationKind) -> Option<&OperationOutcome> {
    volume.activity.outcome(kind).filter(|outcome| outcome.fault.is_some())
}

/// The volume's policy. It is empty unless this is a `single` volume with data.
fn policy(volume: &Volume) -> VolumePolicy {
    let applies = volume.scope == VolumeScope::Single && volume.copy.has_data();
    if applies { volume.policy().clone() } else { VolumePolicy::default() }
}
