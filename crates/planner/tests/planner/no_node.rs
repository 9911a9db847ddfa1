//! Updates that leave no node for a service.

use std::time::Duration;

use swarm_planner::Scope;
use swarm_types::object::service::{UpdateState, UpdateStatus};
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::{FailureAction, ServiceMode, ServiceSpec, UpdateConfig};
use swarm_types::spec::task::Platform;
use swarm_types::{Change, NodeId, ServiceId, TaskId, TaskState};

use crate::update::{SECOND, image};
use crate::world::World;

const TYPO: &str = "node.labels.typo==1";
const JOB: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 2 };

fn started(mode: ServiceMode, failure_action: FailureAction) -> (World, ServiceId) {
    let mut world = World::new(2);
    let web = world.service_of(0, |spec| {
        spec.mode = mode;
        spec.task.restart.delay = Duration::ZERO;
        spec.update = Some(UpdateConfig { failure_action, ..UpdateConfig::default() });
    });
    world.run();
    (world, web)
}

fn serving(world: &World, web: ServiceId) -> Vec<TaskId> {
    let running = world.wanted(web).into_iter().filter(|it| it.status.state == TaskState::Running);
    running.map(|task| task.id).collect()
}

fn constrain(spec: &mut ServiceSpec, constraints: &[&str]) {
    spec.task.placement.constraints = constraints.iter().map(|it| (*it).to_owned()).collect();
}

fn nodes(world: &World) -> Vec<NodeId> {
    world.view().nodes().map(|node| node.id).collect()
}

#[test]
fn update_without_a_node_fails_by_its_action_and_the_old_tasks_stay() {
    use FailureAction::{Continue, Pause, Rollback};
    use UpdateState::{Paused, RollbackCompleted};
    let replicated = ServiceMode::Replicated { replicas: 2 };
    for (mode, action, end) in [
        (ServiceMode::Global, Pause, Paused),
        (ServiceMode::Global, Continue, Paused),
        (ServiceMode::Global, Rollback, RollbackCompleted),
        (ServiceMode::GlobalJob, Pause, Paused),
        (JOB, Pause, Paused),
        (replicated, Pause, Paused),
        (replicated, Rollback, RollbackCompleted),
    ] {
        for new_image in ["web", "web:2"] {
            let case = format!("{mode:?} {action:?} {new_image}");
            let (mut world, web) = started(mode, action);
            let before = serving(&world, web);

            world.update(web, |spec| {
                constrain(spec, &["node.role==worker", TYPO]);
                image(spec, new_image);
            });

            assert_eq!(world.finish(web), Some(end), "{case}");
            world.pass(3600 * SECOND);
            world.run();
            assert_eq!((serving(&world, web), before.len()), (before, 2), "{case}");
            assert!(world.plan(Scope::All).groups.is_empty(), "{case}");
            let message = world.status(web).message();
            let names_it = message.ends_with(&format!("no node satisfies the constraint {TYPO}"));
            assert!(names_it || end == RollbackCompleted, "{case}: {message}");
        }
    }
}

#[test]
fn message_names_each_cause_that_leaves_no_node() {
    type Edit = fn(&mut ServiceSpec);
    let cases: [(Edit, &str); 3] = [
        (
            |spec| constrain(spec, &["node.labels.disk==ssd", "node.labels.disk!=ssd"]),
            "no node satisfies all constraints: node.labels.disk==ssd, node.labels.disk!=ssd",
        ),
        (
            |spec| constrain(spec, &["node.labels.disk==ssd"]),
            "no node with node.labels.disk==ssd is ready and active",
        ),
        (
            |spec| {
                let platform = Platform { os: "linux".into(), architecture: "s390x".into() };
                spec.task.placement.platforms = vec![platform];
            },
            "no node has a platform of the image",
        ),
    ];
    for (edit, why) in cases {
        let (mut world, web) = started(ServiceMode::Global, FailureAction::Pause);
        let absent = world.node_of(&[("disk", "ssd")], |_| {});
        world.down(absent);

        world.update(web, edit);
        world.finish(web);

        assert_eq!(world.status(web).message(), format!("update paused because {why}"));
        assert_eq!(serving(&world, web).len(), 2, "{why}");
    }
}

