//! Submissions that write one service or network, outside a deployment.

use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::{RunState, UpdateState, UpdateStatus};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::service::{FailureAction, ServiceSpec};
use swarm_types::update::may_update;
use swarm_types::{Change, Expect, Expected, Network, NetworkId, ObjectId, Service, ServiceId};

use super::refusal::{RequestConflict, UnsupportedRequest};
use super::{AdmissionContext, Rejection, screen};
use crate::data::copies::removal::removed_volumes;
use crate::data::images::downgrade::Downgrade;
use crate::data::images::{
    order_again, release_warning, return_warning, unrecorded_return_warning,
};
use crate::data::policy::declaration::Declarer;
use crate::deployment::DeployError;
use crate::deployment::request_watch::unwatched_warning;
use crate::deployment::{DeployPlan, is_revival, is_stack_stopped, stays_stopped};
use crate::orchestrate::service_rollback::ServiceRollback;
use crate::review::conflicts;
use crate::review::refusal::SpecConflict;

/// The changes of one object, before their review.
pub(super) struct Write {
    expect: Expect,
    changes: Vec<Change>,
    data_warnings: Vec<String>,
    /// False for a rollback.
    declares_volumes: bool,
}

impl Write {
    fn new(object: ObjectId, what: Expected) -> Self {
        let expect = Expect { object, what };
        Self { expect, changes: Vec::new(), data_warnings: Vec::new(), declares_volumes: true }
    }

    fn of_stored(service: &Service) -> Self {
        Self::new(ObjectId::Service(service.id), Expected::SpecVersion(service.meta.spec_version))
    }

    pub(super) fn create_network(id: NetworkId, spec: NetworkSpec) -> Self {
        let mut write = Self::new(ObjectId::Network(id), Expected::Absent);
        write.changes.push(Change::CreateNetwork(Box::new(Network::new(id, spec))));
        write
    }

    pub(super) fn create_service(
        cx: AdmissionContext<'_>,
        id: ServiceId,
        spec: ServiceSpec,
    ) -> Result<Self, Rejection> {
        let view = cx.view;
        let command = match spec.annotations.stack() {
            "" => "swarm service create --allow-downgrade ...".to_owned(),
            stack => format!("swarm stack deploy --allow-downgrade -c FILE {stack}"),
        };
        check_downgrade(cx, &spec, |_| command)?;
        let service = Service::new(id, spec);
        // A new service of a stopped stack stays stopped until `swarm stack start`. The job of
        // `swarm run --like` or `swarm debug` runs at once.
        let waits =
            is_stack_stopped(view, service.spec.annotations.stack()) && !service.is_attached();
        let mut write = Self::new(ObjectId::Service(id), Expected::Absent);
        write.changes.push(Change::CreateService(Box::new(service)));
        if waits {
            write.changes.push(Change::SetRunState(id, RunState::Stopped));
        }
        Ok(write)
    }

    /// Replaces the spec. That also restarts a service whose restart policy has given up, and lets an older
    /// image start if the user has named it.
    pub(super) fn update_service(
        cx: AdmissionContext<'_>,
        stored: &Service,
        mut spec: ServiceSpec,
    ) -> Result<Self, Rejection> {
        may_update(&stored.spec, &spec).map_err(UnsupportedRequest::Update)?;
        check_run(stored, &spec)?;
        let names_image = cx.policy.allow_older_image;
        if names_image || spec.image() != stored.spec.image() {
            check_downgrade(cx, &spec, |it| it.update_command())?;
        }
        let mut write = Self::of_stored(stored);
        let image_order = if names_image { order_again(cx.view, stored, &spec) } else { None };
        // The user counts on an automatic rollback, which is impossible once a new image has written to the
        // data.
        if spec.update.as_ref().is_some_and(|it| it.failure_action == FailureAction::Rollback) {
            write.data_warnings.extend(release_warning(cx.view, stored, &spec));
        }
        // The service has given up or its job has failed, and the update alone would start no task. A higher
        // `force_update` does.
        let change = if is_revival(cx.view, stored, &spec, cx.now) {
            spec.task.force_update = spec.task.force_update.saturating_add(1);
            Change::ReviseService(stored.id, Box::new(spec), RevisionKind::Revival)
        } else {
            Change::UpdateService(stored.id, Box::new(spec))
        };
        write.changes.push(change);
        write.changes.extend(image_order);
        Ok(write)
    }

