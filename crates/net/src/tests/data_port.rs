use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::path::Path;
use std::sync::Arc;

use ipnetwork::Ipv4Network;
use swarm_types::spec::service::Protocol::Tcp;

use super::cluster::{Lan, Node, endpoint, network};
use super::world::{CLIENT, HOST, TIMEOUT, ask, gateway, host, nft_command, serve, within};
use crate::netlink::route::{self, RouteSocket};
use crate::{ClusterNetwork, mac};

const A: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 11);
const B: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 12);
const SERVICE: u16 = 53;

/// Sends a datagram to the service of [`A`], in a VXLAN packet that this function builds.
pub(super) fn inject(from: &Path, to: Ipv4Addr, network: &ClusterNetwork, text: &str) {
    let udp = [40_000, SERVICE, u16::try_from(8 + text.len()).unwrap(), 0].map(u16::to_be_bytes);
    let length = u16::try_from(28 + text.len()).unwrap().to_be_bytes();
    let mut ip = vec![0x45, 0, length[0], length[1], 0, 0, 0, 0, 64, 17, 0, 0];
    ip.extend([B.octets(), A.octets()].concat());
    let words = ip.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
    let sum: u32 = words.sum();
    let checksum = !u16::try_from((sum & 0xffff) + (sum >> 16)).unwrap();
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    let vni = network.vni.to_be_bytes();
    let packet: [&[u8]; 7] = [
        &[8, 0, 0, 0, vni[1], vni[2], vni[3], 0],
        &mac::of(A),
        &mac::of(B),
        &[8, 0],
        &ip,
        udp.as_flattened(),
        text.as_bytes(),
    ];
    let packet = packet.concat();
    within(Some(from), || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.send_to(&packet, (to, network.data_path.port)).unwrap();
    });
}

fn received(socket: &UdpSocket) -> String {
    let mut text = [0; 64];
    let length = socket.recv(&mut text).unwrap();
    String::from_utf8_lossy(&text[..length]).into_owned()
}

fn listen(netns: &Path, port: u16) -> UdpSocket {
    let socket = within(Some(netns), || UdpSocket::bind(("0.0.0.0", port)).unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

fn open_data_port(node: &mut Node) {
    node.stop();
    within(Some(&node.netns), || nft_command("delete table inet swarm-vxlan"));
}

#[test]
#[ignore = "needs root"]
fn vxlan_packets_reach_tasks_only_from_nodes() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let mut two = lan.node(2);
    let stranger = lan.machine(3);
    let mut back = network(1);
    back.endpoints.insert(A, endpoint(&one, "a", "x"));
    back.endpoints.insert(B, endpoint(&two, "b", "y"));
    one.apply(&[&back]).unwrap();
    two.apply(&[&back]).unwrap();
    let a = one.attach("a", &[(&back, A)]);
    let b = two.attach("b", &[(&back, B)]);
    let service = listen(&a.netns, SERVICE);
    let gateway = Ipv4Addr::new(172, 29, 0, 1);
    let attackers = [
        (&stranger, one.address, "a stranger"),
        (&b.netns, one.address, "a container of another node"),
        (&a.netns, one.address, "a container of this node"),
        (&a.netns, gateway, "a container, by its gateway"),
    ];

    for (from, to, who) in attackers {
        inject(from, to, &back, who);
        inject(&two.netns, one.address, &back, "a node");
        assert_eq!(received(&service), "a node", "{who} came first");
    }

    // A restarted daemon keeps the rules until a manager has named the networks.
    one.start();
    inject(&stranger, one.address, &back, "a stranger");
    inject(&two.netns, one.address, &back, "a node");
    assert_eq!(received(&service), "a node");

    // Without the rules, each of these packets arrives.
    open_data_port(&mut one);
    open_data_port(&mut two);
    for (from, to, who) in attackers {
        inject(from, to, &back, who);
        assert_eq!(received(&service), who);
    }

    one.start();
    one.leave_cluster();
    let tables = within(Some(&one.netns), || {
        std::process::Command::new("nft").args(["list", "tables"]).output().unwrap()
    });
    let tables = String::from_utf8(tables.stdout).unwrap();
    assert!(tables.contains("swarm") && !tables.contains("swarm-vxlan"), "{tables}");
}

/// Nodes drop packets from unknown addresses of a node, and the kernel prefers a node's first
/// address.
#[test]
#[ignore = "needs root"]
fn a_node_without_ingress_network_sends_from_the_address_that_others_know() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let two = lan.node(2);
    let second = Ipv4Addr::new(192, 0, 2, 101);
    within(Some(&one.netns), || {
        let mut host = RouteSocket::open().unwrap();
        let link = route::link(&mut host, "lan0").unwrap().unwrap().index;
        host.send([route::add_address(link, Ipv4Network::new(second, 24).unwrap())]).unwrap();
    });
    one.address = second;
    let mut back = network(1);
    back.endpoints.insert(A, endpoint(&one, "a", "x"));
    back.endpoints.insert(B, endpoint(&two, "b", "y"));
    // This happens without `--data-path-addr`.
    let named = BTreeMap::from([(back.id.clone(), Arc::new(back.clone()))]);
    one.run(|net| async move { net.apply_networks(&named).await }).unwrap();
    two.apply(&[&back]).unwrap();

    let a = one.attach("a", &[(&back, A)]);
    let b = two.attach("b", &[(&back, B)]);

    serve(Some(&b.netns), Tcp, 80);
    assert_eq!(ask(Some(&a.netns), Tcp, (B, 80).into()).unwrap(), A.to_string());
}

#[test]
#[ignore = "needs root"]
fn a_container_sends_with_its_own_address_only() {
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let task = net.attach("task", &gateway(&[])).await.unwrap();
        let neighbour = net.attach("neighbour", &gateway(&[])).await.unwrap();
        let [own, neighbours] = [&task, &neighbour].map(|it| v4(it.address));
        let servers = [listen(&outside, 90), UdpSocket::bind((HOST, 91)).unwrap()];
        servers[1].set_read_timeout(Some(TIMEOUT)).unwrap();
        let foreign = Ipv4Addr::new(198, 51, 100, 77);

        within(Some(&task.netns), || {
            let mut route = RouteSocket::open().unwrap();
            let lo = route::link(&mut route, "lo").unwrap().unwrap().index;
            let forged = [foreign, neighbours].map(|ip| route::add_address(lo, ip.into()));
            route.send(forged).unwrap();
            let send = |from: Ipv4Addr, to| {
                UdpSocket::bind((from, 0)).unwrap().send_to(b"packet", to).unwrap()
            };
            for from in [foreign, own] {
                send(from, (CLIENT, 90));
            }
            send(neighbours, (HOST, 91));
        });

        let from = servers.map(|server| server.recv_from(&mut [0; 16]).unwrap().1.ip());
        assert_eq!(from, [HOST, own], "a forged address came first");
    });
}

fn v4(address: Option<IpAddr>) -> Ipv4Addr {
    let Some(IpAddr::V4(address)) = address else { panic!("{address:?}") };
    address
}
