use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsFd;

use swarm_types::spec::service::Protocol::{Tcp, Udp};

use super::cluster::{Lan, endpoint, network};
use super::world::{TIMEOUT, ask, ask_briefly, links, question, serve, within};
use crate::netlink::neighbour;
use crate::netlink::route::{self, RouteSocket};
use crate::{
    AttachRequest, ClusterNetwork, FIRST_LOCAL, HostPort, Mode, NetError, NetworkAttachment, names,
    netns, sysctl,
};

const A: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 11);
const B: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 12);
const C: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 13);

#[test]
#[ignore = "needs root"]
fn tasks_of_two_nodes_reach_each_other_and_leave_nothing() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let mut back = network(1);
    back.endpoints.insert(A, endpoint(&one, "a", "x"));
    back.endpoints.insert(B, endpoint(&two, "b", "y"));
    back.endpoints.insert(C, endpoint(&one, "c", "y"));
    one.apply(&[&back]).unwrap();
    two.apply(&[&back]).unwrap();

    let a = one.attach("a", &[(&back, A)]);
    let b = two.attach("b", &[(&back, B)]);
    let c = one.attach("c", &[(&back, C)]);

    let all = [(&a.netns, A), (&b.netns, B), (&c.netns, C)];
    for (netns, _) in all {
        serve(Some(netns), Tcp, 80);
        serve(Some(netns), Udp, 53);
    }
    for (from, address) in all {
        for (_, to) in all {
            for (protocol, port) in [(Tcp, 80), (Udp, 53)] {
                let seen = ask(Some(from), protocol, SocketAddr::from((to, port)));
                assert_eq!(seen.unwrap(), address.to_string(), "{address} to {to}");
            }
        }
    }
    assert_eq!((a.address, a.gateway.is_some()), (Some(A.into()), true));
    let inside = links(Some(&a.netns));
    let names: Vec<_> = inside.iter().map(|link| (link.name.as_str(), link.mtu)).collect();
    assert_eq!(names[1..], [("eth0", 1450), ("eth1", 1450)]);

    one.detach("a");
    one.detach("c");
    two.detach("b");
    one.apply(&[]).unwrap();
    two.apply(&[]).unwrap();
    for node in [one, two] {
        assert_eq!(node.namespaces(), [""; 0]);
        let left = links(Some(&node.netns)).into_iter().map(|link| link.name);
        assert_eq!(left.collect::<Vec<_>>(), ["lo", "lan0", "swarm0"]);
    }
}

#[test]
#[ignore = "needs root"]
fn a_daemon_that_comes_back_adopts_and_repairs() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let two = lan.node(2);
    let mut back = network(1);
    back.endpoints.insert(A, endpoint(&one, "a", "x"));
    back.endpoints.insert(B, endpoint(&two, "b", "y"));
    one.apply(&[&back]).unwrap();
    two.apply(&[&back]).unwrap();
    let a = one.attach("a", &[(&back, A)]);
    let b = two.attach("b", &[(&back, B)]);
    serve(Some(&b.netns), Tcp, 80);
    let to = SocketAddr::from((B, 80));
    let mut open = within(Some(&a.netns), || TcpStream::connect(to).unwrap());
    let place = one.options.run_dir.join("netns").join(names::overlay(back.vni));
    let setting = |name: &str| within(Some(&place), || sysctl::read(name));
    // Both are absent without IPv6 or bridge filters in the kernel.
    assert!(setting("net/ipv6/conf/default/disable_ipv6").is_none_or(|it| it == "1"));
    assert!(setting("net/bridge/bridge-nf-call-iptables").is_none_or(|it| it == "0"));
    let state = || {
        within(Some(&place), || {
            let mut socket = RouteSocket::open().unwrap();
            let links: Vec<_> = links(None).into_iter().map(|link| link.index).collect();
            (links, neighbour::forwardings(&mut socket).unwrap())
        })
    };
    let before = state();

    one.start();
    question(&mut open).unwrap();
    one.apply(&[&back]).unwrap();
    assert_eq!(one.attach("a", &[(&back, A)]), a);
    assert_eq!(state(), before);

    // Remove half of the overlay's objects.
    within(Some(&place), || {
        let mut socket = RouteSocket::open().unwrap();
        socket.send([route::delete_link("vxlan0")]).unwrap();
    });
    one.start();
    one.apply(&[&back]).unwrap();
    question(&mut open).unwrap();

    // First the network is removed while its task still runs, then the task is removed.
    one.apply(&[]).unwrap();
    question(&mut open).unwrap();
    one.detach("a");
    assert_eq!(one.namespaces(), [""; 0]);
}

