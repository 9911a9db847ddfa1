//! Deployments of a stack `s`. The image of a task decides how the task behaves.

mod admission;
mod automatic;
mod builds;
mod convergence;
mod crashes;
mod data_paths;
mod deploy;
mod devices;
mod disk;
mod external_volumes;
mod failures;
mod folders;
mod fork_routes;
mod forks;
mod granted;
mod image_metadata;
mod images;
mod instances;
mod kinds;
mod migrations;
mod moved_tags;
mod networks;
mod order;
mod plans;
mod protection;
mod references;
mod refusals;
mod rehearsal_room;
mod rehearsals;
mod renames;
mod replaced_binds;
mod requests;
mod restore_points;
mod restores;
mod rollback;
mod run_state;
mod servers;
mod sizes;
mod standby;
mod writers;

use std::sync::Arc;
use std::time::Duration;

use swarm_access::Caller;
use swarm_planner::{
    AdmissionContext, ConflictPolicy, DeployPlan, DeploymentOrigin, ImageReadings, Rejection,
    ReplacedBinds, RollbackTarget, Submission, admit, deployment_view, image_volumes,
    images_to_read,
};
use swarm_types::labels::Kind;
use swarm_types::object::deployment::{DeploymentState, DeploymentView, RolloutState};
use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::secret::{FileTarget, SecretReference, SecretSpec};
use swarm_types::spec::service::{Dependency, DependencyCondition, ServiceMode, ServiceSpec};
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::{Change, Group, IdSource, SecretId, Sensitive, Service, Task, TaskId, TaskState};

use crate::world::World;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) struct Rig {
    pub(crate) world: World,
    caller: Caller,
    ids: IdSource,
    /// The image of each task that has started, in order.
    starts: Vec<(TaskId, String)>,
    /// `None` if the nodes report no volumes.
    disk: Option<disk::Disk>,
    /// The images that the manager can read, or fails to read.
    registry: ImageReadings,
    /// What the nodes say about bind mounts.
    binds: ReplacedBinds,
}

fn annotations(name: &str) -> Annotations {
    let labels = [(NAMESPACE_LABEL.to_owned(), "s".to_owned())].into();
    Annotations::of(Kind::Payload, name.to_owned(), labels)
}

/// A service with two replicas.
pub(crate) fn service(name: &str, image: &str) -> StackServiceSpec {
    let mode = ServiceMode::Replicated { replicas: 2 };
    let mut spec = ServiceSpec { annotations: annotations(name), mode, ..ServiceSpec::default() };
    spec.update = Some(Default::default());
    spec.rollback = Some(Default::default());
    let container = ContainerSpec { image: image.to_owned(), ..ContainerSpec::default() };
    spec.task.runtime = TaskRuntime::Container(Box::new(container));
    StackServiceSpec { spec, ..StackServiceSpec::default() }
}

/// The modes of a migration: a service that is not restarted, and both kinds of jobs.
const MIGRATION_MODES: [ServiceMode; 3] = [
    ServiceMode::Replicated { replicas: 1 },
    ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 },
    ServiceMode::GlobalJob,
];

/// A stack whose service `app` waits for the migration `migrate`.
fn with_migration(mode: ServiceMode, migration: &str, app: &str) -> StackSpec {
    let mut migrate = service("migrate", migration);
    let mut app = service("app", app);
    migrate.spec.mode = mode;
    migrate.spec.task.restart.condition = RestartCondition::None;
    if mode.is_job() {
        migrate.spec.update = None;
        migrate.spec.rollback = None;
    }
    let condition = DependencyCondition::Completed;
    app.spec.depends_on =
        vec![Dependency { service: "migrate".to_owned(), condition, restart: false }];
    stack([app, migrate])
}

pub(crate) fn stack<const N: usize>(services: [StackServiceSpec; N]) -> StackSpec {
    StackSpec { name: "s".to_owned(), services: services.into(), ..StackSpec::default() }
}

/// Gives all services the stack's secret `key`.
fn with_secret(mut stack: StackSpec, data: &str) -> StackSpec {
    let annotations = annotations("key");
    let data = Sensitive::new(data.into());
    stack.secrets = vec![SecretSpec { annotations, data, ..SecretSpec::default() }];
    for service in &mut stack.services {
        let id = SecretId::MIN;
        let name = "key".to_owned();
        let target = file("key");
        container(&mut service.spec).secrets = vec![SecretReference { id, name, target }];
    }
    stack
}

fn file(name: &str) -> FileTarget {
    FileTarget { name: name.to_owned(), uid: "0".to_owned(), gid: "0".to_owned(), mode: 0o444 }
}

pub(crate) fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    match &mut spec.task.runtime {
        TaskRuntime::Container(container) => container,
        _ => panic!("it has containers"),
    }
}

