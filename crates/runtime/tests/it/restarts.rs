//! Restarts of containerd and of its shims.

use std::time::Duration;

use containerd_client::services::v1::CreateTaskRequest;
use containerd_client::services::v1::snapshots::MountsRequest;
use containerd_client::services::v1::snapshots::snapshots_client::SnapshotsClient;
use containerd_client::services::v1::tasks_client::TasksClient;
use containerd_client::with_namespace;
use hyper_util::rt::TokioIo;
use rustix::process::{Pid, Signal, kill_process};
use swarm_runtime::{Error, Status};
use tokio::net::UnixStream;
use tokio::time::{sleep, timeout};
use tonic::Request;
use tonic::transport::Endpoint;

use crate::logs::writer;
use crate::world::{TIMEOUT, WAIT, World};

#[tokio::test]
#[ignore = "needs root"]
async fn a_restart_of_containerd_ends_no_container() {
    let mut world = World::alone().await;
    world.shell("lives", "trap 'exit 9' TERM; echo ready; while :; do sleep 0.05; done").await;
    let pid = world.runtime.start("lives").await.unwrap();
    world.output_with("lives", "ready").await;

    world.tenant.containerd_mut().restart();

    assert_eq!(world.status("lives").await, Some(Status::Running { pid }));
    let exit = world.runtime.stop("lives", None, TIMEOUT).await.unwrap().unwrap();
    assert_eq!(exit.code, 9);
}

/// If containerd is killed during a start, the container runs afterwards, or never will.
///
/// If it is killed before it calls the shim, it keeps the shim's directory and refuses the id from
/// then on. Such a container never runs, and the error says so.
#[tokio::test]
#[ignore = "needs root"]
async fn a_start_that_containerd_did_not_survive_is_carried_on() {
    let mut world = World::alone().await;
    let before = world.holdings();
    for late in (0..100).step_by(10) {
        let id = format!("cut-{late}");
        world.shell(&id, "exec sleep 600").await;
        let runtime = world.runtime.clone();
        let name = id.clone();
        let cut = tokio::spawn(async move { runtime.start(&name).await });
        sleep(Duration::from_millis(late)).await;

        world.tenant.containerd_mut().restart();
        let _ = timeout(TIMEOUT, cut).await.expect("the start hangs").unwrap();
        world.containers().await;
        if late % 20 == 10 {
            world.runtime.remove(&id).await.unwrap();
            left_nothing(&world, &before).await;
            continue;
        }
        let again = world.runtime.start(&id).await;

        let status = world.status(&id).await;
        match again {
            Ok(pid) => assert_eq!(status, Some(Status::Running { pid }), "{late}"),
            Err(Error::AlreadyRan { .. }) => {
                let ended = matches!(status, Some(Status::Stopped(_) | Status::Lost));
                assert!(ended, "{late}: {status:?}");
            }
            // Cut off where the next test is.
            Err(Error::TimedOut { .. }) => world.until_lost(&id).await,
            Err(Error::NotStarted { why, .. }) if why.contains("file exists") => {
                assert_eq!(status, Some(Status::Created), "{late}");
            }
            Err(other) => panic!("{late}: {other:?}, {status:?}"),
        }
        world.runtime.remove(&id).await.unwrap();
        assert!(world.tenant.cgroups(&id).is_empty(), "{late}");
        left_nothing(&world, &before).await;
    }
}

/// Runc treats a process as not started until it has removed the pipe on which the process waits.
#[tokio::test]
#[ignore = "needs root"]
async fn a_start_that_was_cut_off_as_the_process_began_ends_it() {
    let world = World::with_busybox().await;
    world.shell("begun", "echo heard; exec sleep 600").await;
    create_task(&world, "begun").await;
    world.ctr(&["containers", "label", "begun", "io.swarm.started=1"]);
    let runc = world.tenant.containerd().runc_root().join(world.tenant.namespace());
    let pipe = runc.join("begun/exec.fifo");
    let held = tokio::task::spawn_blocking(move || std::fs::read(pipe));
    assert_eq!(timeout(TIMEOUT, held).await.unwrap().unwrap().unwrap(), b"0");

    let started = world.runtime.start("begun").await;

    assert!(matches!(started, Err(Error::TimedOut { .. })), "{started:?}");
    world.until_lost("begun").await;
    world.runtime.remove("begun").await.unwrap();
    assert!(world.tenant.cgroups("begun").is_empty());
}

/// If a start is interrupted in the middle, the log writer of its process has ended. The output
/// would be lost, and writing it would end the process.
#[tokio::test]
#[ignore = "needs root"]
async fn leftovers_of_interrupted_start_are_not_reused() {
    let world = World::with_busybox().await;
    world.shell("half", "echo heard; exec sleep 600").await;
    let dir = world.output_path("half");
    create_task(&world, "half").await;
    kill_process(Pid::from_raw(writer(&dir).unwrap()).unwrap(), Signal::KILL).unwrap();

    let pid = world.runtime.start("half").await.unwrap();

    assert_eq!(world.output_with("half", "heard").await, "heard\n");
    assert_eq!(world.status("half").await, Some(Status::Running { pid }));
}

