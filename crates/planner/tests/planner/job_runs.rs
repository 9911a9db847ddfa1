//! Runs of jobs: attempts, timeouts, results, and a wall clock that jumps.

use std::time::Duration;

use swarm_types::object::job::{JobStatus, RunOutcome};
use swarm_types::schedule::{OVERLAP_LABEL, SCHEDULE_LABEL, TIMEOUT_LABEL};
use swarm_types::spec::service::ServiceMode;
use swarm_types::{ClusterTime, Reason, ServiceId, TaskState, Timestamp};

use crate::world::World;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
/// 2027-03-26 at 12:00 UTC.
const NOON: Timestamp = Timestamp(1_806_062_400_000_000_000);
const MODES: [ServiceMode; 2] = [
    ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 2 },
    ServiceMode::GlobalJob,
];

/// Two nodes at noon.
fn cluster() -> World {
    let mut world = World::new(2);
    world.now = ClusterTime::from_wall(NOON);
    world
}

/// A job with two tasks in each run, which restart without a delay.
fn create(world: &mut World, mode: ServiceMode, labels: &[(&str, &str)]) -> ServiceId {
    let job = world.service_of(0, |spec| {
        spec.mode = mode;
        spec.task.restart.delay = Duration::ZERO;
        let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        spec.annotations.labels = labels.collect();
    });
    world.run();
    job
}

fn status(world: &World, job: ServiceId) -> JobStatus {
    world.view().service(&job).and_then(|it| it.job).expect("it is a job")
}

fn last_run(world: &World, job: ServiceId) -> Option<(u64, RunOutcome, u64)> {
    status(world, job).last_run.map(|run| (run.iteration, run.outcome, run.failures))
}

/// Ends the running tasks, and returns their number.
fn end(world: &mut World, job: ServiceId, state: TaskState) -> usize {
    let tasks = world.tasks(job).into_iter().filter(|it| it.status.state == TaskState::Running);
    let count = tasks.map(|task| world.report(task.id, state)).count();
    world.run();
    count
}

fn wait(world: &mut World, time: Duration) {
    world.pass(time);
    world.run();
}

fn wall(world: &World) -> Timestamp {
    world.clock().wall()
}

/// Sets the wall clock ahead for 10 s, and then corrects it.
fn jump_and_return(world: &mut World, job: ServiceId, by: Duration) {
    world.clock_behind += by;
    world.run();
    end(world, job, TaskState::Complete);
    wait(world, Duration::from_secs(10));
    world.clock_behind -= by;
    world.run();
}

/// Waits minute by minute. Returns the minutes after noon in which a run started.
fn runs_within(world: &mut World, job: ServiceId, minutes: u32) -> Vec<u64> {
    let run = |_| {
        wait(world, MINUTE);
        (end(world, job, TaskState::Complete) > 0).then(|| wall(world).since(NOON).as_secs() / 60)
    };
    (0..minutes).filter_map(run).collect()
}

#[test]
fn failing_scheduled_run_ends_after_its_attempts_and_the_schedule_goes_on() {
    for mode in MODES {
        for (max_attempts, expected) in [(0, 3), (1, 2), (6, 7)] {
            let mut world = cluster();
            world.set_history_limit(1);
            let job = create(&mut world, mode, &[(SCHEDULE_LABEL, "* * * * *")]);
            world.update(job, |spec| spec.task.restart.max_attempts = max_attempts);

            for run in 1..=2 {
                wait(&mut world, MINUTE);
                let attempts = (0..20).take_while(|_| end(&mut world, job, TaskState::Failed) == 2);
                assert_eq!(attempts.count(), expected, "{mode:?}");
                assert_eq!(last_run(&world, job), Some((run, RunOutcome::Failed, run)));
            }
            wait(&mut world, MINUTE);
            assert_eq!(end(&mut world, job, TaskState::Complete), 2);

            assert_eq!(last_run(&world, job), Some((3, RunOutcome::Succeeded, 0)));
            assert_eq!(status(&world, job).last_run.map(|it| it.succeeded_at), Some(wall(&world)));
        }
    }
}

#[test]
fn job_without_schedule_has_no_limit_of_attempts() {
    for mode in MODES {
        let mut world = cluster();
        let job = create(&mut world, mode, &[]);

        let attempts = (0..5).take_while(|_| end(&mut world, job, TaskState::Failed) == 2).count();

        assert_eq!((attempts, last_run(&world, job)), (5, None), "{mode:?}");
    }
}

#[test]
fn hanging_run_is_stopped_at_its_timeout_and_the_next_one_starts() {
    for mode in MODES {
        for is_scheduled in [false, true] {
            let mut world = cluster();
            let labels = [(TIMEOUT_LABEL, "10m"), (SCHEDULE_LABEL, "0 * * * *")];
            let job = create(&mut world, mode, &labels[..=usize::from(is_scheduled)]);
            let first = u64::from(is_scheduled);
            wait(&mut world, HOUR * u32::from(is_scheduled));
            wait(&mut world, 9 * MINUTE);
            // Another attempt gets no more time.
            assert_eq!(end(&mut world, job, TaskState::Failed), 2);
            let hanging = world.wanted(job);

            wait(&mut world, MINUTE);

            assert_eq!(last_run(&world, job), Some((first, RunOutcome::TimedOut, 1)), "{mode:?}");
            assert_eq!((hanging.len(), world.wanted(job).len()), (2, 0));
            assert_eq!(world.task(hanging[0].id).desired_reason, Some(Reason::RunTimedOut));

            if is_scheduled {
                world.pass(50 * MINUTE)
            } else {
                world.update(job, |spec| spec.task.force_update += 1)
            }
            world.run();
            assert_eq!(end(&mut world, job, TaskState::Complete), 2);
            wait(&mut world, 20 * MINUTE);
            assert_eq!(last_run(&world, job), Some((first + 1, RunOutcome::Succeeded, 0)));
        }
    }
}

