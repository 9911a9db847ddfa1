//! Which clients reach a published port.

use std::net::TcpStream;
use std::time::Duration;

use node_test::{Netns, Node, until, wire};

const SERVER: [&str; 2] = ["httpd", "-f"];

#[track_caller]
fn expect(client: &Netns, to: &str, is_open: bool) {
    let connect = || TcpStream::connect_timeout(&to.parse().unwrap(), Duration::from_secs(1));
    until(&format!("{to} is open: {is_open}"), || match client.run(connect) {
        found if found.is_ok() == is_open => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

/// Waits until `doctor` advises this many rules, and returns their commands.
fn advised_rules(node: &Node, count: usize) -> Vec<String> {
    until("doctor names the exposed ports", || {
        let doctor = node.swarm(&["doctor"]);
        let rules = doctor.stdout.split('`').filter(|it| it.contains("DOCKER-USER"));
        let rules: Vec<String> = rules.map(str::to_owned).collect();
        if rules.len() == count { Ok(rules) } else { Err(doctor.to_string()) }
    })
}

#[test]
#[ignore = "needs root"]
fn ports_open_only_as_asked_and_the_advice_of_doctor_closes_them() {
    let node = Node::ready();
    let client = Netns::new();
    wire((node.netns(), "192.0.2.1/24"), (&client, "192.0.2.2/24"));
    node.netns().ip("address add 2001:db8::1/64 dev eth0 nodad");
    client.ip("address add 2001:db8::2/64 dev eth0 nodad");
    let file = node.dir().join("stack.yaml");
    let stack = "services: {db: {image: 'busybox:test', command: httpd -f, ports: ['127.0.0.1:5432:80', '8082:80']}}";
    std::fs::write(&file, stack).unwrap();
    let _ = node.swarm(&["stack", "deploy", "-c", file.to_str().unwrap(), "shop"]).ok();
    let ports = "-p [::]:8080:80 -p 8081:80 -p 8083:80 -p [::]:8083:80";
    let _ = node.docker(&format!("run -d --name web {ports} busybox:test"), &SERVER).ok();
    let open = [
        "[2001:db8::1]:8083",
        "192.0.2.1:8083",
        "[2001:db8::1]:8080",
        "192.0.2.1:8081",
        "192.0.2.1:8082",
    ];
    node.kill_daemon();
    node.start_daemon();

    expect(node.netns(), "127.0.0.1:5432", true);
    open.iter().for_each(|to| expect(&client, to, true));
    for to in ["192.0.2.1:5432", "192.0.2.1:8080", "[2001:db8::1]:8081", "[2001:db8::1]:8082"] {
        expect(&client, to, false);
    }

    let close = "for it in iptables ip6tables; do $it -A INPUT -i eth0 -p tcp -j DROP; done";
    let _ = node.netns().sh(close).ok();
    let _ = node.netns().sh(&advised_rules(&node, open.len()).join(";")).ok();
    open.iter().for_each(|to| expect(&client, to, false));
    advised_rules(&node, 0);
    expect(node.netns(), "127.0.0.1:8082", true);

    let _ = node.netns().sh("nft flush ruleset").ok();
    open.iter().for_each(|to| expect(&client, to, true));
    let _ = node.docker("rm -f web", &[]).ok();
    assert!(!node.netns().sh("nft list tables").ok().contains("swarm-ipv6"));
}

#[test]
#[ignore = "needs root"]
fn docker_run_names_the_ignored_name_of_a_bridge() {
    let node = Node::ready();
    let _ = node.docker("network create -o com.docker.network.bridge.name=br0 back", &[]).ok();

    let run = node.docker("run --rm --network back busybox:test true", &[]);

    assert!(run.stderr.contains("bridge.name is ignored"), "{}", run.stderr);
}