/// Cut off after the mark that says so, the process may be about to run: it is not made again.
#[tokio::test]
#[ignore = "needs root"]
async fn container_marked_started_is_not_recreated() {
    let world = World::with_busybox().await;
    world.shell("marked", "echo heard; exec sleep 600").await;
    create_task(&world, "marked").await;
    world.ctr(&["containers", "label", "marked", "io.swarm.started=1"]);
    let made = world.ctr(&["tasks", "ls"]);

    let pid = world.runtime.start("marked").await.unwrap();

    assert!(made.contains(&format!(" {pid} ")), "{pid}: {made}");
    assert_eq!(world.output_with("marked", "heard").await, "heard\n");
}

/// The first half of a start.
async fn create_task(world: &World, id: &str) {
    let socket = world.options.socket.clone();
    let connector = tower::service_fn(move |_| {
        let socket = socket.clone();
        async move { UnixStream::connect(socket).await.map(TokioIo::new) }
    });
    let endpoint = Endpoint::from_static("http://containerd");
    let channel = endpoint.connect_with_connector(connector).await.unwrap();
    let mounts = MountsRequest { snapshotter: "overlayfs".into(), key: id.into() };
    let mounts = with_namespace!(mounts, world.options.namespace);
    let rootfs = SnapshotsClient::new(channel.clone()).mounts(mounts).await.unwrap();
    let program = world.options.log_writer.display();
    let dir = world.output_path(id);
    let output = format!("binary://{program}?--dir={}", dir.display());
    let request = CreateTaskRequest {
        container_id: id.into(),
        rootfs: rootfs.into_inner().mounts,
        stdout: output.clone(),
        stderr: output,
        ..CreateTaskRequest::default()
    };
    let request = with_namespace!(request, world.options.namespace);
    TasksClient::new(channel).create(request).await.unwrap();
}

async fn left_nothing(world: &World, before: &[String]) {
    WAIT.eventually("no shim is left", || shims(world) == 0).await;
    assert_eq!(world.holdings(), before);
}

fn shims(world: &World) -> usize {
    let socket = world.tenant.containerd().socket();
    let socket = socket.to_str().unwrap();
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let lines = entries.filter_map(|it| std::fs::read_to_string(it.path().join("cmdline")).ok());
    lines.filter(|line| line.contains("containerd-shim") && line.contains(socket)).count()
}

/// The same signals as `systemctl restart containerd`. An interrupted wait must not look like the
/// end of the process.
#[tokio::test]
#[ignore = "needs root"]
async fn a_wait_outlives_an_orderly_stop_of_containerd() {
    let mut world = World::alone().await;
    world.shell("lives", "exec sleep 600").await;
    let pid = world.runtime.start("lives").await.unwrap();
    let runtime = world.runtime.clone();
    let wait = tokio::spawn(async move { runtime.wait("lives").await });
    assert_eq!(world.status("lives").await, Some(Status::Running { pid }));

    let daemon = Pid::from_raw(i32::try_from(world.tenant.containerd().pid()).unwrap()).unwrap();
    kill_process(daemon, Signal::TERM).unwrap();
    let waited = timeout(TIMEOUT, wait).await.expect("the wait hangs").unwrap();
    world.tenant.containerd_mut().restart();

    assert!(matches!(waited, Err(Error::Unavailable { .. })), "{waited:?}");
    assert_eq!(world.status("lives").await, Some(Status::Running { pid }));
}

/// containerd then says that the state is unknown; that is no process with the number 0.
#[tokio::test]
#[ignore = "needs root"]
async fn a_shim_that_does_not_answer_is_not_taken_for_a_start() {
    let world = World::with_busybox().await;
    world.shell("stuck", "exec sleep 600").await;
    let pid = world.runtime.start("stuck").await.unwrap();
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let parent = stat.rsplit(')').next().unwrap().split_whitespace().nth(1).unwrap();
    let shim = Pid::from_raw(parent.parse().unwrap()).unwrap();

    kill_process(shim, Signal::STOP).unwrap();
    // The signal stops one thread first. On a busy machine, another can still answer.
    WAIT.eventually("all threads of the shim are stopped", || {
        std::fs::read_dir(format!("/proc/{shim}/task")).unwrap().all(|thread| {
            let stat = std::fs::read_to_string(thread.unwrap().path().join("stat"));
            stat.is_ok_and(|it| it.contains(") T "))
        })
    })
    .await;
    let started = world.runtime.start("stuck").await;
    kill_process(shim, Signal::CONT).unwrap();

    assert!(matches!(started, Err(Error::Unavailable { .. })), "{started:?}");
    assert_eq!(world.runtime.start("stuck").await.unwrap(), pid);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_container_whose_shim_died_is_lost_not_fresh() {
    let mut world = World::alone().await;
    world.shell("lost", "sleep 600").await;
    world.runtime.start("lost").await.unwrap();

    world.tenant.containerd_mut().reboot();

    assert_eq!(world.status("lost").await, Some(Status::Lost));
    let again = world.runtime.start("lost").await;
    assert!(matches!(again, Err(swarm_runtime::Error::AlreadyRan { .. })), "{again:?}");
    let wait = world.runtime.wait("lost").await;
    assert!(matches!(wait, Err(swarm_runtime::Error::NoProcess { .. })), "{wait:?}");
    world.runtime.remove("lost").await.unwrap();
    assert_eq!(world.status("lost").await, None);
}
