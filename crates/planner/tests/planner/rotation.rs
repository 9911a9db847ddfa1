//! A spec that changes without an order: rotations of secrets and configs, and rollbacks of jobs.

use std::time::Duration;

use swarm_types::labels::Kind;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::secret::{ConfigReference, ConfigSpec, SecretReference, SecretSpec};
use swarm_types::spec::service::{
    Dependency, DependencyCondition, FailureAction, ServiceMode, ServiceSpec, UpdateConfig,
};
use swarm_types::spec::task::{RestartCondition, TaskRuntime};
use swarm_types::spec::{Annotations, VERSION_OF_LABEL};
use swarm_types::{Change, Config, Meta, ObjectId, ServiceId, Task, TaskState};
use testkit::objects;

use crate::world::World;

const NAME: &str = "key";
const JOB: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 2 };
const TWO: ServiceMode = ServiceMode::Replicated { replicas: 2 };

/// Two nodes, and a secret or config with its present version.
struct Shop {
    world: World,
    version: ObjectId,
}

impl Shop {
    /// One with a secret, and one with a config.
    fn both() -> [Self; 2] {
        [true, false].map(|is_secret| {
            let mut world = World::new(2);
            let (version, create) = new_version(&mut world, is_secret);
            world.change(create);
            Self { world, version }
        })
    }

    fn service(&mut self, mode: ServiceMode, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
        let version = self.version;
        let id = self.world.service_of(0, |spec| {
            spec.mode = mode;
            spec.task.restart.delay = Duration::ZERO;
            let TaskRuntime::Container(container) = &mut spec.task.runtime else { return };
            let name = NAME.to_owned();
            match version {
                ObjectId::Secret(id) => {
                    container.secrets.push(SecretReference {
                        id,
                        name,
                        target: Default::default(),
                    });
                }
                ObjectId::Config(id) => {
                    container.configs.push(ConfigReference { id, name, target: None });
                }
                _ => {}
            }
            edit(spec);
        });
        self.world.run();
        id
    }

    /// Writes the same changes as the control API.
    fn rotate(&mut self) {
        let labels = [(VERSION_OF_LABEL.to_owned(), NAME.to_owned())].into();
        let older = Annotations::of(
            Kind::Payload,
            format!("{NAME}.v{}", self.world.view().applied()),
            labels,
        );
        let (rename, is_secret) = match self.version {
            ObjectId::Secret(id) => (Change::RenameSecret(id, older), true),
            ObjectId::Config(id) => (Change::RenameConfig(id, older), false),
            other => panic!("{other} has no versions"),
        };
        let (version, create) = new_version(&mut self.world, is_secret);
        let mut changes = vec![rename, create];
        changes.extend(self.world.view().services().map(|it| Change::UseVersion(it.id, version)));
        self.world.change_all(changes);
        self.version = version;
        self.rest();
    }

    fn roll_back(&mut self, service: ServiceId) {
        let status = UpdateStatus::new(UpdateState::RollbackStarted, self.world.now);
        self.world.change(Change::RollbackService(service, Box::new(status)));
        self.rest();
    }

    fn rest(&mut self) {
        for _ in 0..6 {
            self.world.run();
            self.world.pass(Duration::from_secs(60));
        }
    }

    fn running(&self, service: ServiceId) -> Vec<std::sync::Arc<Task>> {
        let tasks = self.world.tasks(service).into_iter();
        tasks.filter(|it| it.status.state == TaskState::Running).collect()
    }

    /// For each running task, its release and whether it has the present version.
    fn releases(&self, service: ServiceId) -> Vec<(u64, bool)> {
        let has_version = |task: &Task| {
            let container = task.spec().container().expect("a container");
            let secrets = container.secrets.iter().map(|it| ObjectId::Secret(it.id));
            let configs = container.configs.iter().map(|it| ObjectId::Config(it.id));
            secrets.chain(configs).eq([self.version])
        };
        self.running(service).iter().map(|it| (it.spec().force_update, has_version(it))).collect()
    }

    fn end(&mut self, service: ServiceId, state: TaskState) {
        self.running(service).iter().for_each(|task| self.world.report(task.id, state));
        self.world.run();
    }

    fn state(&self, service: ServiceId) -> Option<UpdateState> {
        self.world.view().service(&service)?.update_state()
    }
}

fn new_version(world: &mut World, is_secret: bool) -> (ObjectId, Change) {
    let annotations = Annotations { name: NAME.to_owned(), ..Annotations::default() };
    let meta = Meta::default();
    if is_secret {
        let id = world.id();
        let spec = SecretSpec { annotations, ..SecretSpec::default() };
        let secret = objects::secret(id, spec);
        return (ObjectId::Secret(id), Change::CreateSecret(Box::new(secret)));
    }
    let id = world.id();
    let spec = ConfigSpec { annotations, ..ConfigSpec::default() };
    (ObjectId::Config(id), Change::CreateConfig(Box::new(Config { id, meta, spec })))
}

