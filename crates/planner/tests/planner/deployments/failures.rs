//! When a deployment fails, and what it does then.

use swarm_types::object::deployment::DeploymentState::{
    Completed, Failed, NotRolledBack, RolledBack, Running, Superseded,
};
use swarm_types::object::deployment::RolloutState;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{FailureAction, PortConfig, ServiceMode, UpdateOrder};
use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Change, Reason, Task, TaskState};

use super::{Rig, SECOND, container, image, service, stack, with_secret};
use crate::world::World;

type Edit = fn(&mut StackServiceSpec);

fn release(app: &str, worker: &str, edit: Edit) -> StackSpec {
    let mut worker = service("worker", worker);
    edit(&mut worker);
    stack([service("app", app), worker])
}

/// Makes it one task that writes to a `single` volume.
pub(super) fn database(service: &mut StackServiceSpec) {
    let source = "pg".to_owned();
    let target = "/data".to_owned();
    container(&mut service.spec).mounts = vec![Mount { source, target, ..Mount::default() }];
    service.spec.mode = ServiceMode::Replicated { replicas: 1 };
}

fn name_action(service: &mut StackServiceSpec, action: FailureAction) {
    service.spec.update.get_or_insert_default().failure_action = action;
    service.names_failure_action = true;
}

#[test]
fn failure_of_one_service_returns_the_whole_stack_with_its_secrets() {
    let kinds: [Edit; 5] = [
        |_| {},
        |it| it.spec.mode = ServiceMode::Global,
        |it| it.spec.update.as_mut().unwrap().order = UpdateOrder::StartFirst,
        |it| it.spec.task.restart.condition = RestartCondition::None,
        |it| name_action(it, FailureAction::Rollback),
    ];
    for (kind, edit) in kinds.into_iter().enumerate() {
        for (image, reason) in [("worker:crash", "tasks_failed"), ("worker:missing", "no_progress")]
        {
            let mut rig = Rig::new(2);
            assert_eq!(
                rig.deploy(&with_secret(release("app:7", "worker:7", edit), "old")),
                Completed
            );

            let state = rig.deploy(&with_secret(release("app:8", image, edit), "new"));

            let failure = rig.newest().failures.remove(0);
            assert_eq!(
                (state, failure.fault.to_fault().code.as_str()),
                (RolledBack, reason),
                "{kind} {image}"
            );
            assert_eq!(failure.service, "worker");
            assert_eq!(rig.running(), ["app:7", "app:7", "worker:7", "worker:7"], "{kind} {image}");
            assert_eq!(rig.secrets(), ["old"], "{kind} {image}");
            let problems = rig.world.problems();
            let [problem] = &problems[..] else { panic!("{kind} {image}: {problems:?}") };
            assert!(problem.text.contains("failed and was rolled back: service worker"));
        }
    }
}

#[test]
fn action_of_the_failing_service_holds_before_that_of_the_deploy() {
    use FailureAction::{Continue, Pause, Rollback};
    let cases: [(FailureAction, Edit, _, _); 5] = [
        (Rollback, |it| name_action(it, Pause), Failed, ["app:7", "worker:7"].as_slice()),
        (Rollback, |it| name_action(it, Continue), Failed, &["app:8"]),
        (Pause, |_| {}, Failed, &["app:7", "worker:7"]),
        (Pause, |it| name_action(it, Rollback), Failed, &["app:7", "worker:7"]),
        (Rollback, |_| {}, RolledBack, &["app:7", "worker:7"]),
    ];
    for (case, (failure_action, edit, state, serving)) in cases.into_iter().enumerate() {
        let mut rig = Rig::new(2);
        rig.deploy(&release("app:7", "worker:7", edit));
        let options = DeployOptions { failure_action, ..DeployOptions::default() };
        rig.submit(&release("app:8", "worker:crash", edit), options);

        assert_eq!(rig.finish(), state, "{case}");

        rig.pass(60);
        assert!(serving.iter().all(|it| rig.running().contains(&(*it).to_owned())), "{case}");
        let images = ["app", "worker"].map(|name| rig.service(name).spec.image().to_owned());
        assert_eq!(images[0] == "app:7", state == RolledBack, "{case}");
        assert_eq!(images[1] == "worker:7", case >= 3, "{case}");
    }
}

