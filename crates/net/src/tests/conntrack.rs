//! Tests that the start and the end of a task make the kernel walk no conntrack table.

use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use swarm_types::spec::service::Protocol::{Tcp, Udp};

use super::cluster::{Lan, Node, endpoint, network, seen_from, service};
use super::mesh::{ONE, Site, TWO};
use super::world::{
    TIMEOUT, WAIT, ask, ask_briefly, balancer, connect_from, flush_ruleset, gateway, links, port,
    question, serve, serve_as, within,
};
use crate::netlink::Socket;
use crate::netlink::conntrack::{TCP, UDP};
use crate::peers::{self, Peer};
use crate::{Balancer, ClusterNetwork, names, retired};

const CALLER: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 11);
const CALLEE: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 12);
const OTHER: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 13);
const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 2);

fn peers_of(netns: &Path) -> Option<Vec<Peer>> {
    let mut peers = within(Some(netns), || peers::read(&mut Socket::open().unwrap()).unwrap())?;
    peers.sort_unstable();
    Some(peers)
}

fn make_busy(netns: &Path) {
    within(Some(netns), || {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        for port in (1..=u16::MAX).take(retired::BUSY) {
            socket.send_to(b"", ("127.0.0.2", port)).unwrap();
        }
    });
}

#[test]
#[ignore = "needs root"]
fn tasks_record_their_peers_and_know_when_some_are_missing() {
    let lan = Lan::new();
    let node = lan.node(1);
    let mut back = network(1);
    let tasks = [(CALLER, "caller", "x"), (CALLEE, "callee", "web"), (OTHER, "other", "y")];
    back.endpoints.extend(tasks.map(|(ip, task, service)| (ip, endpoint(&node, task, service))));
    back.services.insert("web".to_owned(), service("web", Some(VIRTUAL)));
    node.apply(&[&back]).unwrap();
    let [caller, callee, other] =
        tasks.map(|(ip, task, _)| node.attach(task, &[(&back, ip)]).netns);

    for protocol in [Tcp, Udp] {
        serve(Some(&callee), protocol, 80);
        ask(Some(&caller), protocol, (VIRTUAL, 80).into()).unwrap();
    }

    assert_eq!(peers_of(&caller), Some(vec![(CALLEE.into(), TCP), (CALLEE.into(), UDP)]));
    assert_eq!(peers_of(&callee), Some(vec![(CALLER.into(), TCP)]));
    assert_eq!(peers_of(&other), Some(Vec::new()));
    flush_ruleset(Some(&caller));
    WAIT.until("the service answers", || ask_briefly(Some(&caller), (VIRTUAL, 80).into()).is_ok());
    assert_eq!(peers_of(&caller), None);
}

/// The node finds these connections by their sockets.
#[test]
#[ignore = "needs root"]
fn connections_that_a_stopped_task_could_not_close_are_reset() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let mut back = network(1);
    back.endpoints.insert(CALLER, endpoint(&one, "caller", "x"));
    back.endpoints.insert(CALLEE, endpoint(&two, "callee", "web"));
    back.services.insert("web".to_owned(), service("web", Some(VIRTUAL)));
    one.apply(&[&back]).unwrap();
    two.apply(&[&back]).unwrap();
    let caller = one.attach("caller", &[(&back, CALLER)]).netns;
    serve(Some(&two.attach("callee", &[(&back, CALLEE)]).netns), Tcp, 80);
    let connect = |to| within(Some(&caller), || TcpStream::connect((to, 80)).unwrap());
    let mut open = [VIRTUAL, CALLEE].map(connect);
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
    back.endpoints.get_mut(&CALLEE).unwrap().serving = false;
    one.apply(&[&back]).unwrap();
    lan.cut(2);

    back.endpoints.remove(&CALLEE);
    one.apply(&[&back]).unwrap();

    for mut stream in open {
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(stream.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionAborted);
    }
}

#[test]
#[ignore = "needs root"]
fn connections_to_an_earlier_task_end_before_its_address_is_reused() {
    reuse_address(|_, _, _| {});
}

#[test]
#[ignore = "needs root"]
fn connections_to_an_earlier_task_end_also_after_a_failed_sweep() {
    reuse_address(|node, network, caller| {
        // The sweep cannot enter a namespace of another kind.
        let other = "/proc/self/ns/uts";
        mount_bind(other, caller).unwrap();
        let failed = node.apply(&[network]);
        unmount(caller, UnmountFlags::DETACH).unwrap();
        assert!(failed.is_err());
    });
}

/// Gives the address of a called task to a new one. `before_apply` gets the node, the changed network and
/// the namespace of the caller.
fn reuse_address(before_apply: impl FnOnce(&Node, &ClusterNetwork, &Path)) {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let mut back = network(1);
    back.endpoints.insert(CALLER, endpoint(&one, "caller", "x"));
    back.endpoints.insert(CALLEE, endpoint(&two, "callee", "web"));
    one.apply(&[&back]).unwrap();
    two.apply(&[&back]).unwrap();
    let caller = one.attach("caller", &[(&back, CALLER)]).netns;
    serve(Some(&two.attach("callee", &[(&back, CALLEE)]).netns), Tcp, 80);
    let mut stream = within(Some(&caller), || TcpStream::connect((CALLEE, 80)).unwrap());
    question(&mut stream).unwrap();
    lan.cut(2);

    back.endpoints.insert(CALLEE, endpoint(&one, "next", "other"));
    before_apply(&one, &back, &caller);
    one.apply(&[&back]).unwrap();

    assert_eq!(stream.take_error().unwrap().unwrap().kind(), ErrorKind::ConnectionAborted);
    assert_eq!(peers_of(&caller), Some(Vec::new()));
}

