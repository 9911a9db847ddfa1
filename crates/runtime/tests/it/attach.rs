//! The streams of a container's first process, and a second run.

use swarm_runtime::{Attached, ContainerConfig, Log, LogStream};
use tokio::time::timeout;

use crate::world::{TIMEOUT, World, shell};

/// Reads to the end.
async fn all(attached: &mut Attached) -> (Vec<u8>, Vec<u8>) {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    while let Some((stream, data)) = timeout(TIMEOUT, attached.next()).await.unwrap().unwrap() {
        let to = if stream == LogStream::Stdout { &mut stdout } else { &mut stderr };
        to.extend_from_slice(&data);
    }
    (stdout, stderr)
}

#[tokio::test]
#[ignore = "needs root"]
async fn an_attached_client_writes_and_reads_everything() {
    let world = World::with_busybox().await;
    let config = ContainerConfig { open_stdin: true, ..shell("cat", "cat; echo end >&2; exit 3") };
    world.runtime.create(&config).await.unwrap();

    let mut attached = world.runtime.attach("cat").await.unwrap();
    let mut input = world.runtime.input("cat", false).unwrap();
    // Before the container reads anything.
    input.write(b"no newline").await.unwrap();
    world.runtime.start("cat").await.unwrap();
    input.write(b"\0\xff, and more").await.unwrap();
    input.close().await.unwrap();

    let (stdout, stderr) = all(&mut attached).await;
    assert_eq!(
        (stdout.as_slice(), stderr.as_slice()),
        (&b"no newline\0\xff, and more"[..], &b"end\n"[..])
    );
    assert_eq!(world.runtime.wait("cat").await.unwrap().code, 3);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_slow_client_misses_nothing_also_after_the_end() {
    const BYTES: usize = 5 << 20;
    let world = World::with_busybox().await;
    let waits = "trap 'go=1' USR1; echo first; until [ \"$go\" ]; do usleep 10000; done";
    let script = format!("{waits}; head -c {BYTES} /dev/zero");
    let config = ContainerConfig {
        log: Log::Files { max_bytes: 1, max_files: 1 },
        ..shell("slow", &script)
    };
    world.runtime.create(&config).await.unwrap();
    world.runtime.start("slow").await.unwrap();
    let _ = world.output_with("slow", "first").await;

    let mut late = world.runtime.attach("slow").await.unwrap();
    let mut gone = world.runtime.attach("slow").await.unwrap();
    world.runtime.kill("slow", "SIGUSR1".parse().unwrap()).await.unwrap();
    let _ = gone.next().await.unwrap();
    drop(gone);
    let mut read = 0;
    // The rest fits into pipes, and the last of it is written down when the writer ends.
    while read < BYTES - (512 << 10) {
        let next = timeout(TIMEOUT, late.next()).await.unwrap().unwrap();
        read += next.map_or(0, |(_, data)| data.len());
    }
    let _ = world.runtime.wait("slow").await.unwrap();
    world.runtime.reap("slow").await.unwrap();

    read += all(&mut late).await.0.len();
    assert_eq!(read, BYTES);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_container_starts_again_with_its_files() {
    let world = World::with_busybox().await;
    let _ = world.shell("twice", "echo run >> /runs; wc -l < /runs").await;
    for _ in 0..2 {
        world.runtime.allow_start("twice").await.unwrap();
        world.runtime.start("twice").await.unwrap();
        assert_eq!(world.runtime.wait("twice").await.unwrap().code, 0);
    }
    world.runtime.reap("twice").await.unwrap();

    assert_eq!(world.output("twice").await, "1\n2\n");
    assert!(world.runtime.start("twice").await.is_err());
}
