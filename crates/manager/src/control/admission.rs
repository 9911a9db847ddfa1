//! Runs the planner's admission for a request, on a state that is new enough.

use swarm_planner::{
    AdmissionContext, ConflictPolicy, DeployPlan, ImageReadings, Rejection, ReplacedBinds,
    Submission, admit, authorize_write, binds_to_check, images_to_read, retry_warnings,
};
use swarm_state::Snapshot;
use swarm_types::{Group, IdSource, Refusal, RequestId};
use tonic::Status;

use super::Control;
use crate::bind_check::CheckedBinds;
use crate::errors::rejected;

/// What nodes and registries have answered for one request. Further attempts to plan it don't ask again,
/// because each silent one would cost seconds of the client's deadline.
#[derive(Default)]
pub(super) struct Readings {
    images: ImageReadings,
    binds: Option<CheckedBinds>,
}

impl Control {
    /// Admits and writes a service or network. Returns warnings.
    pub(super) async fn submit(
        &self,
        request: RequestId,
        submission: Submission,
        policy: &ConflictPolicy,
    ) -> Result<Vec<String>, Status> {
        let mut readings = Readings::default();
        let view = self.core.raft.snapshot();
        let plan = match self
            .plan_request(&view, request, submission.clone(), policy, &mut readings)
            .await
        {
            decided @ (Ok(_) | Err(Rejection::Invalid(_) | Rejection::Unsupported(_))) => decided,
            // This replica may lag behind the state that the caller has seen.
            Err(_) => {
                let view = self.view(false).await?.snapshot;
                self.plan_request(&view, request, submission, policy, &mut readings).await
            }
        };
        let plan = plan.map_err(|rejection| self.with_names(&rejected(&rejection)))?;
        self.change_all(request, plan.expect, plan.changes).await?;
        Ok(plan.warnings)
    }

    async fn plan_request(
        &self,
        view: &Snapshot,
        request: RequestId,
        submission: Submission,
        policy: &ConflictPolicy,
        readings: &mut Readings,
    ) -> Result<DeployPlan, Rejection> {
        // A retry gets the stored outcome.
        if view.request(&request).is_some() {
            return Ok(self.plan_of_retry(view, submission, policy));
        }
        self.admit(view, submission, policy, readings).await
    }

    /// Asks the nodes about the bind mounts of a deploy, once for each request. Returns true if it has asked any.
    /// They then have also reported their host folders, so `view` may be outdated.
    pub(super) async fn check_binds(
        &self,
        view: &Snapshot,
        submission: &Submission,
        readings: &mut Readings,
    ) -> bool {
        let (None, Submission::Deploy(stack, options, _), Some(check)) =
            (&readings.binds, submission, &self.core.binds)
        else {
            return false;
        };
        let tasks = binds_to_check(view, stack, options);
        let has_nodes = !tasks.is_empty();
        readings.binds = Some(check.run(&self.core, tasks).await);
        has_nodes
    }

    /// Reads the submission's new images, checks its bind mounts, and then admits it.
    pub(super) async fn admit(
        &self,
        view: &Snapshot,
        submission: Submission,
        policy: &ConflictPolicy,
        readings: &mut Readings,
    ) -> Result<DeployPlan, Rejection> {
        self.check_binds(view, &submission, readings).await;
        let Readings { images, binds } = readings;
        let binds = binds.get_or_insert_default();
        if let Some(lookup) = &self.core.images {
            let cx = self.context(view, policy, images, &binds.replaced);
            let mut wanted = images_to_read(cx, submission.clone(), &mut IdSource::system());
            wanted.retain(|image, _| !images.contains_key(image));
            images.extend(lookup.read_all(&self.core, &self.principal.principal, wanted).await);
        }
        let cx = self.context(view, policy, images, &binds.replaced);
        let mut plan = admit(cx, submission, &mut IdSource::system())?;
        plan.warnings.extend_from_slice(&binds.warnings);
        Ok(plan)
    }

    pub(super) fn context<'a>(
        &'a self,
        view: &'a Snapshot,
        policy: &'a ConflictPolicy,
        images: &'a ImageReadings,
        binds: &'a ReplacedBinds,
    ) -> AdmissionContext<'a> {
        AdmissionContext {
            view,
            caller: &self.principal,
            policy,
            images,
            binds,
            now: self.core.raft.now(),
        }
    }

    /// A plan with warnings, and without changes.
    pub(super) fn plan_of_retry(
        &self,
        view: &Snapshot,
        submission: Submission,
        policy: &ConflictPolicy,
    ) -> DeployPlan {
        let images = ImageReadings::new();
        let binds = ReplacedBinds::new();
        let cx = self.context(view, policy, &images, &binds);
        let warnings = retry_warnings(cx, submission, &mut IdSource::system());
        DeployPlan { warnings, ..DeployPlan::default() }
    }

    pub(super) fn conflict_policy(&self, allow_port_conflict: bool) -> ConflictPolicy {
        let managers = self.core.managers();
        let ports = managers.iter().filter_map(|(_, addr)| addr.rsplit_once(':')?.1.parse().ok());
        ConflictPolicy {
            manager_ports: ports.collect(),
            allow_port_conflict,
            allow_second_writer: false,
            allow_older_image: false,
            allow_downgrade: false,
        }
    }

    /// Authorizes any group for the caller. Returns the group to propose, or the refusal that the state would
    /// give.
    pub(super) async fn authorized(
        &self,
        mut group: Group,
    ) -> Result<Result<Group, Refusal>, Status> {
        let state = if self.principal.is_admin() {
            self.core.raft.snapshot()
        } else {
            self.view(false).await?.snapshot
        };
        if state.request(&group.request).is_some() {
            // A retry gets the stored outcome. That outcome may expire before `apply`, so the group
            // must have no unchecked changes.
            group.changes.clear();
        }
        match authorize_write(&state, &self.principal, &group.changes) {
            Ok(conditions) => group.expect.extend(conditions),
            Err(Rejection::Refused(refusal)) => return Ok(Err(refusal)),
            Err(rejection) => return Err(rejected(&rejection)),
        }
        Ok(Ok(group))
    }
}
