//! Containers from creation to removal.

use std::time::{Duration, Instant, SystemTime};

use swarm_runtime::{
    CgroupSettings, ContainerConfig, Error, Privileges, Resources, Signal, Status,
};
use testbed::{Format, Layers, busybox_archive};
use testkit::wanted;
use tokio::time::timeout;

use crate::logs::writer;
use crate::world::{TIMEOUT, WAIT, World, shell};

#[tokio::test]
#[ignore = "needs root"]
async fn exit_codes_are_exact_and_may_be_asked_twice() {
    let world = World::with_busybox().await;
    world.shell("seven", "exit 7").await;
    assert_eq!(world.status("seven").await, Some(Status::Created));
    let before = SystemTime::now();

    let pid = world.runtime.start("seven").await.unwrap();
    let exit = world.runtime.wait("seven").await.unwrap();

    assert!(pid > 1);
    assert_eq!(exit.code, 7);
    assert!(exit.at >= before - Duration::from_secs(1) && exit.at <= SystemTime::now());
    assert_eq!(world.runtime.wait("seven").await.unwrap(), exit);
    assert_eq!(world.status("seven").await, Some(Status::Stopped(exit)));
    let again = world.runtime.start("seven").await;
    assert!(matches!(again, Err(Error::AlreadyRan { .. })), "{again:?}");
}

/// The shim and the log writer of a process run until containerd forgets the process.
#[tokio::test]
#[ignore = "needs root"]
async fn reaped_container_keeps_exit_without_process() {
    let world = World::with_busybox().await;
    world.shell("over", "echo last; exit 7").await;
    world.runtime.start("over").await.unwrap();
    let exit = world.runtime.wait("over").await.unwrap();
    assert!(writer(&world.output_path("over")).is_some());

    world.runtime.reap("over").await.unwrap();
    world.runtime.reap("over").await.unwrap();

    assert_eq!(writer(&world.output_path("over")), None);
    assert_eq!(world.ctr(&["tasks", "ls", "-q"]), "");
    assert_eq!(world.output("over").await, "last\n");
    assert_eq!(world.status("over").await, Some(Status::Stopped(exit)));
    assert_eq!(world.runtime.wait("over").await.unwrap(), exit);
    assert_eq!(world.runtime.stop("over", None, TIMEOUT).await.unwrap(), Some(exit));
    let again = world.runtime.start("over").await;
    assert!(matches!(again, Err(Error::AlreadyRan { .. })), "{again:?}");
}

/// `reap` checks the process itself, so a wrong call does no harm.
#[tokio::test]
#[ignore = "needs root"]
async fn running_container_is_not_reaped() {
    let world = World::with_busybox().await;
    world.shell("lives", "exec sleep 600").await;
    world.runtime.reap("lives").await.unwrap();
    let pid = world.runtime.start("lives").await.unwrap();

    world.runtime.reap("lives").await.unwrap();
    world.runtime.reap("never-there").await.unwrap();

    assert_eq!(world.status("lives").await, Some(Status::Running { pid }));
}

#[tokio::test]
#[ignore = "needs root"]
async fn stopping_asks_first() {
    let world = World::with_busybox().await;
    let script = "trap 'exit 3' USR1; echo ready; while :; do sleep 0.05; done";
    let config = ContainerConfig {
        stop_signal: Some("SIGUSR1".parse().unwrap()),
        ..shell("polite", script)
    };
    world.runtime.create(&config).await.unwrap();
    world.runtime.start("polite").await.unwrap();
    world.output_with("polite", "ready").await;

    let exit = world.runtime.stop("polite", None, TIMEOUT).await.unwrap();

    assert_eq!(exit.map(|exit| exit.code), Some(3));
    assert_eq!(world.runtime.stop("polite", None, TIMEOUT).await.unwrap(), exit);
}

#[tokio::test]
#[ignore = "needs root"]
async fn stop_kills_process_that_ignores_signal() {
    let world = World::with_busybox().await;
    world.shell("deaf", "trap '' TERM; echo ready; while :; do sleep 0.05; done").await;
    world.runtime.start("deaf").await.unwrap();
    world.output_with("deaf", "ready").await;
    let grace = Duration::from_millis(300);
    let asked = Instant::now();

    let exit = world.runtime.stop("deaf", Some(Signal::TERM), grace).await.unwrap();

    assert_eq!(exit.map(|exit| exit.code), Some(137));
    assert!(asked.elapsed() >= grace);
}

