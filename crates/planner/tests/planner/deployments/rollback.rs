//! The rollback that a user orders.

mod ports;

use swarm_planner::RollbackTarget::{Previous, Revision};
use swarm_types::object::deployment::DeploymentState::{Completed, Failed, RolledBack};
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{FailureAction, ServiceMode};
use swarm_types::spec::stack::{DeployOptions, StackSpec};

use super::{MIGRATION_MODES, Rig, service, stack, with_migration, with_secret};

fn release(version: &str, worker: &str) -> StackSpec {
    let services = [service("app", &format!("app:{version}")), service("worker", worker)];
    with_secret(stack(services), version)
}

#[test]
fn rollback_skips_deployments_that_did_not_complete() {
    let mut rig = Rig::new(2);
    rig.deploy(&release("1", "worker:1"));
    rig.deploy(&release("2", "worker:2"));
    // More than the history holds.
    for version in 3..16 {
        let options = DeployOptions { failure_action: FailureAction::Pause, ..Default::default() };
        rig.submit(&release(&version.to_string(), &format!("worker:crash{version}")), options);
        assert_eq!(rig.finish(), Failed);
    }

    let refusal = rig.plan_rollback(Revision(1)).unwrap_err().to_string();
    assert!(refusal.contains("revision 1 was removed from the history"), "{refusal}");
    assert_eq!(rig.roll_back(Previous), Completed);

    assert_eq!(rig.running(), ["app:2", "app:2", "worker:2", "worker:2"]);
    assert_eq!((rig.secrets(), rig.newest().target_revision), (vec!["2".to_owned()], 2));
}

#[test]
fn revision_must_have_completed_and_may_be_newer_than_the_present_state() {
    let mut rig = Rig::new(1);
    let refusal = |rig: &mut Rig, target| rig.plan_rollback(target).unwrap_err().to_string();
    assert!(refusal(&mut rig, Previous).contains("no deploy of it is recorded"));
    rig.deploy(&stack([service("app", "app:1")]));
    assert!(refusal(&mut rig, Previous).contains("`swarm stack rm` removes it"));
    rig.deploy(&release("2", "worker:2"));
    assert_eq!(rig.deploy(&release("3", "worker:crash")), RolledBack);
    assert!(refusal(&mut rig, Revision(3)).contains("not completed (its state is rolled back)"));
    assert!(refusal(&mut rig, Revision(4)).contains("revision 4 does not exist"));

    assert_eq!(rig.roll_back(Revision(1)), Completed);
    assert_eq!(rig.running(), ["app:1", "app:1"]);
    assert_eq!(rig.roll_back(Revision(2)), Completed);
    assert_eq!(rig.running(), ["app:2", "app:2", "worker:2", "worker:2"]);
}

/// A stack whose bad revision 3 is being rolled back since that many seconds.
fn rolling_back(seconds: u32) -> Rig {
    let mut rig = Rig::new(1);
    for version in ["old", "good", "bad"] {
        assert_eq!(rig.deploy(&release(version, &format!("worker:{version}"))), Completed);
    }
    let plan = rig.plan_rollback(Previous).expect("it is admitted");
    rig.propose(&plan);
    rig.pass(seconds);
    rig
}

#[test]
fn repeated_rollback_writes_nothing_while_the_first_runs_or_after_it() {
    for seconds in [0, 1, 4, 120] {
        let mut rig = rolling_back(seconds);

        let plan = rig.plan_rollback(Previous).unwrap();

        assert_eq!((plan.changes, plan.target_revision), (Vec::new(), 2), "{seconds}");
        assert_eq!(rig.finish(), Completed);
        assert_eq!(rig.running(), ["app:good", "app:good", "worker:good", "worker:good"]);
        assert_eq!(rig.secrets(), ["good"]);
    }
}

#[test]
fn revision_or_deploy_supersedes_a_running_rollback() {
    let mut rig = rolling_back(1);
    assert_eq!(rig.roll_back(Revision(1)), Completed);
    assert_eq!(rig.running()[0], "app:old");

    let mut rig = rolling_back(1);
    assert_eq!(rig.deploy(&release("fixed", "worker:fixed")), Completed);
    assert_eq!(rig.running()[0], "app:fixed");
}

