//! Tests published ports on several nodes, for clients in every possible place.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use swarm_types::spec::service::Protocol::{Sctp, Tcp, Udp};

use super::cluster::{Lan, Node, endpoint, ingress, network, seen_from};
use super::world::{
    TIMEOUT, WAIT, ask, ask_briefly, connect_from, connecting, forward_drop, links, question,
    serve, serve_as, within,
};
use crate::{ClusterNetwork, Endpoint, MeshPort};

pub(super) const ONE: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 11);
pub(super) const TWO: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 12);
const CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);

/// Two nodes and a client on one network, and the ingress network.
pub(super) struct Site {
    pub(super) a: Node,
    pub(super) b: Node,
    pub(super) client: PathBuf,
    pub(super) mesh: ClusterNetwork,
    pub(super) lan: Lan,
}

/// Ports 80 and 53 of a task, published as `number` and `number + 1`.
fn published(numbers: &[u16]) -> Vec<MeshPort> {
    let port = |protocol, target, published| MeshPort { protocol, target, published };
    let pair = |number: &u16| [port(Tcp, 80, *number), port(Udp, 53, *number + 1)];
    numbers.iter().flat_map(pair).collect()
}

impl Site {
    pub(super) fn new() -> Self {
        let lan = Lan::new();
        let a = lan.node(1);
        let b = lan.node(2);
        let client = lan.machine(9);
        let mesh = ingress(&[&a, &b]);
        Self { a, b, client, mesh, lan }
    }

    /// Adds a task behind these ports, on the node with that address. It does not serve yet.
    pub(super) fn add(&mut self, ip: Ipv4Addr, task: &str, numbers: &[u16]) {
        let node = if ip == ONE { &self.a } else { &self.b };
        let ports = published(numbers);
        let endpoint = Endpoint { ports, serving: false, ..endpoint(node, task, "web") };
        self.mesh.endpoints.insert(ip, endpoint);
    }

    /// Marks all tasks as serving on both nodes, as managers do once the tasks run.
    pub(super) fn start_serving(&mut self, others: &[&ClusterNetwork]) {
        let tasks = self.mesh.endpoints.values_mut().filter(|it| it.task.is_some());
        tasks.for_each(|endpoint| endpoint.serving = true);
        self.apply(others);
    }

    /// Applies the mesh and other networks on both nodes.
    pub(super) fn apply(&self, others: &[&ClusterNetwork]) {
        for node in [&self.a, &self.b] {
            let mesh = seen_from(&self.mesh, node);
            node.apply(&[&[&mesh], others].concat()).unwrap();
        }
    }
}

fn serve_both(netns: &Path) {
    serve(Some(netns), Tcp, 80);
    serve(Some(netns), Udp, 53);
}

#[test]
#[ignore = "needs root"]
fn a_published_port_answers_on_every_node_and_shows_the_client() {
    let mut site = Site::new();
    // Simulate a host with its own firewall.
    within(Some(&site.a.netns), forward_drop);
    site.a.start();
    site.add(ONE, "one", &[8080]);
    site.add(TWO, "two", &[8080]);
    site.apply(&[]);
    let one = site.a.attach("one", &[(&site.mesh, ONE)]);
    let two = site.b.attach("two", &[(&site.mesh, TWO)]);
    site.start_serving(&[]);
    let Site { a, b, client, .. } = &site;
    let other = a.attach("other", &[]);
    serve_both(&one.netns);
    serve_both(&two.netns);

    let at_a = a.address;
    let at_b = b.address;
    let cases: [(&str, &Path, Ipv4Addr, Ipv4Addr); 10] = [
        ("outside to a", client, at_a, CLIENT),
        ("outside to b", client, at_b, CLIENT),
        ("a to 127.0.0.1", &a.netns, Ipv4Addr::LOCALHOST, at_a),
        ("a to itself", &a.netns, at_a, at_a),
        ("a to b", &a.netns, at_b, at_a),
        ("a container to its node", &other.netns, at_a, at_a),
        ("a container to the other node", &other.netns, at_b, at_a),
        ("a task to its node", &one.netns, at_a, at_a),
        ("a task to the other node", &one.netns, at_b, at_a),
        ("the other task to the first node", &two.netns, at_a, at_b),
    ];
    for (name, from, to, seen) in cases {
        // Four connections for each port, so that both tasks answer.
        for (protocol, port) in [(Tcp, 8080), (Udp, 8081)].repeat(4) {
            let answer = ask(Some(from), protocol, SocketAddr::from((to, port)));
            assert_eq!(answer.ok(), Some(seen.to_string()), "{name}, {protocol:?}");
        }
    }
    // Tasks must not reach each other over the ingress network.
    let direct = ask_briefly(Some(&two.netns), (ONE, 80).into());
    assert!(direct.is_err(), "a task came through: {direct:?}");

    a.detach("one");
    a.detach("other");
    b.detach("two");
    for node in [a, b] {
        node.apply(&[]).unwrap();
        assert_eq!(node.namespaces(), [""; 0]);
        let left = links(Some(&node.netns)).into_iter().map(|link| link.name);
        assert_eq!(left.collect::<Vec<_>>(), ["lo", "lan0", "swarm0"]);
    }
}

