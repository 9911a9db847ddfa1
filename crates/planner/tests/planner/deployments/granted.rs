//! No deadline counts time that the user has granted. The Rig's tasks with `slow` in their image don't stop.

use std::time::Duration;

use swarm_planner::{RollbackTarget, service_progress};
use swarm_types::TaskState;
use swarm_types::convergence::ConvergenceState;
use swarm_types::fault::RolloutFault;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::deployment::DeploymentState::{Completed, RolledBack, Running};
use swarm_types::spec::container::HealthConfig;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{ServiceMode, UpdateOrder};
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec};

use super::failures::database;
use super::{MIGRATION_MODES, Rig, SECOND, container, image, service, stack, with_migration};

const MINUTE: Duration = Duration::from_secs(60);
const DRAINING: &str = "is draining, for at most 30m";

type Edit = fn(&mut StackServiceSpec);

fn worker(image: &str, edit: Edit) -> StackServiceSpec {
    let mut worker = service("worker", image);
    worker.spec.mode = ServiceMode::Replicated { replicas: 1 };
    container(&mut worker.spec).stop_grace_period = 30 * MINUTE;
    edit(&mut worker);
    worker
}

impl Rig {
    fn pass_minutes(&mut self, minutes: u32) {
        for _ in 0..minutes {
            self.pass(10);
            self.world.pass(50 * SECOND);
        }
        self.world.settle();
    }

    /// Lets the minutes pass, in which nothing may count as a problem.
    #[track_caller]
    pub(super) fn pass_quietly(&mut self, minutes: u32) {
        for _ in 0..minutes {
            self.pass_minutes(1);
            let problems = self.world.problems();
            assert!(problems.iter().all(|it| it.key.starts_with("volume/")), "{problems:?}");
        }
    }

    pub(super) fn end_drains(&mut self) {
        for task in self.world.view().tasks().filter(|it| !it.wanted() && it.may_run()) {
            self.world.report(task.id, TaskState::Shutdown);
        }
    }

    fn waits_for(&self, name: &str) -> String {
        let services = self.newest().services.into_iter();
        services
            .filter(|it| it.name == name)
            .filter_map(|it| Some(it.waits_for?.to_string()))
            .collect()
    }
}

#[test]
fn release_waits_for_a_draining_task_and_names_it() {
    let edits: [Edit; 5] = [
        |_| {},
        |it| it.spec.update.as_mut().unwrap().order = UpdateOrder::StartFirst,
        |it| it.spec.mode = ServiceMode::Global,
        database,
        |it| {
            container(&mut it.spec).stop_grace_period = MINUTE;
            container(&mut it.spec).shutdown_delay = 29 * MINUTE;
        },
    ];
    for (case, edit) in edits.into_iter().enumerate() {
        for history_limit in [1, 5] {
            let mut rig = Rig::new(1);
            rig.world.set_history_limit(history_limit);
            rig.deploy(&stack([service("app", "app:1"), worker("slow:1", edit)]));
            rig.submit(&stack([service("app", "app:2"), worker("w:2", edit)]), Default::default());

            rig.pass_quietly(25);

            assert_eq!(rig.newest().state, Running, "{case}");
            assert!(rig.waits_for("worker").contains(DRAINING), "{case}: {:?}", rig.newest());
            rig.end_drains();
            rig.world.settle();
            rig.pass_quietly(1);
            assert_eq!(rig.finish(), Completed, "{case}");
        }
    }
}

#[test]
fn sidecar_waits_for_its_draining_primary() {
    let release = |image| {
        let mut sidecar = service("sidecar", "sidecar:1");
        sidecar.spec.mode = ServiceMode::Replicated { replicas: 1 };
        "service:worker".clone_into(&mut container(&mut sidecar.spec).network_mode);
        stack([sidecar, worker(image, |_| {})])
    };
    let mut rig = Rig::new(1);
    rig.deploy(&release("slow:1"));
    rig.submit(&release("w:2"), DeployOptions::default());

    rig.pass_quietly(25);
    rig.end_drains();
    for _ in 0..5 {
        rig.pass(1);
        assert_eq!(rig.world.problems(), []);
    }

    assert_eq!(rig.finish(), Completed);
}