#[test]
fn rollback_after_a_rollback_undoes_only_a_later_update() {
    let mut rig = rolling_back(120);
    rig.update("app", |spec| super::container(spec).image = "app:hotfix".to_owned());
    rig.pass(60);

    assert_eq!(rig.roll_back(Previous), Completed);

    assert_eq!(rig.running(), ["app:good", "app:good", "worker:good", "worker:good"]);
}

#[test]
fn rollback_skips_a_release_that_an_earlier_one_has_undone() {
    let mut rig = Rig::new(1);
    let up = |rig: &mut Rig, app| {
        let options = DeployOptions { run_ended: true, ..DeployOptions::default() };
        rig.submit(&with_migration(MIGRATION_MODES[0], "migrate:ends", app), options);
        assert_eq!(rig.finish(), Completed);
    };
    for app in ["app:old", "app:good", "app:bad"] {
        up(&mut rig, app);
    }
    assert_eq!(rig.roll_back(Previous), Completed);
    up(&mut rig, "app:good");

    assert_eq!(rig.roll_back(Previous), Completed);

    assert_eq!(rig.running(), ["app:old", "app:old"]);
}

#[test]
fn both_rollbacks_keep_replicas_and_secrets_that_were_changed_by_hand() {
    for worker in ["worker:2", "worker:missing"] {
        let mut rig = Rig::new(1);
        rig.deploy(&release("1", "worker:1"));
        let mut second = release("2", worker);
        second.services[1].spec.mode = ServiceMode::Replicated { replicas: 1 };
        rig.submit(&second, DeployOptions::default());
        rig.pass(60);
        rig.world.scale(rig.service("app").id, 3);
        rig.rotate("by hand");

        if rig.finish() == Completed {
            assert_eq!(rig.roll_back(Previous), Completed);
        }

        assert_eq!(rig.running(), ["app:1", "app:1", "app:1", "worker:1", "worker:1"], "{worker}");
        assert_eq!(rig.secrets(), ["by hand"], "{worker}");
    }
}

#[test]
fn rollback_leaves_a_service_that_was_only_restarted() {
    let mut rig = Rig::new(1);
    rig.deploy(&stack([service("app", "app:1"), service("db", "db:1")]));
    rig.deploy(&stack([service("app", "app:2"), service("db", "db:1")]));
    rig.world.update(rig.service("db").id, |spec| spec.task.force_update += 1);
    rig.pass(60);

    assert_eq!(rig.roll_back(Previous), Completed);

    assert_eq!(rig.started("db").len(), 4);
}

#[test]
fn failure_during_the_automatic_rollback_is_marked() {
    let mut rig = Rig::new(1);
    rig.deploy(&stack([service("app", "app:1")]));
    rig.submit(&stack([service("app", "app:crash")]), DeployOptions::default());
    rig.pass(5);
    rig.world.set_availability(rig.world.view().nodes().next().unwrap().id, Availability::Drain);

    assert_eq!(rig.finish(), Failed);

    let marks: Vec<bool> = rig.newest().failures.iter().map(|it| it.is_of_rollback).collect();
    assert_eq!(marks, [false, true]);
}

#[test]
fn rollback_after_the_automatic_one_uses_no_revision() {
    let mut rig = Rig::new(1);
    rig.deploy(&release("1", "worker:1"));
    assert_eq!(rig.deploy(&release("2", "worker:crash")), RolledBack);

    let plan = rig.plan_rollback(Previous).unwrap();

    assert_eq!((plan.changes, plan.target_revision), (Vec::new(), 1));
}

#[test]
fn deploy_warns_only_if_it_undoes_a_rotation_by_hand() {
    let mut rig = Rig::new(1);
    let warns = |rig: &mut Rig, version| {
        let plan = rig.submit(&release(version, "worker:1"), DeployOptions::default());
        rig.finish();
        plan.warnings.iter().any(|it| it.starts_with("secret key was rotated since"))
    };
    assert_eq!(["1", "2", "1"].map(|version| warns(&mut rig, version)), [false; 3]);

    rig.rotate("by hand");
    assert!(warns(&mut rig, "1"));
    rig.rotate("3");
    assert!(!warns(&mut rig, "3"));
}

