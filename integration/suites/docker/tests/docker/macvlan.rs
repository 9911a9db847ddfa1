//! Containers and services with addresses of their own on a link of the host.

use std::fs;
use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use docker_test::Docker;
use mkimage::{Config, Layers};
use node_test::{Netns, Node, until};

const COMPOSE: &str = "
services:
  web:
    image: base:1
    command: [nc, -ll, -p, '80', -e, echo, task]
    stop_grace_period: 0s
    networks: {lan: {ipv4_address: 198.51.100.20}}
networks:
  lan:
    driver: macvlan
    driver_opts: {parent: lan0}
    ipam: {config: [{subnet: 198.51.100.0/24, gateway: 198.51.100.254}]}
";
const CREATE: &str = "network create -d macvlan --subnet 198.51.100.0/24 --gateway 198.51.100.254 \
                      --ip-range 198.51.100.8/30 --aux-address printer=198.51.100.8 -o parent=";

#[test]
#[ignore = "needs root"]
fn hosts_on_the_parent_link_reach_containers_and_services() {
    let node = Node::start();
    let lan = Netns::new();
    node.load(&testbed::busybox("base:1", &Config::default(), Layers::Plain));
    node.netns().ip(&format!("link add lan0 up type veth peer name eth0 netns {}", lan.path()));
    node.netns().ip("address add 198.51.100.2/24 dev lan0");
    lan.ip("address add 198.51.100.254/24 dev eth0");
    lan.ip("link set eth0 up");
    let socket = Docker::at(&node.dir().join("run/docker.sock"));
    let docker = |line: &str| socket.run(&line.split(' ').collect::<Vec<_>>());
    let answers = |last: u8, expected: &str| {
        until("the other host gets an answer", || {
            let address = SocketAddr::from(([198, 51, 100, last], 80));
            let mut text = String::new();
            let stream = lan.run(|| TcpStream::connect_timeout(&address, Duration::from_secs(1)));
            let read = stream.and_then(|mut stream| stream.read_to_string(&mut text));
            if text.trim() == expected {
                Ok(())
            } else {
                Err(format!("{address}: {read:?} {text}"))
            }
        });
    };

    let missing = docker(&format!("{CREATE}none0 lan"));
    assert!(missing.refusal().contains("has no link none0"), "{missing}");
    let _ = docker(&format!("{CREATE}lan0 lan")).ok();
    let _ = docker("run -d --name plain --network lan base:1 nc -ll -p 80 -e echo plain").ok();
    answers(9, "plain");
    let routes = docker("run --rm --network lan --ip 198.51.100.30 base:1 ip route");
    assert!(routes.ok().contains("default via 198.51.100.254 dev eth0"), "{routes}");
    let taken = docker("run --rm --network lan --ip 198.51.100.9 base:1 true");
    assert!(taken.stderr.contains("Address already in use"), "{taken}");
    let _ = (docker("rm -f plain").ok(), docker("network rm lan").ok());

    let _ = node.swarm(&["init", "--advertise-addr", "198.51.100.2"]).ok();
    let file = node.dir().join("compose.yaml");
    fs::write(&file, COMPOSE).unwrap();
    let _ = node.swarm(&["up", "--detach", "-p", "shop", "-f", file.to_str().unwrap()]).ok();
    answers(20, "task");
    // The successor needs the address of the task that it replaces.
    fs::write(&file, COMPOSE.replace("echo, task", "echo, next")).unwrap();
    let _ = node.swarm(&["up", "--detach", "-p", "shop", "-f", file.to_str().unwrap()]).ok();
    answers(20, "next");
    let twice = docker(&format!("{CREATE}lan0 second"));
    assert!(twice.refusal().contains("overlaps"), "{twice}");
}
