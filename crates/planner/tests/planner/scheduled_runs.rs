//! Jobs with a schedule. Each due run starts exactly once, also after a change of leader.

use std::time::Duration;

use swarm_planner::{Dirty, Scope};
use swarm_types::object::job::JobStatus;
use swarm_types::schedule::{OVERLAP_LABEL, SCHEDULE_LABEL, TIME_ZONE_LABEL};
use swarm_types::spec::service::{ServiceMode, ServiceSpec};
use swarm_types::{ClusterTime, ServiceId, TaskState, Timestamp};

use crate::world::World;

const HALF_HOUR: i64 = 1_800_000_000_000;
const ONCE: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
/// 2027-03-26 at 12:00 UTC. Two days later, the clocks in Berlin go forward from 2:00 to 3:00.
const SPRING: Timestamp = Timestamp(1_806_062_400_000_000_000);

fn label(spec: &mut ServiceSpec, label: &str, value: &str) {
    spec.annotations.labels.insert(label.to_owned(), value.to_owned());
}

/// A job on two nodes that is due every night at 2:30, Berlin time.
fn nightly(mode: ServiceMode, overlap: &str) -> (World, ServiceId) {
    let mut world = World::new(2);
    world.now = ClusterTime::from_wall(SPRING);
    let job = world.service_of(0, |spec| {
        spec.mode = mode;
        label(spec, SCHEDULE_LABEL, "30 2 * * *");
        label(spec, TIME_ZONE_LABEL, "Europe/Berlin");
        label(spec, OVERLAP_LABEL, overlap);
    });
    world.run();
    (world, job)
}

/// Simulates a new leader, which only knows the state.
fn elect(world: &mut World) {
    world.dirty = Dirty::default();
    world.dirty.mark(Scope::All);
}

fn status(world: &World, job: ServiceId) -> JobStatus {
    world.view().service(&job).and_then(|it| it.job).expect("it is a job")
}

fn running(world: &World, job: ServiceId) -> usize {
    world.tasks(job).iter().filter(|it| it.status.state == TaskState::Running).count()
}

/// Completes the running tasks, and returns their number.
fn complete(world: &mut World, job: ServiceId) -> usize {
    let tasks = world.tasks(job).into_iter().filter(|it| it.status.state == TaskState::Running);
    let count = tasks.map(|task| world.report(task.id, TaskState::Complete)).count();
    world.run();
    count
}

#[test]
fn each_night_has_one_run_though_the_clocks_and_the_leader_change() {
    for (mode, tasks) in [(ONCE, 1), (ServiceMode::GlobalJob, 2)] {
        let (mut world, job) = nightly(mode, "skip");
        assert_eq!(world.tasks(job).len(), 0, "it is not due");

        let mut half_hours = Vec::new();
        for _ in 0..3 {
            world.now = world.plan(Scope::All).wake_at.expect("the next run");
            half_hours.push((world.now.0 - SPRING.0) / HALF_HOUR);
            elect(&mut world);
            world.run();
            elect(&mut world);
            world.run();
            assert_eq!(complete(&mut world, job), tasks);
        }

        // In the second night there is no 2:30, so the job runs at 3:00.
        assert_eq!(half_hours, [27, 74, 121]);
        assert_eq!(status(&world, job).iteration, 3);
    }
}

#[test]
fn runs_missed_without_leader_are_counted_and_last_one_starts() {
    let (mut world, job) = nightly(ONCE, "skip");

    world.pass(Duration::from_secs(3 * 24 * 3600));
    elect(&mut world);
    world.run();

    let JobStatus { iteration, missed, skipped, last_missed, .. } = status(&world, job);
    assert_eq!((iteration, missed, skipped), (1, 2, 0));
    assert_eq!(last_missed, Timestamp(SPRING.0 + 74 * HALF_HOUR));
    assert_eq!(running(&world, job), 1);
}

#[test]
fn a_run_that_is_due_too_early_is_skipped_or_waits_or_replaces_the_one_before() {
    let night = Duration::from_secs(24 * 3600);
    for (overlap, runs, after, skipped) in
        [("skip", [1, 1], 1, 2), ("queue", [1, 1], 2, 1), ("replace", [2, 3], 3, 0)]
    {
        let (mut world, job) = nightly(ONCE, overlap);
        world.pass(night);
        world.run();
        let first = world.wanted_in(job, 1).id;

        for expected in runs {
            world.pass(night);
            world.run();
            assert_eq!(status(&world, job).iteration, expected, "{overlap}");
        }
        let is_first = world.wanted_in(job, 1).id == first;
        assert_eq!(is_first, overlap != "replace", "{overlap}");
        complete(&mut world, job);

        let JobStatus { iteration, skipped: found, queued, .. } = status(&world, job);
        assert_eq!((iteration, found, queued), (after, skipped, false), "{overlap}");
    }
}