#[test]
fn scale_down_and_both_kinds_of_rollback_wait_for_a_draining_task() {
    type Step = fn(&mut Rig);
    let cases: [(Step, _); 3] = [
        (
            |rig| {
                let none =
                    worker("slow:2", |it| it.spec.mode = ServiceMode::Replicated { replicas: 0 });
                rig.submit(&stack([none]), DeployOptions::default());
            },
            Completed,
        ),
        (
            |rig| {
                let plan = rig.plan_rollback(RollbackTarget::Previous).unwrap();
                rig.propose(&plan);
            },
            Completed,
        ),
        (
            |rig| {
                let next = stack([service("new", "new:crash"), worker("slow:3", |_| {})]);
                rig.submit(&next, DeployOptions::default());
                rig.pass(5);
                rig.end_drains();
                rig.pass(100);
            },
            RolledBack,
        ),
    ];
    for (case, (step, end)) in cases.into_iter().enumerate() {
        let mut rig = Rig::new(1);
        rig.deploy(&stack([worker("w:1", |_| {})]));
        rig.deploy(&stack([worker("slow:2", |_| {})]));
        step(&mut rig);

        rig.pass_minutes(20);

        assert!(rig.waits_for("worker").contains(DRAINING), "{case}: {:?}", rig.newest());
        rig.end_drains();
        assert_eq!(rig.finish(), end, "{case}");
    }
}

#[test]
fn task_that_exceeds_its_grace_period_counts_again() {
    let mut rig = Rig::new(1);
    rig.deploy(&stack([worker("slow:1", |_| {})]));
    rig.submit(&stack([worker("w:2", |_| {})]), DeployOptions::default());

    rig.pass_minutes(39);
    assert_eq!(rig.newest().state, Running);
    rig.pass_minutes(3);

    let failure = rig.newest().failures.remove(0);
    assert!(matches!(failure.fault, RolloutFault::NoProgress { .. }), "{failure:?}");
    assert!(
        failure.fault.to_string().contains("task worker.1 has not stopped within 30m"),
        "{failure:?}"
    );
}

#[test]
fn grace_period_excuses_neither_another_service_nor_a_task_that_never_starts() {
    for (app, next, blamed) in [("app:missing", "w:2", "app"), ("app:2", "w:missing", "worker")] {
        let mut rig = Rig::new(1);
        rig.deploy(&stack([service("app", "app:1"), worker("slow:1", |_| {})]));
        rig.submit(&stack([service("app", app), worker(next, |_| {})]), DeployOptions::default());

        rig.pass_minutes(12);

        let failed: Vec<_> = rig.newest().failures.into_iter().map(|it| it.service).collect();
        assert_eq!(failed, [blamed]);
    }
}

#[test]
fn renamed_service_waits_for_the_volume_of_its_draining_predecessor() {
    let mut rig = Rig::new(1);
    rig.deploy(&stack([worker("slow:1", database)]));
    let mut renamed = worker("slow:1", database);
    "renamed".clone_into(&mut renamed.spec.annotations.name);
    rig.submit(&stack([renamed]), DeployOptions { prune: true, ..DeployOptions::default() });

    rig.pass_quietly(20);
    rig.end_drains();

    assert_eq!(rig.finish(), Completed);
}

