//! Services whose tasks crash after the monitor period.

use swarm_planner::service_progress;
use swarm_types::TaskState;
use swarm_types::convergence::ConvergenceState;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::deployment::DeploymentState::{Completed, Failed, RolledBack, Running};
use swarm_types::spec::service::{FailureAction, ServiceMode};
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};

use super::{Rig, SECOND, container, image, service, stack};

fn replicated(name: &str, image: &str, replicas: u64) -> StackServiceSpec {
    let mut service = service(name, image);
    service.spec.mode = ServiceMode::Replicated { replicas };
    let target = NetworkTarget::Host;
    service.spec.task.networks = vec![NetworkAttachmentConfig { target, ..Default::default() }];
    service
}

/// A stack with one `worker`. The update of `app` takes 6 s for each replica.
fn release(app: &str, replicas: u64, worker: &str) -> StackSpec {
    let mut app = replicated("app", app, replicas);
    app.spec.update.as_mut().expect("it has settings").delay = SECOND;
    stack([app, replicated("worker", worker, 1)])
}

impl Rig {
    /// Lets a second pass. Tasks with `late` in their image crash after 8 s. Returns their number.
    fn pass_crashing(&mut self) -> usize {
        self.pass(1);
        let view = self.world.view();
        let now = self.world.now;
        let late = view.tasks().filter(|it| image(it).contains("late") && it.status.is_healthy());
        let due: Vec<_> = late.filter(|it| now.since(it.ran_at) >= 8 * SECOND).collect();
        due.iter().for_each(|task| self.world.report(task.id, TaskState::Failed));
        due.len()
    }

    /// Lets time pass until the deployment no longer runs, or until that many tasks have crashed. Returns
    /// their number.
    fn crash(&mut self, most: usize) -> usize {
        let mut crashes = 0;
        for _ in 0..2000 {
            if crashes >= most || self.newest().state != Running {
                return crashes;
            }
            crashes += self.pass_crashing();
            self.world.settle();
        }
        panic!("the deployment does not end: {:#?}", self.newest());
    }

    fn failure(&mut self) -> (DeploymentState, String) {
        let state = self.finish();
        let failure = self.newest().failures.remove(0);
        assert!(
            matches!(
                failure.fault,
                RolloutFault::TasksFailed { .. } | RolloutFault::TasksExited { .. }
            ),
            "{failure:?}"
        );
        (state, failure.fault.to_string())
    }
}

#[test]
fn third_crash_of_an_updated_service_rolls_back_however_long_the_others_take() {
    for (replicas, history_limit) in [(2, 5), (2, 1), (12, 5)] {
        let mut rig = Rig::new(1);
        rig.world.set_history_limit(history_limit);
        rig.deploy(&release("app:1", replicas, "worker:1"));
        rig.submit(&release("app:2", replicas, "worker:late"), DeployOptions::default());

        assert_eq!(rig.crash(usize::MAX), 3, "{replicas} {history_limit}");

        let (state, message) = rig.failure();
        assert!(state == RolledBack && message.starts_with("a task failed 3 times"), "{message}");
        assert_eq!(rig.service("worker").spec.image(), "worker:1");
    }
}

#[test]
fn service_that_has_crashed_is_healthy_once_it_outlives_that_try_also_past_the_deadline() {
    let mut rig = Rig::new(1);
    rig.deploy(&release("app:1", 2, "worker:1"));
    let options = DeployOptions { progress_deadline: 5 * SECOND, ..DeployOptions::default() };
    rig.submit(&release("app:2", 2, "worker:late"), options);
    rig.crash(1);

    assert_eq!(rig.finish(), Completed);

    let task = rig.world.wanted_in(rig.service("worker").id, 1);
    assert!(rig.world.now.since(task.ran_at) >= 13 * SECOND);
}

#[test]
fn crash_loop_ends_with_the_deployment_that_outlives_it_and_returns_with_the_next_crash() {
    let mut rig = Rig::new(1);
    let mut first = release("app:1", 2, "");
    first.services.pop();
    rig.deploy(&first);
    rig.submit(&release("app:2", 2, "worker:late"), DeployOptions::default());
    let has_loop = |rig: &Rig| rig.stack_problems().iter().any(|it| it.contains("crash loop"));
    assert_eq!(rig.crash(3), 3);
    rig.pass(1);
    assert!(has_loop(&rig));

    assert_eq!(rig.finish(), Completed);
    assert_eq!(rig.stack_problems(), [""; 0]);

    assert_eq!(rig.pass_crashing(), 1);
    rig.pass(10);
    assert!(has_loop(&rig));
}

