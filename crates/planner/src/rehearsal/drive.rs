//! Takes each active rehearsal to its verdict.
//!
//! | what fails | release | backup |
//! |---|---|---|
//! | the copy of the data, or a service of the data's revision that mounts it | cannot rehearse | failed |
//! | another service of that revision | cannot rehearse | cannot rehearse |
//! | the release, or a check | failed | failed |
//! | a node or its memory or disk, the client, or a user who changes the fork | cannot rehearse | cannot rehearse |

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::object::deployment::{DeployAction, DeploymentFailure, DeploymentState};
use swarm_types::object::job::{JobStatus, RunOutcome};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::rehearsal::{JobRun, Outcome, Phase, Rehearsal, Success, Trigger, Verdict};
use swarm_types::text::format_duration;
use swarm_types::{
    Change, ClusterId, ClusterTime, Deployment, ObjectId, Reason, Service, Task, TaskId, TaskState,
    Timestamp,
};

use super::{cleanup, room};
use crate::data::fork::current::may_mount;
use crate::data::fork::names::Names;
use crate::data::may_have_pruned;
use crate::facts::stack::{newest, services_of};
use crate::plan::builder::PlanBuilder;

/// The longest time of a phase with a deployment. Its restore and its progress deadline normally end it sooner.
pub(super) const ROLLOUT_LIMIT: Duration = Duration::from_secs(12 * 3600);
/// How long a healthy fork waits for the client to send the release. It covers an election.
const CLIENT_LIMIT: Duration = Duration::from_secs(60);
/// How long a cleanup holds up the rehearsals of other stacks.
const CLEANUP_LIMIT: Duration = Duration::from_secs(120);
/// Interval at which a cleanup is planned without an event.
const CLEANUP_POLL: Duration = Duration::from_secs(2);
/// How long a service must have run on its backup before another service's failure is not blamed on that.
const STEADY_AFTER: Duration = Duration::from_secs(10);
/// Interval at which a fork with a failed service is judged without an event.
const FAILURE_POLL: Duration = Duration::from_secs(2);
/// Ends the cause if a service that runs in the stack fails in the fork.
const NO_INTERNET: &str = "(the fork has no internet)";

/// What a rehearsal does next.
pub(super) enum Next {
    Wait,
    Enter(Phase),
    /// It has its verdict. [`advance`] fills in the time.
    Conclude(Outcome),
    /// It cannot go on, and its fork is removed even if the user has asked to keep it.
    Abandon(String),
}

impl Next {
    pub(super) fn cannot(cause: String) -> Self {
        Self::conclude(Verdict::CannotRehearse, cause, "", None)
    }

    fn conclude(verdict: Verdict, cause: String, service: &str, task: Option<TaskId>) -> Self {
        let service = service.to_owned();
        Self::Conclude(Outcome { verdict, cause, service, task, ended_at: Timestamp::default() })
    }
}

/// Plans all active rehearsals. Returns when to plan them again; `None` if none is active.
pub(crate) fn plan(builder: &mut PlanBuilder<'_>) -> Option<ClusterTime> {
    let view = builder.view;
    let now = builder.now;
    let mut wakes = Vec::new();
    for rehearsal in view.rehearsals().iter().filter(|rehearsal| rehearsal.is_active()) {
        builder.examined += 1;
        let mut expect = Vec::new();
        let changes = if rehearsal.phase == Phase::Cleaning {
            wakes.push(now.after(CLEANUP_POLL));
            cleanup::step(view, rehearsal, now, &mut expect)
        } else {
            wakes.push(rehearsal.deadline);
            let deployment = newest(view, &rehearsal.fork());
            if deployment.is_some_and(|deployment| !deployment.status.failures.is_empty()) {
                wakes.push(now.after(FAILURE_POLL));
            }
            step(builder, rehearsal)
        };
        if changes.is_empty() {
            continue;
        }
        let about = ObjectId::Cluster(view.cluster().map_or(ClusterId::MIN, |cluster| cluster.id));
        // The builder hasn't taken the changes, so the next round tries again at once.
        if builder.decide(Reason::Update, about, expect, changes).is_none() {
            wakes.push(now);
        }
    }
    wakes.into_iter().min()
}

