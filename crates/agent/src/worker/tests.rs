mod disconnect;
mod health;
mod in_place;
mod law;
mod port;
mod readiness;
mod restarts;

use swarm_types::spec::task::TaskRuntime;
use tempfile::TempDir;

use super::*;
use crate::assignment::{NetworkChanges, PayloadChanges};
use crate::executor::fake::{Container, ENDED, Fake, PID, World};
use crate::task::health::Probed;
use crate::task::samples::{observed, task, wanted};

/// A worker on a fake executor.
struct Bench {
    fake: Arc<Fake>,
    reporter: Reporter,
    worker: Worker<Fake>,
    dir: TempDir,
}

impl Bench {
    fn new(world: World) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let fake = Arc::new(Fake::new(world));
        let reporter = Reporter::default();
        let (store, stored) = Store::in_test(dir.path());
        let worker =
            Worker::adopt(Arc::clone(&fake), reporter.clone(), store, stored, Default::default());
        Self { fake, reporter, worker, dir }
    }

    /// Stops the agent and starts the next one on the same store, without a manager.
    async fn restart(&mut self) {
        self.restart_while(|_| {}).await;
    }

    /// The same, with changes of the world while no agent runs.
    async fn restart_while(&mut self, meanwhile: impl FnOnce(&Fake)) {
        let idle = Store::in_test(tempfile::tempdir().unwrap().path());
        let reporter = Reporter::default();
        let stand_in = Worker::adopt(
            Arc::clone(&self.fake),
            reporter.clone(),
            idle.0,
            idle.1,
            Default::default(),
        );
        std::mem::replace(&mut self.worker, stand_in).stop().await;
        let (store, stored) = Store::reopened(self.dir.path()).await;
        meanwhile(&self.fake);
        self.worker = Worker::adopt(
            Arc::clone(&self.fake),
            reporter.clone(),
            store,
            stored,
            Default::default(),
        );
        self.reporter = reporter;
    }

    async fn assign(&mut self, tasks: &[&Task]) {
        self.apply(Extent::Everything, tasks, &[]).await;
    }

    async fn update(&mut self, task: &Task) {
        self.apply(Extent::Changes, &[task], &[]).await;
    }

    async fn apply(&mut self, extent: Extent, tasks: &[&Task], removed: &[TaskId]) {
        let tasks = tasks.iter().map(|task| (*task).clone()).collect();
        let unreadable = Vec::new();
        let removed = removed.to_vec();
        let assignment = Assignment {
            extent,
            tasks,
            unreadable,
            removed,
            networks: NetworkChanges::default(),
            payloads: PayloadChanges::default(),
        };
        self.worker.apply(assignment, AppliedIndex::default()).await.unwrap();
    }

    async fn sweep(&mut self) {
        let found = self.worker.orphans().await;
        self.worker.discard(found);
    }

    /// Waits until `task` reaches `state`, and returns its status.
    async fn reached(&self, task: &Task, state: TaskState) -> TaskStatus {
        self.reporter.reached(task.id, state).await
    }
}

fn with_grace(seconds: u64) -> Task {
    task(1, |task| {
        if let TaskRuntime::Container(container) = &mut task.runtime {
            container.stop_grace_period = Duration::from_secs(seconds);
        }
    })
}

fn plain(slot: u64) -> Task {
    task(slot, |_| {})
}

