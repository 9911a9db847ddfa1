//! Admission: the only path by which a new or restored spec enters the state.
//!
//! [`admit`] takes these steps, the cheap ones first. The node's gate has checked the caller's role before.
//!
//! | step | looks at | file |
//! |---|---|---|
//! | rewriting | each submitted spec of a fork | [`crate::fork`] |
//! | sizes | each submitted spec | [`crate::facts::size_limits`] |
//! | labels to fields, defaults, validation | each submitted spec | `spec` |
//! | image metadata | each submitted spec | `image_metadata` |
//! | rights and quota | the effect on the state | `rights` |
//! | templates | each spec that changes | `templates` |
//! | conflicts with the state and with hosts | each spec that changes | [`crate::review`] |
//!
//! The last three steps see only the [`Effect`] of the changes. So a rollback has the rules of an update.
//! An automatic rollback takes the last step too, and gets warnings in place of refusals. It never adds a
//! second writer, and never opens a route.

pub(crate) mod image_metadata;
pub(crate) mod restore;
pub(crate) mod rights;
mod spec;
mod templates;

use std::time::Duration;

use swarm_access::{Caller, Denied};
use swarm_state::Snapshot;
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::{RunState, UpdateState, UpdateStatus};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::{FailureAction, ServiceSpec};
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::update::may_update;
use swarm_types::{
    Change, ClusterTime, Expect, Expected, IdSource, Network, NetworkId, ObjectId, Origin, Refusal,
    Service, ServiceId,
};

pub use rights::authorize_write;
pub use spec::{Submitted, admit_spec};

use crate::deployment::request_watch::unwatched_warning;
use crate::deployment::{
    BindRestarts, DeployDraft, DeployError, DeployPlan, DeploymentOrigin, ReplacedBinds,
    RollbackTarget, data_effects, draft_rollback, external_volumes, images, is_revival,
    is_stack_stopped, stays_stopped,
};
use crate::review::conflicts::{self, ConflictPolicy};
use crate::review::effect::Effect;
use crate::volumes::declaration::Declarer;
use crate::volumes::images::{
    order_again, release_warning, return_warning, unrecorded_return_warning,
};
use crate::volumes::operations::release_point;
use crate::volumes::pool::departures;
use crate::volumes::writers::written;
use image_metadata::ImageReadings;

/// A request that writes specs.
#[derive(Clone, Debug)]
pub enum Submission {
    /// Creates a service with this id.
    CreateService(ServiceId, ServiceSpec),
    /// Replaces the spec of a service, if it still has this spec version.
    UpdateService(ServiceId, u64, ServiceSpec),
    /// Restores the previous spec of a service, if it still has this spec version.
    RollBackService(ServiceId, u64),
    /// Creates a network with this id.
    CreateNetwork(NetworkId, NetworkSpec),
    /// Deploys a stack.
    Deploy(StackSpec, DeployOptions, DeploymentOrigin),
    /// Rolls back the stack with this name, within a progress deadline.
    RollBackStack(String, RollbackTarget, Duration, DeploymentOrigin),
}

/// The circumstances of a [`Submission`].
#[derive(Clone, Copy, Debug)]
pub struct AdmissionContext<'a> {
    /// The state that the submission is checked against. It may be outdated by the time the group
    /// is applied.
    pub view: &'a Snapshot,
    /// Who submits.
    pub caller: &'a Caller,
    /// Which conflicts refuse the request.
    pub policy: &'a ConflictPolicy,
    /// The images of [`images_to_read`](crate::images_to_read), as the manager has read them.
    pub images: &'a ImageReadings,
    /// What the nodes have answered about [`binds_to_check`](crate::binds_to_check).
    pub binds: &'a ReplacedBinds,
    /// The time of the cluster's clock.
    pub now: ClusterTime,
}