/// The changes that take a rehearsal without a verdict to its next phase; none while it waits.
fn step(builder: &PlanBuilder<'_>, stored: &Rehearsal) -> Vec<Change> {
    let view = builder.view;
    let now = builder.now;
    let next = judge(view, stored, now);
    if matches!(next, Next::Wait) {
        return Vec::new();
    }
    let mut rehearsal = stored.clone();
    let fork = stored.fork();
    match stored.phase {
        Phase::Releasing => rehearsal.migrations = runs(view, migrations(view, &fork), now),
        Phase::Checking => rehearsal.checks = runs(view, checks(view, &fork), now),
        _ => {}
    }
    let mut changes = Vec::new();
    if matches!(next, Next::Enter(Phase::Checking)) {
        for check in checks(view, &fork) {
            let run = JobStatus {
                iteration: check.job.map_or(0, |job| job.iteration).saturating_add(1),
                last_execution: now,
                clock_ahead: builder.clock_ahead,
                ..JobStatus::default()
            };
            changes.push(Change::SetJobStatus(check.id, run));
        }
    }
    changes.push(Change::SetRehearsal(Box::new(advance(rehearsal, next, now, builder.wall()))));
    changes
}

/// The next version of the record.
pub(super) fn advance(
    mut rehearsal: Rehearsal,
    next: Next,
    now: ClusterTime,
    wall: Timestamp,
) -> Rehearsal {
    match next {
        Next::Wait => {}
        Next::Enter(phase) => rehearsal.phase = phase,
        Next::Abandon(cause) => {
            rehearsal.keeps_fork = false;
            return advance(rehearsal, Next::cannot(cause), now, wall);
        }
        Next::Conclude(outcome) => {
            if outcome.verdict.has_passed() {
                rehearsal.keeps_fork = false;
                rehearsal.last_success = Some(Success {
                    verdict: outcome.verdict,
                    ended_at: wall,
                    took: wall.since(rehearsal.started_at),
                    data_at: rehearsal.data_at,
                    empty_volumes: rehearsal.empty_volumes.clone(),
                });
            }
            rehearsal.phase = if rehearsal.keeps_fork { Phase::Ended } else { Phase::Cleaning };
            rehearsal.outcome = Some(Outcome { ended_at: wall, ..outcome });
        }
    }
    let limit = match rehearsal.phase {
        Phase::Starting | Phase::Releasing => ROLLOUT_LIMIT,
        Phase::Ready => CLIENT_LIMIT,
        Phase::Checking => rehearsal.progress_deadline,
        Phase::Cleaning => CLEANUP_LIMIT,
        Phase::Ended => Duration::ZERO,
    };
    Rehearsal {
        version: rehearsal.version.saturating_add(1),
        deadline: now.after(limit),
        ..rehearsal
    }
}

