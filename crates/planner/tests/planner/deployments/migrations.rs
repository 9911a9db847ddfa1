//! Migrations run once for each deployment, never by a rollback, and never beside another.

use swarm_planner::RollbackTarget;
use swarm_types::object::deployment::DeploymentState::{Completed, RolledBack, Running};
use swarm_types::object::deployment::RolloutState;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::FailureAction;
use swarm_types::spec::stack::DeployOptions;
use swarm_types::spec::task::RestartCondition;
use swarm_types::{Change, Expected, Group, Reason, Refusal, TaskState};

use super::{MIGRATION_MODES, Rig, SECOND, service, stack, with_migration, with_secret};

#[test]
fn no_rollback_runs_the_old_migration() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        rig.deploy(&with_migration(mode, "m:1-ends", "app:1"));
        assert_eq!(rig.deploy(&with_migration(mode, "m:2-ends", "app:crash")), RolledBack);
        let migration = rig.newest().services.remove(1);
        assert!(migration.is_job && migration.is_irreversible, "{mode:?}");
        assert_eq!(rig.deploy(&with_migration(mode, "m:2-ends", "app:2")), Completed);

        assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed, "{mode:?}");

        rig.pass(30);
        assert_eq!(rig.running(), ["app:1", "app:1"], "{mode:?}");
        assert_eq!(rig.started("m:"), ["m:1-ends", "m:2-ends"], "{mode:?}");
    }
}

#[test]
fn new_secret_orders_a_migration_by_a_deploy_but_not_by_a_rotation() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        let with = |data| with_secret(with_migration(mode, "m:ends", "app:1"), data);
        rig.deploy(&with("one"));
        rig.rotate("two");
        rig.pass(60);
        assert_eq!((rig.deploy(&with("two")), rig.started("m:").len()), (Completed, 1), "{mode:?}");

        assert_eq!(
            (rig.deploy(&with("three")), rig.started("m:").len()),
            (Completed, 2),
            "{mode:?}"
        );
    }
}

#[test]
fn service_that_has_run_once_is_neither_stopped_nor_run_again_by_a_rollback() {
    let with = |init: &str, app: &str| {
        let mut init = service("init", init);
        init.spec.task.restart.condition = RestartCondition::None;
        init.spec.update.get_or_insert_default().failure_action = FailureAction::Rollback;
        stack([init, service("app", app)])
    };
    let pruned = stack([service("app", "app:crash")]);
    for (files, running) in
        [(with("init:crash", "app:2"), 0), (with("init:2", "app:crash"), 1), (pruned, 0)]
    {
        let mut rig = Rig::new(1);
        rig.deploy(&with("init:1-ends", "app:1"));
        rig.submit(&files, DeployOptions { prune: true, ..DeployOptions::default() });

        assert_eq!(rig.finish(), RolledBack);
        assert_eq!(rig.plan_rollback(RollbackTarget::Previous).unwrap().changes, []);

        rig.pass(30);
        assert_eq!(rig.started("init:1").len(), 2);
        assert!(rig.running().iter().filter(|it| *it == "init:2").count() >= running);
    }
}

#[test]
fn migration_that_starts_between_the_plan_and_its_write_refuses_the_write() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        rig.submit(&with_migration(mode, "m:1", "app:1"), DeployOptions::default());
        let plan = rig.plan(&with_migration(mode, "m:2", "app:2"), Default::default()).unwrap();
        rig.world.settle();
        let expect = plan.expect.into_iter().filter(|it| it.what == Expected::Idle).collect();

        let group = Group { request: rig.ids.draw(), expect, changes: plan.changes };
        let result = rig.world.apply(vec![group]).results.remove(0);

        assert!(matches!(result, Err(Refusal::InUse { .. })), "{mode:?}: {result:?}");
    }
}

#[test]
fn retry_that_waits_for_its_delay_does_not_start_after_a_rollback() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        rig.deploy(&with_migration(mode, "m:1-ends", "app:1"));
        let mut bad = with_migration(mode, "m:crash", "app:2");
        bad.services[1].spec.task.restart.condition = RestartCondition::OnFailure;
        rig.submit(&bad, DeployOptions::default());
        rig.pass(4);

        assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed);

        rig.pass(60);
        assert_eq!(rig.started("m:"), ["m:1-ends", "m:crash"], "{mode:?}");
    }
}