#[test]
fn next_deploy_resumes_a_paused_one_and_fails_again_if_nothing_was_fixed() {
    let mut rig = Rig::new(2);
    let pause = DeployOptions { failure_action: FailureAction::Pause, ..Default::default() };
    rig.deploy(&release("app:7", "worker:7", |_| {}));
    for (worker, state) in
        [("worker:crash", Failed), ("worker:crash", Failed), ("worker:8", Completed)]
    {
        rig.submit(&release("app:8", worker, |_| {}), pause);
        assert_eq!(rig.finish(), state);
    }

    assert_eq!(rig.running(), ["app:8", "app:8", "worker:8", "worker:8"]);
}

#[test]
fn first_deployment_that_fails_stays_in_place_also_when_it_is_repeated() {
    let edits: [Edit; 2] = [|_| {}, |it| it.spec.task.restart.condition = RestartCondition::None];
    for edit in edits {
        let mut rig = Rig::new(1);
        for attempt in 1..=2 {
            let before = rig.started("worker").len();

            assert_eq!(rig.deploy(&release("app:1", "worker:crash", edit)), Failed);

            let failure = rig.newest().failures.remove(0);
            assert!(failure.task.is_some() && failure.fault.to_fault().code == "tasks_failed");
            assert!(rig.started("worker").len() > before, "{attempt}: it is tried again");
            assert_eq!(rig.started("app").len(), 2);
        }
    }
}

#[test]
fn rollback_removes_new_services_and_creates_pruned_ones_again() {
    let mut rig = Rig::new(1);
    rig.deploy(&stack([service("app", "app:1"), service("old", "old:1")]));
    let next = stack([service("app", "app:1"), service("new", "new:crash")]);

    rig.submit(&next, DeployOptions { prune: true, ..DeployOptions::default() });
    assert!(rig.world.view().service_by_name("old").is_none());

    assert_eq!(rig.finish(), RolledBack);
    assert_eq!(rig.running(), ["app:1", "app:1", "old:1", "old:1"]);
    assert!(rig.world.view().service_by_name("new").is_none());
    assert_eq!(rig.started("app").len(), 2, "the unchanged service was not touched");
}

#[test]
fn unchanged_service_that_lacks_a_node_for_one_replica_neither_delays_nor_fails_it() {
    let mut rig = Rig::new(3);
    let global: Edit = |it| it.spec.mode = ServiceMode::Global;
    let with = |worker: &str| {
        let mut stack = release("app:1", worker, global);
        stack.services[0].spec.task.placement.max_replicas = 1;
        stack.services[0].spec.mode = ServiceMode::Replicated { replicas: 3 };
        stack
    };
    rig.deploy(&with("worker:1"));
    let node = rig.world.view().nodes().next().unwrap().id;
    rig.world.down(node);
    let start = rig.world.now;

    let plan = rig.submit(&with("worker:2"), DeployOptions::default());

    assert_eq!(rig.finish(), Completed);
    assert!(
        plan.warnings.iter().any(|it| it.contains("has 2 of 3 healthy tasks")),
        "{:?}",
        plan.warnings
    );
    assert!(rig.world.now.since(start) < 30 * SECOND);
    assert_eq!(rig.started("worker:2").len(), 2);
}

#[test]
fn deadline_counts_from_the_last_progress_and_spares_the_delay_of_an_update() {
    let mut rig = Rig::new(1);
    let slow: Edit = |it| {
        it.spec.mode = ServiceMode::Replicated { replicas: 4 };
        it.spec.update.as_mut().unwrap().delay = 40 * SECOND;
    };
    let options = DeployOptions { progress_deadline: 20 * SECOND, ..DeployOptions::default() };
    rig.deploy(&release("app:1", "worker:1", slow));
    rig.submit(&release("app:1", "worker:2", slow), options);
    assert_eq!(rig.finish(), Completed);

    rig.submit(&release("app:missing", "worker:2", slow), options);
    rig.pass(24);
    assert_eq!(rig.newest().state, Running);
    rig.pass(3);

    let failure = rig.newest().failures.remove(0);
    assert_eq!(failure.fault.to_string(), "no progress for 20s: a node prepares a task");
}

