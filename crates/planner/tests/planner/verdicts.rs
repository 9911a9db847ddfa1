//! The verdicts of tasks, and the failures that a slot remembers.

use swarm_planner::{Scope, TaskCounts};
use swarm_types::object::service::UpdateState;
use swarm_types::problem::ProblemKind;
use swarm_types::spec::service::{ServiceMode, ServiceSpec, UpdateConfig};
use swarm_types::spec::task::RestartCondition;
use swarm_types::verdict::{MAX_FAILURES, TaskVerdict};
use swarm_types::{Change, ServiceId, TaskId, TaskState};

use crate::update::{SECOND, running};
use crate::world::World;

fn wait(world: &mut World, seconds: u32) {
    world.pass(seconds * SECOND);
    world.settle();
}

fn crash(world: &mut World, service: ServiceId) {
    world.pass(SECOND);
    world.report(world.wanted_in(service, 1).id, TaskState::Failed);
    world.run();
}

#[test]
fn first_event_decides_the_verdict() {
    use TaskState::{Complete, Failed, Rejected, Running};
    type Edit = fn(&mut ServiceSpec);
    type Event = fn(&mut World, TaskId);
    /// The second of the verdict, and whether it is healthy.
    type Expected = Option<(u32, bool)>;
    let server: Edit = |_| {};
    let once: Edit = |it| it.task.restart.condition = RestartCondition::None;
    let job: Edit = |it| it.mode = ServiceMode::GlobalJob;
    let cases: [(&str, Edit, Event, Expected); 11] = [
        ("runs", server, |_, _| {}, Some((5, true))),
        ("fails", server, |it, id| it.report(id, Failed), Some((1, false))),
        ("rejected", server, |it, id| it.report(id, Rejected), Some((1, false))),
        ("server exits", server, |it, id| it.report(id, Complete), Some((1, false))),
        ("one-shot exits", once, |it, id| it.report(id, Complete), Some((1, true))),
        ("job runs", job, |_, _| {}, None),
        ("job exits", job, |it, id| it.report(id, Complete), Some((1, true))),
        ("interrupted", server, |it, id| it.interrupt(it.task(id).service().unwrap()), None),
        ("unhealthy", server, |it, id| it.report_health(id, Running, true), Some((601, false))),
        (
            "recovers",
            server,
            |it, id| {
                it.report_health(id, Running, true);
                wait(it, 20);
                it.report_health(id, Running, false);
            },
            Some((21, true)),
        ),
        (
            "fails after its monitor period, while no leader planned",
            server,
            |it, id| {
                it.pass(20 * SECOND);
                it.report(id, Failed);
            },
            Some((5, true)),
        ),
    ];
    for (case, edit, event, expected) in cases {
        let mut world = World::new(1);
        let service = world.service_of(1, edit);
        world.run();
        let start = world.now;
        let task = world.wanted(service)[0].id;
        wait(&mut world, 1);

        event(&mut world, task);
        wait(&mut world, 3600);

        let expected = expected.map_or(TaskVerdict::Pending, |(second, is_healthy)| {
            let at = start.after(second * SECOND);
            if is_healthy { TaskVerdict::Healthy { at } } else { TaskVerdict::Failed { at } }
        });
        assert_eq!(world.task(task).verdict, expected, "{case}");
    }
}

#[test]
fn hundred_verdicts_are_one_change_that_raises_no_version_and_plans_no_service() {
    let (mut world, web) = running(100, UpdateConfig::default());
    let before = world.tasks(web);
    wait(&mut world, 4);
    assert!(world.tasks(web).iter().all(|task| task.verdict.is_pending()));

    world.pass(SECOND);
    let plan = world.step();

    let changes: Vec<_> = plan.groups.iter().flat_map(|group| &group.changes).collect();
    assert!(matches!(changes[..], [Change::JudgeTasks(tasks)] if tasks.len() == 100));
    for (old, new) in before.iter().zip(world.tasks(web)) {
        assert_eq!((&new.verdict, &new.meta), (&TaskVerdict::Healthy { at: world.now }, &old.meta));
    }
    assert!(!world.dirty.is_due(world.now.after(30 * SECOND)));
}

#[test]
fn tasks_that_start_one_by_one_share_their_entries() {
    let mut world = World::new(3);
    let web = world.service(100);
    world.settle();
    let mut starting = world.tasks(web);
    let mut entries = 0;

    for _ in 0..700 {
        starting.pop().into_iter().for_each(|task| world.report(task.id, TaskState::Running));
        world.pass(SECOND / 100);
        entries += world.settle();
    }

    assert!(world.tasks(web).iter().all(|task| !task.verdict.is_pending()));
    assert!(entries <= 11, "{entries}");
}

