//! A task with `stop_after_disconnect` ends in time when no manager answers.

use swarm_types::object::task::Interruption;

use super::*;

const LIMIT: Duration = Duration::from_secs(20);

fn leased(slot: u64) -> Task {
    task(slot, |task| {
        if let TaskRuntime::Container(container) = &mut task.runtime {
            container.stop_after_disconnect = LIMIT;
            container.stop_grace_period = Duration::from_secs(600);
        }
    })
}

#[tokio::test(start_paused = true)]
async fn task_is_killed_within_the_limit_also_during_a_long_grace_period() {
    for extent in [None, Some(TaskState::Shutdown), Some(TaskState::Remove)] {
        let (task, other) = (leased(1), plain(2));
        let mut bench = Bench::new(World { stubborn: [task.id].into(), ..World::default() });
        bench.assign(&[&task, &other]).await;
        bench.reached(&task, TaskState::Running).await;
        for _ in 0..10 {
            sleep(LIMIT / 4).await;
            bench.worker.lease.renew(Instant::now());
        }
        let last_contact = Instant::now();
        assert_eq!(bench.fake.count("stop", &task), 0);

        match extent {
            Some(TaskState::Remove) => bench.apply(Extent::Changes, &[], &[task.id]).await,
            Some(desired) => bench.update(&wanted(&task, desired)).await,
            None => {}
        }
        tokio::time::sleep_until(last_contact + LIMIT - Duration::from_millis(100)).await;
        assert_eq!(bench.fake.get(&task), Some(Container::Running), "{extent:?}");
        sleep(Duration::from_millis(200)).await;

        assert_ne!(bench.fake.get(&task), Some(Container::Running), "{extent:?}");
        assert_eq!(bench.fake.get(&other), Some(Container::Running));
        if extent.is_none() {
            let status = bench.reached(&task, TaskState::Shutdown).await;
            assert_eq!(
                (status.state, status.interruption),
                (TaskState::Shutdown, Some(Interruption::Lease))
            );
            assert!(status.err.starts_with("stopped after a disconnect"), "{}", status.err);
        }
    }
}