#[tokio::test]
#[ignore = "needs root"]
async fn removing_leaves_nothing_and_may_be_repeated() {
    let world = World::with_busybox().await;
    let before = world.holdings();
    world.shell("gone", "echo ready; sleep 600").await;
    let pid = world.runtime.start("gone").await.unwrap();
    world.output_with("gone", "ready").await;
    assert!(!world.tenant.cgroups("gone").is_empty());
    assert_ne!(world.holdings(), before);

    world.runtime.remove("gone").await.unwrap();

    assert_eq!(world.holdings(), before);
    assert_eq!(world.tenant.cgroups("gone"), Vec::<std::path::PathBuf>::new());
    assert!(!world.output_path("gone").exists());
    assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    world.runtime.remove("gone").await.unwrap();
    world.runtime.remove("never-there").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn everything_may_be_asked_again() {
    let world = World::with_busybox().await;
    let config = world.shell("twice", "sleep 600").await;

    world.runtime.create(&config).await.unwrap();
    let pid = world.runtime.start("twice").await.unwrap();
    world.ctr(&["images", "rm", "--sync", "docker.io/library/busybox:test"]);
    world.runtime.create(&config).await.unwrap();

    assert_eq!(world.runtime.start("twice").await.unwrap(), pid);
    assert_eq!(world.status("twice").await, Some(Status::Running { pid }));
    world.runtime.remove("twice").await.unwrap();
    world.load(&busybox_archive(Format::Oci, Layers::Plain)).await.unwrap();
    world.runtime.create(&config).await.unwrap();
    assert_eq!(world.status("twice").await, Some(Status::Created));
    assert_eq!(world.runtime.stop("twice", None, TIMEOUT).await.unwrap(), None);
    world.runtime.kill("twice", Signal::KILL).await.unwrap();
    world.runtime.remove("twice").await.unwrap();
}

/// A start can be cancelled at any point. If the container is removed afterwards, nothing is left.
#[tokio::test]
#[ignore = "needs root"]
async fn cancelled_start_leaves_nothing_behind() {
    let world = World::with_busybox().await;
    let before = world.holdings();
    // With fixed times, no start would reach runc on a busy machine.
    let start = Instant::now();
    world.shell("whole", "exec sleep 600").await;
    world.runtime.start("whole").await.unwrap();
    let whole = start.elapsed();
    world.runtime.remove("whole").await.unwrap();
    for late in 0..10 {
        let id = format!("given-up-{late}");
        let begun = async {
            world.shell(&id, "exec sleep 600").await;
            world.runtime.start(&id).await.map(drop)
        };
        let _ = timeout(whole * late / 9, begun).await;

        world.runtime.remove(&id).await.unwrap();
    }

    let clean = (before, Vec::new());
    let left = || wanted((world.holdings(), cgroups(&world)), |it| *it == clean);
    WAIT.eventually("nothing is left", left).await;
    assert_eq!(
        std::fs::read_dir(world.tenant.containerd().runc_root().join(world.tenant.namespace()))
            .unwrap()
            .count(),
        0
    );
}

/// A start goes on after its caller has given up. The caller of a stop takes the container for ended.
#[tokio::test]
#[ignore = "needs root"]
async fn no_process_runs_after_the_stop_of_a_cancelled_start() {
    let world = World::with_busybox().await;
    world.shell("whole", "exec sleep 600").await;
    let start = Instant::now();
    world.runtime.start("whole").await.unwrap();
    let whole = start.elapsed();
    for late in 0..10 {
        let id = format!("given-up-{late}");
        world.shell(&id, "exec sleep 600").await;
        let _ = timeout(whole * late / 9, world.runtime.start(&id)).await;

        world.runtime.stop(&id, None, Duration::ZERO).await.unwrap();

        // This waits for the start.
        world.runtime.reap(&id).await.unwrap();
        let status = world.status(&id).await;
        assert!(!matches!(status, Some(Status::Running { .. })), "{id}: {status:?}");
    }
}

fn cgroups(world: &World) -> Vec<std::path::PathBuf> {
    let begun = (0..10).map(|late| format!("given-up-{late}"));
    begun.flat_map(|id| world.tenant.cgroups(&id)).collect()
}

#[tokio::test]
#[ignore = "needs root"]
async fn missing_object_is_named_in_error() {
    let world = World::with_busybox().await;
    let missing = ContainerConfig { image: "nothing".into(), ..shell("a", "true") };
    let stranger = ContainerConfig { user: "stranger".into(), ..shell("a", "true") };
    let before = world.holdings();

    let created = [
        world.runtime.create(&missing).await,
        world.runtime.create(&stranger).await,
        world.runtime.create(&shell("../a", "true")).await,
    ];

    assert!(matches!(&created[0], Err(Error::ImageMissing { reference })
        if reference == "docker.io/library/nothing:latest"));
    assert!(matches!(created[1], Err(Error::BadConfig { field: "user", .. })));
    assert!(matches!(created[2], Err(Error::BadConfig { field: "id", .. })));
    assert_eq!(world.holdings(), before);
    for outcome in [
        world.runtime.start("a").await.map(drop),
        world.runtime.kill("a", Signal::TERM).await,
        world.runtime.wait("a").await.map(drop),
        world.runtime.stop("a", None, TIMEOUT).await.map(drop),
    ] {
        assert!(matches!(outcome, Err(Error::NotFound { .. })), "{outcome:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_command_that_is_not_there_is_not_tried_again() {
    let world = World::with_busybox().await;
    let command = vec!["/no/such/program".into()];
    let config = ContainerConfig { command, ..shell("bad", "") };
    world.runtime.create(&config).await.unwrap();

    let started = world.runtime.start("bad").await;

    assert!(
        matches!(&started, Err(Error::NotStarted { why, .. }) if why.contains("no such file")),
        "{started:?}"
    );
    world.runtime.remove("bad").await.unwrap();
    assert_eq!(world.status("bad").await, None);
}

#[tokio::test]
#[ignore = "needs root"]
async fn process_matches_config() {
    let world = World::with_busybox().await;
    let script = "id -u; id -g; pwd; hostname; echo $A-$B; grep NoNewPrivs /proc/self/status; \
        grep CapBnd /proc/self/status; cat /proc/self/cgroup; cat /sys/fs/cgroup/memory/memory.limit_in_bytes \
        /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/cpu/cpu.cfs_quota_us 2>/dev/null; \
        (cd /sys/fs/cgroup; cut -d ' ' -f 1 memory.max pids.max cpu.max 2>/dev/null); \
        touch /etc/hosts 2>/dev/null || echo hosts-fixed; echo done";
    let config = ContainerConfig {
        user: "nobody:root".into(),
        dir: "/made/here".into(),
        hostname: Some("box".into()),
        env: vec!["A=1".into(), "B=2".into()],
        privileges: Privileges::NoNew,
        resources: Resources {
            nano_cpus: 500_000_000,
            memory_bytes: 64 << 20,
            pids: 20,
            ..Resources::default()
        },
        labels: [("long".into(), "x".repeat(9000))].into(),
        ..shell("told", script)
    };
    world.runtime.create(&config).await.unwrap();
    world.runtime.start("told").await.unwrap();

    let output = world.output_with("told", "done").await;

    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(lines[..5], ["65534", "0", "/made/here", "box", "1-2"]);
    assert_eq!(lines[5], "NoNewPrivs:\t1");
    assert_eq!(lines[6], "CapBnd:\t00000000a80425fb");
    assert!(lines.contains(&"hosts-fixed"), "{output}");
    for limit in ["67108864", "20", "50000"] {
        assert!(lines.contains(&limit), "{limit} in {output}");
    }
    // With cgroup v2, the container's cgroup namespace hides the path.
    if std::path::Path::new("/sys/fs/cgroup/memory").exists() {
        assert!(output.contains(&format!("{}/told", world.tenant.cgroup_parent())), "{output}");
    }
    let found = world.containers().await;
    assert_eq!(found[0].labels, config.labels);
    assert_eq!(found[0].name, "web.1.told");
    assert_eq!(found[0].image, "docker.io/library/busybox:test");
}

#[tokio::test]
#[ignore = "needs root"]
async fn containers_are_listed_however_large_all_of_them_are() {
    let world = World::with_busybox().await;
    for n in 0..5 {
        let labels = [("note".to_owned(), "x".repeat(4 << 20))].into();
        let config = ContainerConfig { labels, ..shell(&format!("c{n}"), "true") };
        world.runtime.create(&config).await.unwrap();
    }

    let found = world.containers().await;

    assert_eq!(found.len(), 5);
    assert!(found.iter().all(|container| container.labels["note"].len() == 4 << 20));
}

#[tokio::test]
#[ignore = "needs root"]
async fn command_runs_only_with_permission() {
    let world = World::with_busybox().await;
    world.shell("one", "echo ran").await;

    let (_, dropped) = tokio::sync::oneshot::channel();
    let refused = world.runtime.start_when("one", dropped).await;

    assert!(matches!(refused, Err(Error::NoProcess { .. })), "{refused:?}");
    assert_eq!(world.status("one").await, Some(Status::Created));
    assert_eq!(world.ctr(&["tasks", "ls", "-q"]), "");
    world.runtime.start("one").await.unwrap();
    assert_eq!(world.runtime.wait("one").await.unwrap().code, 0);
    assert_eq!(world.output_with("one", "ran").await, "ran\n");
}

#[tokio::test]
#[ignore = "needs root"]
async fn update_that_waits_for_a_start_does_not_delay_a_freeze() {
    let world = World::with_busybox().await;
    world.shell("one", "true").await;
    let moment = Duration::from_millis(100);
    let cgroup = CgroupSettings::default();
    let (permission, permitted) = tokio::sync::oneshot::channel();
    let mut start = world.runtime.start_when("one", permitted);
    assert!(timeout(moment, &mut start).await.is_err());
    let mut update = world.runtime.update("one", Resources::default(), &cgroup);
    assert!(timeout(moment, &mut update).await.is_err());

    let freeze = world.runtime.freeze_turn(["one".to_owned()].into(), TIMEOUT);
    assert!(timeout(TIMEOUT, freeze).await.is_ok(), "the update holds the thaw gate");

    drop(permission);
    assert!(start.await.is_err());
    update.await.unwrap();
}