#[test]
fn new_service_has_ten_tries() {
    let mut rig = Rig::new(1);
    let mut first = release("app:1", 2, "");
    first.services.pop();
    rig.deploy(&first);
    rig.submit(&release("app:2", 2, "worker:late"), DeployOptions::default());

    assert_eq!(rig.crash(usize::MAX), 10);

    assert_eq!(rig.failure().0, RolledBack);
}

#[test]
fn verdict_waits_while_a_reachable_service_starts() {
    for recovers in [true, false] {
        let mut rig = Rig::new(1);
        rig.deploy(&stack([replicated("worker", "worker:1", 1)]));
        let next = [replicated("db", "db:missing", 1), replicated("worker", "worker:late", 1)];
        rig.submit(&stack(next), DeployOptions::default());
        assert_eq!((rig.crash(12), rig.newest().state), (12, Running));

        let db = rig.world.wanted_in(rig.service("db").id, 1).id;
        rig.world.report(db, TaskState::Running);

        if recovers {
            assert_eq!(rig.finish(), Completed);
        } else {
            assert!(rig.crash(usize::MAX) <= 2);
            assert_eq!(rig.failure().0, RolledBack);
        }
    }
}

#[test]
fn verdict_waits_neither_for_an_unreachable_service_nor_for_one_that_crashes_too() {
    for other in [service("db", "db:missing"), replicated("db", "db:late", 3)] {
        let mut rig = Rig::new(1);
        rig.deploy(&stack([replicated("db", "db:1", 3), replicated("worker", "worker:1", 1)]));
        let next = stack([other, replicated("worker", "worker:late", 1)]);
        rig.submit(&next, DeployOptions::default());

        assert!(rig.crash(usize::MAX) <= 5);

        assert_eq!(rig.failure().0, RolledBack);
    }
}

#[test]
fn crashes_of_all_slots_count_together_and_pause_a_running_update() {
    for (max_failure_millionths, crashes) in [(0, 3), (400_000, 5)] {
        let mut rig = Rig::new(1);
        let app = |image| {
            let mut app = replicated("app", image, 10);
            let update = app.spec.update.as_mut().expect("it has settings");
            update.delay = SECOND;
            update.max_failure_millionths = max_failure_millionths;
            app.spec.task.restart.delay = 60 * SECOND;
            stack([app])
        };
        rig.deploy(&app("app:1"));
        let options = DeployOptions { failure_action: FailureAction::Pause, ..Default::default() };
        rig.submit(&app("app:late"), options);

        assert_eq!(rig.crash(usize::MAX), crashes);

        assert_eq!(rig.failure().0, Failed);
        assert!(rig.service("app").is_paused());
    }
}

#[test]
fn third_crash_fails_the_wait_for_an_update_of_one_service() {
    let mut rig = Rig::new(1);
    rig.deploy(&release("app:1", 3, "worker:1"));
    rig.update("app", |spec| "app:late".clone_into(&mut container(spec).image));
    let revision = rig.service("app").current_revision().unwrap().number;
    let mut crashes = 0;

    let verdict = (0..300).find_map(|_| {
        crashes += rig.pass_crashing();
        let view = rig.world.view();
        let app = rig.service("app");
        let progress = service_progress(&view, &app, revision, true, rig.world.now);
        Some(progress.state).filter(|it| *it != ConvergenceState::Pending)
    });

    assert_eq!((verdict, crashes), (Some(ConvergenceState::Failed), 3));
}

#[test]
fn reboot_of_a_node_with_three_updated_tasks_is_no_crash() {
    let mut rig = Rig::new(1);
    rig.deploy(&release("app:1", 6, "worker:1"));
    rig.submit(&release("app:2", 6, "worker:1"), DeployOptions::default());
    rig.pass(25);
    assert!(rig.started("app:2").len() >= 3 && rig.newest().state == Running);

    rig.world.interrupt(rig.service("app").id);

    assert_eq!(rig.finish(), Completed);
}