#[test]
fn outdated_migration_is_not_restarted_while_its_update_is_paused() {
    for delay in [0, 5] {
        let mut rig = Rig::new(1);
        let mut files = with_migration(MIGRATION_MODES[0], "m:1", "app:1");
        let restart = &mut files.services[1].spec.task.restart;
        restart.condition = RestartCondition::OnFailure;
        restart.delay = delay * SECOND;
        rig.submit(&files, DeployOptions::default());
        rig.pass(3);
        let id = rig.service("migrate").id;
        rig.world.update(id, |spec| "m:2".clone_into(&mut super::container(spec).image));
        let paused = UpdateStatus::new(UpdateState::Paused, rig.world.now);
        rig.world.change(Change::SetUpdateStatus(id, Box::new(paused)));

        rig.world.report(rig.starts[0].0, TaskState::Failed);

        rig.pass(30);
        assert_eq!(rig.started("m:"), ["m:1"], "delay {delay}");
    }
}

#[test]
fn failed_migration_leaves_the_old_tasks_and_is_not_retried_until_the_next_deploy() {
    for mode in MIGRATION_MODES {
        for condition in [RestartCondition::None, RestartCondition::OnFailure] {
            let mut rig = Rig::new(1);
            rig.deploy(&with_migration(mode, "m:1-ends", "app:1"));
            let mut bad = with_migration(mode, "m:crash", "app:2");
            bad.services[1].spec.task.restart.condition = condition;
            for round in 1..=2 {
                let before = rig.started("m:crash").len();

                assert_eq!(rig.deploy(&bad), RolledBack, "{mode:?} {condition:?} {round}");

                assert_eq!(rig.state_of("migrate"), RolloutState::Cancelled);
                rig.pass(10);
                let attempts = rig.started("m:crash").len();
                assert!(attempts > before, "{mode:?} {condition:?} {round}");
                assert!(condition != RestartCondition::None || attempts == round);
                rig.pass(60);
                assert_eq!(rig.started("m:crash").len(), attempts, "{mode:?} {condition:?}");
            }
            assert_eq!((rig.started("app").len(), rig.started("m:1").len()), (2, 1));
        }
    }
}

#[test]
fn migration_that_has_not_started_does_not_start_after_a_rollback() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        let with = |first: &str, second: &str| {
            let mut files = with_migration(mode, first, "app:1");
            let mut seed = files.services[1].clone();
            "seed".clone_into(&mut seed.spec.annotations.name);
            super::container(&mut seed.spec).image = second.to_owned();
            seed.spec.depends_on.clone_from(&files.services[0].spec.depends_on);
            "seed".clone_into(&mut files.services[0].spec.depends_on[0].service);
            files.services.push(seed);
            files
        };
        rig.deploy(&with("m:1-ends", "seed:1-ends"));
        rig.submit(&with("m:2", "seed:2-ends"), DeployOptions::default());
        rig.pass(10);
        assert_eq!(rig.roll_back(RollbackTarget::Previous), Completed, "{mode:?}");

        let (task, _) = rig.starts.iter().find(|(_, image)| image == "m:2").unwrap().clone();
        rig.world.report(task, TaskState::Complete);
        rig.pass(30);

        assert_eq!(rig.started("seed"), ["seed:1-ends"], "{mode:?}");
        let plan = rig.submit(&with("m:2", "seed:2-ends"), DeployOptions::default());
        let runs: Vec<bool> = plan.objects.iter().map(|it| it.runs_job).collect();
        assert_eq!((runs, rig.finish()), (vec![false, false, true], Completed), "{mode:?}");
        assert_eq!(rig.started("seed"), ["seed:1-ends", "seed:2-ends"], "{mode:?}");
    }
}

#[test]
fn second_deploy_waits_for_a_running_migration_but_not_for_one_without_a_node() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        let mut unplaced = with_migration(mode, "m:0", "app:1");
        unplaced.services[1].spec.task.resources.reservations.memory_bytes = 1 << 50;
        rig.submit(&unplaced, DeployOptions::default());
        rig.pass(5);
        rig.submit(&with_migration(mode, "m:1", "app:1"), DeployOptions::default());
        rig.pass(5);
        let next = with_migration(mode, "m:2-ends", "app:2");

        let blocked = rig.plan(&next, DeployOptions::default()).unwrap().blocked_by.unwrap();

        assert!(blocked.starts_with("migration migrate runs on "), "{blocked}");
        assert!(blocked.contains("; wait for its end, or "), "{blocked}");
        rig.world.report(rig.starts[0].0, TaskState::Complete);
        assert_eq!(rig.deploy(&next), Completed);
        assert_eq!(rig.started("m:"), ["m:1", "m:2-ends"], "{mode:?}");
    }
}