impl Rig {
    fn new(nodes: usize) -> Self {
        Self::of(World::new(nodes))
    }

    fn with_disk() -> Self {
        Self { disk: Some(Default::default()), ..Self::new(1) }
    }

    pub(crate) fn of(world: World) -> Self {
        Self {
            world,
            caller: Caller::local_admin(),
            ids: IdSource::seeded(7),
            starts: Vec::new(),
            disk: None,
            registry: ImageReadings::new(),
            binds: ReplacedBinds::new(),
        }
    }

    fn origin(&mut self) -> DeploymentOrigin {
        let id = self.ids.draw();
        let caller = "ann".to_owned();
        DeploymentOrigin { id, principal: self.caller.principal.clone(), caller }
    }

    fn plan(&mut self, stack: &StackSpec, options: DeployOptions) -> Result<DeployPlan, Rejection> {
        let origin = self.origin();
        self.admit(Submission::Deploy(stack.clone(), options, origin))
    }

    /// The images that a manager would read for a submission.
    fn lookups(&self, submission: Submission) -> Vec<String> {
        let view = &self.world.view();
        let policy = &ConflictPolicy::default();
        let images = &ImageReadings::new();
        let cx = AdmissionContext {
            view,
            caller: &self.caller,
            policy,
            images,
            binds: &ReplacedBinds::new(),
            now: self.world.now,
        };
        images_to_read(cx, submission, &mut IdSource::seeded(8)).into_keys().collect()
    }

    fn admit(&mut self, submission: Submission) -> Result<DeployPlan, Rejection> {
        let mut images = self.registry.clone();
        if !images.is_empty() {
            let wanted = self.lookups(submission.clone());
            images.retain(|image, _| wanted.contains(image));
        }
        let view = &self.world.view();
        let caller = &self.caller;
        let policy = &ConflictPolicy::default();
        let cx = AdmissionContext {
            view,
            caller,
            policy,
            images: &images,
            binds: &self.binds,
            now: self.world.now,
        };
        admit(cx, submission, &mut self.ids)
    }

    fn propose(&mut self, plan: &DeployPlan) {
        assert_eq!(plan.blocked_by, None);
        let expect = plan.expect.clone();
        let mut changes = plan.changes.clone();
        if self.disk.is_some() {
            // Only a group with an origin orders an image.
            changes.insert(0, Change::Origin(Box::default()));
        }
        let group = Group { request: self.ids.draw(), expect, changes };
        self.world.apply(vec![group]).results.remove(0).expect("the plan was checked");
    }

