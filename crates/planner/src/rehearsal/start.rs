//! The two deploys of a rehearsal: the fork with the revision that fits its data, and then the release.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fork::{Fork, ForkRequest};
use swarm_types::names::has_stack_prefix;
use swarm_types::rehearsal::{Outcome, Phase, Rehearsal, Trigger, Verdict, fork_name};
use swarm_types::spec::Annotations;
use swarm_types::spec::service::FailureAction;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{Change, ClusterTime, IdSource, RequestId, Timestamp};

use super::drive::{Next, ROLLOUT_LIMIT, advance};
use super::refusal::{Obstacle, RehearsalRefusal};
use super::specs::{Selection, copied};
use super::verification::Verification;
use super::{room, standby};
use crate::admission::{AdmissionContext, Submission, admit, as_proposed};
use crate::data::fork::current;
use crate::data::fork::names::Names;
use crate::deployment::{DeployPlan, DeploymentOrigin};
use crate::review::conflicts::ConflictPolicy;

/// A request to start a rehearsal.
#[derive(Clone, Debug)]
pub struct RehearsalRequest {
    /// Becomes [`Rehearsal::id`].
    pub id: RequestId,
    /// The stack to rehearse.
    pub stack: String,
    /// What to try.
    pub trigger: Trigger,
    /// The data that the fork starts on. Its field `fork` is ignored: a rehearsal never connects out.
    /// Without states, a release gets the current data or its standby copies, and a backup the newest backups.
    pub data: ForkRequest,
    /// As [`Rehearsal::keeps_fork`].
    pub keeps_fork: bool,
    /// As [`Rehearsal::progress_deadline`].
    pub progress_deadline: Duration,
    /// The author of the fork's first deployment.
    pub origin: DeploymentOrigin,
}

/// Checks that a rehearsal of the stack may start now.
///
/// # Errors
///
/// The stack doesn't exist, or another rehearsal is in the way.
pub fn check_rehearsal_turn(
    view: &Snapshot,
    stack: &str,
    now: ClusterTime,
) -> Result<(), RehearsalRefusal> {
    if stack.is_empty() || view.services_in(stack).next().is_none() {
        return Err(RehearsalRefusal::NoStack { stack: stack.to_owned() });
    }
    for other in view.rehearsals().iter().filter(|other| other.is_active()) {
        // A node that is down can delay a cleanup for days, which must not hold up other stacks.
        let is_overdue = other.phase == Phase::Cleaning && other.deadline <= now;
        if !is_overdue {
            return Err(RehearsalRefusal::Busy { stack: other.stack.clone() });
        }
        if other.stack == stack {
            return Err(RehearsalRefusal::Leftovers { fork: other.fork() });
        }
    }
    Ok(())
}

/// Plans the start of a rehearsal, as one group. If the fork cannot be made, the group only records the verdict
/// "cannot rehearse". The caller must be allowed to deploy the stack, and needs no right to the fork.
///
/// # Errors
///
/// As [`check_rehearsal_turn`], or [`RehearsalRefusal::BackupRuns`].
pub fn start_rehearsal(
    cx: AdmissionContext<'_>,
    request: &RehearsalRequest,
    ids: &mut IdSource,
) -> Result<DeployPlan, RehearsalRefusal> {
    check_rehearsal_turn(cx.view, &request.stack, cx.now)?;
    if request.trigger == Trigger::Backup
        && Verification::of(cx.view, &request.stack).is_repository_busy()
    {
        return Err(RehearsalRefusal::BackupRuns { stack: request.stack.clone() });
    }
    Ok(fork_plan(cx, request, ids).unwrap_or_else(|obstacle| {
        let change = rehearsal_without_fork(
            cx.view,
            request.id,
            &request.stack,
            request.trigger,
            Verdict::CannotRehearse,
            obstacle.to_string(),
            wall(cx),
        );
        DeployPlan { changes: vec![change], ..DeployPlan::default() }
    }))
}

/// Records a rehearsal that ends before it has a fork, as when a backup is only a dump. `now` is the wall
/// clock. The state refuses the change while a rehearsal of the same stack and trigger is active.
#[must_use]
pub fn rehearsal_without_fork(
    view: &Snapshot,
    id: RequestId,
    stack: &str,
    trigger: Trigger,
    verdict: Verdict,
    cause: String,
    now: Timestamp,
) -> Change {
    let outcome = Outcome { verdict, cause, service: String::new(), task: None, ended_at: now };
    // The record lets the stack's deployers remove a fork that an earlier rehearsal has kept.
    let keeps_fork = view.rehearsal(stack, trigger).is_some_and(|last| last.keeps_fork)
        && view.fork_of(&fork_name(stack)).is_some();
    let ended = new_record(view, id, stack, trigger, now);
    Change::SetRehearsal(Box::new(Rehearsal { outcome: Some(outcome), keeps_fork, ..ended }))
}