/// Why a submission is not admitted. Nothing is written then.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Rejection {
    /// The submission is invalid regardless of the state.
    #[error("{0}")]
    Invalid(String),
    /// The submission uses a feature that this version does not support.
    #[error("{0}")]
    Unsupported(String),
    /// The caller lacks a right.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// It would change the proxy.
    #[error(transparent)]
    Proxy(#[from] crate::ProxyRefusal),
    /// It does not fit the other objects, or the hosts.
    #[error("{0}")]
    Conflict(String),
    /// The stack cannot be deployed or rolled back.
    #[error(transparent)]
    Deploy(#[from] DeployError),
    /// The state would refuse it.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Decides on a submission. Returns the changes to propose as one group, and warnings. Like every write, the
/// group also needs the conditions of [`authorize_write`].
///
/// # Errors
///
/// The first step that refuses it.
pub fn admit(
    cx: AdmissionContext<'_>,
    mut submission: Submission,
    ids: &mut IdSource,
) -> Result<DeployPlan, Rejection> {
    let mut warnings = spec::complete(cx, &mut submission, ids)?;
    if let Submission::CreateService(_, spec) | Submission::UpdateService(_, _, spec) =
        &mut submission
    {
        warnings.extend(image_metadata::attach(cx, spec).map(|it| it.text().to_owned()));
    }
    let mut plan = plan(cx, submission, ids)?;
    warnings.append(&mut plan.warnings);
    Ok(DeployPlan { warnings, ..plan })
}

/// Returns the warnings for a retried request. Warnings that compare with the state before the write are
/// omitted, because that state is gone.
#[must_use]
pub fn retry_warnings(
    cx: AdmissionContext<'_>,
    mut submission: Submission,
    ids: &mut IdSource,
) -> Vec<String> {
    let Ok(mut warnings) = spec::complete(cx, &mut submission, ids) else { return Vec::new() };
    if let Submission::CreateService(_, spec) = &submission {
        warnings.extend(conflicts::warnings(cx.view, None, spec).lines());
        warnings.extend(unwatched_warning(None, spec));
    }
    warnings
}

fn plan(
    cx: AdmissionContext<'_>,
    submission: Submission,
    ids: &mut IdSource,
) -> Result<DeployPlan, Rejection> {
    let mut data_warnings: Vec<String> = Vec::new();
    let is_admin = cx.caller.is_admin();
    let declarer = match submission {
        Submission::RollBackService(..) => None,
        _ => Some(Declarer { files: None, is_admin }),
    };
    let (object, what, changes) = match submission {
        Submission::Deploy(mut stack, options, origin) => {
            if !cx.caller.is_admin() && stack.services.iter().any(|it| !it.move_to.is_empty()) {
                return Err(Rejection::Invalid(
                    "only admins may use --move-without-data".to_owned(),
                ));
            }
            let mut warnings = images::resolve(cx.view, &mut stack)?;
            for service in &mut stack.services {
                warnings.extend(image_metadata::attach(cx, &mut service.spec));
            }
            let binds = BindRestarts::of(cx.view, &stack, cx.caller, cx.binds);
            let mut draft = DeployDraft::new(cx.view, &stack, &options, binds, ids, cx.now)?;
            let effect = screen(cx, &draft.changes())?;
            draft.copy_data(&effect.after, cx.caller, ids, cx.now)?;
            warnings.extend(external_volumes::check(cx.view, &stack, cx.caller)?);
            let mut plan = draft.finish(origin, cx.caller, cx.policy)?;
            plan.warnings.extend(warnings.lines());
            return check_deployment(cx, plan);
        }
        Submission::RollBackStack(stack, target, deadline, origin) => {
            let (release, header) =
                draft_rollback(cx.view, &stack, target, deadline, origin, ids, cx.now)?;
            screen(cx, &release.all_changes())?;
            return check_deployment(cx, release.finish(header, cx.policy)?);
        }
        Submission::CreateNetwork(id, spec) => {
            let change = Change::CreateNetwork(Box::new(Network::new(id, spec)));
            (ObjectId::Network(id), Expected::Absent, vec![change])
        }
        Submission::CreateService(id, spec) => {
            let service = Service::new(id, spec);
            let waits = is_stack_stopped(cx.view, service.spec.annotations.stack())
                && !service.is_attached();
            let mut changes = vec![Change::CreateService(Box::new(service))];
            changes.extend(waits.then_some(Change::SetRunState(id, RunState::Stopped)));
            (ObjectId::Service(id), Expected::Absent, changes)
        }
        Submission::UpdateService(id, version, mut spec) => {
            let stored = service_at(cx.view, id, version)?;
            may_update(&stored.spec, &spec).map_err(|it| Rejection::Unsupported(it.to_string()))?;
            check_run(stored, &spec)?;
            let order = cx.policy.allow_older_image.then(|| order_again(cx.view, stored, &spec));
            if spec.update.as_ref().is_some_and(|it| it.failure_action == FailureAction::Rollback) {
                data_warnings.extend(release_warning(cx.view, stored, &spec));
            }
            let change = if is_revival(cx.view, stored, &spec, cx.now) {
                spec.task.force_update = spec.task.force_update.saturating_add(1);
                Change::ReviseService(id, Box::new(spec), RevisionKind::Revival)
            } else {
                Change::UpdateService(id, Box::new(spec))
            };
            let changes = [change].into_iter().chain(order.flatten()).collect();
            (ObjectId::Service(id), Expected::SpecVersion(version), changes)
        }
        Submission::RollBackService(id, version) => {
            let stored = service_at(cx.view, id, version)?;
            if let Some(earlier) = stored.previous_spec() {
                data_warnings.extend(return_warning(cx.view, stored, earlier));
                data_warnings.extend(unrecorded_return_warning(cx.view, stored, earlier));
            }
            let status = UpdateStatus::new(UpdateState::RollbackStarted, cx.now);
            let change = Change::RollbackService(id, Box::new(status));
            (ObjectId::Service(id), Expected::SpecVersion(version), vec![change])
        }
    };
    let effect = Effect { declarer, ..screen(cx, &changes)? };
    let mut review = conflicts::review(&effect, cx.policy)?;
    review
        .warnings
        .extend(effect.services().filter_map(|(old, new)| unwatched_warning(old, &new.spec)));
    review.warnings.extend(data_warnings);
    review.warnings.extend(effect.services().filter_map(|(_, new)| stays_stopped(new)));
    if let Some(conflict) = review.conflicts.into_iter().next() {
        return Err(Rejection::Conflict(conflict.message));
    }
    Ok(DeployPlan {
        expect: vec![Expect { object, what }],
        changes: changes.into_iter().chain(review.changes).collect(),
        warnings: review.warnings.lines(),
        ..DeployPlan::default()
    })
}

/// Refuses `swarm service run` of a stopped job, which would otherwise run at some later start.
fn check_run(stored: &Service, spec: &ServiceSpec) -> Result<(), Rejection> {
    let is_forced = spec.task.force_update != stored.spec.task.force_update;
    if stored.is_stopped() && stored.job.is_some() && is_forced {
        let name = &stored.spec.annotations.name;
        let stack = stored.spec.annotations.stack();
        let text = format!("job {name} is stopped: run `swarm stack start {stack}` first");
        return Err(Rejection::Conflict(text));
    }
    Ok(())
}

/// The cheap steps. They run before any check whose cost grows with the replicas or templates of a spec.
fn screen<'v>(cx: AdmissionContext<'v>, changes: &[Change]) -> Result<Effect<'v>, Rejection> {
    crate::check_proxy(cx.view, changes)?;
    let effect = Effect::of(cx.view, changes)?;
    rights::check(&effect, cx.caller)?;
    templates::check(effect.services().map(|(_, new)| &new.spec)).map_err(Rejection::Invalid)?;
    Ok(effect)
}