/// Jobs, and services whose tasks end.
fn work_that_ends() -> impl Iterator<Item = (Shop, ServiceId, String)> {
    use RestartCondition::{None, OnFailure};
    let kinds = [
        (JOB, OnFailure),
        (ServiceMode::GlobalJob, OnFailure),
        (TWO, None),
        (TWO, OnFailure),
        (ServiceMode::Global, OnFailure),
    ];
    kinds.into_iter().flat_map(|(mode, condition)| {
        Shop::both().map(|mut shop| {
            let work = shop.service(mode, |spec| spec.task.restart.condition = condition);
            let case = format!("{mode:?} {condition:?} {}", shop.version);
            (shop, work, case)
        })
    })
}

#[test]
fn rotation_does_not_run_completed_work_again_and_applies_to_the_next_run() {
    for (mut shop, work, case) in work_that_ends() {
        shop.end(work, TaskState::Complete);

        shop.rotate();
        shop.rotate();
        assert_eq!(shop.world.tasks(work).len(), 2, "{case}");

        shop.world.update(work, |spec| spec.task.force_update += 1);
        shop.rest();
        assert_eq!(shop.releases(work), [(1, true); 2], "{case}");
    }
}

#[test]
fn rotation_leaves_a_running_migration_alone_and_reaches_the_service_that_waits_for_it() {
    for (mut shop, work, case) in work_that_ends() {
        let service = format!("s{work}");
        let dependency =
            Dependency { service, condition: DependencyCondition::Completed, restart: false };
        let app = shop.service(TWO, |spec| spec.depends_on = vec![dependency]);

        shop.rotate();
        assert_eq!(shop.releases(work), [(0, false); 2], "{case}");
        shop.end(work, TaskState::Complete);
        shop.rest();
        assert_eq!(shop.releases(app), [(0, true); 2], "{case}");

        shop.rotate();
        assert_eq!(shop.releases(app), [(0, true); 2], "{case}");
        assert_eq!(shop.world.tasks(work).len(), 2, "{case}");
    }
}

#[test]
fn rotation_replaces_the_tasks_of_a_server_under_every_restart_policy() {
    for condition in [RestartCondition::Any, RestartCondition::OnFailure, RestartCondition::None] {
        for mut shop in Shop::both() {
            let web = shop.service(TWO, |spec| spec.task.restart.condition = condition);

            shop.rotate();

            assert_eq!(shop.releases(web), [(0, true); 2], "{condition:?}");
        }
    }
}

#[test]
fn run_goes_on_with_its_spec_after_a_change_that_orders_no_run() {
    let in_turns = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 4 };
    for (mode, turns) in [(in_turns, 2), (ServiceMode::GlobalJob, 1)] {
        for is_rollback in [false, true] {
            let [mut shop, _] = Shop::both();
            let job = shop.service(mode, |_| {});
            shop.world.update(job, |spec| spec.task.force_update = 1);
            shop.rest();

            if is_rollback {
                shop.roll_back(job)
            } else {
                shop.rotate()
            }

            shop.end(job, TaskState::Failed);
            for _ in 0..turns {
                assert_eq!(shop.releases(job), [(1, is_rollback); 2], "{mode:?}");
                shop.end(job, TaskState::Complete);
            }
            shop.roll_back(job);
            assert_eq!(shop.releases(job), [], "{mode:?}: a rollback starts no completed job");
        }
    }
}

#[test]
fn rotation_keeps_an_update_paused_and_stays_after_the_rollback() {
    for mode in [TWO, ServiceMode::Global] {
        for mut shop in Shop::both() {
            let config =
                UpdateConfig { failure_action: FailureAction::Pause, ..Default::default() };
            let web = shop.service(mode, |spec| spec.update = Some(config));
            shop.world.update(web, |spec| spec.task.force_update = 1);
            shop.world.run();
            let is_new = |task: &&std::sync::Arc<Task>| task.spec().force_update == 1;
            let bad = shop.running(web).iter().find(is_new).expect("the update has begun").id;
            shop.world.report(bad, TaskState::Failed);
            shop.rest();
            let before = shop.running(web);
            assert_eq!(shop.state(web), Some(UpdateState::Paused));

            shop.rotate();
            shop.rotate();
            assert_eq!(shop.state(web), Some(UpdateState::Paused), "{mode:?}");
            assert_eq!(shop.running(web), before, "{mode:?}");

            // A task that ends is replaced by one of its own release, with the new version.
            let releases = shop.releases(web).into_iter().map(|(release, _)| (release, true));
            let mut expected: Vec<_> = releases.collect();
            shop.end(web, TaskState::Failed);
            let mut found = shop.releases(web);
            expected.sort_unstable();
            found.sort_unstable();
            assert!(found == expected && found.contains(&(0, true)), "{mode:?}: {found:?}");

            shop.roll_back(web);
            assert_eq!(shop.releases(web), [(0, true); 2], "{mode:?}");
        }
    }
}

#[test]
fn rollback_of_a_paused_update_replaces_tasks_that_have_the_version_before_a_rotation() {
    for mut shop in Shop::both() {
        let web = shop.service(TWO, |_| {});
        shop.world.update(web, |spec| spec.task.force_update = 1);
        let paused = UpdateStatus::new(UpdateState::Paused, shop.world.now);
        shop.world.change(Change::SetUpdateStatus(web, Box::new(paused)));
        shop.rotate();
        assert_eq!(shop.releases(web), [(0, false); 2]);

        shop.roll_back(web);

        assert_eq!(shop.releases(web), [(0, true); 2]);
    }
}