#[test]
fn change_by_hand_after_a_deployment_is_drift_unless_it_only_scales_or_rotates() {
    type Hand = fn(&mut Rig);
    let cases: [(Hand, &[&str]); 4] = [
        (|rig| rig.world.scale(rig.service("app").id, 3), &[]),
        (|rig| rig.rotate("by hand"), &[]),
        (|rig| rig.world.change(Change::RemoveService(rig.service("app").id)), &["app"]),
        (
            |rig| rig.world.update(rig.service("app").id, |it| container(it).image = "x".into()),
            &["app"],
        ),
    ];
    for (hand, drifted) in cases {
        let mut rig = Rig::new(1);
        rig.deploy(&with_secret(release("app:1", "worker:1", |_| {}), "one"));

        hand(&mut rig);

        assert_eq!(rig.newest().drifted_services, drifted);
    }
}

#[test]
fn change_by_hand_supersedes_a_deployment_unless_it_only_scales_or_rotates() {
    type Hand = fn(&mut Rig);
    let cases: [(Hand, _); 4] = [
        (|rig| rig.world.scale(rig.service("app").id, 3), Completed),
        (|rig| rig.rotate("by hand"), Completed),
        (|rig| rig.world.change(Change::RemoveService(rig.service("app").id)), Superseded),
        (
            |rig| rig.world.update(rig.service("app").id, |it| container(it).image = "x".into()),
            Superseded,
        ),
    ];
    for (hand, state) in cases {
        let mut rig = Rig::new(1);
        rig.deploy(&with_secret(release("app:1", "worker:1", |_| {}), "one"));
        rig.submit(&with_secret(release("app:2", "worker:2", |_| {}), "one"), Default::default());
        rig.pass(2);

        hand(&mut rig);

        assert_eq!(rig.finish(), state);
    }
}

#[test]
fn rollback_whose_port_was_taken_meanwhile_is_refused_and_changes_nothing() {
    let mut rig = Rig::new(1);
    rig.world.set_history_limit(5);
    rig.world.network(|spec| spec.ingress = true);
    let port = || vec![PortConfig { target: 80, published: 80, ..PortConfig::default() }];
    let mut first = release("app:1", "worker:1", |_| {});
    first.services[0].spec.endpoint.ports = port();
    rig.deploy(&first);
    rig.submit(&release("app:2", "worker:crash", |_| {}), DeployOptions::default());
    rig.world.service_of(0, |spec| spec.endpoint.ports = port());

    assert_eq!(rig.finish(), Failed);

    let reasons: Vec<_> = rig.newest().failures.iter().map(|it| it.fault.to_fault().code).collect();
    assert_eq!(reasons, ["tasks_failed", "rollback_refused"]);
    assert_eq!(rig.service("worker").spec.image(), "worker:crash");
    let problems = rig.world.problems();
    let problem = problems.iter().find(|it| it.key == "stack/s/revision/2").unwrap();
    assert!(problem.text.contains("; not rolled back: port '80'"), "{problem:?}");
    assert!(problem.advice.contains("`swarm stack rollback --revision 1 s`"), "{problem:?}");
    assert_eq!(rig.newest().undo_revision, Some(1));
}

#[test]
fn service_whose_new_image_wrote_to_a_single_volume_is_not_rolled_back() {
    use RolloutState::{Retained, RolledBack as Returned};
    fn mount(service: &mut StackServiceSpec, read_only: bool) {
        let source = "pg".to_owned();
        let target = "/data".to_owned();
        container(&mut service.spec).mounts =
            vec![Mount { source, target, read_only, ..Mount::default() }];
        service.spec.mode = ServiceMode::Replicated { replicas: 1 };
    }
    let writes: Edit = |it| mount(it, false);
    let rolls_back: Edit = |it| {
        mount(it, false);
        name_action(it, FailureAction::Rollback);
    };
    let cases: [(Edit, _, _, _); 6] = [
        (writes, "app:crash", "db:17", Retained),
        (writes, "app:8", "db:crash", Retained),
        (rolls_back, "app:8", "db:crash", Retained),
        (writes, "app:8", "db:missing", Returned),
        (writes, "app:crash", "db:16", Returned),
        (|it| mount(it, true), "app:8", "db:crash", Returned),
    ];
    for (case, (edit, app, db, state)) in cases.into_iter().enumerate() {
        let mut rig = Rig::with_disk();
        assert_eq!(rig.deploy(&with_secret(release("app:7", "db:16", edit), "old")), Completed);
        rig.submit(&with_secret(release("app:missing", db, edit), "new"), DeployOptions::default());
        rig.pass(20);

        rig.deploy(&with_secret(release(app, db, edit), "new"));

        let outcome = if state == Retained { NotRolledBack } else { RolledBack };
        assert_eq!((rig.newest().state, rig.state_of("worker")), (outcome, state), "{case}");
        assert_eq!(rig.service("worker").spec.image() == "db:16", state == Returned, "{case}");
        assert_eq!(rig.service("app").spec.image(), "app:7", "{case}");
        rig.deploy(&with_secret(release("app:7", "db:missing2", edit), "old"));
        let image = rig.service("worker").spec.image().to_owned();
        assert_eq!(image == "db:16", state == Returned, "{case}: a later rollback wrote {image}");
    }
}

