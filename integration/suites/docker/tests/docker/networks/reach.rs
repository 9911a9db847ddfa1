//! Which addresses the host, containers and tasks reach.

use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use node_test::{DEADLINE, Netns};

use super::Host;

/// How long a connection that should be dropped gets to succeed.
const DROPPED: Duration = Duration::from_secs(1);

fn connects(from: &Netns, to: &str, limit: Duration) -> bool {
    let to: SocketAddr = to.parse().unwrap();
    from.run(|| TcpStream::connect_timeout(&to, limit).is_ok())
}

/// The address of a container in a subnet, as its kernel has it.
fn address_in(host: &Host, container: &str, start: &str) -> String {
    let addresses = host.ok(&format!("exec {container} ip -o -4 address"));
    let found = addresses.split([' ', '/']).find(|word| word.starts_with(start));
    found.unwrap_or_else(|| panic!("no {start} in {addresses}")).to_owned()
}

pub(super) fn only_containers_of_one_network_reach_each_other(host: &Host) {
    let task = host.task("task");
    let [one, web, db, of_task] = ["one", "web", "db", &task].map(|name| host.netns(name));
    let at = |name: &str| format!("{}:80", host.address(name));
    let on_bridge =
        |name: &str| format!("{}:80", address_in(host, name, &super::bridge_prefix(host)));
    // A container with NET_ADMIN could do the same.
    db.ip("route add default via 10.78.0.1");
    let node = host.node.netns();
    let cases = [
        ("bridge to bridge", &one, at("two"), true),
        ("host to bridge", node, at("two"), true),
        ("host to local", node, at("mail"), true),
        ("host to internal", node, at("db"), true),
        ("local to local", &web, at("mail"), true),
        ("local to a port at its gateway", &web, "10.77.0.1:8080".to_owned(), true),
        ("local to a neighbour's port", &web, "10.77.0.1:8081".to_owned(), true),
        ("host to a port at a gateway", node, "10.77.0.1:8081".to_owned(), true),
        ("task to itself", &of_task, on_bridge(&task), true),
        ("bridge to local", &one, at("mail"), false),
        ("bridge to local, on the gateway bridge", &one, on_bridge("mail"), false),
        ("local to bridge", &web, at("two"), false),
        ("local to another local", &web, at("db"), false),
        ("internal to local", &db, at("mail"), false),
        ("internal to bridge", &db, at("two"), false),
        ("internal to a port at its gateway", &db, "10.78.0.1:8080".to_owned(), false),
        ("bridge to task", &one, on_bridge(&task), false),
        ("local to task", &web, on_bridge(&task), false),
        ("task to bridge", &of_task, at("two"), false),
        ("task to local", &of_task, at("mail"), false),
        ("host to the overlay of a task", node, at(&task), false),
    ];
    for server in ["two", "mail", "db", &task] {
        host.fetch(server, "127.0.0.1");
    }
    thread::scope(|scope| {
        for (name, from, to, works) in &cases {
            let limit = if *works { DEADLINE } else { DROPPED };
            scope.spawn(move || assert_eq!(connects(from, to, limit), *works, "{name}: {to}"));
        }
    });
}

pub(super) fn a_chosen_mac_address_works(host: &Host) {
    const MAC: &str = "02:11:22:33:44:55";
    // `web` remembers the hardware address of the container that had the address before.
    host.serve("before", "--network front --ip 10.77.0.9");
    host.fetch("web", "10.77.0.9");
    host.ok("rm -f before");
    for (network, flags, neighbour) in [("bridge", "", "one"), ("front", "--ip 10.77.0.9", "web")] {
        host.serve(
            "chosen",
            &format!("--network {network} --mac-address {MAC} -p 8082:80 {flags}"),
        );

        assert_eq!(host.ok("exec chosen cat /sys/class/net/eth0/address"), MAC);
        host.fetch("chosen", "127.0.0.1");
        let own = format!("{}:80", host.address("chosen"));
        for from in [&host.netns(neighbour), host.node.netns()] {
            assert!(connects(from, &own, Duration::from_secs(4)), "{network}");
        }
        assert!(connects(host.node.netns(), "127.0.0.1:8082", DEADLINE), "{network}");

        let twice = format!("run --rm --network {network} --mac-address {MAC} busybox:test true");
        host.refuses(&twice, "is already in use on this network");
        host.ok("rm -f chosen");
    }

    host.refuses(
        &format!("run --rm --network cluster --mac-address {MAC} busybox:test true"),
        "--mac-address is not supported on cluster",
    );
}