#[test]
fn rollback_skips_revisions_with_the_present_specs() {
    for mode in super::MIGRATION_MODES {
        let mut rig = Rig::new(1);
        let up = |rig: &mut Rig, app| {
            let options = DeployOptions { run_ended: true, ..DeployOptions::default() };
            rig.submit(&super::with_migration(mode, "migrate:ends", app), options);
            assert_eq!(rig.finish(), Completed);
        };
        up(&mut rig, "app:good");
        up(&mut rig, "app:good");
        let refusal = rig.plan_rollback(Previous).unwrap_err().to_string();
        assert!(refusal.contains("are identical to what is deployed now"), "{refusal}");
        up(&mut rig, "app:bad");
        up(&mut rig, "app:bad");
        let options = DeployOptions { run_ended: true, ..DeployOptions::default() };
        rig.submit(&super::with_migration(mode, "migrate:ends2", "app:bad"), options);
        assert_eq!(rig.finish(), Completed);

        assert_eq!(rig.roll_back(Previous), Completed);

        assert_eq!((rig.newest().revision, rig.newest().target_revision), (6, 2));
        assert_eq!(rig.running(), ["app:good", "app:good"]);
    }
}

#[test]
fn rollback_undoes_a_release_that_only_changed_a_secret() {
    let mut rig = Rig::new(1);
    for (image, secret) in [("app:1", "a"), ("app:2", "a"), ("app:2", "b")] {
        rig.deploy(&with_secret(stack([service("app", image)]), secret));
    }

    assert_eq!(rig.roll_back(Previous), Completed);

    assert_eq!((rig.newest().target_revision, rig.secrets()), (2, vec!["a".to_owned()]));
}

#[test]
fn rollback_warns_that_a_removed_migration_stays_removed() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        assert_eq!(rig.deploy(&with_migration(mode, "ends:1", "app:1")), Completed);
        let prune = DeployOptions { prune: true, ..DeployOptions::default() };
        rig.submit(&stack([service("app", "app:2")]), prune);
        assert_eq!(rig.finish(), Completed);

        let warnings = rig.plan_rollback(Previous).unwrap().warnings;

        assert!(warnings.iter().any(|it| it.contains("stays removed")), "{mode:?}: {warnings:?}");
    }
}

#[test]
fn automatic_rollback_warns_that_a_removed_migration_stays_removed() {
    for mode in MIGRATION_MODES {
        let mut rig = Rig::new(1);
        assert_eq!(rig.deploy(&with_migration(mode, "ends:1", "app:1")), Completed);
        let prune = DeployOptions { prune: true, ..DeployOptions::default() };

        rig.submit(&stack([service("app", "app:crash")]), prune);

        assert_eq!(rig.finish(), RolledBack);
        let warnings = rig.newest().failures[0].warnings.concat();
        assert!(warnings.contains("job migrate stays removed"), "{mode:?}: {warnings}");
    }
}

#[test]
fn no_rollback_removes_the_last_service_of_a_stack() {
    for (image, state) in [("app:1", Completed), ("app:crash", Failed)] {
        let mut rig = Rig::new(1);
        let mut only_job = with_migration(MIGRATION_MODES[1], "ends:1", "app:1");
        only_job.services.remove(0);
        assert_eq!(rig.deploy(&only_job), Completed);
        let prune = DeployOptions { prune: true, ..DeployOptions::default() };
        rig.submit(&stack([service("app", image)]), prune);
        assert_eq!(rig.finish(), state);

        let refusal = rig.plan_rollback(Revision(1)).unwrap_err().to_string();

        assert!(refusal.contains("no service would remain"), "{refusal}");
        assert_eq!(rig.world.view().deployments_of("s").count(), 2);
        rig.submit(&only_job, prune);
        assert_eq!(rig.finish(), Completed);
    }
}