/// Decides the next step of a rehearsal that has no verdict yet.
fn judge(view: &Snapshot, rehearsal: &Rehearsal, now: ClusterTime) -> Next {
    let stack = rehearsal.stack.as_str();
    let fork = rehearsal.fork();
    if is_removed(view, stack) {
        return Next::Abandon(format!("stack {stack} was removed"));
    }
    let deployment = match newest(view, &fork) {
        Some(deployment) if !is_removed(view, &fork) && rehearsal.owns(view.fork_of(&fork)) => {
            deployment
        }
        _ => return Next::Abandon(format!("the fork {fork} was removed")),
    };
    // What fails after the loss of a node says nothing about the release or the backup.
    if let Some(host) = lost_host(view, &fork) {
        return Next::Abandon(format!("node {host} went down"));
    }
    if let Some(shortage) = room::shortage(view, &fork) {
        return Next::Abandon(shortage.to_string());
    }
    let next = match rehearsal.phase {
        Phase::Starting => failed_copy(view, rehearsal)
            .unwrap_or_else(|| follow_deployment(view, rehearsal, deployment, now)),
        Phase::Releasing => follow_deployment(view, rehearsal, deployment, now),
        Phase::Checking => follow_checks(view, rehearsal, now),
        Phase::Ready | Phase::Cleaning | Phase::Ended => Next::Wait,
    };
    if !matches!(next, Next::Wait) || now < rehearsal.deadline {
        return next;
    }
    Next::Abandon(if rehearsal.phase == Phase::Ready {
        "the client did not send the release".to_owned()
    } else {
        format!("the fork was not healthy within {}", format_duration(ROLLOUT_LIMIT))
    })
}

fn is_removed(view: &Snapshot, stack: &str) -> bool {
    view.services_in(stack).all(|service| service.removal.is_some())
}

/// The host name of a node that is down, and has a task or a volume of the fork.
fn lost_host<'v>(view: &'v Snapshot, fork: &str) -> Option<&'v str> {
    let tasks = view.services_in(fork).flat_map(|service| view.tasks_of_service(&service.id));
    let of_tasks = tasks.filter(|task| task.may_run()).filter_map(|task| task.node);
    let of_volumes = cleanup::volumes(view, fork)
        .filter_map(|volume| volume.operation().map(|restore| restore.node).or(volume.node));
    let lost = of_tasks.chain(of_volumes).find(|node| view.is_down(*node))?;
    Some(view.node(&lost)?.description.hostname.as_str())
}

/// The verdict if a volume of the fork has not got its data.
fn failed_copy(view: &Snapshot, rehearsal: &Rehearsal) -> Option<Next> {
    let fork = rehearsal.fork();
    let (copy, fault) = cleanup::volumes(view, &fork).find_map(|volume| {
        Some((volume, volume.activity.outcome(OperationKind::Restore)?.fault.as_ref()?))
    })?;
    let why = fault.to_fault().without_output();
    // A deployer may not read a backup that the volume's former stack has saved.
    let is_unread = matches!(
        fault,
        OperationFault::Cancelled | OperationFault::Job(JobFault::ForeignSnapshot { .. })
    );
    if rehearsal.trigger == Trigger::Release || is_unread {
        let why = why.with_advice();
        return Some(Next::cannot(format!("the data could not be copied: {why}")));
    }
    if may_have_pruned(view, &rehearsal.stack, copy.meta.created_at) {
        return Some(Next::cannot(format!("the repository was changed during the restore: {why}")));
    }
    let cause = format!("the backup could not be restored: {why}");
    Some(Next::conclude(Verdict::Failed, cause, "", None))
}

fn follow_deployment(
    view: &Snapshot,
    rehearsal: &Rehearsal,
    deployment: &Deployment,
    now: ClusterTime,
) -> Next {
    let fork = deployment.stack();
    let awaits_release = rehearsal.prepares_release_on(fork);
    if deployment.status.state == DeploymentState::Superseded {
        return Next::cannot(format!("the fork {fork} was changed during the rehearsal"));
    }
    // The first failure decides, even if the deployment waits for other services.
    if let Some(failure) = deployment.status.failures.first() {
        if rehearsal.trigger == Trigger::Backup {
            return judge_failure_on_backup(view, rehearsal, deployment, failure, now);
        }
        if awaits_release {
            return fails_in_fork(fork, "the current revision fails in the fork too", failure);
        }
        let cause = describe(fork, failure);
        return Next::conclude(Verdict::Failed, cause, &failure.service, failure.task);
    }
    // No service may mount the volume that takes longest, and its backup is part of the rehearsal too.
    let is_copying = cleanup::volumes(view, fork).any(|volume| volume.operation().is_some());
    if deployment.status.state != DeploymentState::Completed || is_copying {
        return Next::Wait;
    }
    if awaits_release {
        return Next::Enter(Phase::Ready);
    }
    if checks(view, fork).is_empty() {
        return Next::conclude(Verdict::Started, String::new(), "", None);
    }
    Next::Enter(Phase::Checking)
}

