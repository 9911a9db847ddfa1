//! A node restarts a process while no manager commits its reports.

use swarm_types::spec::container::ContainerSpec;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::task::{RestartCondition, TaskSpec};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

async fn running(task: &Task) -> Bench {
    let mut bench = Bench::new(World { restartable: true, ..World::default() });
    bench.assign(&[task]).await;
    bench.reached(task, TaskState::Running).await;
    bench
}

fn container(spec: &mut TaskSpec) -> &mut ContainerSpec {
    let TaskRuntime::Container(container) = &mut spec.runtime else { panic!("no container") };
    container
}

fn mounting(kind: MountKind, source: &str, edit: fn(&mut TaskSpec)) -> Task {
    task(1, |spec| {
        let source = source.to_owned();
        let target = "/data".to_owned();
        container(spec).mounts = vec![Mount { kind, source, target, ..Mount::default() }];
        edit(spec);
    })
}

#[tokio::test(start_paused = true)]
async fn policy_storage_and_lease_limit_the_restarts() {
    let when = |condition| task(1, |it| it.restart.condition = condition);
    let bind = |edit| mounting(MountKind::Bind, "/mnt/share", edit);
    let limited = task(1, |it| it.restart.max_attempts = 2);
    for (case, task, code, expected) in [
        ("always", plain(1), 0, 3),
        ("failure", when(RestartCondition::OnFailure), 1, 3),
        ("success", when(RestartCondition::OnFailure), 0, 0),
        ("never", when(RestartCondition::None), 1, 0),
        ("limited", limited.clone(), 1, 2),
        ("partly used", Task { earlier_attempts: 1, ..limited }, 1, 1),
        ("job", Task { job_iteration: Some(1), ..plain(1) }, 1, 0),
        ("bind", bind(|_| {}), 1, 0),
        ("untracked volume", mounting(MountKind::Volume, "nfs", |_| {}), 1, 0),
        ("read-only", bind(|it| container(it).mounts[0].read_only = true), 1, 3),
        ("pinned", bind(|it| it.placement.constraints = vec!["node.hostname==a".into()]), 1, 3),
        ("leased", bind(|it| container(it).stop_after_disconnect = 16 * SECOND), 1, 1),
    ] {
        let bench = running(&task).await;

        for _ in 0..3 {
            bench.fake.set(&task, Container::Ended(code));
            sleep(12 * SECOND).await;
        }

        let status = bench.reporter.status(task.id).unwrap();
        assert_eq!(bench.fake.count("start", &task), 1 + expected as usize, "{case}");
        assert_eq!(
            (status.restarts, status.state.is_terminal()),
            (expected, expected < 3),
            "{case}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn task_ends_if_the_managers_answer_or_stop_it_during_the_delay() {
    for end in [TaskState::Failed, TaskState::Shutdown] {
        let task = plain(1);
        let mut bench = running(&task).await;
        bench.fake.set(&task, Container::Ended(1));
        sleep(2 * SECOND).await;

        match end {
            TaskState::Failed => bench.reporter.acknowledge(&bench.reporter.unsent().await),
            desired => bench.update(&wanted(&task, desired)).await,
        }
        sleep(60 * SECOND).await;

        assert_eq!(bench.reporter.status(task.id).unwrap().state, end);
        assert_eq!(bench.fake.count("start", &task), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn exit_is_reported_before_a_slow_cleanup_and_forgotten_after_a_restart() {
    for (restartable, expected) in [(false, TaskState::Failed), (true, TaskState::Running)] {
        let task = plain(1);
        let mut bench = Bench::new(World { restartable, cleanup: 20 * SECOND, ..World::default() });
        bench.assign(&[&task]).await;
        bench.reached(&task, TaskState::Running).await;

        bench.fake.set(&task, Container::Ended(1));
        sleep(SECOND / 10).await;
        let early = bench.reporter.status(task.id).unwrap();
        sleep(30 * SECOND).await;
        let late = bench.reporter.status(task.id).unwrap();

        assert_eq!((early.state, early.is_healthy()), (TaskState::Running, false));
        assert_eq!((late.state, late.is_healthy()), (expected, restartable));
    }
}

#[tokio::test(start_paused = true)]
async fn unhealthy_process_is_restarted_and_gets_its_start_period_again() {
    let task = plain(1);
    let probe = Some(Probed::Passed { output: String::new() });
    let mut bench = Bench::new(World { restartable: true, probe, ..World::default() });
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;

    bench.fake.change(|it| it.probe = Some(Probed::Failed { code: 1, output: String::new() }));
    sleep(50 * SECOND).await;

    let status = bench.reporter.status(task.id).unwrap();
    assert_eq!(status.message, "restart 1 while no manager answered: unhealthy");
}

#[tokio::test(start_paused = true)]
async fn local_clients_see_the_exit_before_the_restart() {
    let task = task(1, |it| it.restart.delay = 60 * SECOND);
    let bench = running(&task).await;
    let tasks = bench.worker.store.tasks.subscribe();

    bench.fake.set(&task, Container::Ended(137));

    for (wait, expected) in [(2, (true, 0)), (70, (false, 1))] {
        sleep(wait * SECOND).await;
        let status = tasks.borrow()[&task.id].task.status.clone();
        assert_eq!((status.is_restarting(), status.restarts), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn task_does_not_end_while_an_unanswered_restart_may_run() {
    let task = plain(1);
    let bench = running(&task).await;
    bench.fake.change(|world| world.mute_start = true);
    bench.fake.change(|world| world.no_stop = true);

    bench.fake.set(&task, Container::Ended(1));
    sleep(60 * SECOND).await;

    assert_eq!(bench.fake.get(&task), Some(Container::Running));
    assert_eq!(bench.reporter.status(task.id).unwrap().state, TaskState::Running);
}
