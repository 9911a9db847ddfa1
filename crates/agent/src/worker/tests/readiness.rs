//! Readiness checks.

use swarm_types::readiness::ReadinessCheck;

use super::*;

fn checked() -> Task {
    let mut task = plain(1);
    let check = ReadinessCheck { command: "true".to_owned(), interval: Duration::from_millis(100) };
    Arc::make_mut(&mut task.template).service_annotations.fields.readiness = Some(check);
    task
}

fn probed(passes: bool) -> Probed {
    let output = String::new();
    if passes { Probed::Passed { output } } else { Probed::Failed { code: 1, output } }
}

/// Lets the check end so, and returns the reported result and transitions.
async fn after(bench: &Bench, task: &Task, passes: Option<bool>) -> (bool, u64) {
    bench.fake.change(|world| world.readiness = passes.map(probed));
    let before = bench.fake.count("probe readiness", task);
    bench.fake.until(|world| world.count("probe readiness", task.id) > before + 1).await;
    let status = bench.reporter.status(task.id).unwrap();
    assert!(status.is_healthy(), "{status:?}");
    (status.readiness.passes, status.readiness.transitions)
}

#[tokio::test(start_paused = true)]
async fn readiness_follows_the_check_and_survives_a_restart_of_the_agent() {
    let mut bench = Bench::new(World::default());
    let task = checked();
    bench.assign(&[&task]).await;

    assert_eq!(after(&bench, &task, Some(false)).await, (false, 0));
    assert_eq!(after(&bench, &task, Some(true)).await, (true, 1));
    bench.restart().await;
    assert_eq!(after(&bench, &task, Some(true)).await, (true, 1));
    assert_eq!(after(&bench, &task, None).await, (true, 2));
    assert!(bench.reporter.status(task.id).unwrap().readiness.is_stale);
    assert_eq!(after(&bench, &task, Some(true)).await, (true, 3));
    assert_eq!(after(&bench, &task, Some(false)).await, (false, 4));
}

#[tokio::test(start_paused = true)]
async fn task_becomes_ready_again_after_the_managers_revoked_its_readiness() {
    let mut bench = Bench::new(World::default());
    let mut task = checked();
    bench.assign(&[&task]).await;
    after(&bench, &task, Some(true)).await;

    task.status = bench.reporter.status(task.id).unwrap();
    task.status.readiness.passes = false;
    bench.update(&task).await;

    assert_eq!(after(&bench, &task, Some(true)).await, (true, 2));
}

#[tokio::test(start_paused = true)]
async fn flapping_check_is_limited_and_does_not_interrupt_the_health_check() {
    let world = World { probe: Some(probed(true)), ..World::default() };
    let mut bench = Bench::new(world);
    let task = checked();
    bench.assign(&[&task]).await;
    after(&bench, &task, Some(false)).await;
    let begun = Instant::now();
    let waits = bench.fake.count("wait", &task);

    let mut last = (false, 0);
    while begun.elapsed() < Duration::from_secs(65) {
        after(&bench, &task, Some(true)).await;
        last = after(&bench, &task, Some(false)).await;
        assert!(!last.0, "a failure is never delayed");
    }

    assert_eq!(last.1, 2 * (6 + 6));
    assert_eq!(bench.fake.count("wait", &task), waits);
}