#[test]
#[ignore = "needs root"]
fn a_task_may_be_on_several_networks_and_off_the_world() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let mut back = ClusterNetwork { internal: true, ..network(1) };
    let mut deep = ClusterNetwork { internal: true, mtu: 1300, ..network(2) };
    let deep_a = Ipv4Addr::new(10, 1, 2, 11);
    let deep_b = Ipv4Addr::new(10, 1, 2, 12);
    for (network, [a, b]) in [(&mut back, [A, B]), (&mut deep, [deep_a, deep_b])] {
        network.endpoints.insert(a, endpoint(&one, "a", "x"));
        network.endpoints.insert(b, endpoint(&two, "b", "y"));
    }
    for node in [&one, &two] {
        node.apply(&[&back, &deep]).unwrap();
    }
    let a = one.attach("a", &[(&deep, deep_a), (&back, A)]);
    let b = two.attach("b", &[(&back, B), (&deep, deep_b)]);
    serve(Some(&b.netns), Tcp, 80);
    serve(Some(&two.netns), Tcp, 90);

    for (to, seen) in [(B, A), (deep_b, deep_a)] {
        assert_eq!(ask(Some(&a.netns), Tcp, (to, 80).into()).unwrap(), seen.to_string());
    }
    assert_eq!((a.address, a.gateway), (Some(deep_a.into()), None));
    let out = ask_briefly(Some(&a.netns), (two.address, 90).into());
    assert!(out.is_err(), "an internal network has a way out: {out:?}");
    let refused = one.run(|net| async move {
        let port = HostPort { target: 80, published: 8080, ..HostPort::default() };
        let on = NetworkAttachment { network: "net1".to_owned(), address: C };
        let request = AttachRequest {
            mode: Mode::Gateway,
            ports: vec![port],
            networks: vec![on],
            avoids_mesh: false,
        };
        net.attach("c", &request).await
    });
    assert!(matches!(refused, Err(NetError::Unsupported(_))), "{refused:?}");
}

/// It works without other nodes, and a node that leaves its cluster keeps it.
#[test]
#[ignore = "needs root"]
fn a_local_network_connects_tasks_of_one_node() {
    let lan = Lan::new();
    let one = lan.node(1);
    let mut own = ClusterNetwork { vni: FIRST_LOCAL, ..network(1) };
    let mut back = network(2);
    own.endpoints.insert(A, endpoint(&one, "a", ""));
    own.endpoints.insert(B, endpoint(&one, "b", ""));
    let other = Ipv4Addr::new(10, 1, 2, 11);
    back.endpoints.insert(other, endpoint(&one, "a", ""));
    one.apply(&[&own, &back]).unwrap();
    let a = one.attach("a", &[(&own, A), (&back, other)]);
    let b = one.attach("b", &[(&own, B)]);
    serve(Some(&b.netns), Tcp, 80);
    assert_eq!(ask(Some(&a.netns), Tcp, (B, 80).into()).unwrap(), A.to_string());

    // The order of the links changes, as after `docker network disconnect` and `connect`.
    let _ = one.attach("a", &[(&own, A)]);
    one.leave_cluster();

    assert_eq!(ask(Some(&a.netns), Tcp, (B, 80).into()).unwrap(), A.to_string());
    let overlay = one.options.run_dir.join("netns").join(names::overlay(FIRST_LOCAL));
    assert!(links(Some(&overlay)).iter().all(|link| link.vxlan.is_none()));
    assert_eq!(one.namespaces().len(), 3, "{:?}", one.namespaces());
}

#[test]
#[ignore = "needs root"]
fn a_taken_identifier_is_reported_with_its_holder() {
    let lan = Lan::new();
    let one = lan.node(1);
    let left = one.options.run_dir.join("netns/left-behind");
    within(Some(&one.netns), || {
        let netns = netns::make_elsewhere(&left, || Ok(())).unwrap();
        let vxlan = route::Vxlan { vni: 70_001, local: one.address, port: 4789 };
        let device = route::create_vxlan("old0", netns.as_fd(), vxlan, 1450);
        RouteSocket::open().unwrap().send([device]).unwrap();
    });

    let refused = one.apply(&[&network(1), &network(2)]);

    let named = matches!(&refused, Err(NetError::VniTaken { holder, .. }) if *holder == left);
    assert!(named, "{refused:?}");
    assert!(one.namespaces().contains(&names::overlay(70_002)), "the other network is there");
    netns::remove(&left).unwrap();
    // The kernel ends a namespace some time after its last user.
    testkit::Wait::at_most(TIMEOUT).until("the identifier is free", || one.apply(&[&network(1)]));
}
