//! A task with a lease ends in time when no manager answers.

use swarm_types::object::lease::VolumeLease;
use swarm_types::object::task::Interruption;
use swarm_types::object::volume::{TaskVolume, VolumeMount};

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
        let task = leased(1);
        let other = plain(2);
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
            assert!(status.error().starts_with("stopped after a disconnect"), "{}", status.error());
        }
    }
}

fn with_volume_lease(task: &Task, index: u64) -> Task {
    let mount = VolumeMount { name: "pg".to_owned(), target: "/data".to_owned() };
    let lease = Some(VolumeLease { duration: LIMIT, index });
    Task {
        volumes: vec![TaskVolume { mount, copy: None, image_guard: None, lease }],
        ..task.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn running_task_gets_and_loses_the_lease_of_its_volume() {
    for is_removed in [false, true] {
        let task = plain(1);
        let mut bench = Bench::new(World::default());
        bench.assign(&[&task]).await;
        bench.reached(&task, TaskState::Running).await;
        bench.worker.lease.renew(Instant::now());

        bench.update(&with_volume_lease(&task, 7)).await;
        sleep(LIMIT / 4).await;
        assert_eq!(bench.reporter.status(task.id).unwrap().lease_index, 7);
        if is_removed {
            bench.update(&task).await;
        }
        sleep(LIMIT).await;

        assert_eq!(bench.fake.get(&task) == Some(Container::Running), is_removed);
        assert_eq!(bench.fake.count("start", &task), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn task_never_starts_after_the_end_of_its_lease() {
    let task = with_volume_lease(&plain(1), 0);
    let mut bench = Bench::new(World::default());
    sleep(LIMIT).await;

    bench.assign(&[&task]).await;

    let status = bench.reached(&task, TaskState::Shutdown).await;
    assert_eq!(
        (status.interruption, bench.fake.count("start", &task)),
        (Some(Interruption::Lease), 0)
    );
}