#[test]
fn migration_is_not_started_elsewhere_while_its_node_is_down_or_drained() {
    for mode in &MIGRATION_MODES[..2] {
        for is_down in [true, false] {
            let mut rig = Rig::new(2);
            let mut files = with_migration(*mode, "m:1", "app:1");
            files.services[1].spec.task.restart.condition = RestartCondition::OnFailure;
            rig.submit(
                &files,
                DeployOptions { progress_deadline: 900 * SECOND, ..Default::default() },
            );
            rig.pass(5);
            let task = rig.world.task(rig.starts[0].0);
            if is_down {
                rig.world.down(task.node.unwrap())
            } else {
                rig.world.set_availability(task.node.unwrap(), Availability::Drain)
            }

            rig.pass(120);

            assert_eq!((rig.started("m:").len(), rig.newest().state), (1, Running), "{mode:?}");
            assert!(rig.plan(&files, DeployOptions::default()).unwrap().blocked_by.is_some());
            rig.world.up(task.node.unwrap());
            rig.world.report(task.id, TaskState::Complete);
            assert_eq!(rig.finish(), Completed, "{mode:?} {is_down}");
        }
    }
}

#[test]
fn deploy_waits_for_a_migration_whose_node_went_down_before_it_reported_the_start() {
    for mode in MIGRATION_MODES {
        for state in [TaskState::Assigned, TaskState::Ready, TaskState::Running] {
            let mut rig = Rig::new(1);
            rig.submit(&with_migration(mode, "m:1", "app:1"), DeployOptions::default());
            rig.world.settle();
            let task = rig.world.tasks(rig.service("migrate").id).remove(0);
            if state > task.status.state {
                rig.world.report(task.id, state);
            }
            rig.world.node();
            rig.world.down(task.node.unwrap());
            let next = with_migration(mode, "m:2-ends", "app:2");

            // Before and after the progress deadline.
            for seconds in [5, 700] {
                rig.pass(seconds);

                let blocked = rig.plan(&next, DeployOptions::default()).unwrap().blocked_by;
                let waits = blocked.is_some_and(|it| it.contains("may still run"));
                assert!(waits, "{mode:?} {state:?} {seconds}");
            }
        }
    }
}

#[test]
fn deploy_waits_for_a_migration_that_was_stopped_before_it_reported_the_start() {
    for mode in MIGRATION_MODES {
        for desired in [TaskState::Shutdown, TaskState::Remove] {
            let mut rig = Rig::new(1);
            rig.submit(&with_migration(mode, "m:1", "app:1"), DeployOptions::default());
            rig.world.settle();
            let task = rig.world.tasks(rig.service("migrate").id).remove(0).id;
            let next = with_migration(mode, "m:2-ends", "app:2");

            rig.world.change(Change::SetDesired { task, desired, reason: Reason::Updated });

            let blocked = rig.plan(&next, DeployOptions::default()).unwrap().blocked_by;
            assert!(blocked.is_some(), "{mode:?} {desired:?}");
            rig.world.report(task, TaskState::Shutdown);
            let blocked = rig.plan(&next, DeployOptions::default()).unwrap().blocked_by;
            assert_eq!(blocked, None, "{mode:?} {desired:?}");
        }
    }
}

#[test]
fn interrupted_migration_fails_its_deployment_and_runs_again_with_the_next() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        rig.deploy(&with_migration(mode, "m:1-ends", "app:1"));
        let mut release = with_migration(mode, "m:2", "app:2");
        release.services.iter_mut().for_each(|it| it.spec.task.restart.replace_lost = true);
        for runs in [1, 2] {
            rig.submit(&release, DeployOptions::default());
            rig.pass(10);

            rig.world.interrupt(rig.service("migrate").id);
            rig.pass(30);

            assert_eq!(rig.newest().state, RolledBack, "{mode:?}");
            assert_eq!(
                (rig.started("m:2").len(), rig.started("app:2").len()),
                (runs, 0),
                "{mode:?}"
            );
        }
    }
}

#[test]
fn interrupted_migration_fails_its_deployment_also_if_it_may_be_retried() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        rig.deploy(&with_migration(mode, "m:1-ends", "app:1"));
        let mut release = with_migration(mode, "m:2", "app:2");
        release.services[1].spec.task.restart.condition = RestartCondition::OnFailure;
        rig.submit(&release, DeployOptions::default());
        rig.pass(10);

        rig.world.interrupt(rig.service("migrate").id);
        rig.pass(30);

        assert_eq!((rig.newest().state, rig.started("app:2").len()), (RolledBack, 0), "{mode:?}");
    }
}

#[test]
fn migration_is_not_repeated_after_a_drain_and_a_shutdown_of_its_node() {
    let mut rig = Rig::new(2);
    let mut files = with_migration(MIGRATION_MODES[0], "m:1", "app:1");
    files.services[1].spec.task.restart.replace_lost = true;
    rig.submit(&files, DeployOptions::default());
    rig.pass(5);
    let node = rig.world.task(rig.starts[0].0).node.unwrap();
    rig.world.set_availability(node, Availability::Drain);
    rig.pass(10);

    rig.world.interrupt(rig.service("migrate").id);
    rig.pass(30);

    assert_eq!((rig.started("m:").len(), rig.started("app:").len()), (1, 0));
    assert_ne!(rig.newest().state, Running);
}
