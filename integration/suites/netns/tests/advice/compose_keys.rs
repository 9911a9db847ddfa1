//! Advice in the warnings about keys that `swarm up` ignores.

use std::fs;

use node_test::Node;

use crate::{advised, daemon, on, repeat};

#[test]
#[ignore = "needs root"]
fn advice_for_attach_shows_the_output() {
    let node = Node::ready();
    let warned = on(&node, &format!("up {}", project(&node, "hello", "attach: true")));

    let logs = advised(&warned, "service logs", &[]) + " shop_web";

    repeat(|| on(&node, &logs), |ran| ran.stdout.contains("hello"));
}

#[test]
#[ignore = "needs root"]
fn advice_for_develop_deploys_a_change() {
    let node = Node::ready();
    let develop = "develop: {watch: [{action: rebuild, path: src}]}";
    let warned = on(&node, &format!("up {}", project(&node, "hello", develop)));
    let changed = project(&node, "changed", develop);

    let _ = on(&node, &format!("{} {changed}", advised(&warned, "up", &[]))).ok();

    repeat(|| on(&node, "service logs shop_web"), |ran| ran.stdout.contains("changed"));
}

#[test]
#[ignore = "needs root"]
fn advice_for_pull_policy_deploys_a_change() {
    let node = Node::ready();
    let warned = on(&node, &format!("up {}", project(&node, "hello", "pull_policy: daily")));
    let changed = project(&node, "changed", "pull_policy: daily");

    let _ = on(&node, &format!("{} {changed}", advised(&warned, "--pull", &[]))).ok();

    repeat(|| on(&node, "service logs shop_web"), |ran| ran.stdout.contains("changed"));
}

#[test]
#[ignore = "needs root"]
fn advice_for_cgroup_parent_moves_new_tasks() {
    let node = Node::ready();
    // The containerd of the node removes the cgroup of this name when it ends.
    let name = node.dir().join("c").display().to_string().replace(['/', '.'], "-");
    let parent = format!("/swarm-test{name}");
    let key = format!("cgroup_parent: {parent}");
    let warned = on(&node, &format!("up {}", project(&node, "hello", &key)));
    assert!(node.stop_daemon().success(), "{}", node.log());

    let line = format!("{} {parent}", advised(&warned, "--cgroup-parent", &[]));
    let _daemon = daemon::start(&node, &line);

    let _ = on(&node, &format!("up {}", project(&node, "changed", &key))).ok();
    let process = node.process(&node.running("shop_web", 1)[0].id);
    let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", process.0)).unwrap();
    assert!(cgroups.contains(&parent), "{cgroups}");
}

/// Writes a compose file whose service has `key` and prints `word`. Returns the flags of `up` for it.
fn project(node: &Node, word: &str, key: &str) -> String {
    let text = format!(
        "services:
  web:
    image: busybox:test
    command: [sh, -c, 'echo {word}; exec sleep 1000000']
    network_mode: host
    stop_signal: KILL
    deploy: {{update_config: {{monitor: 1s}}}}
    {key}
"
    );
    let path = node.dir().join("compose.yaml");
    fs::write(&path, text).unwrap();
    format!("-f {} -p shop", path.display())
}
