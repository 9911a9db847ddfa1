//! Networks with IPv6: addresses, virtual addresses, the way out, ports and isolation.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;

use ipnetwork::Ipv6Network;
use swarm_types::spec::service::Protocol::{self, Tcp, Udp};

use super::cluster::{Lan, Node, endpoint, network, service};
use super::world::{answer_at, ask, ask_briefly, gateway, port, within};
use crate::netlink::ipv6::counterpart;
use crate::netlink::ipv6_link;
use crate::netlink::route::{self, RouteSocket};
use crate::{
    AttachRequest, Attached, ClusterNetwork, Endpoint, FIRST_LOCAL, HostPort, NetError,
    NetworkAttachment, NetworkService, sysctl,
};

/// Address `last` of the network `number`.
fn at(number: u8, last: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd00, number.into(), 0, 0, 0, 0, 0, last.into())
}

fn on_lan(number: u16) -> Ipv6Addr {
    Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number)
}

fn add_address(netns: &Path, link: &str, address: Ipv6Addr) {
    within(Some(netns), || {
        let mut route = RouteSocket::open().unwrap();
        let link = route::link(&mut route, link).unwrap().unwrap().index;
        route.send([ipv6_link::add_address(link, Ipv6Network::new(address, 64).unwrap())]).unwrap();
    });
}

/// Network `number` with these tasks, from address 10 on. Each has a service of its own name.
fn six(number: u8, tasks: &[(&Node, &str)]) -> ClusterNetwork {
    let ipv6_gateway = Ipv6Network::new(at(number, 1), 64).ok();
    let mut six = ClusterNetwork { ipv6_gateway, ..network(number) };
    for (last, (node, task)) in (10..).zip(tasks) {
        let own = Endpoint { ipv6: Some(at(number, last)), ..endpoint(node, task, task) };
        six.endpoints.insert(Ipv4Addr::new(10, 1, number, last), own);
    }
    six
}

fn attach(
    node: &Node,
    id: &'static str,
    on: &ClusterNetwork,
    ports: &[HostPort],
) -> Result<Attached, NetError> {
    let mut all = on.endpoints.iter();
    let (address, _) = all.find(|(_, it)| it.task.as_deref() == Some(id)).unwrap();
    let networks = vec![NetworkAttachment { network: on.id.clone(), address: *address }];
    let request = AttachRequest { networks, ..gateway(ports) };
    let attached = node.run(|net| async move { net.attach(id, &request).await })?;
    serve(&attached.netns);
    Ok(attached)
}

/// Answers on port 80 with the address of the client.
fn serve(netns: &Path) {
    for protocol in [Tcp, Udp] {
        let all = (Ipv6Addr::UNSPECIFIED, 80).into();
        answer_at(Some(netns), protocol, all, |peer| peer.ip().to_string());
    }
}

/// A name, the namespace of a client, its destination, and the client that the server sees.
type Row<'a> = (&'a str, &'a Path, Protocol, (Ipv6Addr, u16), Option<Ipv6Addr>);

fn check(rows: &[Row<'_>]) {
    let wrong = |(name, from, protocol, to, expected): &Row<'_>| {
        let to = SocketAddr::from(*to);
        let seen = match expected {
            Some(_) => ask(Some(*from), *protocol, to),
            None => ask_briefly(Some(*from), to),
        };
        let is_right = seen.as_ref().ok() == expected.map(|it| it.to_string()).as_ref();
        (!is_right).then(|| format!("{name}: {seen:?}, not {expected:?}"))
    };
    assert_eq!(rows.iter().filter_map(wrong).collect::<Vec<_>>(), [""; 0]);
}

fn on_bridge(task: &Attached) -> Ipv6Addr {
    let all = within(Some(&task.netns), || route::addresses(&mut RouteSocket::open().unwrap()));
    counterpart(all.unwrap().last().unwrap().network.ip())
}

