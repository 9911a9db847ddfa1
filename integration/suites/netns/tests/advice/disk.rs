//! Advice about a full disk.

use std::process::Command;
use std::time::Duration;

use mkimage::{Config, Format, Image, Layers, Tree};
use node_test::{Node, Ran};
use rustix::fs::statvfs;
use testbed::{Front, Registry, busybox};

use crate::{advised, on, output, repeat};

const MIB: u64 = 1 << 20;
const RESERVE: u64 = 512 * MIB;
/// Size of the image that nothing uses.
const UNUSED: usize = 64 << 20;
/// containerd's directory, below that of the node.
const ROOT: &str = "c/root";

#[test]
#[ignore = "needs root"]
fn advice_about_a_full_disk_makes_room() {
    let node = node_with_disk(&[]);

    fill(&node, |size| size * 11 / 100);
    let is_named =
        |ran: &Ran| ran.stdout.lines().any(|it| it.contains(ROOT) && it.contains("% full"));
    let doctor = repeat(|| on(&node, "doctor"), is_named);
    prune(&node, &doctor, "image prune");
    prune(&node, &doctor, "volume prune");
    repeat(|| on(&node, "doctor"), |ran| !is_named(ran));
    // A node that keeps changing reports less and less often.
    assert!(node.stop_daemon().success(), "{}", node.log());
    node.start_daemon();

    fill(&node, |_| RESERVE);
    let is_full = |ran: &Ran| ran.stderr.contains("the disk is full");
    prune(&node, &repeat(|| on(&node, "node ls"), is_full), "image prune");
    repeat(|| on(&node, "node ls"), |ran| !is_full(ran));

    fill(&node, |_| RESERVE);
    let load = format!("image load -i {}", node.archive(Format::DockerArchive));
    prune(&node, &on(&node, &load), "image prune");
    repeat(|| on(&node, &load), |ran| ran.code == Some(0));
}

#[test]
#[ignore = "needs root"]
fn filling_disk_keeps_the_image_of_the_builder() {
    let node = node_with_disk(&["--builder-image", "127.0.0.1:5000/builder:1"]);
    let dir = tempfile::tempdir().unwrap();
    let registry = node.netns().run(|| {
        let registry = Registry::start_on(5000, dir.path(), &Front::default());
        for name in ["builder", "other"] {
            let config = Config { env: vec![format!("NAME={name}")], ..Config::default() };
            busybox("web:1", &config, Layers::Gzip).push(&registry.host(), name, "1").unwrap();
        }
        registry
    });
    // The cleanup takes the oldest image first.
    for name in ["builder", "other"] {
        let _ = on(&node, &format!("image pull {}/{name}:1", registry.host())).ok();
    }
    assert!(node.stop_daemon().success(), "{}", node.log());
    node.set_clock(Duration::from_secs(2 * 3600));
    node.start_daemon();

    fill(&node, |size| size * 11 / 100);

    repeat(|| on(&node, "image inspect 127.0.0.1:5000/other:1"), |ran| ran.code != Some(0));
    let _ = on(&node, "image inspect 127.0.0.1:5000/builder:1").ok();
}

/// A manager whose images are on a sparse file system. A tenth of that is more than the reserve.
fn node_with_disk(arguments: &[&str]) -> Node {
    let node = Node::start_with(arguments);
    assert!(node.stop_daemon().success(), "{}", node.log());
    // The end of containerd unmounts it.
    shell(
        &node,
        &format!(
            "truncate -s 6G disk.img; mkfs.ext4 -q -m 0 -E assume_storage_prezeroed=1 disk.img
            mount -o loop disk.img {ROOT}"
        ),
    );
    node.restart_containerd();
    node.start_daemon();
    let _ = on(&node, "init").ok();
    node
}

/// Loads an image, and takes blocks until a little less is free than `limit` of the disk's size.
fn fill(node: &Node, limit: fn(u64) -> u64) {
    shell(node, &format!("rm -f {ROOT}/filler; sync -f {ROOT}"));
    let mut tree = Tree::default();
    tree.add_file("/data", 0o644, vec![1; UNUSED]);
    node.load(&Image::build("unused:1", &Config::default(), vec![tree], Layers::Plain).unwrap());
    shell(node, &format!("sync -f {ROOT}"));
    let found = statvfs(node.dir().join(ROOT)).unwrap();
    let free = found.f_bavail * found.f_frsize;
    let used = (found.f_blocks - found.f_bfree) * found.f_frsize;
    let length = free - limit(used + free) + 8 * MIB;
    shell(node, &format!("fallocate --length={length} {ROOT}/filler"));
}

/// `--force` answers the question of the command.
#[track_caller]
fn prune(node: &Node, advising: &Ran, part: &str) {
    let _ = on(node, &(advised(advising, part, &[]) + " --force")).ok();
}

#[track_caller]
fn shell(node: &Node, script: &str) {
    let _ = output(Command::new("sh").args(["-ec", script]).current_dir(node.dir())).ok();
}