#[test]
fn run_that_the_next_one_replaces_counts_as_failure() {
    for mode in MODES {
        let mut world = cluster();
        let labels = [(SCHEDULE_LABEL, "* * * * *"), (OVERLAP_LABEL, "replace")];
        let job = create(&mut world, mode, &labels);

        (0..3).for_each(|_| wait(&mut world, MINUTE));

        assert_eq!(last_run(&world, job), Some((2, RunOutcome::Replaced, 2)), "{mode:?}");
    }
}

#[test]
fn task_that_moves_from_a_dead_node_does_not_fail_the_run() {
    let mut world = cluster();
    let once = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    let job = create(&mut world, once, &[]);

    world.down(world.wanted_in(job, 1).node.expect("it runs"));
    world.run();

    assert_eq!(last_run(&world, job), None);
}

#[test]
fn global_job_on_a_later_node_has_its_own_timeout() {
    let mut world = cluster();
    let job = create(&mut world, ServiceMode::GlobalJob, &[(TIMEOUT_LABEL, "10m")]);
    end(&mut world, job, TaskState::Complete);
    wait(&mut world, HOUR);

    world.node();
    world.run();
    wait(&mut world, 9 * MINUTE);
    assert_eq!(last_run(&world, job), Some((0, RunOutcome::Succeeded, 0)));
    wait(&mut world, MINUTE);

    assert_eq!(last_run(&world, job), Some((0, RunOutcome::TimedOut, 1)));
}

#[test]
fn timeout_counts_elapsed_time_and_the_run_shows_wall_times() {
    for (ahead, behind) in [(2 * HOUR, Duration::ZERO), (Duration::ZERO, 2 * HOUR)] {
        let mut world = cluster();
        world.clock_ahead = ahead;
        world.clock_behind = behind;
        let started_at = wall(&world);
        let job = create(&mut world, MODES[0], &[(TIMEOUT_LABEL, "10m")]);

        world.clock_ahead = behind;
        world.clock_behind = ahead;
        wait(&mut world, 9 * MINUTE);
        assert_eq!(last_run(&world, job), None);
        wait(&mut world, MINUTE);

        let status = status(&world, job);
        let run = status.last_run.expect("it has ended");
        assert_eq!((run.outcome, run.ended_at), (RunOutcome::TimedOut, wall(&world)));
        assert_eq!(status.started_at(), Some(started_at));
    }
}

#[test]
fn schedule_follows_the_wall_clock_after_it_was_ahead_and_repeats_no_run() {
    // Each jump starts the last run that it passes.
    let cases: [(&str, &[u32], &[u64]); 4] = [
        ("0 * * * *", &[5], &[60, 120, 180, 240, 360, 420]),
        ("0 * * * *", &[3, 6], &[60, 120, 240, 300, 420]),
        ("0 15,18 * * *", &[5], &[360]),
        ("0 18 * * *", &[5], &[360]),
    ];
    for mode in MODES {
        for (line, jumps, expected) in cases {
            let mut world = cluster();
            let job = create(&mut world, mode, &[(SCHEDULE_LABEL, line)]);
            for hours in jumps {
                jump_and_return(&mut world, job, HOUR * *hours);
            }

            assert_eq!(runs_within(&mut world, job, 425), expected, "{mode:?} {line} {jumps:?}");

            let status = status(&world, job);
            let started = status.started_at().map(|at| at.since(NOON).as_secs() / 60);
            assert_eq!((started, status.missed), (expected.last().copied(), 0));
            assert!(status.last_run.is_some_and(|run| run.ended_at <= wall(&world)));
        }
    }
}

#[test]
fn schedule_that_is_set_while_a_clock_is_ahead_follows_the_wall_clock() {
    for is_corrected in [false, true] {
        let mut world = cluster();
        world.pass(5 * HOUR);
        world.clock_ahead = 5 * HOUR * u32::from(is_corrected);
        let job = create(&mut world, MODES[0], &[(SCHEDULE_LABEL, "0 * * * *")]);
        world.clock_ahead = 5 * HOUR;
        world.run();

        assert_eq!(runs_within(&mut world, job, 125), [60, 120], "{is_corrected}");
    }
}

#[test]
fn wall_clock_that_is_set_back_repeats_no_run() {
    let mut world = cluster();
    let job = create(&mut world, MODES[0], &[(SCHEDULE_LABEL, "0 * * * *")]);
    assert_eq!(runs_within(&mut world, job, 125), [60, 120]);

    world.clock_ahead = 2 * HOUR;

    assert_eq!(runs_within(&mut world, job, 180), [180]);
}

#[test]
fn update_of_a_scheduled_job_is_refused_if_its_new_constraints_leave_no_node() {
    let typo = "node.labels.typo==1";
    let any = "node.labels.typo!=1";
    for mode in MODES {
        let mut world = cluster();
        let job = create(&mut world, mode, &[(SCHEDULE_LABEL, "0 3 * * *")]);
        let view = world.view();
        let with = |constraint: &str| {
            let mut spec = view.service(&job).expect("it exists").spec.clone();
            spec.task.placement.constraints = vec![constraint.to_owned()];
            spec
        };
        let mut unscheduled = with(typo);
        unscheduled.annotations.fields.schedule = None;

        for (old, new, is_refused) in [
            (any, with(typo), true),
            (typo, with(typo), false),
            (typo, with(any), false),
            (any, unscheduled, false),
        ] {
            let checked = swarm_planner::check_scheduled_job(&view, &with(old), &new);
            assert_eq!(checked.is_err(), is_refused, "{old}: {checked:?}");
        }
    }
}
