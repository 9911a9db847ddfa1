//! Invented GPUs on one node, for plain containers and for services.

use std::fs;

use docker_test::Docker;
use node_test::{Node, until};

/// The first GPU is the host's kernel log, which a container can only open with a rule in its cgroup.
const FILE: &str = "
cdiVersion: 0.7.0
kind: nvidia.com/gpu
containerEdits:
  env: [DRIVER=1]
  additionalGids: [4242]
  mounts: [{hostPath: DIR/library, containerPath: /usr/lib/libcuda.so, options: [ro, bind]}]
  hooks: [{hookName: createContainer, path: /bin/sh, args: [sh, -c, 'echo > DIR/hooked']}]
devices:
- {name: '0', containerEdits: {deviceNodes: [&a {path: /dev/nvidia0, hostPath: /dev/kmsg}]}}
- {name: '1', containerEdits: {deviceNodes: [&b {path: /dev/nvidia1, type: c, major: 1, minor: 5}]}}
- {name: GPU-a, containerEdits: {deviceNodes: [*a]}}
- {name: all, containerEdits: {deviceNodes: [*a, *b]}}
";
const REPORT: &str = "echo $(cd /dev; ls | grep nvidia) $DRIVER $(cat /usr/lib/libcuda.so) \
    $(id -G | grep -o 4242) $(for it in /dev/nvidia*; do true > $it || echo closed; done)";

#[test]
#[ignore = "needs root"]
fn story_container_gets_exactly_its_devices() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let node = Node::ready_with(&["--cdi-spec-dir", path]);
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    fs::write(dir.path().join("library"), "lib").unwrap();
    fs::write(dir.path().join("broken.json"), "{").unwrap();
    fs::write(dir.path().join("nvidia.yaml"), FILE.replace("DIR", path)).unwrap();
    let mut failures = Vec::new();

    for (flags, expected) in [
        ("--name all --gpus all", "nvidia0 nvidia1 1 lib 4242"),
        ("--gpus device=GPU-a", "nvidia0 1 lib 4242"),
        ("--runtime nvidia -e NVIDIA_VISIBLE_DEVICES=1", "nvidia1 1 lib 4242"),
        ("--gpus 3", "needs 3 nvidia.com/gpu, 2 available"),
    ] {
        let flags: Vec<&str> = flags.split(' ').collect();
        let ran =
            docker.run(&[&["run"], &flags[..], &["busybox:test", "sh", "-c", REPORT]].concat());
        if ran.stdout.trim() != expected && !ran.stderr.contains(expected) {
            failures.push(format!("expected {expected}: {ran}"));
        }
    }
    let format = "{{json .HostConfig.DeviceRequests}}";
    let inspected = docker.run(&["inspect", "--format", format, "all"]);
    until("the devices and the broken file in the node's description", || {
        let shown = node.swarm(&["node", "inspect", "--pretty", "self"]).stdout;
        let parts = ["nvidia.com/gpu=GPU-a (stands for 0)", "broken.json is not used"];
        if parts.iter().all(|part| shown.contains(part)) { Ok(()) } else { Err(shown) }
    });
    let line =
        "service create -d --name own --replicas 2 --generic-resource gpu=1 busybox:test sh -c";
    let script = format!("{REPORT} $DOCKER_RESOURCE_GPU; exec sleep 100000");
    let _ = node.swarm(&[line.split(' ').collect(), vec![script.as_str()]].concat()).ok();
    until("each task has its own GPU", || {
        let logs = node.swarm(&["service", "logs", "--raw", "own"]).stdout;
        let mut lines: Vec<&str> = logs.lines().collect();
        lines.sort_unstable();
        let is_done = lines == ["nvidia0 1 lib 4242 0", "nvidia1 1 lib 4242 1"];
        if is_done { Ok(()) } else { Err(format!("{logs}\n{:?}", node.history_now("own"))) }
    });
    fs::write(dir.path().join("nvidia.yaml"), FILE.replace("DIR", path).replace("R=1", "R=2"))
        .unwrap();
    let restarted = docker.run(&["start", "--attach", "all"]);

    assert_eq!(restarted.ok(), "nvidia0 nvidia1 2 lib 4242");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(dir.path().join("hooked").exists());
    let request = r#""Count":-1,"DeviceIDs":null,"Capabilities":[["gpu"]],"Options":{}"#;
    assert!(inspected.ok().contains(request), "{inspected}");
}
