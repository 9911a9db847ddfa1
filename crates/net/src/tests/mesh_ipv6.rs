//! Tests published ports with clients that have IPv6.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;

use rustix::net::{AddressFamily, SendFlags, SocketType, ipproto, sendto, socket, sockopt};
use swarm_types::spec::service::Protocol::{Sctp, Tcp, Udp};

use super::cluster::{Node, seen_from};
use super::mesh::{ONE, Site, TWO};
use super::world::{
    TIMEOUT, WAIT, answer_at, ask, ask_briefly, nft_command, question, serve, within,
};
use crate::netlink::ipv6::counterpart;
use crate::{ClusterNetwork, MeshPort, mesh, sysctl};

const A: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
const B: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 2);
/// Nodes reach it only by the default route that the client advertises.
const CLIENT: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 9, 0, 0, 0, 0, 9);

fn run(netns: &Path, line: &str) -> String {
    let output = within(Some(netns), || Command::new("sh").args(["-c", line]).output().unwrap());
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A site whose machines have IPv6. The ingress network has it too, but no node knows that yet.
fn site() -> Site {
    let mut site = Site::new();
    site.mesh.ipv6 = true;
    for (netns, address) in [(&site.a.netns, A), (&site.b.netns, B), (&site.client, CLIENT)] {
        run(netns, &format!("ip address add {address}/64 dev lan0 nodad"));
    }
    run(&site.client, "ip -6 route add default dev lan0");
    // Otherwise its answers to neighbours say that it is no router.
    within(Some(&site.client), || sysctl::write("net/ipv6/conf/lan0/forwarding", "1").unwrap());
    WAIT.until("the host learns its router", || {
        within(Some(&site.client), advertise_router);
        [&site.a, &site.b].into_iter().all(has_default_route)
    });
    site
}

/// Sends a router advertisement (RFC 4861) that is valid for half an hour.
fn advertise_router() {
    let socket = socket(AddressFamily::INET6, SocketType::RAW, Some(ipproto::ICMPV6)).unwrap();
    sockopt::set_ipv6_multicast_hops(&socket, 255).unwrap();
    let advertisement = [134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0];
    let all_nodes: SocketAddr = "[ff02::1]:0".parse().unwrap();
    // This fails until the link has its link-local address.
    let _ = sendto(&socket, &advertisement, SendFlags::empty(), &all_nodes);
}

fn has_default_route(node: &Node) -> bool {
    run(&node.netns, "ip -6 route show default").contains("proto ra")
}

fn any(port: u16) -> SocketAddr {
    (Ipv6Addr::UNSPECIFIED, port).into()
}

/// Starts a task on each node behind 8080/tcp and 8081/udp. They answer with their name and the
/// address of the client.
fn start_tasks(site: &mut Site) -> [crate::Attached; 2] {
    site.add(ONE, "one", &[8080]);
    site.add(TWO, "two", &[8080]);
    site.apply(&[]);
    let tasks = [(&site.a, "one", ONE), (&site.b, "two", TWO)].map(|(node, name, ip)| {
        let task = node.attach(name, &[(&site.mesh, ip)]);
        let answer = move |peer: SocketAddr| format!("{name} {}", peer.ip().to_canonical());
        answer_at(Some(&task.netns), Tcp, any(80), answer);
        answer_at(Some(&task.netns), Udp, any(53), answer);
        task
    });
    site.start_serving(&[]);
    tasks
}

#[test]
#[ignore = "needs root"]
fn a_published_port_answers_over_ipv6_and_shows_the_client() {
    let mut site = site();
    let closed =
        "table ip6 filter { chain FORWARD { type filter hook forward priority 0; policy drop; }; }";
    within(Some(&site.a.netns), || nft_command(closed));
    let [one, two] = start_tasks(&mut site);
    let Site { a, b, client, .. } = &site;

    for (from, to, seen) in
        [(client, A, CLIENT), (client, B, CLIENT), (&a.netns, A, A), (&a.netns, B, A)]
    {
        for (protocol, port) in [(Tcp, 8080), (Udp, 8081)] {
            let answers = (0..4).map(|_| ask(Some(from), protocol, (to, port).into()).unwrap());
            let both = BTreeSet::from([format!("one {seen}"), format!("two {seen}")]);
            assert_eq!(answers.collect::<BTreeSet<_>>(), both, "{seen} to {to}, {protocol:?}");
        }
    }
    let by_ipv4 = ask(Some(client), Tcp, (a.address, 8080).into()).unwrap();
    assert!(by_ipv4.ends_with(" 192.0.2.9"), "{by_ipv4}");

    // These are refused at once, so that programs go on with IPv4.
    for (from, to) in [
        (&a.netns, (Ipv6Addr::LOCALHOST, 8080)),
        (&one.netns, (B, 8080)),
        (&two.netns, (counterpart(ONE), 80)),
    ] {
        let refused = ask(Some(from), Tcp, to.into()).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused, "{to:?}");
    }
    // A neighbour of the host cannot use it as a router to the tasks.
    run(client, &format!("ip route add {} via {A} dev lan0 onlink", counterpart(ONE)));
    run(&a.netns, &format!("ip route add {} via fd53:5761:726d::c0a8:f7da", counterpart(ONE)));
    assert!(ask_briefly(Some(client), (counterpart(ONE), 8080).into()).is_err());

    // The host still listens to its router.
    run(&a.netns, "ip -6 route del default");
    WAIT.until("the default route is back", || {
        within(Some(client), advertise_router);
        has_default_route(a)
    });
    // `nft` can show the rules.
    for (netns, part) in
        [(&two.netns, " . 8080 : fd53:5761:726d::aff:c . 80"), (&b.netns, "dnat ip6 to fd53:")]
    {
        let listed = run(netns, "nft list table inet swarm-mesh");
        assert!(listed.contains(part), "{listed}");
    }
}

