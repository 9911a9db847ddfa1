//! A deployer with a pattern of stacks, and grants that are missing before a build.

use node_test::{Netns, Node, wire};
use testbed::Format;

use super::{Laptop, words};

const FILE: &str = "services:
  web:
    image: busybox:test
    command: [sleep, '100000']
    stop_signal: SIGKILL
    network_mode: none";
const BUILT: &str = "services:
  web: {build: ., ports: ['8080:80'], labels: {swarm.https: 'shop.internal'}}
  agent: {build: ., privileged: true}";

#[test]
#[ignore = "needs root"]
fn pattern_grants_preview_stacks_with_one_quota() {
    let node = Node::start();
    let netns = Netns::new();
    wire((node.netns(), "10.77.0.1/24"), (&netns, "10.77.0.2/24"));
    let _ = node.swarm(&words("init --listen-addr 10.77.0.1:2377")).ok();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let _ = node.swarm(&words("update --stack-quota services=2")).ok();
    for pattern in ["*", "shop*", "*-pr", "shop-*-a", "shop_pr-*", "shop-pr-?"] {
        let ran = node.swarm(&["user", "create", "x", "--role", "deployer", "--stack", pattern]);
        assert!(ran.refusal().contains("invalid stack pattern"), "{ran}");
    }
    let ci = Laptop::of_user(&node, &netns, "ci --role deployer --stack shop-pr-*");
    let file = ci.home.path().join("compose.yaml");
    std::fs::write(&file, FILE).unwrap();
    let _ = node.swarm(&["up", "--detach", "-p", "shop", "-f", file.to_str().unwrap()]).ok();

    let first = ci.swarm("up --detach -p shop-pr-1");
    let _ = ci.swarm("up --detach -p shop-pr-2").ok();

    assert!(first.code == Some(0) && first.stderr.contains("(context prod):"), "{first}");
    assert_eq!(ci.swarm("stack ls --format {{.Name}}").ok(), "shop-pr-1\nshop-pr-2");
    ci.is_refused("up --detach -p shop-pr-3", "the stacks shop-pr-* together would use services=3");
    ci.is_refused("up --detach -p shop", "may not change or use objects of stack shop;");
    ci.is_refused("up --detach -p shop-pr-1_a", "permission denied");
    let _ = ci.swarm("down -p shop-pr-1").ok();
    let _ = ci.swarm("up --detach -p shop-pr-3").ok();

    std::fs::write(&file, BUILT).unwrap();
    let ran = ci.swarm("up --build -p shop-pr-4");
    for part in ["--port-add 8080", "--hostname-add shop.internal", "host access", "services=4"] {
        assert!(ran.refusal().contains(part) && !ran.stderr.contains("buildx"), "{part}: {ran}");
    }
}