/// Checks a plan as its proposal will be checked, so that a dry run gets the same answer. The state has
/// rules that apply only to the groups of users. The state refuses the returned plan if another stack has
/// begun to write to the same data meanwhile.
fn check_deployment(
    cx: AdmissionContext<'_>,
    mut plan: DeployPlan,
) -> Result<DeployPlan, Rejection> {
    let effect = Effect::of(cx.view, &as_proposed(cx.caller, &plan.changes))?;
    rights::check(&effect, cx.caller)?;
    for (_, service) in effect.services() {
        if !written(&effect.after, service.id, &service.spec).is_empty() {
            let what = Expected::NoNewWriter(cx.view.applied());
            plan.expect.push(Expect { object: ObjectId::Service(service.id), what });
        }
    }
    plan.warnings.extend(release_point::plan_warnings(&effect.after));
    plan.warnings.extend(departures(cx.view, &effect.after));
    plan.data_effects.extend(data_effects::of_conversions(cx.view, &effect.after));
    plan.data_effects.sort();
    plan.data_effects.dedup();
    Ok(plan)
}

/// The changes with the origin that their proposal will have.
#[must_use]
pub fn as_proposed(caller: &Caller, changes: &[Change]) -> Vec<Change> {
    let is_deployer = !caller.is_admin();
    let origin = Origin { caller: caller.to_string(), is_deployer, ..Origin::default() };
    [&[Change::Origin(Box::new(origin))], changes].concat()
}

fn service_at(view: &Snapshot, id: ServiceId, expected: u64) -> Result<&Service, Refusal> {
    let object = ObjectId::Service(id);
    let service = view.service(&id).ok_or(Refusal::NotFound(object))?;
    match service.meta.spec_version {
        found if found == expected => Ok(service),
        found => Err(Refusal::Stale { object, expected, found }),
    }
}
