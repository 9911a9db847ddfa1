//! Containers that leak processes. A cgroup of 400 ids above them stands for the host.

use std::fs;
use std::path::{Path, PathBuf};

use swarm_runtime::{CgroupSettings, ContainerConfig, Resources};
use testkit::wanted;

use crate::world::{WAIT, World, shell};

/// The subshell exits at the first failed fork.
const LEAK: &str = "(i=0; while [ $i -lt 500 ]; do sleep 1000 & i=$((i + 1)); done); \
                    echo done; exec sleep 1000";

/// Returns the parent cgroup of the containers.
fn small_host(world: &World) -> PathBuf {
    let legacy = Path::new("/sys/fs/cgroup/pids");
    let root = if legacy.exists() { legacy } else { Path::new("/sys/fs/cgroup") };
    let parent = root.join(&world.tenant.cgroup_parent()[1..]);
    let host = parent.parent().unwrap();
    fs::create_dir_all(host).unwrap();
    fs::write(host.join("pids.max"), "400").unwrap();
    // Only version 2 has this file.
    let _ = fs::write(host.join("cgroup.subtree_control"), "+pids");
    parent
}

fn number(file: PathBuf) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

async fn run(world: &World, config: ContainerConfig) {
    world.runtime.create(&config).await.unwrap();
    world.runtime.start(&config.id).await.unwrap();
    world.output_with(&config.id, "done").await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn leaks_leave_ids_to_other_containers_and_to_the_host() {
    let world = World::alone().await;
    let parent = small_host(&world);
    let watcher = tokio::spawn(world.runtime.watch_pids(world.dir().join("pids-limit")));
    let limit = || async { wanted(number(parent.join("pids.max")), |it| *it == Some(300)) };
    WAIT.retry("the containers have a common limit", limit).await;

    run(&world, shell("leak", LEAK)).await;

    assert_eq!(number(parent.join("leak/pids.current")), Some(149));
    run(&world, shell("other", "/bin/true | /bin/true && echo done")).await;
    world.runtime.wait("other").await.unwrap();
    let smaller = Resources { memory_bytes: 256 << 20, ..Resources::default() };
    world.runtime.update("leak", smaller, &CgroupSettings::default()).await.unwrap();
    assert_eq!(number(parent.join("leak/pids.max")), Some(150), "after an update");

    let resources = Resources { pids: 1000, ..Resources::default() };
    run(&world, ContainerConfig { resources, ..shell("greedy", LEAK) }).await;

    assert_eq!(number(parent.join("greedy/pids.max")), Some(1000));
    assert_eq!(number(parent.join("pids.current")), Some(299));
    watcher.abort();
}
