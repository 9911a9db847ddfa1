//! Deploys that race with a migration or with an earlier deployment.

use swarm_raft::ProposeError;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::FailureAction;
use swarm_types::{Change, Group, Refusal, Task, TaskState};

use super::Stage;
use crate::stacks::{image_of, newest};

impl Stage {
    /// A cluster that runs version 1 of the stack. Its migration is a service with two retries.
    fn with_stack() -> Self {
        // The seed only selects that variant, see `Releases::files`.
        let mut stage = Self::of("seed 6 nodes 2 steps 0 stacks");
        stage.deploy(1, "");
        stage.sim.settle();
        assert_eq!(stage.deployment_state(), DeploymentState::Completed);
        stage
    }

    /// Plans a deploy of that version, in which the service `bad` crashes.
    fn plan_deploy(&mut self, version: u64, bad: &str) -> Group {
        self.sim.releases.as_mut().unwrap().version = version;
        self.sim.plan_deploy(bad, FailureAction::Rollback).unwrap()
    }

    fn deploy(&mut self, version: u64, bad: &str) {
        let group = self.plan_deploy(version, bad);
        self.commit(group).unwrap();
    }

    fn deployment_state(&self) -> DeploymentState {
        newest(&self.view()).unwrap().status.state
    }
}

fn is_second_migration(task: &Task) -> bool {
    image_of(task) == "migrate:2"
}

/// Deploys version 2, and returns the planner's order to start its migration, which is not written yet.
fn intercept_migration_start(stage: &mut Stage) -> Group {
    stage.deploy(2, "");
    // A retry gets its order to start apart from its node.
    let failing = stage
        .await_task(|_, task| is_second_migration(task) && task.status.state == TaskState::Running);
    stage.report(failing.id, TaskState::Failed);
    let retry =
        stage.await_task(|_, task| is_second_migration(task) && task.desired == TaskState::Ready);
    let start = stage.intercept(retry.id);
    assert!(matches!(start.changes[..], [Change::SetDesired { desired: TaskState::Running, .. }]));
    start
}

/// The deploy was written, and stopped the migration halfway.
#[test]
fn deploy_is_refused_if_migration_starts_between_plan_and_write() {
    let mut stage = Stage::with_stack();
    let start = intercept_migration_start(&mut stage);
    let deploy = stage.plan_deploy(3, "");

    stage.commit(start).unwrap();
    let outcome = stage.commit(deploy);

    assert!(matches!(outcome, Err(ProposeError::Refused(Refusal::InUse { .. }))), "{outcome:?}");
    stage.sim.heal();
}

/// The outdated migration started, and was then stopped halfway.
#[test]
fn migration_start_is_refused_if_deploy_comes_between_plan_and_write() {
    let mut stage = Stage::with_stack();
    let start = intercept_migration_start(&mut stage);

    stage.deploy(3, "");
    let outcome = stage.commit(start);

    assert!(matches!(outcome, Err(ProposeError::Refused(Refusal::Stale { .. }))), "{outcome:?}");
    stage.sim.heal();
}

/// The waiting task got a node after the next deploy, and ran beside the new migration.
#[test]
fn outdated_migration_gets_no_node() {
    let mut stage = Stage::with_stack();
    for node in stage.nodes() {
        stage.set_availability(node, Availability::Pause);
    }
    stage.deploy(2, "");
    let outdated = stage.await_task(|_, task| {
        is_second_migration(task) && task.node.is_none() && task.status.fault.is_some()
    });

    stage.deploy(3, "");
    stage.sim.heal();

    assert_eq!(stage.task(outdated.id).node, None);
    assert_eq!(stage.deployment_state(), DeploymentState::Completed);
}

/// The rollback took the service's previous spec for the last good one, and restored the failed release.
#[test]
fn deploy_during_resumed_update_rolls_back_to_completed_release() {
    let mut stage = Stage::with_stack();
    let app = stage.view().service_by_name("app").unwrap().id;
    stage.deploy(2, "app");
    stage.sim.settle();
    let service = stage.view().service(&app).unwrap().clone();
    assert_eq!(service.previous_spec().unwrap().image(), "app:2crash");
    // The planner resumes the update like this when it finds a leftover task of the failed release.
    let status = service.update_status().cloned().unwrap();
    let resumed = UpdateStatus { state: UpdateState::Updating, completed_at: None, ..status };
    stage.apply(Change::SetUpdateStatus(app, Box::new(resumed)));

    stage.deploy(3, "app");
    stage.sim.heal();

    assert_eq!(stage.deployment_state(), DeploymentState::RolledBack);
    assert_eq!(stage.view().service(&app).unwrap().spec.image(), "app:1");
}
