//! Advice of the CNI plugin on a node that is in no cluster.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::process::Command;

use netns_test::Cluster;
use node_test::{Netns, Ran, program};
use serde_json::json;

use crate::{Rig, advised, output, repeat};

const NETWORK: &str = "network create --driver overlay --attachable back";

#[test]
#[ignore = "needs root"]
fn advice_to_create_a_cluster_lets_a_container_attach() {
    let rig = Rig(Cluster::up(1));
    let container = Netns::new();
    let init = leave_for_advice(&rig, &container, "init");

    let _ = rig.on("w1", &init).ok();

    rig.retry("w1", NETWORK);
    attaches(&rig, &container);
}

#[test]
#[ignore = "needs root"]
fn advice_to_join_a_cluster_lets_a_container_attach() {
    let rig = Rig(Cluster::up(1));
    let container = Netns::new();
    rig.run(NETWORK);
    let token = rig.on("m1", "join-token -q worker");
    let join = leave_for_advice(&rig, &container, "join");

    let line = format!("{join} --token {} {}:2377", token.ok(), rig.0.address("m1"));
    let _ = rig.on("w1", &line).ok();

    attaches(&rig, &container);
}

/// Takes w1 out of the cluster. Returns the command with `part` that `ADD` and `STATUS` advise.
fn leave_for_advice(rig: &Rig, container: &Netns, part: &str) -> String {
    let _ = rig.on("w1", "leave").ok();
    let [add, status] = ["ADD", "STATUS"].map(|command| {
        let refused = repeat(|| plugin(rig, container, command), |ran| ran.advice(part).is_some());
        advised(&refused, part, &[])
    });
    assert_eq!(add, status);
    add
}

fn attaches(rig: &Rig, container: &Netns) {
    for command in ["STATUS", "ADD", "DEL"] {
        repeat(|| plugin(rig, container, command), |ran| ran.code == Some(0));
    }
}

/// Calls the plugin as a runtime on w1 does.
fn plugin(rig: &Rig, container: &Netns, command: &str) -> Ran {
    let socket = rig.path("w1/run/swarm.sock");
    let config = json!({ "cniVersion": "1.1.0", "name": "back", "socket": socket });
    let config = File::open(rig.write("cni.json", &config.to_string())).unwrap();
    let mut plugin = Command::new(program());
    plugin.arg0("swarm-cni").env_clear().stdin(config);
    plugin.env("CNI_COMMAND", command).env("CNI_CONTAINERID", "default-mine");
    output(plugin.env("CNI_IFNAME", "eth0").env("CNI_NETNS", container.path()))
}
