//! The timeline of an update whose monitor periods overlap.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::service::UpdateState;
use swarm_types::object::task::ContainerStatus;
use swarm_types::spec::mount::Mount;
use swarm_types::spec::service::{ServiceSpec, UpdateConfig, UpdateOrder};
use swarm_types::{ServiceId, Task, TaskState, TaskStatus, defaults};

use crate::deployments::container;
use crate::update::{SECOND, image, running, runs};
use crate::world::World;

/// Time that a node needs for each step of a task. A replacement has three.
const STEP: Duration = Duration::from_millis(100);

/// What an update to `web:2` has done.
#[derive(Default, Debug)]
struct Timeline {
    /// When all slots had a running task of the new image.
    replaced_after: Option<Duration>,
    /// Highest number of slots without a running task.
    max_away: usize,
    /// Highest number of new tasks in their monitor period.
    max_watched: usize,
    /// The slots in which the new image has run.
    reached: BTreeSet<u64>,
}

/// Plays 80 s of an update. A new task fails after it has run for `lifetime`.
fn play(world: &mut World, web: ServiceId, lifetime: Duration) -> Timeline {
    let began = world.now;
    let replicas = world.wanted(web).len();
    let mut timeline = Timeline::default();
    world.roll(web, "web:2");
    for _ in 0..800 {
        world.settle();
        let mut running = world.wanted(web);
        running.retain(|it| it.status.state == TaskState::Running);
        let served: BTreeSet<u64> = running.iter().map(|it| it.slot).collect();
        running.retain(|it| runs(it, "web:2"));
        let now = world.now;
        let age = |task: &Task| now.since(task.ran_at);
        let watched = running.iter().filter(|it| age(it) < defaults::UPDATE_MONITOR).count();
        timeline.max_away = timeline.max_away.max(replicas - served.len());
        timeline.max_watched = timeline.max_watched.max(watched);
        timeline.reached.extend(running.iter().map(|it| it.slot));
        if running.len() == replicas {
            timeline.replaced_after.get_or_insert(now.since(began));
        }
        for task in running.iter().filter(|it| age(it) >= lifetime) {
            world.report(task.id, TaskState::Failed);
        }
        world.pass(STEP);
        world.run_agents();
    }
    timeline
}

#[test]
fn ten_tasks_are_replaced_within_17_seconds_while_at_most_one_is_away() {
    for (order, max_away) in [(UpdateOrder::StopFirst, 1), (UpdateOrder::StartFirst, 0)] {
        let (mut world, web) = running(10, UpdateConfig { order, ..UpdateConfig::default() });

        let timeline = play(&mut world, web, Duration::MAX);

        assert!(timeline.replaced_after.is_some_and(|it| it <= 17 * SECOND), "{timeline:?}");
        assert_eq!((timeline.max_away, timeline.max_watched), (max_away, 3), "{order:?}");
        assert_eq!(world.update_state(web), Some(UpdateState::Completed));
    }
}

#[test]
fn parallelism_limits_the_slots_that_are_away_and_a_third_those_that_are_watched() {
    for (replicas, parallelism, watched) in [(5, 1, 1), (6, 1, 2), (12, 2, 4), (9, 4, 4)] {
        let (mut world, web) =
            running(replicas, UpdateConfig { parallelism, ..Default::default() });

        let timeline = play(&mut world, web, Duration::MAX);

        assert_eq!((timeline.max_away as u64, timeline.max_watched), (parallelism, watched));
    }
}

#[test]
fn version_that_crashes_after_4_seconds_reaches_one_slot() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let (mut world, web) = running(10, UpdateConfig { order, ..UpdateConfig::default() });

        let timeline = play(&mut world, web, 4 * SECOND);

        assert_eq!(timeline.reached.len(), 1, "{order:?}");
        assert_eq!(world.update_state(web), Some(UpdateState::Paused));
    }
}

#[test]
fn volume_delay_or_explicit_monitor_keeps_one_task_watched_at_a_time() {
    fn config(spec: &mut ServiceSpec) -> &mut UpdateConfig {
        spec.update.get_or_insert_default()
    }
    let edits: [fn(&mut ServiceSpec); 4] = [
        |it| container(it).mounts = vec![Mount { target: "/data".to_owned(), ..Mount::default() }],
        |it| config(it).delay = STEP,
        |it| config(it).monitor = 6 * SECOND,
        |it| *config(it) = UpdateConfig::default().with_monitor(defaults::UPDATE_MONITOR),
    ];
    for (case, edit) in edits.into_iter().enumerate() {
        let mut world = World::new(3);
        let web = world.service_of(9, edit);
        world.run();

        let timeline = play(&mut world, web, Duration::MAX);

        assert_eq!((timeline.max_watched, timeline.reached.len()), (1, 9), "{case}");
    }
}

#[test]
fn health_check_of_the_image_makes_a_new_task_good_at_once() {
    for (has_health_check, begun) in [(true, 2), (false, 1)] {
        let (mut world, web) = running(3, UpdateConfig::default());
        world.update(web, |spec| image(spec, "web:2"));
        world.run();
        let first = world.of(web, "web:2")[0].id;

        let metadata = Some(ImageMetadata { has_health_check, ..ImageMetadata::default() });
        let container = Some(ContainerStatus { image: metadata, ..ContainerStatus::default() });
        let status = TaskStatus { container, revision: 1, ..world.task(first).status.clone() };
        world.observe(first, status).expect("the report is taken");
        world.dirty.mark(swarm_planner::Scope::Service(web));
        world.settle();

        assert_eq!(world.of(web, "web:2").len(), begun);
    }
}