#[test]
#[ignore = "needs root"]
fn large_answers_and_many_tasks_work_over_ipv6() {
    const SIZE: usize = 1 << 20;
    let mut site = site();
    let addresses: Vec<_> = (20..29).map(|last| [10, 255, 0, last].into()).collect();
    addresses.iter().for_each(|ip| site.add(*ip, &format!("t{ip}"), &[8080]));
    site.apply(&[]);
    for ip in addresses {
        let task = site.b.attach(&format!("t{ip}"), &[(&site.mesh, ip)]);
        let listener = within(Some(&task.netns), || TcpListener::bind(any(80)).unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            std::io::copy(&mut (&stream.try_clone().unwrap()).take(SIZE as u64), &mut stream)
        });
    }
    site.start_serving(&[]);

    // Each task accepts only one connection.
    for _ in 0..9 {
        let stream = within(Some(&site.client), || {
            TcpStream::connect_timeout(&(A, 8080).into(), TIMEOUT).unwrap()
        });
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| (&stream).write_all(&vec![7; SIZE]).unwrap());
            assert_eq!((&stream).read_to_end(&mut Vec::new()).unwrap(), SIZE);
        });
    }
}

#[test]
#[ignore = "needs root"]
fn clients_with_ipv6_follow_tasks_that_leave_and_end() {
    let mut site = site();
    site.apply(&[]);
    answer_at(Some(&site.a.netns), Udp, any(8081), |_| "host".to_owned());
    let socket = within(Some(&site.client), || UdpSocket::bind(any(0)).unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let who = || {
        socket.send_to(b"who", (A, 8081)).unwrap();
        let mut answer = [0; 64];
        socket.recv(&mut answer).unwrap();
        String::from_utf8_lossy(&answer[..3]).into_owned()
    };
    assert_eq!(who(), "hos");
    let _tasks = start_tasks(&mut site);

    for (leaving, other, left) in [(TWO, ONE, "one"), (ONE, TWO, "two")] {
        site.mesh.endpoints.get_mut(&other).unwrap().serving = true;
        site.mesh.endpoints.get_mut(&leaving).unwrap().serving = false;
        site.apply(&[]);
        assert_eq!(who(), left);
    }

    // An update of the only replica: for a while no task serves, and the client goes on sending.
    let set_serving = |site: &mut Site, serving| {
        site.mesh.endpoints.get_mut(&TWO).unwrap().serving = serving;
        site.apply(&[]);
    };
    set_serving(&mut site, false);
    assert_eq!(who(), "hos");
    set_serving(&mut site, true);
    assert_eq!(who(), "two");

    // The node of the task is lost, and the client only reads.
    let mut open = within(Some(&site.client), || TcpStream::connect((A, 8080)).unwrap());
    assert_eq!(question(&mut open).unwrap(), format!("two {CLIENT}"));
    site.lan.cut(2);
    site.mesh.endpoints.retain(|_, endpoint| endpoint.task.is_none());
    site.a.apply(&[&seen_from(&site.mesh, &site.a)]).unwrap();

    assert_eq!(open.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(who(), "hos");
    let ingress = site.a.options.run_dir.join("netns/sw-ingress");
    assert_eq!(run(&ingress, "ip -6 neighbour show nud permanent"), "", "of tasks that are gone");
}

/// The nodes miss the removal of the old ingress network, as stopped daemons do.
#[test]
#[ignore = "needs root"]
fn ipv6_comes_with_a_new_ingress_network_and_goes_with_a_purge() {
    let mut site = site();
    let forwards =
        |node: &Node| within(Some(&node.netns), || sysctl::read(mesh::ipv6::FORWARD).unwrap());
    let old =
        ClusterNetwork { id: "old".to_owned(), vni: 70_009, ipv6: false, ..site.mesh.clone() };
    let _sshd = within(Some(&site.a.netns), || TcpListener::bind((A, 2222)).unwrap());
    // A host reports a port when it has seen it twice.
    let taken_ports = |node: &Node| {
        let look = || node.run(|net| async move { net.current_facts().await }).tcp_ports;
        (look(), look()).1
    };
    for node in [&site.a, &site.b] {
        node.apply(&[&seen_from(&old, node)]).unwrap();
        assert_eq!((forwards(node).as_str(), taken_ports(node)), ("0", vec![]));
    }

    site.add(TWO, "two", &[8080, 9090]);
    site.apply(&[]);
    let two = site.b.attach("two", &[(&site.mesh, TWO)]);
    site.start_serving(&[]);
    serve(Some(&two.netns), Tcp, 80);

    // This server listens only on IPv4.
    assert!(ask(Some(&site.client), Tcp, (site.a.address, 8080).into()).is_ok());
    let refused = ask(Some(&site.client), Tcp, (A, 8080).into()).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    assert_eq!((forwards(&site.a).as_str(), taken_ports(&site.a)), ("1", vec![2222]));

    site.a.stop();
    within(Some(&site.a.netns), || crate::host::purge(&site.a.options).unwrap());
    assert_eq!(forwards(&site.a), "0");
    assert!(has_default_route(&site.a));
}

#[test]
#[ignore = "needs SCTP in the kernel: integration/vm/test ipvs"]
fn a_published_port_takes_sctp_over_ipv6() {
    let mut site = site();
    site.add(TWO, "two", &[]);
    let port = MeshPort { protocol: Sctp, target: 80, published: 8080 };
    site.mesh.endpoints.get_mut(&TWO).unwrap().ports.push(port);
    site.apply(&[]);
    let two = site.b.attach("two", &[(&site.mesh, TWO)]);
    answer_at(Some(&two.netns), Sctp, any(80), |peer| peer.ip().to_string());
    site.start_serving(&[]);

    for node in [A, B] {
        assert_eq!(ask(Some(&site.client), Sctp, (node, 8080).into()).unwrap(), CLIENT.to_string());
    }
}
