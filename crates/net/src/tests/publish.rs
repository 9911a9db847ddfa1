use std::net::{Ipv4Addr, SocketAddr};

use ipnetwork::Ipv4Network;
use swarm_types::spec::service::Protocol::{self, Tcp, Udp};

use super::world::{CLIENT, HOST, ask, ask_briefly, gateway, host, port, serve, within};
use crate::netlink::route::{self, RouteSocket};
use crate::{HostPort, mac};

#[test]
#[ignore = "needs root"]
fn a_published_port_answers_from_everywhere() {
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let ports = [port(Tcp, 80, 8080), port(Udp, 53, 5353)];
        let web = net.attach("web", &gateway(&ports)).await.unwrap();
        let other = net.attach("other", &gateway(&[])).await.unwrap();
        serve(Some(&web.netns), Tcp, 80);
        serve(Some(&web.netns), Udp, 53);

        for (protocol, published) in [(Tcp, 8080), (Udp, 5353)] {
            let at = |ip: [u8; 4]| SocketAddr::from((ip, published));
            let gateway = "172.29.0.1";
            let cases = [
                (Some(outside.as_path()), HOST.octets(), CLIENT.to_string()),
                (None, [127, 0, 0, 1], gateway.to_owned()),
                (None, HOST.octets(), HOST.to_string()),
                (Some(other.netns.as_path()), HOST.octets(), gateway.to_owned()),
                (Some(other.netns.as_path()), [172, 29, 0, 1], gateway.to_owned()),
                (Some(web.netns.as_path()), HOST.octets(), gateway.to_owned()),
            ];
            for (from, to, seen) in cases {
                let answer = ask(from, protocol, at(to));
                assert_eq!(answer.ok(), Some(seen), "{protocol:?} from {from:?} to {to:?}");
            }
        }
    });
}

#[test]
#[ignore = "needs root"]
fn a_port_with_an_address_answers_only_there() {
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let local = HostPort { address: Some(Ipv4Addr::LOCALHOST.into()), ..port(Tcp, 80, 8080) };
        let public = HostPort { address: Some(HOST.into()), ..port(Tcp, 80, 8081) };
        let web = net.attach("web", &gateway(&[local, public])).await.unwrap();
        serve(Some(&web.netns), Tcp, 80);
        let at = |ip: Ipv4Addr, port: u16| SocketAddr::from((ip, port));

        assert!(ask(None, Tcp, at(Ipv4Addr::LOCALHOST, 8080)).is_ok());
        assert!(ask(Some(&outside), Tcp, at(HOST, 8081)).is_ok());
        for (from, to) in [
            (Some(outside.as_path()), at(HOST, 8080)),
            (None, at(HOST, 8080)),
            (None, at(Ipv4Addr::LOCALHOST, 8081)),
        ] {
            let answer = ask_briefly(from, to);
            assert!(answer.is_err(), "{to} answers {from:?}: {answer:?}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn tasks_reach_the_world_and_only_ports_reach_them() {
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let one = net.attach("one", &gateway(&[port(Tcp, 80, 8080)])).await.unwrap();
        let two = net.attach("two", &gateway(&[])).await.unwrap();
        serve(Some(&outside), Tcp, 90);
        serve(Some(&one.netns), Tcp, 80);
        serve(Some(&one.netns), Tcp, 81);
        let inside = |port| SocketAddr::from((one.address.unwrap(), port));

        let world_sees = ask(Some(&one.netns), Tcp, SocketAddr::from((CLIENT, 90)));

        assert_eq!(world_sees.unwrap(), HOST.to_string());
        let neighbour = ask_briefly(Some(&two.netns), inside(80));
        assert!(neighbour.is_err(), "a neighbour came through: {neighbour:?}");
        for port in [80, 81] {
            let stranger = ask_briefly(Some(&outside), inside(port));
            assert!(stranger.is_err(), "a stranger came through to {port}: {stranger:?}");
        }
        assert_eq!(ask(None, Tcp, inside(80)).unwrap(), "172.29.0.1");
    });
}

