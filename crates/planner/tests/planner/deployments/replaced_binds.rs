//! Bind mounts whose sources were replaced on their nodes.

use swarm_planner::binds_to_check;
use swarm_types::object::deployment::{DeployAction, DeploymentState};
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::stack::{DeployOptions, StackSpec};

use super::{Rig, container, service, stack};

const SITE: &str = "/srv/site";

fn up() -> DeployOptions {
    DeployOptions { run_ended: true, ..DeployOptions::default() }
}

fn files(image: &str) -> StackSpec {
    let mut web = service("web", image);
    let source = SITE.to_owned();
    let target = "/site".to_owned();
    let mount =
        Mount { kind: MountKind::Bind, source, target, read_only: true, ..Mount::default() };
    container(&mut web.spec).mounts.push(mount);
    stack([service("db", "db:1"), web])
}

/// A deployed stack, whose node reports the bind mount of each task as replaced.
fn after_checkout() -> Rig {
    let mut rig = Rig::new(1);
    rig.deploy(&files("web:1"));
    let tasks = binds_to_check(&rig.world.view(), &files("web:1"), &up()).into_values().flatten();
    rig.binds = tasks.map(|task| (task, [SITE.to_owned()].into())).collect();
    rig
}

#[test]
fn replaced_source_restarts_its_service_once() {
    let mut rig = after_checkout();

    let plan = rig.submit(&files("web:1"), up());
    let during = rig.plan(&files("web:1"), up()).unwrap();
    assert_eq!(rig.finish(), DeploymentState::Completed);
    let after = rig.plan(&files("web:1"), up()).unwrap();

    let [db, web] = &plan.objects[..] else { panic!("{:?}", plan.objects) };
    assert_eq!(rig.binds.len(), 2, "only the tasks of web have bind mounts");
    assert_eq!(db.action, DeployAction::Keep);
    assert_eq!(web.replaced_tasks.len(), 2);
    assert_eq!(web.replaced_binds, [SITE]);
    assert_eq!(during.objects[1].action, DeployAction::Await);
    assert!(after.changes.is_empty());
}

#[test]
fn update_that_replaces_the_tasks_needs_no_forced_restart() {
    let mut rig = after_checkout();

    rig.submit(&files("web:2"), up());

    assert_eq!(rig.service("web").spec.task.force_update, 0);
}

#[test]
fn stack_deploy_asks_no_node() {
    let rig = after_checkout();

    let asked = binds_to_check(&rig.world.view(), &files("web:1"), &DeployOptions::default());

    assert!(asked.is_empty());
}
