//! Admission: the only path by which a new or restored spec enters the state.
//!
//! [`admit`] takes these steps, the cheap ones first. The node's gate has checked the caller's role before.
//!
//! | step | looks at | file |
//! |---|---|---|
//! | rewriting | each submitted spec of a fork | [`crate::data::fork`] |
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
pub(crate) mod refusal;
pub(crate) mod restore;
pub(crate) mod rights;
mod spec;
mod templates;
mod write;

use std::time::Duration;

use swarm_access::{Caller, Denied};
use swarm_state::Snapshot;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{
    Change, ClusterTime, Expect, Expected, IdSource, NetworkId, ObjectId, Origin, Refusal, Service,
    ServiceId,
};

pub use rights::authorize_write;
pub use spec::{Submitted, admit_spec};

use crate::admission::refusal::{InvalidRequest, RequestConflict, UnsupportedRequest};
use crate::data::copies::pool::{departures, log_changes};
use crate::data::operations::release_point;
use crate::data::policy::backups;
use crate::data::writers::written;
use crate::deployment::request_watch::unwatched_warning;
use crate::deployment::{
    BindRestarts, DeployDraft, DeployError, DeployPlan, DeploymentOrigin, ReplacedBinds,
    RollbackRequest, RollbackTarget, data_effects, draft_rollback, external_volumes, images,
};
use crate::review::conflicts::{self, ConflictPolicy};
use crate::review::effect::Effect;
use image_metadata::ImageReadings;
use write::Write;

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
    #[error(transparent)]
    Invalid(#[from] InvalidRequest),
    /// The submission uses a feature that this version does not support.
    #[error(transparent)]
    Unsupported(#[from] UnsupportedRequest),
    /// The caller lacks a right.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// It would change the proxy.
    #[error(transparent)]
    Proxy(#[from] crate::ProxyRefusal),
    /// It does not fit the other objects, or the hosts.
    #[error(transparent)]
    Conflict(Box<RequestConflict>),
    /// The stack cannot be deployed or rolled back.
    #[error(transparent)]
    Deploy(#[from] DeployError),
    /// The state would refuse it.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Rejection {
    fn conflict(reason: impl Into<RequestConflict>) -> Self {
        Self::Conflict(Box::new(reason.into()))
    }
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

/// Plans and checks a submission whose specs are complete.
fn plan(
    cx: AdmissionContext<'_>,
    submission: Submission,
    ids: &mut IdSource,
) -> Result<DeployPlan, Rejection> {
    match submission {
        Submission::Deploy(stack, options, origin) => deploy(cx, stack, &options, origin, ids),
        Submission::RollBackStack(stack, target, deadline, origin) => {
            let request = RollbackRequest { origin, deadline, policy: cx.policy };
            let (release, header) = draft_rollback(cx.view, &stack, target, request, ids, cx.now)?;
            screen(cx, &release.all_changes())?;
            check_deployment(cx, release.finish(header, cx.policy)?)
        }
        Submission::CreateNetwork(id, spec) => Write::create_network(id, spec).review(cx),
        Submission::CreateService(id, spec) => Write::create_service(cx, id, spec)?.review(cx),
        Submission::UpdateService(id, version, spec) => {
            Write::update_service(cx, service_at(cx.view, id, version)?, spec)?.review(cx)
        }
        Submission::RollBackService(id, version) => {
            Write::roll_back_service(cx, service_at(cx.view, id, version)?)?.review(cx)
        }
    }
}

/// Settles the stack's images, drafts its changes, and takes the remaining steps of admission.
fn deploy(
    cx: AdmissionContext<'_>,
    mut stack: StackSpec,
    options: &DeployOptions,
    origin: DeploymentOrigin,
    ids: &mut IdSource,
) -> Result<DeployPlan, Rejection> {
    // `--move-without-data` sets `move_to`: the service goes to that node and leaves its host folders behind.
    if !cx.caller.is_admin() && stack.services.iter().any(|it| !it.move_to.is_empty()) {
        return Err(Rejection::Invalid(InvalidRequest::MoveByDeployer));
    }
    let mut warnings = images::resolve(cx.view, &mut stack)?;
    for service in &mut stack.services {
        warnings.extend(image_metadata::attach(cx, &mut service.spec));
    }
    let binds = BindRestarts::of(cx.view, &stack, cx.caller, cx.binds);
    let mut draft = DeployDraft::new(cx.view, &stack, options, cx.policy, binds, ids, cx.now)?;
    let effect = screen(cx, &draft.changes())?;
    draft.copy_data(&effect.after, cx.caller, ids, cx.now)?;
    warnings.extend(external_volumes::check(cx.view, &stack, cx.caller)?);
    let mut plan = draft.finish(origin, cx.caller, cx.policy)?;
    plan.warnings.extend(warnings.lines());
    check_deployment(cx, plan)
}

/// The cheap steps. They run before any check whose cost grows with the replicas or templates of a spec.
fn screen<'v>(cx: AdmissionContext<'v>, changes: &[Change]) -> Result<Effect<'v>, Rejection> {
    crate::check_proxy(cx.view, changes)?;
    let effect = Effect::of(cx.view, changes)?;
    rights::check(&effect, cx.caller)?;
    templates::check(effect.services().map(|(_, new)| &new.spec)).map_err(Rejection::Invalid)?;
    Ok(effect)
}

/// Checks a finished plan as its proposal will be checked, so that a dry run gets the same answer. Adds the
/// conditions, warnings and data effects that follow from the whole plan.
fn check_deployment(
    cx: AdmissionContext<'_>,
    mut plan: DeployPlan,
) -> Result<DeployPlan, Rejection> {
    // Some rules of the state apply only to the writes of users, so the changes need their origin.
    let effect = Effect::of(cx.view, &as_proposed(cx.caller, &plan.changes))?;
    rights::check(&effect, cx.caller)?;
    for (_, service) in effect.services() {
        // Another stack may begin to write to the same data before this plan is applied. The condition makes the
        // state refuse the plan then.
        if !written(&effect.after, service.id, &service.spec).is_empty() {
            let what = Expected::NoNewWriter(cx.view.applied());
            plan.expect.push(Expect { object: ObjectId::Service(service.id), what });
        }
    }
    plan.warnings.extend(release_point::plan_warnings(&effect.after));
    plan.warnings.extend(departures(cx.view, &effect.after));
    plan.warnings.extend(log_changes(cx.view, &effect.after));
    plan.warnings.extend(backups::beginnings(cx.view, &effect.after));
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

/// The service, if it still has the `expected` spec version.
fn service_at(view: &Snapshot, id: ServiceId, expected: u64) -> Result<&Service, Refusal> {
    let object = ObjectId::Service(id);
    let service = view.service(&id).ok_or(Refusal::NotFound(object))?;
    match service.meta.spec_version {
        found if found == expected => Ok(service),
        found => Err(Refusal::Stale { object, expected, found }),
    }
}
