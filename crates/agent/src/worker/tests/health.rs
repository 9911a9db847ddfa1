//! Health checks, as the worker acts on them.

use super::*;
use crate::task::health::HealthState;

fn failed(output: &str) -> Probed {
    Probed::Failed { code: 1, output: output.to_owned() }
}

fn passed() -> Probed {
    Probed::Passed { output: "fine".to_owned() }
}

#[tokio::test(start_paused = true)]
async fn a_task_with_a_health_check_runs_when_it_is_healthy() {
    let unwell = failed("not yet");
    let world = World { probe: Some(unwell), ..World::default() };
    let mut bench = Bench::new(world);
    let task = plain(1);

    bench.assign(&[&task]).await;
    bench.fake.until(|world| world.count("probe", task.id) >= 5).await;
    let state = bench.reporter.status(task.id).map(|status| status.state);
    assert_eq!(state, Some(TaskState::Starting));
    bench.fake.change(|world| world.probe = Some(passed()));

    bench.reached(&task, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn default_check_gets_extra_probes_that_never_count_as_failures() {
    // Three failures make a task unhealthy, and the regular probe is due after 30 s.
    for (new_data, failures, seconds) in [(false, 9, 10), (false, 40, 41), (true, 0, 30)] {
        let probe = Some(failed("not yet"));
        let world = World { probe, default_check: true, new_data, ..World::default() };
        let mut bench = Bench::new(world);
        let task = plain(1);
        let began = tokio::time::Instant::now();

        bench.assign(&[&task]).await;
        tokio::time::sleep_until(began + Duration::from_millis(seconds * 1000 - 500)).await;
        bench.fake.change(|world| world.probe = Some(passed()));

        assert_eq!(bench.reached(&task, TaskState::Running).await.state, TaskState::Running);
        assert_eq!(began.elapsed().as_secs(), seconds);
        assert_eq!(bench.fake.count("probe", &task), failures + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_task_is_ended_and_has_failed() {
    let world = World { probe: Some(passed()), ..World::default() };
    let mut bench = Bench::new(world);
    let task = plain(1);
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;

    bench.fake.change(|world| world.probe = Some(failed("no")));

    let failed = bench.reached(&task, TaskState::Complete).await;
    assert_eq!(failed.state, TaskState::Failed);
    assert_eq!(
        failed.error(),
        "task: non-zero exit (143): dockerexec: unhealthy container: exit 1: no"
    );
    assert_eq!(bench.fake.get(&task), Some(Container::Ended(143)));
}

#[tokio::test(start_paused = true)]
async fn restarts_and_absences_are_no_failed_probes() {
    let world = World { probe: Some(passed()), ..World::default() };
    let mut bench = Bench::new(world);
    let task = plain(1);
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;
    let count = |bench: &Bench| bench.fake.count("probe", &task);

    for _ in 0..4 {
        // Each agent sees one failure; two in a row under one agent would end the task.
        bench.fake.change(|world| world.probe = Some(failed("no")));
        let before = count(&bench);
        bench.fake.until(|world| world.count("probe", task.id) > before).await;
        bench.restart().await;
    }
    bench.fake.change(|world| world.probe = Some(Probed::Unasked { why: "away".to_owned() }));
    let before = count(&bench);
    bench.fake.until(|world| world.count("probe", task.id) > before + 5).await;

    assert_eq!(bench.fake.get(&task), Some(Container::Running));
}

#[tokio::test(start_paused = true)]
async fn a_container_that_ends_before_it_is_healthy_has_ended() {
    let unwell = failed("not yet");
    let world = World { probe: Some(unwell), ..World::default() };
    let mut bench = Bench::new(world);
    let fails = plain(1);
    let done = plain(2);
    bench.assign(&[&fails, &done]).await;
    let both = [&fails, &done];
    bench.fake.until(|world| both.iter().all(|task| world.count("probe", task.id) > 0)).await;

    bench.fake.set(&fails, Container::Ended(4));
    bench.fake.set(&done, Container::Ended(0));

    assert_eq!(bench.reached(&fails, TaskState::Complete).await.state, TaskState::Failed);
    assert_eq!(bench.reached(&done, TaskState::Complete).await.state, TaskState::Complete);
}

#[tokio::test(start_paused = true)]
async fn users_of_the_node_see_the_last_probes() {
    let world = World { probe: Some(failed("not yet")), ..World::default() };
    let mut bench = Bench::new(world);
    let task = plain(1);
    let tasks = bench.worker.store.tasks.subscribe();
    let seen = || tasks.borrow()[&task.id].clone();

    bench.assign(&[&task]).await;
    bench.fake.until(|world| world.count("probe", task.id) >= 9).await;
    let starting = seen();
    bench.fake.change(|world| world.probe = Some(passed()));
    bench.reached(&task, TaskState::Running).await;

    assert!(starting.task.status.container.unwrap().pid > 0, "it can be entered already");
    let health = starting.health.unwrap();
    assert_eq!((health.state, health.log.len()), (HealthState::Starting, 5));
    assert_eq!((health.log[4].exit_code, health.log[4].output.as_str()), (1, "not yet"));
    let health = seen().health.unwrap();
    assert_eq!((health.state, health.failing_streak), (HealthState::Healthy, 0));
    assert_eq!((health.log[4].exit_code, health.log[4].output.as_str()), (0, "fine"));
}

/// A task with Compose's rule for health checks.
fn kept() -> Task {
    let mut kept = task(1, |_| {});
    Arc::make_mut(&mut kept.template).service_annotations.fields.keeps_unhealthy = true;
    kept
}

/// Lets the probes have that result until the reported status is `expected`: its state, and whether it is
/// unhealthy.
async fn probe_until(
    bench: &Bench,
    task: &Task,
    result: Probed,
    expected: (TaskState, bool),
) -> TaskStatus {
    bench.fake.change(|world| world.probe = Some(result));
    for _ in 0..10_000 {
        let before = bench.fake.count("probe", task);
        bench.fake.until(|world| world.count("probe", task.id) > before).await;
        let status = bench.reporter.status(task.id);
        if let Some(status) = status.filter(|it| (it.state, it.unhealthy) == expected) {
            return status;
        }
    }
    panic!("the status is {:?}", bench.reporter.status(task.id));
}

#[tokio::test(start_paused = true)]
async fn kept_task_survives_a_slow_start_failed_checks_and_agent_restarts() {
    let world = World { probe: Some(failed("not yet")), ..World::default() };
    let mut bench = Bench::new(world);
    let task = kept();
    bench.assign(&[&task]).await;

    let slow = probe_until(&bench, &task, failed("not yet"), (TaskState::Starting, true)).await;
    bench.restart().await;
    let started = probe_until(&bench, &task, passed(), (TaskState::Running, false)).await;
    let sick = probe_until(&bench, &task, failed("no"), (TaskState::Running, true)).await;
    bench.restart().await;
    let adopted = probe_until(&bench, &task, failed("no"), (TaskState::Running, true)).await;
    let well = probe_until(&bench, &task, passed(), (TaskState::Running, false)).await;

    assert!(slow.has_process());
    assert_eq!(sick.error(), "dockerexec: unhealthy container: exit 1: no");
    assert_eq!(adopted, sick);
    assert_eq!((well.error().as_str(), well.at), ("", started.at));
    assert!([slow, started, sick, well].is_sorted_by(|a, b| a.progress() < b.progress()));
    assert_eq!((bench.fake.count("start", &task), bench.fake.count("stop", &task)), (1, 0));
}
