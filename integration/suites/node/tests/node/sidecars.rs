//! The network of a sidecar while the daemon is stopped.

mod long {
    use std::net::UdpSocket;

    use node_test::{Netns, Node, until};

    #[test]
    #[ignore = "needs root"]
    fn sidecar_has_no_way_out_after_its_primary_died_without_the_daemon() {
        let node = Node::ready();
        for options in ["--name vpn --cap-add NET_ADMIN", "--name app --network-mode service:vpn"] {
            let line = format!("service create {options} busybox:test sleep 1000000");
            let _ = node.swarm(&Vec::from_iter(line.split(' '))).ok();
        }
        let [vpn, app] = ["vpn", "app"].map(|name| node.process(&node.running(name, 1)[0].id));
        let shared = Netns::open(format!("/proc/{}/ns/net", app.0).as_ref()).unwrap();
        let send = |to: &str| shared.run(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"x", to));
        node.kill_daemon();
        send("192.0.2.1:9").unwrap();

        vpn.kill();

        until("the way out is closed", || match send("192.0.2.1:9") {
            Ok(_) => Err("the packet left".to_owned()),
            Err(_) => Ok(()),
        });
        assert!(app.lives());
        assert!(send("127.0.0.11:53").is_err(), "the resolver forwards queries");
        send("127.0.0.1:9").unwrap();
    }
}