#[test]
fn drain_of_a_node_and_waiting_command_allow_for_the_grace_period() {
    let mut rig = Rig::new(2);
    rig.deploy(&stack([worker("slow:1", |_| {})]));
    let service = rig.service("worker");
    let revision = service.current_revision().unwrap().number;
    let node = rig.world.wanted_in(service.id, 1).node.unwrap();
    rig.world.set_availability(node, Availability::Drain);

    rig.pass_quietly(20);

    let progress = service_progress(&rig.world.view(), &service, revision, true, rig.world.now);
    assert_eq!(progress.state, ConvergenceState::Pending);
    assert!(progress.reason().is_some_and(|it| it.contains(DRAINING)), "{progress:?}");
}

#[test]
fn start_period_job_timeout_and_restart_delay_extend_the_deadline_by_their_length() {
    let starts_slowly = worker("w:missing", |it| {
        let test = vec!["CMD".to_owned(), "true".to_owned()];
        let check = HealthConfig { test, start_period: 20 * MINUTE, ..HealthConfig::default() };
        container(&mut it.spec).healthcheck = Some(check);
    });
    let mut migrates = with_migration(MIGRATION_MODES[1], "migrate:missing", "app:1");
    let job = &mut migrates.services[1].spec;
    job.annotations.labels.insert("swarm.job.timeout".to_owned(), "20m".to_owned());
    swarm_types::labels::derive(job);
    let restarts_slowly = worker("w:crash", |it| it.spec.task.restart.delay = 20 * MINUTE);
    for (case, release) in
        [stack([starts_slowly]), migrates, stack([restarts_slowly])].iter().enumerate()
    {
        let mut rig = Rig::new(1);
        rig.submit(release, DeployOptions::default());

        if case < 2 {
            rig.pass_quietly(19)
        } else {
            rig.pass_minutes(19)
        }

        assert_eq!(rig.newest().state, Running, "{case}");
        rig.pass_minutes(if case < 2 { 13 } else { 200 });
        assert!(!rig.newest().state.is_active(), "{case}");
    }
}

#[test]
fn job_timeout_does_not_extend_the_wait_for_a_node() {
    let mut release = with_migration(MIGRATION_MODES[1], "migrate:ends", "app:1");
    let job = &mut release.services[1].spec;
    job.task.placement.constraints = vec!["node.labels.disk==ssd".to_owned()];
    job.annotations.labels.insert("swarm.job.timeout".to_owned(), "6h".to_owned());
    swarm_types::labels::derive(job);
    let mut rig = Rig::new(1);
    rig.submit(&release, DeployOptions::default());

    rig.pass_minutes(12);

    assert!(!rig.newest().state.is_active(), "{:?}", rig.newest());
}

#[test]
fn start_period_of_the_image_counts_unless_the_spec_has_its_own_or_disables_the_check() {
    let disabled = HealthConfig { test: vec!["NONE".to_owned()], ..HealthConfig::default() };
    let own = HealthConfig { start_period: MINUTE, ..HealthConfig::default() };
    for (check, minutes) in [(None, 20), (Some(own), 1), (Some(disabled), 0)] {
        let mut spec = service("app", "app:1").spec;
        let start_period = 20 * MINUTE;
        spec.set_image_metadata(Some(ImageMetadata { start_period, ..ImageMetadata::default() }));
        container(&mut spec).healthcheck = check;

        assert_eq!(spec.task.start_period(), minutes * MINUTE);
    }
}

#[test]
fn completed_deployment_says_which_service_has_gone_down_since() {
    let mut rig = Rig::new(1);
    rig.deploy(&stack([service("app", "app:1"), worker("w:1", |_| {})]));
    rig.deploy(&stack([service("app", "app:2"), worker("w:1", |_| {})]));
    assert_eq!((rig.newest().services.len(), rig.waits_for("app")), (1, String::new()));
    let task = rig.world.view().tasks().find(|it| image(it) == "w:1").unwrap().clone();

    rig.world.down(task.node.unwrap());
    rig.pass(1);

    assert_eq!(rig.newest().state, Completed);
    for name in ["app", "worker"] {
        assert!(rig.waits_for(name).starts_with("no suitable node"), "{:?}", rig.newest());
    }
}
