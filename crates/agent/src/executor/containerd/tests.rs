//! These tests need root, containerd and runc. They start their own containerd.

use std::sync::Arc;

use swarm_runtime::{Options, RegistryError, Spare, Status};
use swarm_types::spec::task::TaskRuntime;
use swarm_types::{TaskState, TaskStatus};
use tempfile::TempDir;
use testbed::{Config, Format, Front, Layers, Registry, busybox, busybox_archive};
use testkit::Wait;

use super::*;
use crate::assignment::{AppliedIndex, Assignment};
use crate::executor::image::unpulled;
use crate::reporter::Reporter;
use crate::store::Store;
use crate::task::samples::{observed, task, wanted};
use crate::worker::Worker;

/// Runs until SIGTERM, then ends with exit code 7.
const PATIENT: &str = "trap 'exit 7' TERM; while :; do sleep 0.02; done";

#[test]
fn denied_pull_names_registry_auth_flag() {
    let denied = || {
        let host = "https://r.example".to_owned();
        let what = "manifest 1".to_owned();
        Error::Registry(RegistryError::Denied { host, what, why: "401".to_owned() })
    };
    let message = |has_login| unpulled("r.example/web:1", has_login, denied()).in_full();

    let start = "no such image: r.example/web:1: https://r.example denies manifest 1: 401; ";
    let advice = "if it is private, run `swarm login r.example`";
    assert!(message(false).starts_with(&format!("{start}{advice}")));
    assert!(
        message(true).contains("has expired") && message(true).ends_with("`--with-registry-auth`")
    );
}

/// A node with `busybox:test`.
struct World {
    // Dropped in this order: the daemon before its directory.
    containerd: testbed::Containerd,
    runtime: Runtime,
    dir: TempDir,
}

impl World {
    async fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("ag").tempdir().unwrap();
        let containerd = testbed::Containerd::start(dir.path());
        let options = Options {
            socket: containerd.socket(),
            cgroup_parent: containerd.cgroup_parent(),
            runc_root: Some(containerd.runc_root()),
            spool_dir: dir.path().to_owned(),
            log_dir: dir.path().join("logs"),
            // The containers in these tests write no output.
            log_writer: "/bin/true".into(),
            ..Options::default()
        };
        let runtime = Runtime::connect(options).await.unwrap();
        let archive = busybox_archive(Format::Oci, Layers::Plain);
        runtime.load(archive.as_slice(), None).await.unwrap();
        Self { containerd, runtime, dir }
    }

    fn executor(&self) -> Containerd {
        let files = self.dir.path().join("tasks");
        let runtime = self.runtime.clone();
        let node = NodeFacts::default();
        let payloads = Payloads::new(self.dir.path());
        Containerd {
            runtime,
            networks: None,
            others: None,
            records: None,
            volumes: None,
            peer_images: None,
            node,
            files,
            payloads,
            stops: Default::default(),
            empty_at_start: Default::default(),
        }
    }

    /// The worker of a new agent.
    fn worker(&self) -> (Worker<Containerd>, Reporter) {
        self.worker_with("worker")
    }

    /// The same with the store of that name.
    fn worker_with(&self, store: &str) -> (Worker<Containerd>, Reporter) {
        let executor = self.executor();
        let reporter = Reporter::default();
        let (store, stored) = Store::in_test(&self.dir.path().join(store));
        (
            Worker::adopt(Arc::new(executor), reporter.clone(), store, stored, Default::default()),
            reporter,
        )
    }

    /// Whether containerd still runs a shim for a task.
    fn has_shim(&self, task: &Task) -> bool {
        let socket = self.containerd.socket();
        let wanted = [task.id.as_str().as_bytes(), socket.as_os_str().as_encoded_bytes()];
        let processes = std::fs::read_dir("/proc").unwrap().flatten();
        let mut lines =
            processes.filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
        lines.any(|line| {
            wanted.iter().all(|wanted| line.split(|byte| *byte == 0).any(|word| word == *wanted))
        })
    }

    async fn status(&self, task: &Task) -> Option<Status> {
        let found = self.runtime.containers().await.unwrap();
        found.into_iter().find(|it| it.id == task.id.as_str()).map(|it| it.status)
    }
}

fn shell(slot: u64, script: &str) -> Task {
    of_image(slot, "busybox:test", script)
}