#[test]
#[ignore = "needs root"]
fn tasks_reach_their_network_and_the_outside_and_nothing_else() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let two = lan.node(2);
    let client = lan.machine(9);
    for (netns, number) in [(&one.netns, 1), (&two.netns, 2), (&client, 9)] {
        add_address(netns, "lan0", on_lan(number));
    }
    serve(&client);
    let mut back = six(1, &[(&one, "a"), (&two, "b")]);
    for (name, last) in [("b", 2), ("idle", 3)] {
        let ipv4 = service(name, Some(Ipv4Addr::new(10, 1, 1, last)));
        let both = NetworkService { virtual_ipv6: Some(at(1, last)), ..ipv4 };
        back.services.insert(name.to_owned(), both);
    }
    let local = ClusterNetwork { vni: FIRST_LOCAL, ..six(2, &[(&one, "c"), (&one, "d")]) };
    let inner = ClusterNetwork { internal: true, ..six(3, &[(&one, "e"), (&one, "f")]) };
    one.apply(&[&back, &local, &inner]).unwrap();
    two.apply(&[&back]).unwrap();
    let only_ipv4 = HostPort { address: Some(Ipv4Addr::UNSPECIFIED.into()), ..port(Tcp, 80, 82) };
    let at_one = HostPort { address: Some(IpAddr::V6(on_lan(1))), ..port(Tcp, 80, 83) };
    let ports = [port(Tcp, 80, 81), port(Udp, 80, 81), only_ipv4, at_one];
    let a = attach(&one, "a", &back, &ports).unwrap();
    attach(&two, "b", &back, &[]).unwrap();
    let [c, _] = ["c", "d"].map(|id| attach(&one, id, &local, &[]).unwrap());
    let [e, _] = ["e", "f"].map(|id| attach(&one, id, &inner, &[]).unwrap());
    let host = on_lan(1);
    let outside = on_lan(9);
    let router = counterpart([172, 29, 0, 1].into());
    // All rows hold while a new daemon waits for its networks.
    one.start();

    check(&[
        ("other node", &a.netns, Tcp, (at(1, 11), 80), Some(at(1, 10))),
        ("virtual address", &a.netns, Tcp, (at(1, 2), 80), Some(at(1, 10))),
        ("service without tasks", &a.netns, Tcp, (at(1, 3), 80), None),
        ("way out", &a.netns, Tcp, (outside, 80), Some(host)),
        ("local network", &c.netns, Tcp, (at(2, 11), 80), Some(at(2, 10))),
        ("host to local network", &one.netns, Tcp, (at(2, 10), 80), Some(at(2, 1))),
        ("internal network", &e.netns, Tcp, (at(3, 11), 80), Some(at(3, 10))),
        ("no way out of it", &e.netns, Tcp, (outside, 80), None),
        ("port", &client, Tcp, (host, 81), Some(outside)),
        ("UDP port", &client, Udp, (host, 81), Some(outside)),
        ("port from the host", &one.netns, Tcp, (host, 81), Some(host)),
        ("port from a task", &c.netns, Tcp, (host, 81), Some(router)),
        ("port at 0.0.0.0", &client, Tcp, (host, 82), None),
        ("port at an address", &client, Tcp, (host, 83), Some(outside)),
        ("port at another address", &one.netns, Tcp, (at(2, 1), 83), None),
        ("overlay to local network", &a.netns, Tcp, (at(2, 10), 80), None),
        ("local network to overlay", &c.netns, Tcp, (at(1, 10), 80), None),
        ("across the gateway bridge", &c.netns, Tcp, (on_bridge(&a), 80), None),
    ]);
    assert!(a.has_ipv6 && !e.has_ipv6);
    one.apply(&[&back, &local, &inner]).unwrap();
    let _listener = within(Some(&one.netns), || TcpListener::bind((host, 84)).unwrap());
    let refusal = attach(&one, "d", &local, &[port(Tcp, 80, 84)]);
    assert!(matches!(refusal, Err(NetError::PortTaken { .. })), "{refusal:?}");
    let subnets = within(Some(&one.netns), crate::ipv6_subnets);
    let has = |address| subnets.iter().any(|it| it.contains(address));
    assert!(has(outside) && !has(at(2, 10)), "{subnets:?}");
}

#[test]
#[ignore = "needs root"]
fn a_host_without_ipv6_refuses_only_networks_with_ipv6() {
    let lan = Lan::new();
    let one = lan.node(1);
    within(Some(&one.netns), || sysctl::write("net/ipv6/conf/all/disable_ipv6", "1").unwrap());
    let local = ClusterNetwork { vni: FIRST_LOCAL, ..six(1, &[(&one, "a")]) };
    let mut old = network(2);
    old.endpoints.insert(Ipv4Addr::new(10, 1, 2, 10), endpoint(&one, "b", "b"));

    one.apply(&[&local, &old]).unwrap();

    let refusal = attach(&one, "a", &local, &[]).unwrap_err().to_string();
    assert!(refusal.starts_with("network back1 has IPv6, but this host"), "{refusal}");
    assert!(!attach(&one, "b", &old, &[]).unwrap().has_ipv6);
}