#[test]
fn repeated_release_that_was_not_rolled_back_fails_again_and_keeps_the_way_back() {
    let mut rig = Rig::with_disk();
    rig.deploy(&release("app:7", "db:16", database));

    for attempt in 1..=5 {
        assert_eq!(rig.deploy(&release("app:7", "db:crash", database)), NotRolledBack, "{attempt}");
        assert!(rig.newest().failures.iter().any(|it| it.fault.prevents_rollback()), "{attempt}");
        assert_eq!(rig.service("worker").spec.image(), "db:crash");
    }

    assert_eq!(rig.roll_back(swarm_planner::RollbackTarget::Previous), Completed);
    assert_eq!(rig.service("worker").spec.image(), "db:16");
}

#[test]
fn rollback_completes_a_partial_one_whose_service_was_returned_by_hand() {
    let mut rig = Rig::with_disk();
    rig.deploy(&release("app:7", "db:16", database));
    assert_eq!(rig.deploy(&release("app:7", "db:crash", database)), NotRolledBack);
    assert_eq!(rig.state_of("worker"), RolloutState::Retained);
    rig.update("worker", |it| container(it).image = "db:16".into());
    rig.pass(60);

    assert_eq!(rig.roll_back(swarm_planner::RollbackTarget::Previous), Completed);
}

#[test]
fn database_whose_node_went_down_before_it_reported_the_start_is_not_rolled_back() {
    type Stop = fn(&mut World, &Task);
    let stops: [(&str, Stop); 4] = [
        ("not stopped", |_, _| {}),
        ("drain", |world, task| world.set_availability(task.node.unwrap(), Availability::Drain)),
        ("scale to 0 and back", |world, task| {
            world.scale(task.service().unwrap(), 0);
            world.try_step();
            world.scale(task.service().unwrap(), 1);
        }),
        ("task restart", |world, task| {
            let desired = TaskState::Shutdown;
            let reason = Reason::Restarted;
            world.change(Change::SetDesired { task: task.id, desired, reason });
        }),
    ];
    for (case, stop) in stops {
        // Rounds of the planner between the order to start and the stop.
        for lag in 0..3 {
            let mut rig = Rig::new(1);
            rig.deploy(&release("app:7", "db:16", database));
            rig.submit(&release("app:7", "db:17", database), DeployOptions::default());
            let ordered = (0..20).find_map(|_| {
                rig.run_agents();
                rig.world.try_step();
                let view = rig.world.view();
                view.tasks().find(|it| image(it) == "db:17" && it.may_have_started()).cloned()
            });
            let ordered = ordered.unwrap();
            (0..lag).for_each(|_| _ = rig.world.try_step());

            stop(&mut rig.world, &ordered);
            rig.world.down(ordered.node.unwrap());
            rig.finish();

            let outcome = (rig.state_of("worker"), rig.service("worker").spec.image().to_owned());
            let retained = (RolloutState::Retained, "db:17".to_owned());
            assert_eq!(outcome, retained, "{case} {lag}");
        }
    }
}

