//! Bind mounts and placeholders when `swarm up` runs on a laptop.

use std::fs;

use node_test::{Netns, Node, wire};
use testbed::Format;

use super::{Laptop, words};

#[test]
#[ignore = "needs root"]
fn laptop_bundles_a_placeholder_and_notices_a_replaced_folder() {
    let node = Node::start();
    let netns = Netns::new();
    wire((node.netns(), "10.77.0.1/24"), (&netns, "10.77.0.2/24"));
    let _ = node.swarm(&words("init --listen-addr 10.77.0.1:2377")).ok();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let admin = Laptop::of_user(&node, &netns, "ann --role admin");
    let deployer = Laptop::of_user(&node, &netns, "ci --role deployer --stack s");
    let site = node.dir().join("site");
    let file = format!(
        "name: s
services:
  web: {{image: 'busybox:test', command: sleep 100000, stop_signal: KILL, network_mode: none,
    volumes: ['{}:/site:ro'],
    deploy: {{update_config: {{monitor: 1ms}}, placement: {{constraints: [node.role==manager]}}}}}}
  app: {{image: 'busybox:test', command: sleep 100000, stop_signal: KILL, network_mode: none,
    volumes: ['./plugins:/plugins:ro'], deploy: {{update_config: {{monitor: 1ms}}}}}}",
        site.display()
    );
    for laptop in [&admin, &deployer] {
        fs::write(laptop.home.path().join("compose.yaml"), &file).unwrap();
        fs::create_dir(laptop.home.path().join("plugins")).unwrap();
    }
    let first = admin.swarm("up");
    assert!(
        first.code == Some(0) && first.stderr.contains("./plugins has no content yet"),
        "{first}"
    );
    fs::remove_dir(&site).unwrap();
    fs::create_dir(&site).unwrap();
    fs::write(site.join("f"), "new").unwrap();

    let warned = deployer.swarm("up");
    let restarted = admin.swarm("up");

    assert!(warned.code == Some(0) && warned.stderr.contains("ask an admin to run"), "{warned}");
    assert!(restarted.stderr.contains("/site was replaced on the host"), "{restarted}");
    assert_eq!(node.inside("s_web", "cat /site/f").ok(), "new");
    assert_eq!(node.inside("s_app", "ls -A /plugins").ok(), "");
}
