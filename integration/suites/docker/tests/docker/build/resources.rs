//! Builds and their images on a host that is short of memory or disk space.

use std::process::Command;

use node_test::{Node, SmallHost, until};

use super::builder::BUILDS;
use super::{Rig, SLEEPER, assert_fails_with, run};

const MIB: u64 = 1 << 20;

#[test]
#[ignore = "needs root"]
fn build_dies_before_a_task_with_a_reservation() {
    let host = SmallHost::new("build", 1024);
    let rig = Rig::on(host.node(&["--memory-reserve", "128M"]));
    rig.node.load_builder();
    let hold = "dd if=/dev/zero bs=200M | { head -c1 >/dev/null; sleep 1000; }";
    rig.node.serve("app", &["--reserve-memory", "500M"], &["sh", "-c", hold]);
    let task = rig.node.running("app", 1).remove(0);
    // The first one fits beside what the task uses, but not beside what it reserves.
    let leaks = [
        "RUN dd if=/dev/zero of=/dev/null bs=550M count=1",
        "RUN --mount=type=tmpfs,target=/t dd if=/dev/zero of=/t/file bs=1M count=2000",
        "RUN for i in $(seq 60); do dd if=/dev/zero bs=20M | sleep 5 & done; wait; exit 1",
    ];

    for (build, leak) in BUILDS.into_iter().zip(leaks) {
        rig.project(leak);
        let ran = rig.run(build);

        assert_fails_with(&ran, "the build ran out of memory");
        assert_fails_with(&ran, "neither use nor reserve, at most 396MiB");
    }

    assert_eq!(rig.node.running("app", 1)[0].id, task.id);
    let _ = rig.node.inside("app", "pidof dd").ok();
    rig.project("RUN exit 3");
    let failed = rig.run(BUILDS[0]);
    assert!(!failed.refusal().contains("out of memory"), "{failed}");
    rig.project("RUN dd if=/dev/zero of=/dev/null bs=200M count=1; dd if=/dev/zero of=/f bs=1M count=600; rm /f");
    rig.ok(BUILDS[0]);
}

fn shell(node: &Node, script: &str) -> String {
    run(Command::new("sh").args(["-ec", script]).current_dir(node.dir())).ok().to_owned()
}

/// A manager whose images are on a sparse file system of 3 GiB. The end of containerd unmounts it.
fn rig_with_small_disk() -> Rig {
    let node = Node::start();
    assert!(node.stop_daemon().success(), "{}", node.log());
    shell(
        &node,
        "truncate -s 3G disk.img; mkfs.ext4 -q -m 0 -E assume_storage_prezeroed=1 disk.img
        mount -o loop disk.img c/root",
    );
    node.restart_containerd();
    node.start_daemon();
    let rig = Rig::on(node);
    rig.ok("swarm init");
    rig.ok(&format!("swarm image load -i {}", rig.node.archive(mkimage::Format::DockerArchive)));
    rig.node.load_builder();
    rig
}

fn free_bytes(node: &Node) -> u64 {
    shell(node, "sync -f c/root; df --block-size=1 --output=avail c/root | tail -n 1")
        .trim()
        .parse()
        .unwrap()
}

#[track_caller]
fn until_lost(rig: &Rig, expected: &[&str]) {
    until(&format!("the revisions {expected:?} are lost"), || {
        let list = rig.ok("swarm stack status --all --format {{.Revision}}:{{.State}} shop");
        let lost =
            list.lines().rev().filter_map(|it| it.strip_suffix(":completed, not restorable"));
        if lost.eq(expected.iter().copied()) { Ok(()) } else { Err(list) }
    });
}

#[test]
#[ignore = "needs root"]
fn full_disk_takes_the_images_of_the_oldest_revisions() {
    let rig = rig_with_small_disk();
    // Each image takes 40 MiB: its layer, and the unpacked files.
    for release in 1..=6 {
        rig.project(&format!(
            "RUN echo {release} >/out; dd if=/dev/urandom of=/data bs=1M count=20"
        ));
        rig.ok("swarm up --build");
    }
    rig.ok("swarm image prune --force");
    until_lost(&rig, &[]);

    // A node makes room until 1 GiB is free.
    let filler = free_bytes(&rig.node) - 1024 * MIB + 60 * MIB;
    shell(&rig.node, &format!("fallocate --length={filler} c/root/filler"));

    until_lost(&rig, &["1", "2"]);
    let status = rig.run("swarm stack status shop");
    assert!(status.stderr.contains("Revisions 1, 2 cannot be restored"), "{status}");
    assert!(rig.ok("swarm history --stack shop").contains("Revision 2 cannot be restored"));
    let refused = rig.run("swarm stack rollback --revision 2 shop");
    assert_fails_with(&refused, "revision 2 of stack shop cannot be restored");
    assert_eq!(rig.ok("swarm stack status --quiet shop"), "6");

    let before = free_bytes(&rig.node);
    rig.ok("swarm image prune --all --force");
    assert!(free_bytes(&rig.node) > before + 75 * MIB, "stopped tasks hold the layers");
    until_lost(&rig, &["1", "2", "3", "4"]);
    rig.ok("swarm service logs shop_app");

    shell(&rig.node, "fallocate --length=300M c/root/more");
    rig.ok("swarm stack rollback shop");
    assert_eq!(rig.ok("swarm exec shop_app cat /out"), "5");
    rig.ok("swarm stack rollback --revision 6 shop");
    assert_eq!(rig.ok("swarm exec shop_app cat /out"), "6");
}

#[test]
#[ignore = "needs root"]
fn prune_keeps_the_images_of_services_without_tasks() {
    let rig = Rig::on(Node::ready());
    for name in ["tag", "pinned", "job", "stopped", "unused"] {
        let config =
            mkimage::Config { labels: [(name.into(), String::new())].into(), ..Default::default() };
        rig.node.load(&testbed::busybox(&format!("{name}:1"), &config, mkimage::Layers::Plain));
    }
    let create = "swarm service create --detach --name";
    rig.ok(&format!("{create} tag --replicas 0 --no-resolve-image tag:1"));
    rig.ok(&format!("{create} pinned --replicas 0 pinned:1"));
    rig.ok(&format!("{create} job --mode replicated-job --label swarm.schedule=@monthly job:1"));
    rig.write(
        "compose.yaml",
        &format!("name: shop\nservices: {{app: {{image: 'stopped:1', {SLEEPER}}}}}"),
    );
    rig.ok("swarm up");
    rig.ok("swarm stack stop shop");

    for program in ["swarm", "docker"] {
        rig.ok(&format!("{program} image prune --all --force"));

        let listed = rig.ok("swarm image ls --format {{.Repository}}");
        let left = std::collections::BTreeSet::from_iter(listed.lines());
        assert_eq!(left, ["job", "pinned", "stopped", "tag"].into(), "{program}");
    }
    assert_fails_with(&rig.run("swarm image rm tag:1"), "a service needs it");
    rig.ok("swarm stack start shop");
}
