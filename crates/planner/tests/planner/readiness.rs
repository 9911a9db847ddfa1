//! Services with a readiness check.

use swarm_planner::service_progress;
use swarm_types::object::service::UpdateState;
use swarm_types::problem::ProblemKind;
use swarm_types::readiness::COMMAND_LABEL;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::{ServiceId, StopNotice, TaskId, TaskStatus};

use crate::update::SECOND;
use crate::world::World;

pub(crate) fn check(spec: &mut ServiceSpec, command: &str) {
    spec.annotations.labels.insert(COMMAND_LABEL.to_owned(), command.to_owned());
}

pub(crate) fn flip(world: &mut World, task: TaskId) {
    let mut status = world.task(task).status.clone();
    status.readiness = status.readiness.after(!status.readiness.passes);
    world.observe(task, status).expect("the report is taken");
}

/// Three running tasks. Returns the only ready one, which is in slot 1.
fn database() -> (World, ServiceId, TaskId) {
    let mut world = World::new(3);
    let db = world.service_of(3, |spec| check(spec, "is-primary"));
    world.run();
    let primary = world.wanted_in(db, 1).id;
    flip(&mut world, primary);
    (world, db, primary)
}

#[test]
fn update_replaces_the_ready_task_last_and_completes_without_a_ready_task() {
    let (mut world, db, primary) = database();

    world.update(db, |spec| check(spec, "is-leader"));
    for _ in 0..120 {
        world.pass(SECOND);
        world.run();
    }

    let created = [2, 3, 1].map(|slot| world.wanted_in(db, slot).meta.created_at);
    assert!(created.is_sorted_by(|a, b| a < b), "{created:?}");
    assert_ne!(world.wanted_in(db, 1).id, primary);
    assert_eq!(world.update_state(db), Some(UpdateState::Completed));
}

#[test]
fn service_without_a_ready_task_is_a_problem_after_a_minute() {
    let (mut world, _, primary) = database();
    let kinds_after = |world: &mut World, seconds: u32| {
        world.pass(seconds * SECOND);
        Vec::from_iter(world.problems().iter().map(|it| it.kind))
    };
    assert!(kinds_after(&mut world, 600).is_empty());
    let applied_at = world.task(primary).status.applied_at;

    flip(&mut world, primary);

    assert!(kinds_after(&mut world, 59).is_empty());
    assert_eq!(kinds_after(&mut world, 1), [ProblemKind::NotReady]);
    assert_eq!(world.task(primary).status.applied_at, applied_at, "no deadline has moved");
}

#[test]
fn service_that_loses_its_ready_task_again_is_a_problem_at_once() {
    let (mut world, _, primary) = database();

    let listed = [45, 65, 45, 65].map(|seconds: u32| {
        flip(&mut world, primary);
        world.pass(seconds * SECOND);
        world.problems().iter().any(|it| it.kind == ProblemKind::NotReady)
    });

    assert_eq!(listed, [false, false, true, false]);
}

#[test]
fn report_from_before_the_node_was_down_does_not_make_a_task_ready() {
    let (mut world, _, primary) = database();
    let before = world.task(primary);
    let node = before.node.expect("a node");

    world.down(node);
    world.up(node);
    let status = TaskStatus { revision: 9, ..before.status.clone() };
    world.observe(primary, status).expect("the report is taken");

    assert!(before.passes_readiness() && world.task(primary).fails_readiness());
}

#[test]
fn task_whose_check_cannot_run_is_ready_until_another_task_becomes_ready() {
    for cause in ["none", "containerd", "daemon"] {
        let (mut world, db, primary) = database();
        let mut status = world.task(primary).status.clone();
        status.readiness = status.readiness.after(true);
        status.readiness.is_stale = cause == "containerd";
        world.observe(primary, status).expect("the report is taken");
        if cause == "daemon" {
            world.stop(world.task(primary).node.expect("a node"), StopNotice::Daemon);
        }
        assert!(world.task(primary).passes_readiness(), "{cause}");

        let replica = world.wanted_in(db, 2).id;
        flip(&mut world, replica);

        assert!(world.task(replica).passes_readiness(), "{cause}");
        assert_eq!(world.task(primary).passes_readiness(), cause == "none", "{cause}");
    }
}

#[test]
fn command_that_ends_without_a_ready_task_warns() {
    let (mut world, db, primary) = database();
    let service = world.view().service(&db).cloned().expect("a service");
    let warning = |world: &World| {
        let revision = service.current_revision().unwrap().number;
        service_progress(&world.view(), &service, revision, true, world.now).warning
    };
    assert_eq!(warning(&world), "");

    flip(&mut world, primary);

    assert!(warning(&world).starts_with("no task passes its readiness check"));
}