fn of_image(slot: u64, image: &str, script: &str) -> Task {
    task(slot, |task| {
        if let TaskRuntime::Container(container) = &mut task.runtime {
            container.image = image.to_owned();
            container.command = ["/bin/sh", "-c", script].map(String::from).into();
            container.stop_grace_period = Duration::from_secs(10);
        }
    })
}

async fn assign(worker: &mut Worker<Containerd>, tasks: &[&Task]) {
    let tasks = tasks.iter().map(|task| (*task).clone()).collect();
    let unreadable = Vec::new();
    let removed = Vec::new();
    let assignment = Assignment {
        extent: Extent::Everything,
        tasks,
        unreadable,
        removed,
        networks: NetworkChanges::default(),
        payloads: PayloadChanges::default(),
    };
    worker.apply(assignment, AppliedIndex::default()).await.unwrap();
}

fn code(status: &TaskStatus) -> Option<i32> {
    status.container.as_ref().and_then(|container| container.exit_code)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_task_outlives_agent_and_containerd_and_ends_on_order() {
    let mut world = World::new().await;
    let web = shell(1, PATIENT);
    let orphan = shell(2, PATIENT);
    let (mut worker, reporter) = world.worker();
    assign(&mut worker, &[&web, &orphan]).await;
    let running = reporter.reached(web.id, TaskState::Running).await;
    reporter.reached(orphan.id, TaskState::Running).await;
    worker.stop().await;

    // The next agent gets an assignment with only one of the two tasks.
    let (mut worker, reporter) = world.worker();
    assign(&mut worker, &[&observed(&web, TaskState::Running)]).await;
    let found = worker.orphans().await;
    worker.discard(found);
    world.containerd.restart();
    assign(&mut worker, &[&wanted(&observed(&web, TaskState::Running), TaskState::Shutdown)]).await;

    let ended = reporter.reached(web.id, TaskState::Shutdown).await;
    assert_eq!((ended.state, code(&ended)), (TaskState::Shutdown, Some(7)));
    assert!(running.container.is_some_and(|container| container.pid > 0));
    assign(&mut worker, &[]).await;
    worker.finished().await;
    assert_eq!(world.runtime.containers().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn exits_are_reported_with_reasons() {
    let world = World::new().await;
    let fails = shell(1, "exit 3");
    let done = shell(2, "exit 0");
    let odd = shell(3, "");
    let nowhere = task(4, |task| {
        if let TaskRuntime::Container(container) = &mut task.runtime {
            container.image = "localhost:1/web:1".to_owned();
        }
    });
    let missing = task(5, |task| {
        if let TaskRuntime::Container(container) = &mut task.runtime {
            container.image = "busybox:test".to_owned();
            container.command = vec!["/bin/not-there".to_owned()];
        }
    });
    let (mut worker, reporter) = world.worker();

    assign(&mut worker, &[&fails, &done, &odd, &nowhere, &missing]).await;

    let end = |task: &Task| reporter.reached(task.id, TaskState::Complete);
    let failed = end(&fails).await;
    assert_eq!((failed.state, code(&failed)), (TaskState::Failed, Some(3)));
    assert_eq!(failed.error(), "task: non-zero exit (3)");
    assert_eq!(end(&done).await.state, TaskState::Complete);
    assert_eq!(end(&odd).await.state, TaskState::Complete);
    let rejected = end(&nowhere).await;
    assert_eq!(rejected.state, TaskState::Rejected);
    assert!(
        rejected.error().starts_with("no such image: localhost:1/web:1: "),
        "{}",
        rejected.error()
    );
    assert!(rejected.error().contains("refused"), "{}", rejected.error());
    let failed = end(&missing).await;
    assert_eq!(failed.state, TaskState::Failed);
    assert!(failed.error().contains("not-there"), "{}", failed.error());
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn an_ended_task_keeps_its_exit_code_and_no_process() {
    let world = World::new().await;
    let runs = shell(1, PATIENT);
    let fails = shell(2, "exit 3");
    let (mut worker, reporter) = world.worker();
    assign(&mut worker, &[&runs, &fails]).await;
    reporter.reached(runs.id, TaskState::Running).await;
    let failed = reporter.reached(fails.id, TaskState::Complete).await;

    let wait = Wait::at_most(Duration::from_secs(20)).every(Duration::from_millis(20));
    wait.eventually("its shim ends", || !world.has_shim(&fails)).await;
    assert!(world.has_shim(&runs));
    worker.stop().await;

    // The store was damaged and moved away before the managers knew that the task had ended.
    let (mut worker, reporter) = world.worker_with("new");
    assign(&mut worker, &[&observed(&fails, TaskState::Running)]).await;
    let again = reporter.reached(fails.id, TaskState::Complete).await;
    assert_eq!((again.state, again.at, code(&again)), (failed.state, failed.at, Some(3)));
    worker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_task_lost_in_a_reboot_is_interrupted() {
    let mut world = World::new().await;
    let web = shell(1, PATIENT);
    let (mut worker, reporter) = world.worker();
    assign(&mut worker, &[&web]).await;
    reporter.reached(web.id, TaskState::Running).await;
    worker.stop().await;

    world.containerd.reboot();
    let (mut worker, reporter) = world.worker();
    assign(&mut worker, &[&observed(&web, TaskState::Running)]).await;

    let lost = reporter.reached(web.id, TaskState::Complete).await;
    assert_eq!((lost.state, code(&lost)), (TaskState::Shutdown, None));
    assert!(lost.interruption.is_some() && lost.error().contains("gone"), "{lost:?}");
    assert_eq!(world.status(&web).await, Some(Status::Lost));
    worker.stop().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_image_that_goes_after_it_was_found_is_fetched_again() {
    let world = World::new().await;
    let dir = world.dir.path().join("registry");
    std::fs::create_dir(&dir).unwrap();
    let registry = Registry::start(&dir, &Front::default());
    let pushed = busybox("web:1", &Config::default(), Layers::Gzip);
    pushed.push(&registry.host(), "web", "1").unwrap();
    let image = format!("{}/web:1", registry.host());
    let executor = world.executor();
    let task = of_image(1, &image, "exit 0");
    let spec = task.spec().container().unwrap();
    let config = config::container(&task, &executor.node).unwrap();
    executor.fetch(&task, spec).await.unwrap();

    world.runtime.remove_image(&image, Spare::Used).await.unwrap();
    executor.create(&task, spec, &config).await.unwrap();

    assert!(world.status(&task).await.is_some());
}

#[tokio::test]
#[ignore = "needs root"]
async fn task_gets_the_present_build_of_a_pulled_tag_and_keeps_a_local_image() {
    let world = World::new().await;
    let dir = world.dir.path().join("registry");
    std::fs::create_dir(&dir).unwrap();
    let registry = Registry::start(&dir, &Front::default());
    let host = registry.host();
    let executor = world.executor();
    let push = |name: &str, build: u8| {
        let config = Config { env: vec![format!("BUILD={build}")], ..Config::default() };
        busybox("web:1", &config, Layers::Gzip).push(&host, name, "1").unwrap();
    };
    let build_of = async |slot, name: &str| {
        let image = format!("{host}/{name}:1");
        let prepared = executor.prepare(&of_image(slot, &image, "exit 0")).await.unwrap();
        assert_eq!(prepared.warnings.len(), usize::from(slot == 4), "{prepared:?}");
        let env = world.runtime.image(&image).await.unwrap().unwrap().config.env;
        env.iter().find_map(|it| it.strip_prefix("BUILD=")?.parse::<u8>().ok())
    };
    let archive = busybox_archive(Format::Oci, Layers::Plain);
    world.runtime.load(archive.as_slice(), Some(&format!("{host}/loaded:1"))).await.unwrap();
    push("loaded", 1);
    push("web", 1);
    assert_eq!(build_of(1, "web").await, Some(1));

    push("web", 2);
    assert_eq!(build_of(2, "web").await, Some(2));
    assert_eq!(build_of(3, "loaded").await, None);
    drop(registry);
    assert_eq!(build_of(4, "web").await, Some(2));
}

#[test]
fn only_a_long_freeze_excuses_a_failed_check() {
    for (frozen, expected) in [(0, false), (1, false), (600, true)] {
        let [frozen, elapsed] = [frozen, 1000].map(Duration::from_millis);
        assert_eq!(is_due_to_freeze(frozen, elapsed), expected, "{frozen:?}");
    }
}