#[tokio::test(start_paused = true)]
async fn assigned_task_runs_and_reports_exit() {
    let mut bench = Bench::new(World::default());
    let task = plain(1);

    bench.assign(&[&task]).await;

    let running = bench.reached(&task, TaskState::Running).await;
    assert_eq!((running.state, running.message.as_str()), (TaskState::Running, "started"));
    assert_eq!(running.container.map(|container| container.pid), Some(PID));
    bench.fake.set(&task, Container::Ended(3));
    let failed = bench.reached(&task, TaskState::Complete).await;
    assert_eq!(
        (failed.state, failed.error().as_str()),
        (TaskState::Failed, "task: non-zero exit (3)")
    );
    assert_eq!(failed.message, "started", "the last state it reached");
    assert_eq!(failed.container.and_then(|container| container.exit_code), Some(3));
    assert_eq!(bench.fake.count("start", &task), 1);
    bench.fake.until(|world| world.count("reap", task.id) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_needs_a_client_lives_as_long_as_it() {
    let attached = |slot| {
        task(slot, |task| {
            if let TaskRuntime::Container(container) = &mut task.runtime {
                container.attached = true;
            }
        })
    };
    let mut bench = Bench::new(World::default());
    let served = attached(1);
    let forsaken = attached(2);
    bench.assign(&[&served, &forsaken]).await;
    bench.reached(&served, TaskState::Starting).await;
    assert_eq!(bench.fake.get(&served), Some(Container::Made));

    bench.fake.change(|world| _ = world.clients.insert(served.id));
    bench.reached(&served, TaskState::Running).await;
    let failed = bench.reached(&forsaken, TaskState::Complete).await;
    assert_eq!((failed.state, bench.fake.count("start", &forsaken)), (TaskState::Failed, 0));
    assert_eq!(bench.fake.get(&served), Some(Container::Running));

    bench.fake.change(|world| _ = world.clients.remove(&served.id));
    let ended = bench.reached(&served, TaskState::Complete).await;
    assert!(ended.error().contains("client of this task is gone"), "{}", ended.error());
    assert_eq!(bench.fake.get(&served), Some(Container::Ended(143)));
}

#[tokio::test(start_paused = true)]
async fn a_task_is_held_ready_until_it_may_run() {
    let mut bench = Bench::new(World::default());
    let task = plain(1);

    bench.assign(&[&wanted(&task, TaskState::Ready)]).await;
    assert_eq!(bench.reached(&task, TaskState::Ready).await.message, "prepared");
    assert_eq!(bench.fake.get(&task), Some(Container::Made));
    bench.update(&task).await;

    bench.reached(&task, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn shut_down_task_keeps_container_until_removed() {
    let mut bench = Bench::new(World::default());
    let task = plain(1);
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;

    bench.update(&wanted(&task, TaskState::Shutdown)).await;
    let ended = bench.reached(&task, TaskState::Shutdown).await;
    assert_eq!(ended.container.and_then(|container| container.exit_code), Some(143));
    assert_eq!(bench.fake.get(&task), Some(Container::Ended(143)));

    bench.apply(Extent::Changes, &[], &[task.id]).await;
    bench.fake.until(|world| world.containers.is_empty()).await;
    assert_eq!(bench.reporter.status(task.id), None);
}

#[tokio::test(start_paused = true)]
async fn an_absent_containerd_does_not_shorten_the_drain() {
    let drain = Duration::from_secs(8);
    let mut bench = Bench::new(World { drain, ..World::default() });
    let task = plain(1);
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;
    bench.fake.change(|world| world.away = true);
    let began = Instant::now();

    bench.update(&wanted(&task, TaskState::Shutdown)).await;
    bench.fake.until(|world| world.count("stop", task.id) > 0).await;

    assert!(began.elapsed() >= drain, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_task_without_image_is_rejected_with_the_reason() {
    let mut bench = Bench::new(World { no_image: true, ..World::default() });
    let task = plain(1);

    bench.assign(&[&task]).await;

    let rejected = bench.reached(&task, TaskState::Complete).await;
    assert_eq!(rejected.state, TaskState::Rejected);
    assert_eq!(rejected.error(), "no such image: web:1: connection refused");
}

#[tokio::test(start_paused = true)]
async fn tasks_wait_for_containerd_to_come_back() {
    let mut bench = Bench::new(World { away: true, ..World::default() });
    let task = plain(1);
    bench.assign(&[&task]).await;
    bench.fake.until(|world| world.count("prepare", task.id) >= 3).await;

    bench.fake.change(|world| world.away = false);
    bench.reached(&task, TaskState::Running).await;
    bench.fake.change(|world| world.away = true);
    bench.fake.until(|world| world.count("wait", task.id) >= 3).await;

    assert_eq!(bench.reached(&task, TaskState::Running).await.state, TaskState::Running);
    bench.fake.change(|world| world.away = false);
    bench.fake.set(&task, Container::Ended(0));
    assert_eq!(bench.reached(&task, TaskState::Complete).await.state, TaskState::Complete);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_to_wait_ends_no_task() {
    let mut bench = Bench::new(World { no_wait: true, ..World::default() });
    let task = plain(1);

    bench.assign(&[&task]).await;
    bench.fake.until(|world| world.count("wait", task.id) >= 3).await;

    assert_eq!(bench.reporter.status(task.id).map(|it| it.state), Some(TaskState::Running));
    assert_eq!(bench.fake.get(&task), Some(Container::Running));
    bench.fake.change(|world| world.no_wait = false);
    bench.fake.set(&task, Container::Ended(0));
    assert_eq!(bench.reached(&task, TaskState::Complete).await.state, TaskState::Complete);
}

#[tokio::test(start_paused = true)]
async fn containers_of_an_earlier_agent_are_adopted() {
    let mut bench = Bench::new(World::default());
    let runs = plain(1);
    let ended = plain(2);
    let early = plain(3);
    bench.fake.set(&runs, Container::Running);
    bench.fake.set(&ended, Container::Ended(9));
    bench.fake.set(&early, Container::Running);

    let as_known = |task| observed(task, TaskState::Running);
    bench.assign(&[&as_known(&runs), &as_known(&ended), &early]).await;

    let failed = bench.reached(&ended, TaskState::Failed).await;
    assert_eq!(failed.error(), "task: non-zero exit (9)");
    bench.reached(&early, TaskState::Running).await;
    bench.fake.until(|world| world.count("wait", runs.id) == 1).await;
    assert_eq!(bench.fake.count("start", &runs), 0);
    assert_eq!(bench.fake.get(&runs), Some(Container::Running));
}

#[tokio::test(start_paused = true)]
async fn a_running_task_without_container_is_interrupted() {
    let mut bench = Bench::new(World::default());
    let task = plain(1);

    bench.assign(&[&observed(&task, TaskState::Running)]).await;

    let lost = bench.reached(&task, TaskState::Shutdown).await;
    assert_eq!((lost.state, &lost.container), (TaskState::Shutdown, &None));
    assert!(lost.interruption.is_some() && lost.error().contains("gone"), "{}", lost.error());
}

#[tokio::test(start_paused = true)]
async fn complete_assignment_stops_unlisted_tasks() {
    let mut bench = Bench::new(World::default());
    let stored = plain(1);
    let dropped = plain(2);
    let orphan = plain(3);
    bench.fake.set(&orphan, Container::Running);
    bench.assign(&[&stored, &dropped]).await;
    bench.reached(&stored, TaskState::Running).await;
    bench.reached(&dropped, TaskState::Running).await;

    bench.assign(&[&stored]).await;
    bench.sweep().await;

    bench.fake.until(|world| world.containers.keys().eq([&stored.id])).await;
    assert_eq!(bench.fake.get(&stored), Some(Container::Running));
}

#[tokio::test(start_paused = true)]
async fn task_terminal_on_managers_is_stopped() {
    let mut bench = Bench::new(World::default());
    let known = plain(1);
    let found = plain(2);
    bench.fake.set(&found, Container::Running);
    bench.assign(&[&known]).await;
    bench.reached(&known, TaskState::Running).await;

    let given_up = |task| observed(task, TaskState::Orphaned);
    bench.assign(&[&given_up(&known), &given_up(&found)]).await;

    let ended = |task: &Task| (task.id, Container::Ended(143));
    let all = BTreeMap::from([ended(&known), ended(&found)]);
    bench.fake.until(|world| world.containers == all).await;
    bench.reached(&known, TaskState::Shutdown).await;
    assert_eq!(bench.reporter.status(found.id), None);
}

#[tokio::test(start_paused = true)]
async fn repeated_orders_do_not_restart_the_grace_period() {
    let mut bench = Bench::new(World::default());
    let task = with_grace(10);
    bench.fake.change(|world| {
        world.stubborn.insert(task.id);
    });
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;
    let began = Instant::now();

    bench.update(&wanted(&task, TaskState::Shutdown)).await;
    bench.fake.until(|world| world.count("stop", task.id) == 1).await;
    sleep(Duration::from_secs(4)).await;
    bench.update(&wanted(&task, TaskState::Remove)).await;
    sleep(Duration::from_secs(4)).await;
    assert_eq!(bench.fake.count("stop", &task), 1);
    bench.apply(Extent::Changes, &[], &[task.id]).await;

    bench.fake.until(|world| world.containers.is_empty()).await;
    assert_eq!(began.elapsed().as_secs(), 10);
}

/// The agent of a removed node keeps running until its tasks have ended.
#[tokio::test(start_paused = true)]
async fn a_task_that_ends_later_than_is_waited_for_ends_all_the_same() {
    let grace = CLEAR_DEADLINE + Duration::from_secs(10);
    let mut bench = Bench::new(World::default());
    let task = with_grace(grace.as_secs());
    bench.fake.change(|world| {
        world.stubborn.insert(task.id);
    });
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;

    bench.worker.clear().await;

    assert_eq!(bench.fake.get(&task), Some(Container::Running));
    bench.fake.until(|world| world.containers.is_empty()).await;
    bench.worker.stop().await;
}

/// A node that leaves the cluster cannot wait for a long grace period.
#[tokio::test(start_paused = true)]
async fn leave_kills_tasks_whose_grace_exceeds_deadline() {
    for is_removed in [false, true] {
        let grace = 2 * CLEAR_DEADLINE;
        let mut bench = Bench::new(World::default());
        let task = with_grace(grace.as_secs());
        bench.fake.change(|world| {
            world.stubborn.insert(task.id);
        });
        bench.assign(&[&task]).await;
        bench.reached(&task, TaskState::Running).await;
        if is_removed {
            bench.apply(Extent::Changes, &[], &[task.id]).await;
            bench.fake.until(|world| world.count("stop", task.id) == 1).await;
        }

        bench.worker.leave().await;

        assert_eq!(bench.fake.get(&task), None, "removed before: {is_removed}");
        bench.worker.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn stopping_the_worker_leaves_containers_alone() {
    let mut bench = Bench::new(World::default());
    let task = plain(1);
    bench.assign(&[&task]).await;
    bench.reached(&task, TaskState::Running).await;

    bench.worker.stop().await;

    assert_eq!(bench.fake.get(&task), Some(Container::Running));
    assert_eq!(bench.fake.0.receiver_count(), 0, "no runner waits any more");
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_task_is_rejected_unless_it_runs() {
    let mut bench = Bench::new(World::default());
    let runs = plain(1);
    let other = plain(2);
    bench.assign(&[&runs]).await;
    bench.reached(&runs, TaskState::Running).await;

    let unreadable =
        [&runs, &other].map(|task| Unreadable { task: task.id, why: "new".to_owned() });
    let assignment = Assignment {
        extent: Extent::Everything,
        tasks: Vec::new(),
        unreadable: unreadable.into(),
        removed: Vec::new(),
        networks: NetworkChanges::default(),
        payloads: PayloadChanges::default(),
    };
    bench.worker.apply(assignment, AppliedIndex::default()).await.unwrap();
    bench.sweep().await;

    let rejected = bench.reached(&other, TaskState::Rejected).await;
    assert_eq!(rejected.error(), "the node cannot read the task: new");
    bench.assign(&[&runs]).await;
    assert_eq!(bench.reporter.status(other.id), None);
    assert_eq!(bench.fake.get(&runs), Some(Container::Running));
    assert_eq!(bench.reached(&runs, TaskState::Running).await.state, TaskState::Running);
}
