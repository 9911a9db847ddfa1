//! Another interface and another port for the traffic of containers between nodes.

use netns_test::Cluster;
use node_test::until;

use crate::service::{create, inside, on};

/// Drops what would reach a node by its first interface or by the usual port.
const ONLY: &str = "nft 'table inet only { chain input { type filter hook input priority 0; \
                    iifname eth0 meta l4proto udp drop; iifname eth1 udp dport != 7789 drop; }; }'";

#[test]
#[ignore = "needs root"]
fn containers_use_the_interface_and_port_that_init_and_join_name() {
    let cluster = Cluster::of(1, 1);
    let _ = cluster.swarm("w1", &["leave"]).ok();
    let _ = cluster.swarm("m1", &["leave", "--force"]).ok();
    let one = cluster.netns("m1");
    let two = cluster.netns("w1");
    one.ip(&format!("link add eth1 type veth peer name eth1 netns {}", two.path()));
    for (node, netns, address) in [("m1", &one, "192.168.77.1/24"), ("w1", &two, "192.168.77.2/24")]
    {
        netns.ip(&format!("address add {address} dev eth1"));
        netns.ip("link set eth1 up");
        assert_eq!(on(&cluster, node, ONLY), "");
    }

    let refused = cluster.swarm("m1", &["init", "--data-path-addr", "eth7"]);
    assert!(refused.refusal().contains("192.168.77.1 on interface eth1"), "{refused}");
    let data_path = ["--data-path-addr", "eth1", "--data-path-port", "7789"];
    let init = [&["init", "--advertise-addr", "eth0"], &data_path[..]].concat();
    let _ = cluster.swarm("m1", &init).ok();
    let token = cluster.swarm("m1", &["join-token", "-q", "worker"]).ok().to_owned();
    let manager = cluster.address("m1").to_string();
    let join = ["join", "--token", &token, "--data-path-addr", "192.168.77.2", &manager];
    let _ = cluster.swarm("w1", &join).ok();
    let info = cluster.swarm("m1", &["info"]);
    for line in [" Data Path Address: 192.168.77.1\n", " Data Path Port: 7789\n"] {
        assert!(info.stdout.contains(line), "{info}");
    }

    cluster.load_image();
    let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "back"]).ok();
    let place = |node| format!("node.hostname=={node}");
    let flags = ["--network", "back", "--publish", "8080:8080", "--constraint"];
    create(&cluster, "web", &[&flags[..], &[&place("w1")]].concat());
    create(&cluster, "asker", &["--network", "back", "--constraint", &place("m1")]);
    let published = format!("timeout 5 busybox wget -qO- http://{manager}:8080/");
    let answers = || {
        let by_name = inside(&cluster, "asker.1", "timeout 5 wget -qO- http://web:8080/ || true");
        let by_port = on(&cluster, "w1", &published);
        let right = by_name.starts_with("web-1 ") && by_port.starts_with("web-1 ");
        if right { Ok(()) } else { Err(format!("{by_name}; {by_port}")) }
    };
    until("the service answers", answers);

    // The node keeps its address, and tells it again.
    let _ = cluster.dev(&["kill", "w1"]).ok();
    let _ = cluster.dev(&["start", "w1"]).ok();
    let info = cluster.swarm("w1", &["info"]);
    assert!(info.stdout.contains(" Data Path Address: 192.168.77.2\n"), "{info}");
    until("the service answers after a restart", answers);
}