/// Plans the release on the fork of the rehearsal `id`, as one group. `release` is the admitted plan that would
/// deploy it in production, which is only read. So the fork gets the same images, secrets and runs of jobs. If
/// the fork refuses the release, the group only records the verdict "cannot rehearse".
///
/// # Errors
///
/// [`RehearsalRefusal::NotReady`] unless that rehearsal is of `stack`, and waits for its release.
pub fn rehearse_release(
    cx: AdmissionContext<'_>,
    id: RequestId,
    stack: &str,
    release: &DeployPlan,
    origin: DeploymentOrigin,
    ids: &mut IdSource,
) -> Result<DeployPlan, RehearsalRefusal> {
    let rehearsal = cx.view.rehearsal(stack, Trigger::Release);
    let Some(rehearsal) = rehearsal.filter(|it| it.id == id && it.phase == Phase::Ready) else {
        return Err(RehearsalRefusal::NotReady);
    };
    // Every reader of the stack sees the id, and the release could print the data that another user has copied.
    if !cx.caller.is_admin() && !cx.caller.has_deployed(cx.view, &rehearsal.fork()) {
        return Err(RehearsalRefusal::NotReady);
    }
    Ok(release_plan(cx, rehearsal, release, origin, ids).unwrap_or_else(|obstacle| {
        let next = Next::cannot(obstacle.to_string());
        let ended = advance(rehearsal.clone(), next, cx.now, wall(cx));
        DeployPlan { changes: vec![Change::SetRehearsal(Box::new(ended))], ..DeployPlan::default() }
    }))
}

fn fork_plan(
    cx: AdmissionContext<'_>,
    request: &RehearsalRequest,
    ids: &mut IdSource,
) -> Result<DeployPlan, Obstacle> {
    let stack = request.stack.as_str();
    check_name(cx.view, stack)?;
    let mut data = request.data.clone();
    if request.trigger == Trigger::Backup && data.states.is_empty() {
        data = Verification::of(cx.view, stack).newest_backups()?;
    }
    data.fork = Fork { source: stack.to_owned(), allows_outbound: false };
    // A standby node may be down, lack room, or not suit the services.
    if let Some(on_standby) = standby::alternative(cx.view, &data, cx.now)
        && let Ok(plan) = fork_plan_with(cx, request, on_standby, ids)
    {
        return Ok(plan);
    }
    fork_plan_with(cx, request, data, ids)
}

/// Plans the fork on `data`, which replaces that of the request.
fn fork_plan_with(
    cx: AdmissionContext<'_>,
    request: &RehearsalRequest,
    data: ForkRequest,
    ids: &mut IdSource,
) -> Result<DeployPlan, Obstacle> {
    let stack = request.stack.as_str();
    let selection = Selection::for_data(cx.view, stack, request.trigger, &data);
    let mut empty_volumes = selection.volumes();
    let copied = copied(cx.view, stack, &data);
    empty_volumes.retain(|volume| !copied.contains(volume));
    let is_current = data.wants_current_data();
    let rehearsal = Rehearsal {
        phase: Phase::Starting,
        deadline: cx.now.after(ROLLOUT_LIMIT),
        progress_deadline: request.progress_deadline,
        keeps_fork: request.keeps_fork,
        data_at: if is_current { wall(cx) } else { data.taken_at },
        empty_volumes: empty_volumes.into_iter().collect(),
        ..new_record(cx.view, request.id, stack, request.trigger, wall(cx))
    };
    let fork = StackSpec { data_from: Some(data), ..selection.to_fork(cx.caller, ids) };
    let mut plan = deploy(cx, rehearsal, &selection, fork, request.origin.clone(), ids)?;
    room::check(cx.view, &selection.demands(), &room::copy_nodes(&plan.changes))?;
    // The freeze concerns production, so the user is told.
    if is_current {
        let after = cx.view.after(&plan.changes)?;
        let names = Names { fork: &fork_name(stack), source: stack };
        plan.warnings =
            current::choose(&after, names).map(|(_, warnings)| warnings).unwrap_or_default();
    }
    Ok(plan)
}