/// The task closes a connection and ends before the client has closed its side.
#[test]
#[ignore = "needs root"]
fn the_port_of_a_half_closed_connection_reaches_the_next_task() {
    let cases = [("mesh", false), ("mesh", true), ("host", false), ("host", true)];
    let answers = cases.map(|(mode, is_busy)| {
        let mut site = Site::new();
        let start = |site: &mut Site, name: &'static str| {
            if mode == "host" {
                let request = gateway(&[port(Tcp, 80, 8080)]);
                return site.a.run(|net| async move { net.attach(name, &request).await }).unwrap();
            }
            site.add(ONE, name, &[8080]);
            site.apply(&[]);
            let task = site.a.attach(name, &[(&site.mesh, ONE)]);
            site.start_serving(&[]);
            task
        };
        let client = site.client.clone();
        let at_a = SocketAddr::from((site.a.address, 8080));
        let connect = || within(Some(&client), || connect_from(40_000, at_a));
        let old = start(&mut site, "old").netns;
        let listener = within(Some(&old), || TcpListener::bind("0.0.0.0:80").unwrap());
        let mut stream = connect().unwrap();
        drop((listener.accept().unwrap(), listener));
        assert_eq!(stream.read(&mut [0; 8]).unwrap(), 0);
        // A delayed ACK could create a new entry after the task's end.
        rustix::net::sockopt::set_tcp_quickack(&stream, true).unwrap();
        if is_busy {
            make_busy(&site.a.netns);
        }

        site.a.detach("old");
        // TCP_REPAIR frees the port without sending FIN or RST, so conntrack sees no close.
        setsockopt(&stream, sockopt::TcpRepair, &1).unwrap();
        drop(stream);
        serve_as("next", &start(&mut site, "next").netns, Tcp, 80);

        let answer = connect().and_then(|mut stream| question(&mut stream));
        answer.unwrap_or_else(|error| error.to_string())
    });

    assert_eq!(answers, ["next"; 4], "{cases:?}");
}

#[test]
#[ignore = "needs root"]
fn a_busy_host_resets_the_clients_of_a_stopped_task_later() {
    let mut site = Site::new();
    site.add(TWO, "two", &[8080]);
    site.apply(&[]);
    serve(Some(&site.b.attach("two", &[(&site.mesh, TWO)]).netns), Tcp, 80);
    site.start_serving(&[]);
    let at_a = SocketAddr::from((site.a.address, 8080));
    let mut stream = within(Some(&site.client), || TcpStream::connect(at_a).unwrap());
    question(&mut stream).unwrap();
    site.mesh.endpoints.get_mut(&TWO).unwrap().serving = false;
    site.apply(&[]);
    make_busy(&site.a.netns);
    site.lan.cut(2);
    let begun = Instant::now();

    site.mesh.endpoints.remove(&TWO);
    site.a.apply(&[&seen_from(&site.mesh, &site.a)]).unwrap();

    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(stream.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert!(balancer() == Balancer::Ipvs || begun.elapsed() >= Duration::from_secs(2));
}

#[test]
#[ignore = "needs root"]
fn a_busy_host_cuts_an_ended_task_off_and_takes_no_link_down() {
    let lan = Lan::new();
    let mut node = lan.node(1);
    let mut back = network(1);
    back.endpoints.insert(CALLER, endpoint(&node, "old", "x"));
    back.endpoints.insert(CALLEE, endpoint(&node, "callee", "web"));
    node.apply(&[&back]).unwrap();
    let callee = node.attach("callee", &[(&back, CALLEE)]).netns;
    serve(Some(&callee), Tcp, 80);
    serve(Some(&node.netns), Tcp, 80);
    let old = node.attach("old", &[(&back, CALLER)]);
    let servers = [CALLEE, node.address].map(|ip| SocketAddr::from((ip, 80)));
    assert!(servers.iter().all(|to| ask(Some(&old.netns), Tcp, *to).is_ok()));
    make_busy(&callee);
    // A process may stay in the namespace of a task that has ended.
    let held = std::fs::File::open(&old.netns).unwrap();
    let inside = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&held));
    let inside = Path::new(&inside);
    let host = node.netns.clone();
    let port = || links(Some(&host)).into_iter().find(|link| link.name == names::link("old"));

    // The agent repeats the call when it removes the task.
    node.detach("old");
    node.detach("old");

    assert!(port().unwrap().up);
    assert_eq!(
        links(Some(inside)).iter().filter(|it| it.name.starts_with("eth") && it.up).count(),
        2
    );
    assert!(servers.iter().all(|to| ask_briefly(Some(inside), *to).is_err()));
    assert_eq!(node.run(|net| async move { net.attached().await.unwrap() }), ["callee"]);
    drop(held);

    // The same id and address work again, and a retired namespace ends with the daemon.
    let again = node.attach("old", &[(&back, CALLER)]);
    assert!(servers.iter().all(|to| ask(Some(&again.netns), Tcp, *to).is_ok()));
    node.detach("old");
    node.stop();
    WAIT.until("the port is gone", || port().is_none());

    // The next daemon removes the link of a namespace that another program holds.
    node.start();
    node.apply(&[&back]).unwrap();
    let _held = std::fs::File::open(node.attach("old", &[(&back, CALLER)]).netns).unwrap();
    node.detach("old");
    assert!(port().is_some());
    node.start();
    assert!(port().is_none());
}
