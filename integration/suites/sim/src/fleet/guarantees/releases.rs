//! G4: when a command reports success, the tasks run what the user has asked for.
//!
//! The checks read the reports of the nodes, because no manager can know of a later crash.

use std::collections::{BTreeMap, BTreeSet};

use swarm_planner::service_progress;
use swarm_state::Snapshot;
use swarm_types::convergence::ConvergenceState;
use swarm_types::object::deployment::{DeployAction, DeploymentState, RolloutState};
use swarm_types::object::service::RunState;
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::task::TaskSpec;
use swarm_types::{ClusterTime, Deployment, Service, ServiceId, TaskState};

use super::healing::{is_short, is_wanted};
use super::{Command, Guarantees, Intent, describe, image, mounted, replicas};

/// Number of crashes of an updated service that must fail a deployment.
const MAX_CRASHES: usize = 3;

/// The services of a file, by name.
pub(crate) type Release = BTreeMap<String, Requested>;

/// What a user expects of the tasks of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Requested {
    pub(crate) image: String,
    pub(crate) env: Vec<String>,
    pub(crate) secret: Option<Vec<u8>>,
    pub(crate) volume: Option<String>,
    /// `None` keeps the present number.
    pub(crate) replicas: Option<usize>,
}

impl Requested {
    fn of(view: &Snapshot, spec: &TaskSpec, replicas: Option<usize>) -> Self {
        let container = spec.container().unwrap();
        let secret = container.secrets.first().and_then(|it| view.secret(&it.id));
        Self {
            image: container.image.clone(),
            env: container.env.clone(),
            secret: secret.map(|it| it.spec.data.expose().to_vec()),
            volume: mounted(spec, MountKind::Volume).map(str::to_owned),
            replicas,
        }
    }
}

#[derive(Default)]
pub(super) struct History {
    revisions: BTreeMap<u64, Release>,
    /// Services that a user has changed by hand since the newest deployment began.
    changed: BTreeSet<String>,
    /// The commands that wait for one service, each with its revision.
    waits: BTreeMap<ServiceId, (u64, Requested)>,
}

impl Guarantees {
    pub(super) fn accept_release(
        &mut self,
        before: &Snapshot,
        after: &Snapshot,
        command: &Command,
    ) {
        for old in before.services() {
            if after.service(&old.id).is_none_or(|new| new.spec != old.spec) {
                self.releases.changed.insert(old.spec.annotations.name.clone());
                self.releases.waits.remove(&old.id);
            }
        }
        let release = match &command.intent {
            Intent::Deploy { release, .. } => release.clone(),
            Intent::RollBackStack(revision) => {
                let mut release =
                    self.releases.revisions.get(revision).cloned().unwrap_or_default();
                for warning in ["keeps its newer spec", "stays removed"] {
                    release.retain(|name, _| !command.warns_of(&format!("{name} {warning}")));
                }
                release.values_mut().for_each(|it| it.replicas = None);
                release
            }
            Intent::Update(id) => {
                let service = after.service(id).unwrap();
                let requested = Requested::of(after, &service.spec.task, Some(replicas(service)));
                self.releases
                    .waits
                    .insert(*id, (service.current_revision().unwrap().number, requested));
                return;
            }
            Intent::Other => return,
        };
        if let Some(new) = after.deployments().find(|it| before.deployment(&it.id).is_none()) {
            self.releases.changed.clear();
            self.releases.revisions.insert(new.revision, release);
            return self.check_deployment(after, new);
        }
        for (name, requested) in &release {
            let Some(service) = self.check_spec(after, name, requested) else { continue };
            let has_given_up = is_short(after, service)
                && service.run_state == RunState::Started
                && after.tasks_of_service(&service.id).all(|it| !it.wanted());
            if has_given_up && matches!(command.intent, Intent::Deploy { is_up: true, .. }) {
                self.fail("up-to-date-without-tasks", &describe(after, service));
            }
        }
    }

