//! A deployer takes the name of another stack's removed volume.

use std::fs;

use node_test::{Netns, Node, Ran, until, wire};
use testbed::Format;

use super::{Laptop, words};

const FILE: &str = "services:
  db:
    image: busybox:test
    command: [sleep, '100000']
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1ms}}
    volumes: ['data:/data']
volumes: {data: {name: shop_data}}";

fn succeeds(ran: &Ran) -> Result<(), String> {
    if ran.code == Some(0) { Ok(()) } else { Err(ran.to_string()) }
}

#[test]
#[ignore = "needs root"]
fn snapshots_and_copies_of_a_removed_volume_stay_with_its_stack() {
    let node = Node::start();
    let netns = Netns::new();
    wire((node.netns(), "10.77.0.1/24"), (&netns, "10.77.0.2/24"));
    let admin = |line: &str| node.swarm(&words(line)).ok().to_owned();
    admin("init --listen-addr 10.77.0.1:2377");
    admin(&format!("image load -i {}", node.archive(Format::DockerArchive)));
    let dora = Laptop::of_user(&node, &netns, "dora --role deployer --stack shop");
    let dir = dora.home.path().display();
    fs::write(format!("{dir}/compose.yaml"), FILE).unwrap();
    fs::write(format!("{dir}/env"), "RESTIC_PASSWORD=p4ss").unwrap();
    admin(&format!("secret create env {dir}/env"));
    admin(&format!("update --backup-repository {dir} --backup-secret env"));
    admin(&format!("up -p bank -f {dir}/compose.yaml"));
    let _ = node.inside("bank_db.1", "echo rows >/data/table").ok();
    admin("volume backup shop_data");
    // This leaves a stale copy.
    admin("volume restore --yes shop_data");
    admin("stack rm bank");
    until("the volume is removed", || succeeds(&node.swarm(&words("volume rm shop_data"))));

    until("the name is free", || succeeds(&dora.swarm("up -p shop")));

    let list = "volume snapshots --format {{.ID}} shop_data";
    let restore = format!("volume restore --yes --snapshot {} shop_data", admin(list));
    assert_eq!(dora.swarm(list).ok(), "");
    dora.is_refused(&restore, "no such snapshot");
    dora.is_refused("volume restore --yes shop_data", "another stack");
    let id = admin("node inspect --format {{.ID}} self");
    dora.is_refused(&format!("volume rm --node {id} shop_data.stale-1"), "removed volume");
    admin(&restore);
}