fn release_plan(
    cx: AdmissionContext<'_>,
    rehearsal: &Rehearsal,
    release: &DeployPlan,
    origin: DeploymentOrigin,
    ids: &mut IdSource,
) -> Result<DeployPlan, Obstacle> {
    // Without its fork, the deploy would make an ordinary stack with production's passwords.
    if !rehearsal.owns(cx.view.fork_of(&rehearsal.fork())) {
        return Err(Obstacle::Blocked { why: "the fork was removed".to_owned() });
    }
    // The stack is being removed, so the plan says nothing about the release.
    if release.objects.is_empty()
        && let Some(why) = release.blocked_by.clone()
    {
        return Err(Obstacle::Blocked { why });
    }
    let after = cx.view.after(&as_proposed(cx.caller, &release.changes))?;
    let selection = Selection::for_release(&after, &rehearsal.stack, &release.objects);
    let fork = selection.to_fork(cx.caller, ids);
    let names = Names { fork: &fork.name, source: &rehearsal.stack };
    let mut empty_volumes = BTreeSet::from_iter(rehearsal.empty_volumes.iter().cloned());
    for volume in selection.volumes() {
        if cx.view.volume_by_name(&names.in_fork(&volume)).is_none() {
            empty_volumes.insert(volume);
        }
    }
    let rehearsal = Rehearsal {
        empty_volumes: empty_volumes.into_iter().collect(),
        ..advance(rehearsal.clone(), Next::Enter(Phase::Releasing), cx.now, wall(cx))
    };
    deploy(cx, rehearsal, &selection, fork, origin, ids)
}

/// Admits a deploy of the fork, and adds the write of the `rehearsal`.
fn deploy(
    cx: AdmissionContext<'_>,
    rehearsal: Rehearsal,
    selection: &Selection<'_>,
    fork: StackSpec,
    origin: DeploymentOrigin,
    ids: &mut IdSource,
) -> Result<DeployPlan, Obstacle> {
    let caller = cx.caller.with_stack(&fork.name);
    let images = selection.images();
    // The stack already has these writers, and the fork's data is thrown away.
    let policy = ConflictPolicy { allow_second_writer: true, ..cx.policy.clone() };
    let cx = AdmissionContext { caller: &caller, images: &images, policy: &policy, ..cx };
    let options = DeployOptions {
        prune: true,
        failure_action: FailureAction::Pause,
        progress_deadline: rehearsal.progress_deadline,
        ..DeployOptions::default()
    };
    let mut plan = admit(cx, Submission::Deploy(fork, options, origin), ids)?;
    if let Some(why) = plan.blocked_by.take() {
        return Err(Obstacle::Blocked { why });
    }
    plan.changes.push(Change::SetRehearsal(Box::new(rehearsal)));
    // They are about the fork, which the user doesn't manage.
    plan.warnings.clear();
    Ok(plan)
}

/// Refuses if the fork's name has any object, because the cleanup removes all that have it.
fn check_name(view: &Snapshot, stack: &str) -> Result<(), Obstacle> {
    let fork = fork_name(stack);
    if view.fork_of(&fork).is_some_and(|existing| existing.source == stack) {
        return Err(Obstacle::KeptFork { fork });
    }
    // A manager uploads large secrets and configs ahead of the deploy. Those are marked as the fork's.
    let is_foreign = |payload: &Annotations| {
        payload.stack() == fork && payload.fields.fork.as_ref().is_none_or(|it| it.source != stack)
    };
    let is_taken = view.services_in(&fork).next().is_some()
        || view.volumes().any(|volume| volume.stack == fork)
        || view.networks().any(|network| network.spec.annotations.stack() == fork)
        || view.secrets().any(|secret| is_foreign(&secret.spec.annotations))
        || view.configs().any(|config| is_foreign(&config.spec.annotations));
    if is_taken {
        return Err(Obstacle::NameTaken { fork });
    }
    // The fork would take such a volume for its own, and remove it afterwards.
    let mut copies = view.nodes().flat_map(|node| &node.volumes);
    match copies.find(|copy| has_stack_prefix(&copy.name, &fork)) {
        Some(copy) => Err(Obstacle::VolumeName { volume: copy.name.clone() }),
        None => Ok(()),
    }
}

/// The record that follows the stored one, before anything has happened.
fn new_record(
    view: &Snapshot,
    id: RequestId,
    stack: &str,
    trigger: Trigger,
    now: Timestamp,
) -> Rehearsal {
    let last = view.rehearsal(stack, trigger);
    Rehearsal {
        id,
        stack: stack.to_owned(),
        trigger,
        version: last.map_or(1, |last| last.version.saturating_add(1)),
        phase: Phase::Ended,
        deadline: ClusterTime::default(),
        progress_deadline: Duration::ZERO,
        keeps_fork: false,
        started_at: now,
        data_at: Timestamp::default(),
        empty_volumes: Vec::new(),
        migrations: Vec::new(),
        checks: Vec::new(),
        outcome: None,
        last_success: last.and_then(|last| last.last_success.clone()),
        earlier_failure: last.and_then(Rehearsal::open_failure).cloned(),
    }
}

/// The wall clock. Admission only has the cluster's.
fn wall(cx: AdmissionContext<'_>) -> Timestamp {
    cx.now.wall(cx.view.clock_ahead())
}