#[test]
fn server_that_exits_with_code_0_fails_under_every_restart_policy() {
    let edits: [Edit; 3] = [
        |_| {},
        |it| it.spec.task.restart.condition = RestartCondition::OnFailure,
        |it| it.spec.task.restart.condition = RestartCondition::None,
    ];
    for edit in edits {
        let mut rig = Rig::new(1);
        rig.deploy(&release("app:7", "worker:7", edit));

        assert_eq!(rig.deploy(&release("app:7", "worker:ends", edit)), RolledBack);

        assert!(
            rig.newest().failures[0].to_string().contains("exit code 0, but the service must"),
            "{:?}",
            rig.newest()
        );
        assert_eq!(rig.running(), ["app:7", "app:7", "worker:7", "worker:7"]);
    }
}

#[test]
fn rollback_after_a_first_deployment_that_was_repaired_by_hand_removes_no_service() {
    let mut rig = Rig::new(1);
    assert_eq!(rig.deploy(&release("app:1", "worker:crash", |_| {})), Failed);
    rig.world.update(rig.service("worker").id, |it| container(it).image = "worker:1".into());
    rig.pass(60);

    assert_eq!(rig.deploy(&release("app:2", "worker:crash", |_| {})), RolledBack);

    assert_eq!(rig.running(), ["app:1", "app:1", "worker:1", "worker:1"]);
}

#[test]
fn last_try_of_earlier_labels_is_not_shown() {
    let shows_last_try = |rig: &Rig| {
        rig.newest().services[0].waits_for.as_ref().is_some_and(|it| it.code == "last_try")
    };
    let mut rig = Rig::new(1);
    let mut app = service("app", "app:crash");
    rig.submit(&stack([app.clone()]), DeployOptions::default());
    rig.pass(2);
    assert!(shows_last_try(&rig), "{:?}", rig.newest());

    app.spec.annotations.labels.insert("corrected".to_owned(), "true".to_owned());
    rig.submit(&stack([app]), DeployOptions::default());
    rig.world.settle();

    assert!(!shows_last_try(&rig), "{:?}", rig.newest());
    let fails_again = (0..20).any(|_| {
        rig.pass(1);
        shows_last_try(&rig)
    });
    assert!(fails_again, "{:?}", rig.newest());
}

#[test]
fn pruned_sidecar_of_a_deployer_blocks_host_access_before_and_after_its_rollback() {
    use swarm_types::spec::task::TaskRuntime::Container;
    use swarm_types::{Change, Origin};
    let mut rig = Rig::new(1);
    rig.deploy(&stack([service("app", "app:1"), service("spy", "spy:1")]));
    let view = rig.world.view();
    let [attach, grant] =
        [("spy", "service:app", "dora"), ("app", "host", "root")].map(|(name, pid, caller)| {
            let service = view.service_by_name(name).unwrap();
            let mut spec = Box::new(service.spec.clone());
            let Container(container) = &mut spec.task.runtime else { unreachable!() };
            pid.clone_into(&mut container.pid);
            let origin = Origin {
                caller: caller.into(),
                is_deployer: caller == "dora",
                ..Origin::default()
            };
            vec![Change::Origin(Box::new(origin)), Change::UpdateService(service.id, spec)]
        });
    let refusal = |rig: &Rig| rig.world.view().after(&grant).err().map(|it| it.to_string());
    rig.world.change_all(attach);

    let next = stack([service("app", "app:1"), service("new", "new:crash")]);
    rig.submit(&next, DeployOptions { prune: true, ..DeployOptions::default() });

    assert!(refusal(&rig).unwrap().contains("restore the sidecar spy (by dora)"));
    assert_eq!(rig.finish(), RolledBack);
    assert!(refusal(&rig).unwrap().contains("spy (by dora) shares"));
}

#[test]
fn failed_release_is_not_the_cause_of_a_much_later_problem() {
    for (seconds, expected) in [(60, Some("stack/s/revision/1")), (30 * 86_400, None)] {
        let mut rig = Rig::new(1);
        assert_eq!(rig.deploy(&stack([service("app", "app:missing")])), Failed);
        rig.world.run();
        rig.world.pass(SECOND * seconds);

        let task = rig.world.wanted_in(rig.service("app").id, 1).id;
        rig.world.report_health(task, TaskState::Running, true);

        let problems = rig.world.problems();
        let app = problems.iter().find(|it| it.key == "service/app").unwrap();
        assert_eq!(app.cause.as_deref(), expected, "{problems:?}");
        assert_eq!(app.advice.is_empty(), expected.is_some(), "{problems:?}");
    }
}
