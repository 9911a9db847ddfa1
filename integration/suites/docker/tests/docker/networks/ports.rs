//! Published ports of containers, of tasks in host mode, and of the routing mesh.

use std::net::UdpSocket;
use std::time::Duration;

use node_test::until;

use super::Host;

pub(super) fn a_port_has_one_owner(host: &Host) {
    for (port, protocol) in [(8091, "tcp"), (8092, "udp")] {
        let publish = format!("-p {port}:80/{protocol}");
        let name = format!("first-{protocol}");
        host.serve("first", &publish);
        let text = format!("port {port}/{protocol} is used by a process or container of node");
        host.refuses(&Host::service_line("second", &publish), &text);
        host.ok("rm -f first");

        until("the port is free", || {
            let created = host.run(&Host::service_line(&name, &publish));
            if created.code == Some(0) { Ok(()) } else { Err(created.to_string()) }
        });
        host.task(&name);
        let text = "is already in use by a service: port is already allocated";
        host.refuses(&format!("run --rm {publish} busybox:test true"), text);
    }
    host.serve("range", "-p 8091-8092:80");
    assert_eq!(host.ok("port range 80/tcp").lines().next(), Some("0.0.0.0:8092"));
    host.ok("rm -f range");
    host.ok("service rm first-tcp first-udp");
}

/// The client keeps its port, and sends while no container has the published port.
pub(super) fn udp_clients_reach_the_next_container(host: &Host) {
    let client = host.node.netns().run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    let send = |to: &str| drop(client.send_to(b"ping", to));
    let [second, fourth] =
        [5302, 5304].map(|port| format!("{}0.1:{port}", super::bridge_prefix(host)));
    let ports = ["127.0.0.1:5301", &second, "127.0.0.1:5303", &fourth];
    let are_answered = || {
        let receivers =
            ["udp".to_owned(), "udp".to_owned(), host.task("direct"), host.task("mesh")];
        for (to, container) in ports.into_iter().zip(receivers) {
            assert_answered(host, &client, to, &container);
        }
    };

    ports.into_iter().for_each(send);
    host.serve("udp", "-p 127.0.0.1:5301:53/udp -p 5302:53/udp");
    host.service("direct", "-p mode=host,published=5303,target=53,protocol=udp");
    host.service("mesh", "-p 5304:53/udp");
    are_answered();

    host.ok("stop udp");
    host.ok("service scale -d direct=0 mesh=0");
    until("the tasks have ended", || {
        let names = host.ok("ps --format {{.Names}}");
        if names.contains("direct.") || names.contains("mesh.") { Err(names) } else { Ok(()) }
    });
    ports.into_iter().for_each(send);
    host.ok("start udp");
    host.ok("service scale -d direct=1 mesh=1");
    are_answered();
    host.ok("rm -f udp");
    host.ok("service rm direct mesh");
}

/// busybox has no server for UDP, so the test answers in the namespace of the container.
fn assert_answered(host: &Host, client: &UdpSocket, to: &str, container: &str) {
    let server = host.netns(container).run(|| UdpSocket::bind("0.0.0.0:53").unwrap());
    for socket in [client, &server] {
        socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    }
    let exchange = || -> std::io::Result<String> {
        client.send_to(b"ping", to)?;
        let (_, from) = server.recv_from(&mut [0; 8])?;
        server.send_to(b"pong", from)?;
        Ok(client.recv_from(&mut [0; 8])?.1.to_string())
    };
    until(&format!("{to} answers"), || match exchange() {
        Ok(from) if from == to => Ok(()),
        other => Err(format!("{other:?}")),
    });
}