    /// Admits an update of one service.
    fn plan_update(
        &mut self,
        name: &str,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Result<DeployPlan, Rejection> {
        let stored = self.service(name);
        let mut spec = stored.spec.clone();
        edit(&mut spec);
        self.admit(Submission::UpdateService(stored.id, stored.meta.spec_version, spec))
    }

    /// Writes an update of one service, and lets no time pass.
    fn update(&mut self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) {
        let plan = self.plan_update(name, edit).expect("the update is allowed");
        self.propose(&plan);
    }

    /// Writes a deployment, and lets no time pass.
    pub(crate) fn submit(&mut self, stack: &StackSpec, options: DeployOptions) -> DeployPlan {
        let plan = self.plan(stack, options).expect("the stack is allowed");
        self.propose(&plan);
        plan
    }

    /// Deploys a stack with the default options, and returns how that ended.
    fn deploy(&mut self, stack: &StackSpec) -> DeploymentState {
        self.submit(stack, DeployOptions::default());
        self.finish()
    }

    fn plan_rollback(&mut self, target: RollbackTarget) -> Result<DeployPlan, Rejection> {
        let origin = self.origin();
        self.admit(Submission::RollBackStack("s".to_owned(), target, 600 * SECOND, origin))
    }

    fn roll_back(&mut self, target: RollbackTarget) -> DeploymentState {
        let plan = self.plan_rollback(target).expect("there is a target");
        self.propose(&plan);
        self.finish()
    }

    /// Lets time pass until the newest deployment has ended.
    fn finish(&mut self) -> DeploymentState {
        for _ in 0..2000 {
            if !self.newest().state.is_active() {
                return self.newest().state;
            }
            self.pass(1);
        }
        panic!("the deployment does not end: {:#?}", self.newest());
    }

    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.world.settle();
            self.run_agents();
            self.world.settle();
            self.world.pass(SECOND);
        }
    }

    /// Takes each task one step. A task with `crash` in its image fails after its start, one with `ends`
    /// completes, one with `missing` never gets its image, and one with `slow` never stops. A sidecar
    /// starts after its primary, and fails in a `hostile` one.
    fn run_agents(&mut self) {
        let view = self.world.view();
        for task in view.tasks().filter(|task| task.may_run() && !view.is_lost(task)) {
            let has = |word| image(task).contains(word);
            if self.request_image_volumes(task) {
                continue;
            }
            let primary = task.primary.and_then(|id| view.task(&id));
            let is_harmed = primary.is_some_and(|it| image(it).contains("hostile"));
            let next = match (task.status.state, task.desired) {
                (TaskState::Running, _) if !task.wanted() && has("slow") => continue,
                _ if !task.wanted() => TaskState::Shutdown,
                _ if has("missing") => TaskState::Preparing,
                _ if primary.is_some_and(|it| it.status.state < TaskState::Running) => {
                    task.desired.min(TaskState::Starting)
                }
                (TaskState::Running, _) if has("crash") || is_harmed => TaskState::Failed,
                (TaskState::Running, _) if has("ends") => TaskState::Complete,
                (_, desired) => desired.min(TaskState::Running),
            };
            if next > task.status.state
                && self.disk.as_mut().is_none_or(|it| it.step(&mut self.world, task, next))
            {
                self.world.report(task.id, next);
                self.starts.extend((next == TaskState::Running).then(|| (task.id, image(task))));
            }
        }
    }

    /// Asks for the volumes of the task's image, as its node does. Returns false if it has all of them.
    fn request_image_volumes(&mut self, task: &Task) -> bool {
        let paths = Vec::from_iter(task.ephemeral_paths().into_iter().map(str::to_owned));
        if paths.is_empty() || !task.wanted() {
            return false;
        }
        let Ok(changes) = image_volumes(&self.world.view(), task, &paths, &mut self.ids) else {
            return false;
        };
        for change in changes {
            self.world.change(change);
        }
        true
    }

    pub(crate) fn newest(&self) -> DeploymentView {
        let view = self.world.view();
        deployment_view(&view, view.deployments_of("s").last().expect("a deployment"))
    }

    /// The texts of the stack's problems.
    fn stack_problems(&self) -> Vec<String> {
        let observed = swarm_planner::Observations { voters: 1, ..self.world.observations() };
        let all = swarm_planner::problems(&self.world.view(), &observed);
        all.into_iter().filter(|it| it.stack == "s").map(|it| it.text).collect()
    }

    pub(crate) fn state_of(&self, name: &str) -> RolloutState {
        let services = self.newest().services;
        services.iter().find(|it| it.name == name).map(|it| it.state).unwrap_or_default()
    }

    pub(crate) fn service(&self, name: &str) -> Arc<Service> {
        Arc::clone(self.world.view().service_by_name(name).expect("the service exists"))
    }

    /// The images of all running tasks, sorted.
    fn running(&self) -> Vec<String> {
        let view = self.world.view();
        let tasks = view.tasks().filter(|task| task.status.state == TaskState::Running);
        let mut images: Vec<String> = tasks.map(|task| image(task)).collect();
        images.sort();
        images
    }

    /// The images of the tasks that have started and begin with `prefix`.
    fn started(&self, prefix: &str) -> Vec<&str> {
        self.starts.iter().map(|(_, it)| it.as_str()).filter(|it| it.starts_with(prefix)).collect()
    }

    /// The data of the secret `key`, and of the version that each running task has.
    fn secrets(&self) -> Vec<String> {
        let view = self.world.view();
        let running = view.tasks().filter(|task| task.status.state == TaskState::Running);
        let used = running.flat_map(|it| &it.spec().container().expect("a container").secrets);
        let all =
            [view.secret_by_name("key")].into_iter().chain(used.map(|it| view.secret(&it.id)));
        let data = all.map(|it| it.expect("it exists").spec.data.expose().to_vec());
        let mut data: Vec<String> = data.map(|it| String::from_utf8(it).expect("text")).collect();
        data.dedup();
        data
    }

    /// Does what `swarm secret rotate key` does.
    fn rotate(&mut self, data: &str) {
        let id = self.ids.draw();
        let old = self.world.view();
        let old = old.secret_by_name("key").expect("the secret exists");
        let mut retired = annotations(&format!("key.{}", old.id));
        retired.set_version_of(Some("key"));
        self.world.change(Change::RenameSecret(old.id, retired));
        let spec = SecretSpec { data: Sensitive::new(data.into()), ..old.spec.clone() };
        self.world.change(Change::CreateSecret(Box::new(swarm_types::Secret {
            id,
            spec,
            ..(**old).clone()
        })));
        let view = self.world.view();
        let version = swarm_types::ObjectId::Secret(id);
        self.world
            .change_all(view.services().map(|it| Change::UseVersion(it.id, version)).collect());
    }
}

fn image(task: &Task) -> String {
    task.spec().container().map(|it| it.image.clone()).unwrap_or_default()
}