/// A backup has failed if a service fails on restored data. Any other service may only lack the internet. It may
/// also have failed for want of its database, so the verdict waits for the restore and for those services.
fn judge_failure_on_backup(
    view: &Snapshot,
    rehearsal: &Rehearsal,
    deployment: &Deployment,
    first: &DeploymentFailure,
    now: ClusterTime,
) -> Next {
    let fork = deployment.stack();
    let failed = |cause: String, service: &str, task: Option<TaskId>| {
        Next::conclude(Verdict::Failed, format!("{cause} {NO_INTERNET}"), service, task)
    };
    let mut is_undecided = false;
    let copied_at = cleanup::volumes(view, fork).map(|volume| volume.meta.updated_at).max();
    let since = deployment.status.progressed_at.max(copied_at.unwrap_or_default());
    let is_copying = cleanup::volumes(view, fork).any(|volume| volume.operation().is_some());
    let is_overdue = !is_copying && now >= since.after(rehearsal.progress_deadline);
    for service in services_on_backup(view, rehearsal) {
        let name = service.spec.annotations.name.as_str();
        let short = short_name(fork, name);
        if let Some(failure) = deployment.status.failures.iter().find(|it| it.service == name) {
            return failed(describe(fork, failure), name, failure.task);
        }
        // A deployment that has stopped records no further failures.
        if let Some(task) = view.tasks_of_service(&service.id).find(|task| task.has_failed()) {
            return failed(format!("service {short} {}", how_it_failed(task)), name, Some(task.id));
        }
        let Some(task) = last_task(view, service) else {
            is_undecided = true;
            continue;
        };
        let state = task.status.state;
        if state == TaskState::Starting && is_overdue {
            let limit = format_duration(rehearsal.progress_deadline);
            let cause = format!("service {short} was not healthy within {limit}");
            return failed(cause, name, Some(task.id));
        }
        let is_steady = state == TaskState::Running && task.run_time(now) >= STEADY_AFTER;
        is_undecided |= !is_steady && state != TaskState::Complete;
    }
    // A service that depends on the failed one never starts, so the wait has a limit.
    if is_copying || (is_undecided && !is_overdue) {
        return Next::Wait;
    }
    fails_in_fork(fork, "a service without restored data fails in the fork", first)
}

/// The fork's services that mount a restored volume, except for checks.
fn services_on_backup<'v>(view: &'v Snapshot, rehearsal: &Rehearsal) -> Vec<&'v Service> {
    let fork = rehearsal.fork();
    let names = Names { fork: &fork, source: &rehearsal.stack };
    let empty = Vec::from_iter(rehearsal.empty_volumes.iter().map(|name| names.in_fork(name)));
    let mut restored = Vec::from_iter(cleanup::volumes(view, &fork).map(|volume| volume.name()));
    restored.retain(|volume| !empty.iter().any(|name| name.as_str() == *volume));
    let mut services = Vec::from_iter(services_of(view, &fork).into_values());
    services.retain(|service| {
        !service.spec.is_check() && restored.iter().any(|volume| may_mount(service, volume))
    });
    services
}

/// The verdict for a failure that says nothing about the release or the backup. `summary` begins the cause.
fn fails_in_fork(fork: &str, summary: &str, failure: &DeploymentFailure) -> Next {
    let cause = format!("{summary}: {} {NO_INTERNET}", describe(fork, failure));
    Next::conclude(Verdict::CannotRehearse, cause, &failure.service, failure.task)
}

fn describe(fork: &str, failure: &DeploymentFailure) -> String {
    let why = failure.fault.to_fault().without_output();
    format!("service {}: {why}", short_name(fork, &failure.service))
}