#[test]
#[ignore = "needs SCTP in the kernel: integration/vm/test ipvs"]
fn a_published_port_takes_sctp() {
    let mut site = Site::new();
    site.add(ONE, "one", &[]);
    site.add(TWO, "two", &[]);
    for endpoint in site.mesh.endpoints.values_mut().filter(|it| it.task.is_some()) {
        endpoint.ports = vec![MeshPort { protocol: Sctp, target: 80, published: 8080 }];
    }
    site.apply(&[]);
    for (node, name, ip) in [(&site.a, "one", ONE), (&site.b, "two", TWO)] {
        serve(Some(&node.attach(name, &[(&site.mesh, ip)]).netns), Sctp, 80);
    }
    site.start_serving(&[]);

    let a = &site.a;
    let b = &site.b;
    for (from, to, seen) in [
        (&site.client, a.address, CLIENT),
        (&site.client, b.address, CLIENT),
        (&a.netns, b.address, a.address),
        (&b.netns, b.address, b.address),
    ] {
        // Both tasks answer in turn.
        for _ in 0..4 {
            let answer = ask(Some(from), Sctp, (to, 8080).into());
            assert_eq!(answer.ok(), Some(seen.to_string()), "{from:?} to {to}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn one_client_port_serves_for_two_nodes_and_two_published_ports() {
    let mut site = Site::new();
    site.add(ONE, "one", &[8080, 9090]);
    site.apply(&[]);
    let one = site.a.attach("one", &[(&site.mesh, ONE)]);
    site.start_serving(&[]);
    serve_both(&one.netns);
    let a = site.a.address;
    let b = site.b.address;
    let to =
        |port| [(a, port), (b, port), (a, port + 1010), (b, port + 1010)].map(SocketAddr::from);

    let open = within(Some(&site.client), || to(8080).map(|to| connect_from(40_000, to).unwrap()));
    for mut stream in open {
        assert_eq!(question(&mut stream).unwrap(), CLIENT.to_string());
    }

    let socket = within(Some(&site.client), || UdpSocket::bind("0.0.0.0:40000").unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    for to in [to(8081), to(8081)].concat() {
        socket.send_to(b"who", to).unwrap();
        let mut answer = [0; 64];
        let (length, from) = socket.recv_from(&mut answer).unwrap();
        assert_eq!((from, &answer[..length]), (to, CLIENT.to_string().as_bytes()));
    }
}

/// Tasks whose routes do not lead back to the client. One task only has an internal network. The
/// network of the second task has the same subnet as the nodes and the client.
#[test]
#[ignore = "needs root"]
fn replies_reach_client_from_any_task_network() {
    let mut site = Site::new();
    let deep_ip = Ipv4Addr::new(10, 1, 1, 11);
    let near_ip = Ipv4Addr::new(192, 0, 2, 200);
    let mut inner = ClusterNetwork { internal: true, mtu: 1300, ..network(1) };
    let lan = "192.0.2.0/24".parse().unwrap();
    let mut near = ClusterNetwork { subnet: lan, gateway: [192, 0, 2, 254].into(), ..network(2) };
    inner.endpoints.insert(deep_ip, endpoint(&site.a, "deep", "deep"));
    near.endpoints.insert(near_ip, endpoint(&site.b, "near", "near"));
    site.add(ONE, "deep", &[8080]);
    site.add(TWO, "near", &[9090]);
    site.apply(&[&inner, &near]);
    let deep = site.a.attach("deep", &[(&inner, deep_ip), (&site.mesh, ONE)]);
    let beside = site.b.attach("near", &[(&near, near_ip), (&site.mesh, TWO)]);
    site.start_serving(&[&inner, &near]);
    serve_both(&deep.netns);
    serve_both(&beside.netns);
    serve(Some(&site.b.netns), Tcp, 90);

    let a = &site.a;
    let b = &site.b;
    let callers = [(site.client.as_path(), CLIENT), (&a.netns, a.address), (&b.netns, b.address)];
    for (from, seen) in callers {
        for to in [a.address, b.address] {
            for (protocol, port) in [(Tcp, 8080), (Udp, 8081), (Tcp, 9090), (Udp, 9091)] {
                let answer = ask(Some(from), protocol, SocketAddr::from((to, port)));
                assert_eq!(answer.ok(), Some(seen.to_string()), "{seen} to {to}:{port}");
            }
        }
    }
    assert_eq!(deep.gateway, None);
    let out = ask_briefly(Some(&deep.netns), (b.address, 90).into());
    assert!(out.is_err(), "the mesh is a way out of an internal network: {out:?}");
    let inside = links(Some(&deep.netns));
    assert!(inside.iter().skip(1).all(|link| link.mtu == 1300), "{inside:?}");
}

#[test]
#[ignore = "needs root"]
fn a_client_port_that_is_used_again_goes_to_a_task_that_serves() {
    let mut site = Site::new();
    site.add(ONE, "one", &[8080]);
    site.add(TWO, "two", &[8080]);
    site.apply(&[]);
    for (node, name, ip) in [(&site.a, "one", ONE), (&site.b, "two", TWO)] {
        let task = node.attach(name, &[(&site.mesh, ip)]);
        serve_as(name, &task.netns, Tcp, 80);
        serve_as(name, &task.netns, Udp, 53);
    }
    site.start_serving(&[]);
    let at_a = |port| SocketAddr::from((site.a.address, port));
    let by_tcp = || {
        let ask = || question(&mut connect_from(40_000, at_a(8080)).unwrap()).unwrap();
        within(Some(&site.client), ask)
    };
    let sockets = within(Some(&site.client), || [(); 4].map(|()| UdpSocket::bind("0.0.0.0:0")));
    let by_udp = || -> BTreeSet<String> {
        let ask = |socket: &UdpSocket| {
            socket.set_read_timeout(Some(TIMEOUT)).unwrap();
            socket.send_to(b"who", at_a(8081)).unwrap();
            let mut answer = [0; 64];
            let length = socket.recv(&mut answer).unwrap();
            String::from_utf8_lossy(&answer[..length]).into_owned()
        };
        sockets.iter().map(|socket| ask(socket.as_ref().unwrap())).collect()
    };
    let both = BTreeSet::from(["one".to_owned(), "two".to_owned()]);
    assert_eq!((0..4).map(|_| by_tcp()).collect::<BTreeSet<_>>(), both);
    assert_eq!(by_udp(), both);

    // First the task on the queried node leaves, then the task on the second node.
    for (leaving, other, left) in [(ONE, TWO, "two"), (TWO, ONE, "one")] {
        site.mesh.endpoints.get_mut(&other).unwrap().serving = true;
        site.mesh.endpoints.get_mut(&leaving).unwrap().serving = false;
        site.apply(&[]);

        let left = BTreeSet::from([left.to_owned()]);
        assert_eq!((0..4).map(|_| by_tcp()).collect::<BTreeSet<_>>(), left);
        assert_eq!(by_udp(), left);
    }
}

/// The client only reads. Without a reset it would never notice that the node of its task is gone.
#[test]
#[ignore = "needs root"]
fn clients_of_a_node_that_is_down_are_reset_at_once() {
    let mut site = Site::new();
    site.add(TWO, "two", &[8080]);
    site.apply(&[]);
    let two = site.b.attach("two", &[(&site.mesh, TWO)]);
    site.start_serving(&[]);
    serve(Some(&two.netns), Tcp, 80);
    let at_a = SocketAddr::from((site.a.address, 8080));
    let places = [&site.client, &site.a.netns];
    let mut open: Vec<TcpStream> = places
        .iter()
        .map(|from| within(Some(from), || TcpStream::connect(at_a).unwrap()))
        .collect();
    open.iter_mut().for_each(|stream| drop(question(stream).unwrap()));
    site.lan.cut(2);
    let late = std::thread::spawn({
        let from = site.client.clone();
        move || {
            within(Some(&from), || {
                question(&mut TcpStream::connect_timeout(&at_a, 2 * TIMEOUT)?).map(drop)
            })
        }
    });
    WAIT.until("the client connects", || connecting(&site.client) == 1);

    site.mesh.endpoints.remove(&TWO);
    let mesh = seen_from(&site.mesh, &site.a);
    site.a.apply(&[&mesh]).unwrap();

    for stream in &mut open {
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(stream.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
    let begun = Instant::now();
    assert!(late.join().unwrap().is_err());
    assert!(begun.elapsed() < TIMEOUT);
}

/// Each node must reset its own clients: it may learn of the change after the task's node has.
#[test]
#[ignore = "needs root"]
fn idle_clients_of_a_task_that_is_not_ready_are_reset_by_their_node() {
    let mut site = Site::new();
    site.add(TWO, "two", &[8080]);
    site.apply(&[]);
    let two = site.b.attach("two", &[(&site.mesh, TWO)]);
    site.start_serving(&[]);
    serve(Some(&two.netns), Tcp, 80);
    let task = site.mesh.endpoints.get_mut(&TWO).unwrap();
    task.serving = false;
    task.not_ready = true;

    for node in [&site.a, &site.b] {
        let port = SocketAddr::from((node.address, 8080));
        let connect = || within(Some(&site.client), || TcpStream::connect(port));
        let mut stream = connect().unwrap();
        question(&mut stream).unwrap();

        node.apply(&[&seen_from(&site.mesh, node)]).unwrap();

        assert_eq!(stream.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(connect().unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
}

/// The client never pauses, so its flow in the kernel of the node never expires.
#[test]
#[ignore = "needs root"]
fn a_client_that_keeps_sending_follows_each_change_of_a_published_port() {
    let mut site = Site::new();
    site.apply(&[]);
    serve_as("host", &site.a.netns, Udp, 8081);
    let socket = within(Some(&site.client), || UdpSocket::bind("0.0.0.0:0").unwrap());
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let at_a = SocketAddr::from((site.a.address, 8081));
    let ask = || {
        socket.send_to(b"who", at_a).unwrap();
        let mut answer = [0; 64];
        let length = socket.recv(&mut answer).unwrap();
        String::from_utf8_lossy(&answer[..length]).into_owned()
    };
    assert_eq!(ask(), "host");

    site.add(ONE, "one", &[8080]);
    site.apply(&[]);
    let one = site.a.attach("one", &[(&site.mesh, ONE)]);
    serve_as("one", &one.netns, Udp, 53);
    site.start_serving(&[]);
    assert_eq!(ask(), "one");

    site.add(ONE, "one", &[]);
    site.apply(&[]);
    assert_eq!(ask(), "host");
}

#[test]
#[ignore = "needs root"]
fn the_mesh_leaves_the_ports_of_managers_and_of_vxlan_alone() {
    let mut site = Site::new();
    site.add(TWO, "two", &[8080, 2377]);
    let vxlan = MeshPort { protocol: Udp, target: 53, published: 4789 };
    site.mesh.endpoints.get_mut(&TWO).unwrap().ports.push(vxlan);
    site.apply(&[]);
    let two = site.b.attach("two", &[(&site.mesh, TWO)]);
    site.start_serving(&[]);
    serve_as("two", &two.netns, Tcp, 80);
    serve_as("manager", &site.a.netns, Tcp, 2377);
    let at_a = |port| ask(Some(&site.client), Tcp, SocketAddr::from((site.a.address, port)));

    // The task is on the second node, behind VXLAN.
    assert_eq!(at_a(8080).unwrap(), "two");
    assert_eq!(at_a(2377).unwrap(), "manager");
}

mod long {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn ten_thousand_ports_are_published_within_seconds() {
        let mut site = Site::new();
        let numbers: Vec<u16> = (10_000..20_000).step_by(2).collect();
        site.add(ONE, "one", &numbers);
        site.mesh.endpoints.get_mut(&ONE).unwrap().serving = true;
        let mesh = seen_from(&site.mesh, &site.a);
        site.a.apply(&[&mesh]).unwrap();
        let one = site.a.attach("one", &[(&mesh, ONE)]);
        serve(Some(&one.netns), Tcp, 80);

        site.a.apply(&[]).unwrap();
        let begun = Instant::now();
        site.a.apply(&[&mesh]).unwrap();
        let took = begun.elapsed();

        let answer = ask(Some(&site.client), Tcp, (site.a.address, 19_998).into());
        assert_eq!(answer.unwrap(), CLIENT.to_string());
        eprintln!("ports_published {took:?}");
        assert!(took < Duration::from_secs(10), "{took:?}");
    }
}