#[test]
fn an_update_leaves_the_run_alone_and_force_starts_one() {
    let (mut world, job) = nightly(ONCE, "skip");
    world.pass(Duration::from_secs(24 * 3600));
    world.run();
    let run = world.wanted_in(job, 1).id;

    world.update(job, |spec| spec.task.resources.limits.pids = 100);
    world.run();
    assert_eq!((world.wanted_in(job, 1).id, world.tasks(job).len()), (run, 1));

    world.update(job, |spec| spec.task.force_update += 1);
    world.run();
    assert_eq!((running(&world, job), world.tasks(job).len()), (1, 2));
    assert_eq!(status(&world, job).iteration, 2);
    assert_eq!(world.task(run).status.state, TaskState::Shutdown, "it is history");
}

#[test]
fn a_job_that_is_scaled_has_more_tasks_from_the_next_run_on() {
    let (mut world, job) = nightly(ONCE, "skip");
    let scale = |world: &mut World, total_completions| {
        let mode = ServiceMode::ReplicatedJob { max_concurrent: 9, total_completions };
        world.update(job, |spec| spec.mode = mode);
        world.run();
    };
    world.pass(Duration::from_secs(24 * 3600));
    world.run();

    scale(&mut world, 2);
    scale(&mut world, 3);
    assert_eq!(complete(&mut world, job), 1);
    scale(&mut world, 4);
    assert_eq!(running(&world, job), 0);

    world.pass(Duration::from_secs(24 * 3600));
    world.run();
    scale(&mut world, 1);
    assert_eq!(complete(&mut world, job), 4);
}

#[test]
fn a_run_with_the_previous_spec_keeps_its_concurrency() {
    let mode = |max_concurrent| ServiceMode::ReplicatedJob { max_concurrent, total_completions: 3 };
    let (mut world, job) = nightly(mode(1), "skip");
    world.pass(Duration::from_secs(24 * 3600));
    world.run();

    world.update(job, |spec| {
        spec.mode = mode(3);
        spec.task.resources.limits.pids = 100;
    });
    world.run();

    assert_eq!(running(&world, job), 1);
}

#[test]
fn the_end_of_a_schedule_starts_no_run() {
    for (mode, tasks) in [(ONCE, 1), (ServiceMode::GlobalJob, 3)] {
        for has_run in [false, true] {
            let (mut world, job) = nightly(mode, "queue");
            if has_run {
                world.pass(Duration::from_secs(24 * 3600));
                world.run();
                complete(&mut world, job);
            }

            world.update(job, |spec| spec.annotations.labels.clear());
            world.pass(Duration::from_secs(48 * 3600));
            world.node();
            world.run();
            assert_eq!(running(&world, job), 0, "{mode:?}");

            world.update(job, |spec| spec.task.force_update += 1);
            world.run();
            assert_eq!(running(&world, job), tasks, "{mode:?}");
        }
    }
}

#[test]
fn only_the_last_runs_are_retained() {
    let (mut world, job) = nightly(ONCE, "skip");
    world.set_history_limit(3);
    for _ in 0..6 {
        world.pass(Duration::from_secs(24 * 3600));
        world.run();
        assert_eq!(complete(&mut world, job), 1);
    }
    assert_eq!(world.tasks(job).len(), 3);
}

#[test]
fn a_corrected_job_runs_though_its_last_run_found_no_node() {
    for mode in [ONCE, ServiceMode::GlobalJob] {
        let (mut world, job) = nightly(mode, "skip");
        world.update(job, |spec| spec.task.resources.reservations.memory_bytes = i64::MAX);
        world.pass(Duration::from_secs(24 * 3600));
        world.run();
        assert_eq!(running(&world, job), 0);

        world.update(job, |spec| spec.task.resources.reservations.memory_bytes = 0);
        world.run();

        assert!(running(&world, job) > 0, "{mode:?}");
    }
}

#[test]
fn a_node_that_joins_has_its_turn_in_the_next_run() {
    let (mut world, job) = nightly(ServiceMode::GlobalJob, "skip");
    world.pass(Duration::from_secs(24 * 3600));
    world.run();
    assert_eq!(complete(&mut world, job), 2);

    world.pass(Duration::from_secs(60));
    world.node();
    world.run();
    assert_eq!(running(&world, job), 0);
    world.pass(Duration::from_secs(24 * 3600));
    world.run();
    assert_eq!(running(&world, job), 3);
}
