//! Host names, links, and the name servers of the host.

use std::net::UdpSocket;

use node_test::{DEADLINE, until};

use super::{Host, set_resolv};

pub(super) fn host_names_resolve(host: &Host) {
    assert_eq!(host.fetch("web", "smtp"), "smtp");
    host.serve("guest", "--network cluster --hostname visitor");
    assert_eq!(host.fetch(&host.task("task"), "visitor"), "visitor");
    host.ok("rm -f guest");
}

pub(super) fn links_are_names_for_one_container(host: &Host) {
    host.serve("store", "--hostname disk -e A=b -e B=c --expose 80-82 -p 53/udp");
    host.serve("linked", "--link store:my-db -e MY_DB_ENV_B=own");
    let address = host.address("store");
    let env = host.ok("exec linked env");
    // As Docker 26 sets them.
    for pair in [
        "MY_DB_NAME=/linked/my-db",
        "MY_DB_ENV_A=b",
        "MY_DB_ENV_B=own",
        "MY_DB_PORT=udp://IP:53",
        "MY_DB_PORT_81_TCP=tcp://IP:81",
        "MY_DB_PORT_80_TCP_ADDR=IP",
        "MY_DB_PORT_80_TCP_END=tcp://IP:82",
    ] {
        assert!(env.lines().any(|line| line == pair.replace("IP", &address)), "{pair}: {env}");
    }
    let hosts = host.ok("exec linked cat /etc/hosts");
    assert!(hosts.contains(&format!("\n{address}\tmy-db disk store\n")), "{hosts}");

    // The linked container gets another address.
    host.ok("restart store");
    assert_eq!(host.fetch("linked", "my-db"), "disk");
    host.ok("restart linked");
    let env = host.ok("exec linked env");
    assert!(env.contains(&format!("MY_DB_PORT=udp://{}:53", host.address("store"))), "{env}");
    host.ok("stop store");
    let text = "Cannot link to a non running container: /store AS /linked/my-db";
    host.refuses("restart linked", text);

    host.serve("aliased", "--network front --link mail:post");
    assert_eq!(host.fetch("aliased", "post"), "smtp");
    assert!(!host.run("exec web nslookup -type=a post").stdout.contains("10.77."));
    host.ok("rm -f aliased linked store");
}

pub(super) fn containers_follow_the_name_servers_of_the_host(host: &Host) {
    host.ok("run -d --name shared --network host busybox:test sleep 100000");
    host.serve("own", "--dns 192.0.2.9");
    let edit = ["exec", "two", "sh", "-c", "echo edited >/etc/resolv.conf"];
    let _ = host.docker.run(&edit).ok();
    let server = host.node.netns().run(|| UdpSocket::bind("127.0.0.77:53").unwrap());
    server.set_read_timeout(Some(DEADLINE)).unwrap();

    let text = "nameserver 127.0.0.77\nnameserver 192.0.2.2\nsearch new.example";
    set_resolv(&format!("{text}\n"));

    let task = host.task("task");
    let resolver = "nameserver 127.0.0.11\nsearch new.example\noptions ndots:0";
    for (container, expected) in [
        ("one", "nameserver 192.0.2.2\nsearch new.example"),
        ("own", "nameserver 192.0.2.9\nsearch new.example"),
        ("shared", text),
        ("web", resolver),
        (&task, resolver),
        ("two", "edited"),
    ] {
        until(&format!("{container} has {expected}"), || {
            let found = host.ok(&format!("exec {container} cat /etc/resolv.conf"));
            if found == expected { Ok(()) } else { Err(found) }
        });
    }
    for (container, name) in [("web", "first"), (&task, "second")] {
        host.ok(&format!("exec -d {container} nslookup -type=a {name}.example."));
        let mut query = [0; 512];
        while !String::from_utf8_lossy(&query).contains(name) {
            server.recv(&mut query).unwrap();
        }
    }
    host.ok("rm -f shared own");
}
