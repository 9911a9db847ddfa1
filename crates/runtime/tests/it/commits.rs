//! Images that are made of containers.

use swarm_runtime::{Commit, ContainerConfig};

use crate::world::{World, shell};

/// Bytes that containerd has passed to system calls that write.
fn written_by_containerd(world: &World) -> u64 {
    let io = std::fs::read_to_string(format!("/proc/{}/io", world.tenant.containerd().pid()));
    io.unwrap().lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
}

/// Runs a script in a container of `from`, commits that as `to`, and returns the output.
async fn run_and_commit(world: &World, from: &str, script: &str, to: &str) -> String {
    let config = shell(to, &format!("{script}; echo done"));
    world.runtime.create(&ContainerConfig { image: from.into(), ..config }).await.unwrap();
    world.runtime.start(to).await.unwrap();
    let output = world.output_with(to, "done").await;
    let wanted = Commit { name: to.into(), config: serde_json::json!({}), ..Commit::default() };
    world.runtime.commit(to, &wanted).await.unwrap();
    output
}

#[tokio::test]
#[ignore = "needs root"]
async fn layer_has_all_changes_and_does_not_pass_through_containerd() {
    let world = World::alone().await;
    let first = "mkdir -p /t/again/sub /t/old /t/dir; cd /t; touch again/sub/x old/y dir/z gone";
    run_and_commit(&world, "busybox:test", first, "first").await;
    let before = written_by_containerd(&world);
    let second = "cd /t; rm -r again dir gone; mkdir -p again/sub; mv old new; touch dir; \
                  dd if=/dev/zero of=big bs=1M count=16; ln big link";
    run_and_commit(&world, "first", second, "second").await;
    let written = written_by_containerd(&world) - before;

    let list = "cd /t; find . | sort; stat -c '%h %s' link";
    let found = run_and_commit(&world, "second", list, "third").await;

    let expected = ". ./again ./again/sub ./big ./dir ./link ./new ./new/y 2 16777216 done";
    assert_eq!(Vec::from_iter(found.split_whitespace()).join(" "), expected);
    assert!(written < 8 << 20, "containerd wrote {written} bytes");
    assert_eq!(world.ctr(&["content", "active"]).lines().count(), 1);
}