    pub(super) fn roll_back_service(
        cx: AdmissionContext<'_>,
        stored: &Service,
    ) -> Result<Self, Rejection> {
        let mut write = Self { declares_volumes: false, ..Self::of_stored(stored) };
        if let Some(earlier) = stored.previous_spec() {
            let name = &stored.spec.annotations.name;
            if let Some(volume) = removed_volumes(cx.view, earlier).pop() {
                return Err(DeployError::VolumeRemoved { service: name.clone(), volume }.into());
            }
            if earlier.image() != stored.spec.image() {
                // Unlike Docker's API, `swarm service rollback` never undoes a rollback.
                check_downgrade(cx, earlier, |downgrade| {
                    if stored.is_rolled_back() {
                        return downgrade.update_command();
                    }
                    format!("swarm service rollback --allow-downgrade {name}")
                })?;
            }
            write.data_warnings.extend(return_warning(cx.view, stored, earlier));
            write.data_warnings.extend(unrecorded_return_warning(cx.view, stored, earlier));
        }
        let status = UpdateStatus::new(UpdateState::RollbackStarted, cx.now);
        let rollback = ServiceRollback::of(cx.view, stored, status);
        write.changes = rollback.changes;
        write.data_warnings.extend(rollback.warnings);
        Ok(write)
    }

    /// Takes the steps of admission that look at the effect of the changes.
    pub(super) fn review(self, cx: AdmissionContext<'_>) -> Result<DeployPlan, Rejection> {
        let mut effect = screen(cx, &self.changes)?;
        if self.declares_volumes {
            effect.declarer = Some(Declarer { files: None, is_admin: cx.caller.is_admin() });
        }
        let mut review = conflicts::review(&effect, cx.policy)?;
        if let Some(conflict) = review.conflicts.into_iter().next() {
            return Err(Rejection::conflict(conflict.reason));
        }
        let warnings = &mut review.warnings;
        warnings
            .extend(effect.services().filter_map(|(old, new)| unwatched_warning(old, &new.spec)));
        warnings.extend(self.data_warnings);
        warnings.extend(effect.services().filter_map(|(_, new)| stays_stopped(new)));
        Ok(DeployPlan {
            expect: vec![self.expect],
            changes: self.changes.into_iter().chain(review.changes).collect(),
            warnings: review.warnings.lines(),
            ..DeployPlan::default()
        })
    }
}

/// Refuses to start an older database on newer files. `command` names the request that would allow it.
fn check_downgrade(
    cx: AdmissionContext<'_>,
    spec: &ServiceSpec,
    command: impl FnOnce(&Downgrade<'_>) -> String,
) -> Result<(), Rejection> {
    let Some(downgrade) = cx.policy.downgrade(cx.view, spec) else { return Ok(()) };
    let why = downgrade.refusal(&format!("run `{}`", command(&downgrade)));
    Err(Rejection::conflict(SpecConflict::Downgrade { why }))
}

/// Refuses `swarm service run` of a stopped job, which would otherwise run at some later start.
fn check_run(stored: &Service, spec: &ServiceSpec) -> Result<(), Rejection> {
    // `swarm service run` starts a job by raising `force_update`.
    let is_forced = spec.task.force_update != stored.spec.task.force_update;
    if stored.is_stopped() && stored.job.is_some() && is_forced {
        let name = &stored.spec.annotations.name;
        let stack = stored.spec.annotations.stack();
        let reason = RequestConflict::StoppedJob { name: name.to_owned(), stack: stack.to_owned() };
        return Err(Rejection::conflict(reason));
    }
    Ok(())
}