#[test]
#[ignore = "needs root"]
fn a_port_follows_its_new_owner() {
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let ports = [port(Udp, 53, 5353)];
        let published = SocketAddr::from((HOST, 5353));
        let client = super::world::within(Some(&outside), || {
            let socket = std::net::UdpSocket::bind("0.0.0.0:0").unwrap();
            socket.connect(published).unwrap();
            socket.set_read_timeout(Some(super::world::TIMEOUT)).unwrap();
            socket
        });
        let asked = || {
            client.send(b"who").unwrap();
            client.recv(&mut [0; 64])
        };
        let first = net.attach("first", &gateway(&ports)).await.unwrap();
        serve(Some(&first.netns), Protocol::Udp, 53);
        asked().unwrap();
        net.detach("first").await.unwrap();

        let second = net.attach("second", &gateway(&ports)).await.unwrap();
        serve(Some(&second.netns), Protocol::Udp, 53);

        asked().unwrap();
        assert_ne!(first.address, second.address);
    });
}

#[test]
#[ignore = "needs root"]
fn a_new_request_moves_ports_and_keeps_the_address() {
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let first = net.attach("web", &gateway(&[port(Tcp, 80, 8080)])).await.unwrap();
        serve(Some(&first.netns), Tcp, 80);

        let second = net.attach("web", &gateway(&[port(Tcp, 80, 9090)])).await.unwrap();

        assert_eq!(first.address, second.address);
        ask(Some(&outside), Tcp, SocketAddr::from((HOST, 9090))).unwrap();
        assert!(ask_briefly(Some(&outside), SocketAddr::from((HOST, 8080))).is_err());
    });
}

/// Both attacks worked before the rules existed: through the gateway, and with ARP.
#[test]
#[ignore = "needs root"]
fn neighbours_neither_reach_each_other_nor_take_over_an_address() {
    host(|world| async move {
        let net = world.net().await;
        let outside = world.outside();
        let web = net.attach("web", &gateway(&[port(Tcp, 80, 8080)])).await.unwrap();
        let thief = net.attach("thief", &gateway(&[])).await.unwrap();
        serve(Some(&web.netns), Tcp, 80);
        let published = SocketAddr::from((HOST, 8080));
        ask(Some(&outside), Tcp, published).unwrap();
        let ip = |address| match address {
            Some(std::net::IpAddr::V4(address)) => address,
            other => panic!("{other:?}"),
        };
        let theirs = ip(web.address);
        let own = ip(thief.address);

        for _ in 0..3 {
            within(Some(&thief.netns), || claim(theirs, mac::of(own)));
            assert_eq!(ask(Some(&outside), Tcp, published).unwrap(), CLIENT.to_string());
        }
        within(Some(&thief.netns), || {
            let mut socket = RouteSocket::open().unwrap();
            let eth0 = route::link(&mut socket, "eth0").unwrap().unwrap().index;
            let on_link = Ipv4Network::new(own, 16).unwrap();
            let alone = route::add_address(eth0, own.into());
            socket.send([route::delete_address(eth0, on_link), alone]).unwrap();
            let gateway = [172, 29, 0, 1].into();
            socket.send([route::default_route_of(route::MAIN, eth0, gateway)]).unwrap();
        });
        ask(Some(&thief.netns), Tcp, published).unwrap();
        let by_gateway = ask_briefly(Some(&thief.netns), SocketAddr::from((theirs, 80)));
        assert!(by_gateway.is_err(), "{by_gateway:?}");
    });
}

/// Announces on the link `eth0` that `mac` has `address`.
fn claim(address: Ipv4Addr, mac: [u8; 6]) {
    const ARP: u16 = 0x0806;
    let link = route::link(&mut RouteSocket::open().unwrap(), "eth0").unwrap().unwrap().index;
    let mut frame = [[0xff; 6], mac].concat();
    frame.extend(ARP.to_be_bytes());
    frame.extend([0, 1, 8, 0, 6, 4, 0, 2]);
    for target in [mac, [0xff; 6]] {
        frame.extend(target);
        frame.extend(address.octets());
    }
    // SAFETY: `sockaddr_ll` only contains numbers, and the kernel does not read beyond the given
    // sizes.
    unsafe {
        let socket = libc::socket(libc::AF_PACKET, libc::SOCK_RAW, 0);
        let mut to: libc::sockaddr_ll = std::mem::zeroed();
        to.sll_family = u16::try_from(libc::AF_PACKET).unwrap();
        to.sll_ifindex = i32::try_from(link).unwrap();
        let size = u32::try_from(size_of_val(&to)).unwrap();
        let to = std::ptr::from_ref(&to).cast();
        let sent = libc::sendto(socket, frame.as_ptr().cast(), frame.len(), 0, to, size);
        libc::close(socket);
        assert_eq!(sent, frame.len().cast_signed());
    }
}