fn how_it_failed(task: &Task) -> String {
    match &task.status.fault {
        Some(fault) => format!("failed: {}", fault.to_fault().without_output()),
        None => "failed".to_owned(),
    }
}

fn follow_checks(view: &Snapshot, rehearsal: &Rehearsal, now: ClusterTime) -> Next {
    let fork = rehearsal.fork();
    let checks = checks(view, &fork);
    // A user has removed them, or has deployed the fork again, which ends their runs.
    let is_ordered = |check: &&Service| check.job.is_some_and(|job| job.started_at().is_some());
    if checks.is_empty() || !checks.iter().all(is_ordered) {
        return Next::cannot(format!("the fork {fork} was changed during the rehearsal"));
    }
    let mut next = Next::conclude(Verdict::Verified, String::new(), "", None);
    for check in checks {
        let mut tasks = view.tasks_of_service(&check.id);
        let failed = tasks.find(|task| task.has_failed());
        let why = match (failed, check.job.and_then(|job| job.outcome())) {
            // The restart policy doesn't count, because by default it would repeat the check forever.
            (Some(task), _) => how_it_failed(task),
            (None, Some(RunOutcome::Succeeded)) => continue,
            (None, Some(outcome)) => outcome.as_str().to_owned(),
            (None, None) if now >= rehearsal.deadline => {
                format!("did not end within {}", format_duration(rehearsal.progress_deadline))
            }
            (None, None) => {
                next = Next::Wait;
                continue;
            }
        };
        let name = &check.spec.annotations.name;
        let cause = format!("check {} {why}", short_name(&fork, name));
        let task = failed.map(|task| task.id).or_else(|| last_task(view, check).map(|it| it.id));
        return Next::conclude(Verdict::Failed, cause, name, task);
    }
    next
}

fn checks<'v>(view: &'v Snapshot, fork: &str) -> Vec<&'v Service> {
    services_of(view, fork).into_values().filter(|service| service.spec.is_check()).collect()
}

/// The one-shots that the release runs in the fork.
fn migrations<'v>(view: &'v Snapshot, fork: &str) -> Vec<&'v Service> {
    // A release that changes nothing adds no deployment.
    let Some(release) = newest(view, fork).filter(|it| it.revision > 1) else { return Vec::new() };
    let mut found = Vec::new();
    for entry in release.services.iter().filter(|entry| entry.action != DeployAction::Keep) {
        if let Some(service) = view.service_by_name(&entry.name)
            && entry.is_one_shot(Some(service.as_ref()))
        {
            found.push(service.as_ref());
        }
    }
    found
}

/// The runs of those `jobs` that have ended, in the order of their start.
fn runs(view: &Snapshot, jobs: Vec<&Service>, now: ClusterTime) -> Vec<JobRun> {
    let mut runs = Vec::new();
    for job in jobs {
        let ended = view.tasks_of_service(&job.id).filter(|task| task.ended_by_itself());
        let Some(task) = ended.max_by_key(|task| task.status.applied_at) else { continue };
        let annotations = &job.spec.annotations;
        let run = JobRun {
            name: short_name(annotations.stack(), &annotations.name).to_owned(),
            took: task.run_time(now),
            has_succeeded: task.status.state == TaskState::Complete,
        };
        runs.push((task.status.applied_at.before(run.took), run));
    }
    runs.sort_by_key(|(started_at, _)| *started_at);
    runs.into_iter().map(|(_, run)| run).collect()
}

fn last_task<'v>(view: &'v Snapshot, service: &Service) -> Option<&'v Task> {
    view.tasks_of_service(&service.id).max_by_key(|task| task.meta.created_at).map(AsRef::as_ref)
}

/// A service's name without that of its stack.
fn short_name<'n>(stack: &str, service: &'n str) -> &'n str {
    service.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(service)
}