#[test]
fn new_leader_writes_the_verdicts_that_the_last_one_owed() {
    let (mut world, web) = running(2, UpdateConfig::default());
    world.dirty = Default::default();
    world.dirty.mark(Scope::All);
    wait(&mut world, 1);

    wait(&mut world, 4);

    assert!(world.tasks(web).iter().all(|task| !task.verdict.is_pending()));
}

#[test]
fn slot_remembers_its_failures_without_a_task_history() {
    let mut world = World::new(1);
    world.set_history_limit(1);
    let web = world.service_of(1, |spec| spec.task.restart.delay = Default::default());
    world.run();
    let remembered = |world: &World| world.wanted_in(web, 1).earlier_failures.len();

    for count in 1..=12 {
        crash(&mut world, web);
        assert_eq!((world.tasks(web).len(), remembered(&world)), (1, count.min(MAX_FAILURES)));
        let loops = world.problems().iter().any(|it| it.kind == ProblemKind::CrashLoop);
        assert_eq!(loops, count >= 3);
    }

    world.interrupt(web);
    world.run();
    assert_eq!(remembered(&world), MAX_FAILURES, "an interruption neither counts nor forgives");
    wait(&mut world, 60);
    world.interrupt(web);
    world.run();
    assert_eq!(remembered(&world), 0, "the last task has outlived the loop");
    crash(&mut world, web);
    world.roll(web, "web:2");
    world.finish(web);
    assert_eq!(remembered(&world), 0, "another spec");
}

#[test]
fn crash_after_the_successor_was_created_does_not_count() {
    let mut world = World::new(2);
    let web = world.service_of(1, |spec| spec.task.restart.delay = Default::default());
    world.run();
    let loops = |world: &World| world.problems().iter().any(|it| it.kind == ProblemKind::CrashLoop);
    crash(&mut world, web);
    crash(&mut world, web);
    let old = world.wanted_in(web, 1);
    world.set_availability(old.node.unwrap(), swarm_types::spec::node::Availability::Drain);
    world.settle();

    world.report(old.id, TaskState::Failed);
    world.run();
    assert!(!loops(&world));

    crash(&mut world, web);
    assert!(loops(&world));
}

#[test]
fn leader_whose_clock_is_behind_misses_no_deadline() {
    let (mut world, web) = running(1, UpdateConfig::default());
    world.roll(web, "web:2");
    world.settle();

    world.now = world.now.before(SECOND);
    world.dirty.mark(Scope::All);
    world.settle();

    assert_eq!(world.update_state(web), Some(UpdateState::Updating));
    assert_eq!(world.finish(web), Some(UpdateState::Completed));
}

#[test]
fn counts_tell_the_tasks_of_an_earlier_spec_apart() {
    let (mut world, web) = running(3, UpdateConfig::default());
    let counts = |world: &World| {
        let view = world.view();
        let counts = TaskCounts::of(&view, view.service(&web).unwrap());
        (counts.running, counts.updated, counts.outdated.get("web").copied(), counts.desired)
    };
    world.roll(web, "web:2");
    world.run();
    assert_eq!(counts(&world), (3, 1, Some(2), 3));

    world.down(world.of(web, "web")[0].node.unwrap());

    assert_eq!(counts(&world), (2, 1, Some(1), 3));
}

#[test]
fn starting_task_shows_a_failure_only_until_a_later_task_has_run() {
    let mut world = World::new(1);
    let service = world.service_of(1, |_| {});
    world.run();
    let reason = |world: &World| {
        let view = world.view();
        let mut reasons = swarm_types::convergence::reasons(view.tasks().map(|it| &**it));
        reasons.remove(&world.wanted_in(service, 1).id).map(|it| it.to_fault().code)
    };

    world.pass(SECOND);
    world.report(world.wanted_in(service, 1).id, TaskState::Failed);
    world.pass(SECOND);
    world.settle();
    assert_eq!(reason(&world).as_deref(), Some("last_try"));

    wait(&mut world, 60);
    world.run();
    assert!(world.wanted_in(service, 1).has_run());
    world.pass(SECOND);
    world.interrupt(service);
    world.settle();
    assert!(world.wanted_in(service, 1).status.state < TaskState::Running);
    assert_eq!(reason(&world), None);
}