    pub(super) fn check_deployment(&mut self, view: &Snapshot, deployment: &Deployment) {
        if deployment.status.state != DeploymentState::Completed {
            return;
        }
        let mut release = self.releases.revisions[&deployment.revision].clone();
        release.retain(|name, _| !self.releases.changed.contains(name));
        for (name, requested) in &release {
            let Some(service) = self.check_spec(view, name, requested) else { continue };
            let action = deployment.service(name).unwrap().0.action;
            if action != DeployAction::Keep {
                self.check_tasks(view, service, requested);
            }
            let crashes = self.ended.get(&service.id).into_iter().flatten().filter(|it| {
                it.meta.created_at > deployment.meta.created_at
                    && image(it.spec()) == requested.image
            });
            let keeps_crashing =
                requested.image.ends_with("late") && crashes.count() >= MAX_CRASHES;
            if action == DeployAction::Update && keeps_crashing {
                self.fail("complete-after-three-crashes", &describe(view, service));
            }
        }
    }

    /// After a rollback, each service has the image that the deployment's outcome claims.
    pub(super) fn check_outcome(&mut self, view: &Snapshot, deployment: &Deployment) {
        let state = deployment.status.state;
        if !matches!(state, DeploymentState::RolledBack | DeploymentState::NotRolledBack) {
            return;
        }
        let mut is_undone = true;
        for (entry, status) in deployment.entries() {
            let is_retained = status.state == RolloutState::Retained;
            is_undone &= !is_retained;
            let is_exempt = matches!(entry.action, DeployAction::Keep)
                || matches!(status.state, RolloutState::Cancelled | RolloutState::Healthy)
                || self.releases.changed.contains(&entry.name);
            let service = view.service_by_name(&entry.name).filter(|_| !is_exempt);
            let Some((service, before)) = service.zip(entry.before.as_ref()) else { continue };
            if (service.spec.image() != before.image()) != is_retained {
                self.fail("outcome-with-other-spec", &(status.state, describe(view, service)));
            }
        }
        if is_undone != (state == DeploymentState::RolledBack) {
            self.fail("outcome-with-other-spec", &deployment.status);
        }
    }

    /// Asks for the verdicts that `service update` and its siblings wait for.
    pub(crate) fn check_waits(&mut self, view: &Snapshot, now: ClusterTime) {
        for (id, (revision, requested)) in std::mem::take(&mut self.releases.waits) {
            let Some(service) = view.service(&id) else { continue };
            match service_progress(view, service, revision, true, now).state {
                ConvergenceState::Pending => {
                    _ = self.releases.waits.insert(id, (revision, requested))
                }
                // `service scale` leaves the tasks of a paused update as they are.
                ConvergenceState::Converged if !service.is_paused() => {
                    self.check_tasks(view, service, &requested);
                }
                _ => {}
            }
        }
    }

    /// Returns the service if it has the requested spec.
    fn check_spec<'v>(
        &mut self,
        view: &'v Snapshot,
        name: &str,
        requested: &Requested,
    ) -> Option<&'v Service> {
        let Some(service) = view.service_by_name(name) else {
            self.fail("success-without-service", &name);
            return None;
        };
        let found =
            Requested::of(view, &service.spec.task, requested.replicas.map(|_| replicas(service)));
        if found != *requested {
            self.fail("success-with-other-spec", &(name, requested, &found));
        }
        (found == *requested).then_some(service)
    }

    fn check_tasks(&mut self, view: &Snapshot, service: &Service, requested: &Requested) {
        let tasks = view.tasks_of_service(&service.id).filter(|it| !view.is_lost(it));
        let mut running =
            tasks.filter(|it| is_wanted(view, it) && it.status.state == TaskState::Running);
        if running.any(|it| Requested::of(view, it.spec(), requested.replicas) != *requested) {
            self.fail("success-with-other-tasks", &(requested, describe(view, service)));
        } else if is_short(view, service) {
            self.fail("success-without-tasks", &describe(view, service));
        }
    }
}
