//! Published ports and networks fit the nodes' hosts: their ports in use, subnets and MTU.

use std::net::TcpListener;

use netns_test::Cluster;
use node_test::until;

use crate::service::{create, inside};

#[test]
#[ignore = "needs root"]
fn a_port_that_a_node_listens_on_is_not_published() {
    let cluster = Cluster::of(1, 1);
    cluster.load_image();
    let listen = || TcpListener::bind("0.0.0.0:2222").unwrap();
    let process = cluster.netns("w1").run(listen);
    let new = ["service", "create", "-d", "--name", "ssh", "--replicas", "0"];
    let new = [&new[..], &["--publish", "2222:80", "busybox:test"]].concat();
    let refused = until("the port is refused", || {
        let ran = cluster.swarm("m1", &new);
        if ran.code == Some(1) {
            return Ok(ran);
        }
        let _ = cluster.swarm("m1", &["service", "rm", "ssh"]).ok();
        Err(ran.to_string())
    });
    for part in ["port 2222/tcp", "node w1,", "--allow-port-conflict"] {
        assert!(refused.refusal().contains(part), "{refused}");
    }

    create(&cluster, "web", &["--publish", "8080:8080"]);
    let add = ["service", "update", "-d", "--publish-add", "2222:8080"];
    let refused = cluster.swarm("m1", &[&add[..], &["web"]].concat());
    assert!(refused.refusal().contains("node w1,"), "{refused}");
    let _ = cluster.swarm("m1", &[&add[..], &["--allow-port-conflict", "web"]].concat()).ok();
    let _ = cluster.swarm("m1", &["service", "update", "-d", "--label-add", "a=b", "web"]).ok();
    until("node ls names the conflict", || {
        let listed = cluster.swarm("m1", &["node", "ls"]);
        let has_warning = listed.stderr.contains("node w1: port 2222/tcp");
        if has_warning { Ok(()) } else { Err(listed.to_string()) }
    });
    drop(process);
}

#[test]
#[ignore = "needs root"]
fn networks_avoid_the_subnets_of_hosts() {
    let cluster = Cluster::of(1, 1);
    let one = cluster.netns("m1");
    let two = cluster.netns("w1");
    two.ip(&format!("link add lan0 type veth peer name lan0 netns {}", one.path()));
    two.ip("address add 10.0.1.7/24 dev lan0");
    two.ip("link set lan0 up");
    two.ip("route add 10.0.0.0/8 dev eth0");
    let create = |name: &str, subnet: &str| {
        let subnet = if subnet.is_empty() { Vec::new() } else { vec!["--subnet", subnet] };
        let line = [&["network", "create", "-d", "overlay"], &subnet[..], &[name]].concat();
        cluster.swarm("m1", &line)
    };
    let refused = until("the subnet is refused", || {
        let ran = create("lan", "10.0.1.0/25");
        if ran.code == Some(1) {
            return Ok(ran);
        }
        let _ = cluster.swarm("m1", &["network", "rm", "lan"]).ok();
        Err(ran.to_string())
    });
    assert!(refused.refusal().contains("of node w1:"), "{refused}");

    let wide = create("wide", "10.9.9.0/24");
    assert_eq!(wide.code, Some(0), "{wide}");
    assert!(wide.stderr.contains("wide route of node w1:"), "{wide}");
    for (name, expected) in [("a", "10.0.0.0/24"), ("b", "10.0.2.0/24")] {
        let _ = create(name, "").ok();
        until("the network has its subnet", || {
            let format = "{{range .IPAM.Config}}{{.Subnet}}{{end}}";
            let seen = cluster.swarm("m1", &["network", "inspect", "--format", format, name]);
            if seen.ok() == expected { Ok(()) } else { Err(seen.to_string()) }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn a_node_with_a_smaller_mtu_gets_large_answers() {
    let cluster = Cluster::of(1, 1);
    cluster.load_image();
    let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "back"]).ok();
    let new = |name: &str, node: &str, command: &[&str]| {
        let place = format!("node.hostname=={node}");
        let how =
            ["service", "create", "--name", name, "--network", "back", "--constraint", &place];
        let _ = cluster.swarm("m1", &[&how[..], &["busybox:test"], command].concat()).ok();
    };
    new("files", "m1", &["httpd", "-f", "-p", "8080", "-h", "/bin"]);
    new("asker", "w1", &["sleep", "100000"]);
    let download = || {
        let script = "timeout 5 wget -qO- http://files:8080/busybox | wc -c";
        let size: u64 = inside(&cluster, "asker.1", script).trim().parse().unwrap();
        if size > 500_000 { Ok(()) } else { Err(format!("{size} bytes")) }
    };
    until("the answer arrives", download);

    cluster.netns("w1").ip("link set eth0 mtu 1400");
    until("node ls warns of the MTU", || {
        let listed = cluster.swarm("m1", &["node", "ls"]);
        let has_warning =
            listed.stderr.contains("node w1: the MTU between this host and the other nodes");
        if has_warning { Ok(()) } else { Err(listed.to_string()) }
    });
    until("the answer arrives in smaller packets", download);
    let _ = cluster.swarm("m1", &["network", "create", "-d", "overlay", "small"]).ok();
    until("new networks fit the node", || {
        let seen = cluster.swarm("m1", &["network", "inspect", "small"]);
        if seen.ok().contains("\"1350\"") { Ok(()) } else { Err(seen.to_string()) }
    });
}

#[test]
#[ignore = "needs root"]
fn megabytes_cross_an_overlay_and_the_mesh() {
    let cluster = Cluster::of(1, 1);
    cluster.load_image();
    let _ = cluster.swarm("m1", &["network", "create", "back"]).ok();
    for (flags, script) in [
        (
            "files --constraint node.hostname==m1 -p 8080:80",
            "head -c 8000000 /dev/zero >/big; exec httpd -f -h /",
        ),
        ("asker --constraint node.hostname==w1", "exec sleep 100000"),
    ] {
        let line = format!("service create --network back --name {flags} busybox:test sh -c");
        let _ = cluster.swarm("m1", &Vec::from_iter(line.split(' ').chain([script]))).ok();
    }

    let published = ["m1", "w1"].map(|node| format!("{}:8080", cluster.address(node)));
    for server in ["files", &published[0], &published[1]] {
        until(&format!("8 MB arrive from {server}"), || {
            let size =
                inside(&cluster, "asker.1", &format!("timeout 30 wget -qO- {server}/big | wc -c"));
            if size.trim() == "8000000" { Ok(()) } else { Err(size) }
        });
    }
}
