//! A host whose link has a small MTU, behind a path that loses large packets without an ICMP error.

use std::io::Write;
use std::net::TcpListener;

use node_test::{Netns, Node, wire};
use testbed::Format;

const BYTES: usize = 4_000_000;

#[test]
#[ignore = "needs root"]
fn containers_download_megabytes_over_a_small_link() {
    let node = Node::start();
    let outside = Netns::new();
    wire((node.netns(), "192.0.2.1/24"), (&outside, "192.0.2.2/24"));
    node.netns().ip("address add 2001:db8::1/64 dev eth0 nodad");
    node.netns().ip("link set eth0 mtu 1400");
    node.netns().ip("route add default via 192.0.2.2");
    outside.ip("address add 2001:db8::2/64 dev eth0 nodad");
    // A virtual link passes offloaded segments of any size.
    outside.ip("link set eth0 gso_max_segs 1");
    let server = outside.run(|| TcpListener::bind("[::]:80").unwrap());
    std::thread::spawn(move || {
        server.incoming().flatten().for_each(|mut client| drop(client.write_all(&vec![0; BYTES])));
    });
    let _ = node.swarm(&["init", "--advertise-addr", "192.0.2.1"]).ok();
    let _ = node.swarm(&["image", "load", "-i", &node.archive(Format::DockerArchive)]).ok();
    let _ = node.docker("network create --ipv6 local", &[]).ok();
    for network in ["bridge", "local"] {
        let _ = node
            .docker(
                &format!("run -d --name {network} --network {network} busybox:test sleep 1000"),
                &[],
            )
            .ok();
        assert_eq!(node.docker("exec", &[network, "cat", "/sys/class/net/eth0/mtu"]).ok(), "1400");
    }
    let bridge = node.docker("network inspect bridge", &[]);
    assert!(bridge.ok().contains("\"1400\""), "{bridge}");
    let ingress = node.swarm(&["network", "inspect", "ingress"]);
    assert!(ingress.ok().contains("\"1350\""), "{ingress}");

    for mtu in [1400, 1280] {
        node.netns().ip(&format!("link set eth0 mtu {mtu}"));
        for (container, to) in
            [("bridge", "192.0.2.2"), ("local", "192.0.2.2"), ("local", "2001:db8::2")]
        {
            let script = format!("timeout 20 nc {to} 80 | wc -c");
            let received = node.docker("exec", &[container, "sh", "-c", &script]);
            assert_eq!(received.ok(), BYTES.to_string(), "{container} from {to} at {mtu}");
        }
    }
}
