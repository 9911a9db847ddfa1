//! A node whose daemon and containerd share one small disk.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use docker_test::Docker;
use node_test::Node;
use rustix::fs::statvfs;
use testbed::Format;

const MIB: u64 = 1 << 20;
const RESERVE: u64 = 512 * MIB;

/// A sparse ext4 file system on a loop device.
struct Disk {
    node: Node,
    top: PathBuf,
}

impl Disk {
    fn with_node() -> Self {
        let node = Node::start();
        assert!(node.stop_daemon().success(), "{}", node.log());
        let script =
            "truncate -s 1G disk.img; mkfs.ext4 -q -m 0 -E assume_storage_prezeroed=1 disk.img
            mkdir disk; mount -o loop disk.img disk; mkdir disk/state disk/root
            mount --bind disk/state state; mount --bind disk/root c/root";
        let made = Command::new("sh").args(["-ec", script]).current_dir(node.dir()).output();
        assert!(made.as_ref().unwrap().status.success(), "{made:?}");
        node.restart_containerd();
        node.start_daemon();
        let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
        Self { top: node.dir().join("disk"), node }
    }

    fn free(&self) -> u64 {
        let found = statvfs(&self.top).unwrap();
        found.f_bavail * found.f_frsize
    }

    /// Takes blocks until `left` bytes are free. With 0, also every block that a write can still get.
    fn fill(&self, left: u64) {
        let path = self.top.join("foreign");
        let mut file = File::options().append(true).create(true).open(&path).unwrap();
        let length = file.metadata().unwrap().len() + self.free().saturating_sub(left.max(MIB));
        // Fails if a container takes the blocks first.
        let _ = Command::new("fallocate").arg(format!("--length={length}")).arg(path).output();
        while left == 0 && file.write_all(&[1; 4096]).is_ok() {}
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let mut unmount = Command::new("umount");
        let _ = unmount.args(["--lazy", "state", "disk"]).current_dir(self.node.dir()).status();
    }
}

#[test]
#[ignore = "needs root"]
fn writers_keep_the_reserve_and_removals_work_on_a_full_disk() {
    let disk = Disk::with_node();
    let docker = Docker::at(&disk.node.dir().join("run/docker.sock"));
    let line = |line: &str| docker.run(&line.split(' ').collect::<Vec<_>>());
    let start = |flags: &str, script: &str| {
        let flags: Vec<_> = flags.split(' ').collect();
        let run = ["run", "--network", "none", "--stop-signal", "KILL"];
        let _ =
            docker.run(&[&run, &flags[..], &["busybox:test", "sh", "-c", script]].concat()).ok();
    };
    start("-d --name idle -v data:/data", "exec sleep 1000");
    start("--name ended -v /anonymous", "true");
    let greedy =
        "until [ -e /data/go ]; do sleep 0.1; done; while :; do cat /dev/zero >>/data/all; done";
    start("-d --name greedy --log-driver none -v data:/data", greedy);
    disk.fill(RESERVE + 4 * MIB);

    let noise = "for n in $(seq 24); do head -c 1000000 /dev/zero | tr '\\0' x; echo; done";
    start("-d --name noisy --log-opt max-size=2g", noise);
    assert_eq!(line("wait noisy").ok(), "0");
    assert!(disk.free() > RESERVE - 8 * MIB, "logs leave {} MiB", disk.free() / MIB);
    let large = disk.node.dir().join("large");
    fs::write(&large, vec![1; 24 << 20]).unwrap();
    let copied = line(&format!("cp {} idle:/large", large.display()));
    // `docker` may notice the closed connection before it reads the reason. The log has only the code.
    let refusal = r#"call="Files/Write" object="idle" detail="/" reason="FailedPrecondition""#;
    assert!(copied.code == Some(1) && disk.node.log().contains(refusal), "{copied}");
    assert!(disk.free() > RESERVE - 12 * MIB, "cp leaves {} MiB", disk.free() / MIB);

    disk.fill(4 * MIB);
    let _ = line("exec idle touch /data/go").ok();
    for command in [
        "stop idle",
        "stop greedy",
        "rm ended",
        "container prune -f",
        "volume rm data",
        "volume prune -f",
        "rmi busybox:test",
    ] {
        disk.fill(0);
        assert!(disk.free() < MIB, "before {command}");
        let _ = line(command).ok();
    }
    for list in ["ps -aq", "volume ls -q", "images -q"] {
        assert_eq!(line(list).ok(), "", "{list}");
    }
}