#[test]
fn paused_update_without_a_node_restarts_and_drains_old_tasks() {
    let (mut world, web) = started(ServiceMode::Global, FailureAction::Pause);
    world.update(web, |spec| constrain(spec, &[TYPO]));
    world.finish(web);

    world.report(serving(&world, web)[0], TaskState::Failed);
    world.run();
    assert_eq!(serving(&world, web).len(), 2);

    world.set_availability(nodes(&world)[0], Availability::Drain);
    world.run();
    assert_eq!(serving(&world, web).len(), 1);
}

#[test]
fn paused_job_runs_when_a_node_gets_the_label() {
    let ends = [TaskState::Running, TaskState::Complete, TaskState::Failed];
    for (mode, end) in
        [ServiceMode::GlobalJob, JOB].into_iter().flat_map(|it| ends.map(|end| (it, end)))
    {
        let (mut world, job) = started(mode, FailureAction::Pause);
        serving(&world, job).into_iter().for_each(|task| world.report(task, end));
        world.update(job, |spec| constrain(spec, &[TYPO]));
        assert_eq!(world.finish(job), Some(UpdateState::Paused), "{mode:?} {end}");

        let node = world.node_of(&[("typo", "1")], |_| {});

        assert_eq!(world.finish(job), Some(UpdateState::Completed), "{mode:?} {end}");
        let mut nodes = Vec::from_iter(serving(&world, job).iter().map(|it| world.task(*it).node));
        nodes.dedup();
        assert_eq!(nodes, [Some(node)], "{mode:?} {end}");
    }
}

#[test]
fn rollback_of_a_paused_job_neither_stops_nor_repeats_its_earlier_run() {
    let ids = |world: &World, job| Vec::from_iter(world.wanted(job).iter().map(|task| task.id));
    for mode in [ServiceMode::GlobalJob, JOB] {
        let (mut world, job) = started(mode, FailureAction::Pause);
        let earlier = ids(&world, job);
        world.update(job, |spec| constrain(spec, &[TYPO]));
        assert_eq!(world.finish(job), Some(UpdateState::Paused), "{mode:?}");
        world.pass(SECOND);
        let status = UpdateStatus::new(UpdateState::RollbackStarted, world.now);

        world.change(Change::RollbackService(job, Box::new(status)));

        assert_eq!(world.finish(job), Some(UpdateState::RollbackCompleted), "{mode:?}");
        assert_eq!(ids(&world, job), earlier, "{mode:?}");
        world.update(job, |spec| spec.task.force_update += 1);
        world.run();
        let ordered = serving(&world, job);
        assert!(ordered.len() == 2 && !earlier.contains(&ordered[0]), "{mode:?}");
    }
}

#[test]
fn global_service_that_moves_stops_an_old_task_for_each_stable_new_one() {
    let (mut world, web) = started(ServiceMode::Global, FailureAction::Pause);
    let old = serving(&world, web);
    let new = [(); 2].map(|()| world.node_of(&[("new", "1")], |_| {}));
    let report = |world: &mut World, node, state| {
        let task = world.wanted(web).into_iter().find(|it| it.node == Some(node)).unwrap();
        world.report(task.id, state);
        world.settle();
    };
    let old_after = |world: &mut World, seconds: u32| {
        world.pass(seconds * SECOND);
        world.settle();
        old.iter().filter(|task| world.task(**task).wanted()).count()
    };

    world.update(web, |spec| constrain(spec, &["node.labels.new==1"]));

    assert_eq!(old_after(&mut world, 0), 2);
    report(&mut world, new[0], TaskState::Running);
    report(&mut world, new[1], TaskState::Rejected);
    assert_eq!((old_after(&mut world, 4), old_after(&mut world, 1)), (2, 1));
    assert_eq!(old_after(&mut world, 3600), 1);
    report(&mut world, new[1], TaskState::Running);
    assert_eq!(old_after(&mut world, 5), 0);
}

#[test]
fn removed_label_stops_the_last_task_and_fails_no_update() {
    let (mut world, web) = started(ServiceMode::Global, FailureAction::Rollback);
    let node = nodes(&world)[0];
    world.set_labels(node, &[("disk", "ssd")]);
    world.update(web, |spec| constrain(spec, &["node.labels.disk==ssd"]));
    world.run();
    assert_eq!(serving(&world, web).len(), 1);

    world.set_labels(node, &[]);
    world.run();

    assert_eq!((serving(&world, web), world.update_state(web)), (Vec::new(), None));
}
