//! Encrypted networks. Most tests need a kernel with ESP: `integration/vm/test encrypted_networks`
//! runs them in a virtual machine.

mod cluster_wide;

use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use rustix::net::sockopt::{self, Timeout};
use rustix::net::{AddressFamily, RecvFlags, SocketType, eth, recv, socket};
use swarm_types::object::cluster::DataPathKey;
use swarm_types::spec::service::Protocol::{Tcp, Udp};
use swarm_types::{ClusterTime, Sensitive, defaults};

use super::cluster::{Lan, Node, endpoint, network};
use super::data_port::inject;
use super::world::{TIMEOUT, WAIT, ask, ask_briefly, serve_as, within};
use crate::{ClusterNetwork, DataPath};

const A: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 11);
const B: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 12);
const MARKER: &str = "the answer in clear";

/// Encrypted network 1 with task `a` on the first node and task `b` on the second.
fn secure(one: &Node, two: &Node) -> ClusterNetwork {
    let mut secure = network(1);
    secure.encrypted = true;
    secure.data_path = DataPath { port: defaults::ENCRYPTED_DATA_PATH_PORT, ..secure.data_path };
    secure.endpoints.insert(A, endpoint(one, "a", "x"));
    secure.endpoints.insert(B, endpoint(two, "b", "y"));
    secure
}

/// Three keys, of which `newest` is the last.
fn set_keys(node: &Node, newest: u64) {
    let key = |generation: u64| {
        let key = Sensitive::new(vec![generation.to_le_bytes()[0]; 32]);
        DataPathKey { key, generation, created_at: ClusterTime(0) }
    };
    let keys: Vec<DataPathKey> = (newest - 2..=newest).map(key).collect();
    node.run(|net| async move { net.set_keys(Some(&keys)) });
}

/// Captures all packets between the nodes.
struct Capture(OwnedFd);

impl Capture {
    fn start(lan: &Lan) -> Self {
        let open = || {
            let family = AddressFamily::PACKET;
            let kind = SocketType::RAW;
            let capture = socket(family, kind, Some(eth::ALL)).unwrap();
            sockopt::set_socket_recv_buffer_size_force(&capture, 16 << 20).unwrap();
            sockopt::set_socket_timeout(&capture, Timeout::Recv, Some(TIMEOUT)).unwrap();
            capture
        };
        Self(lan.within(open))
    }

    /// Whether a packet contained the marker so far. `from` sends a last packet to mark the end.
    fn saw_marker(&self, from: &Path, to: Ipv4Addr) -> bool {
        // Each link of the bridge delivers a packet again, including packets of the previous call.
        // So each call uses its own number.
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        let last = format!("end {} of the capture", CALLS.fetch_add(1, Ordering::Relaxed));
        within(Some(from), || {
            UdpSocket::bind("0.0.0.0:0").unwrap().send_to(last.as_bytes(), (to, 9)).unwrap()
        });
        let mut packet = [0; 2048];
        let mut saw = false;
        loop {
            let (length, _) = recv(&self.0, &mut packet[..], RecvFlags::empty()).unwrap();
            let has = |text: &[u8]| packet[..length].windows(text.len()).any(|it| it == text);
            if has(last.as_bytes()) {
                return saw;
            }
            saw |= has(MARKER.as_bytes());
        }
    }
}

/// Sends the marker to a task.
fn send_marker(from: &Path, to: Ipv4Addr) {
    within(Some(from), || {
        UdpSocket::bind("0.0.0.0:0").unwrap().send_to(MARKER.as_bytes(), (to, 90)).unwrap()
    });
}

#[test]
#[ignore = "needs root"]
fn without_keys_nothing_leaves_a_node() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let a = Ipv4Addr::new(10, 1, 2, 11);
    let b = Ipv4Addr::new(10, 1, 2, 12);
    let mut clear = network(2);
    clear.endpoints.insert(a, endpoint(&one, "a", "x"));
    clear.endpoints.insert(b, endpoint(&two, "b", "y"));
    let capture = Capture::start(&lan);

    for (network, own, peer, leaves) in [(secure(&one, &two), A, B, false), (clear, a, b, true)] {
        one.apply(&[&network]).unwrap();
        let a = one.attach("a", &[(&network, own)]);
        send_marker(&a.netns, peer);
        assert_eq!(capture.saw_marker(&one.netns, two.address), leaves);
        one.detach("a");
        one.apply(&[]).unwrap();
    }

    let tables = within(Some(&one.netns), || {
        Command::new("nft").args(["list", "tables"]).output().unwrap().stdout
    });
    assert!(!String::from_utf8(tables).unwrap().contains("swarm-ipsec"));
}

#[test]
#[ignore = "needs ESP in the kernel: integration/vm/test encrypted_networks"]
fn tasks_reach_each_other_and_no_host_between_reads_or_writes_packets() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let two = lan.node(2);
    let three = lan.node(3);
    let secure = secure(&one, &two);
    let mut clear = network(2);
    // Its packets come from the address of a node that has no keys.
    clear.endpoints.insert(Ipv4Addr::new(10, 1, 2, 13), endpoint(&three, "c", "z"));
    set_keys(&one, 3);
    set_keys(&two, 3);
    one.apply(&[&secure, &clear]).unwrap();
    two.apply(&[&secure]).unwrap();
    let a = one.attach("a", &[(&secure, A)]);
    let b = two.attach("b", &[(&secure, B)]);
    serve_as(MARKER, &b.netns, Tcp, 80);
    serve_as(MARKER, &b.netns, Udp, 80);
    let capture = Capture::start(&lan);
    let ask_both = || {
        for protocol in [Tcp, Udp] {
            assert_eq!(ask(Some(&a.netns), protocol, (B, 80).into()).unwrap(), MARKER);
        }
    };

    ask_both();
    assert!(!capture.saw_marker(&one.netns, two.address));

    // A restarted daemon has no keys until a manager sends them, and the kernel keeps its own.
    one.start();
    one.apply(&[&secure, &clear]).unwrap();
    ask_both();
    set_keys(&one, 3);

    let service = within(Some(&a.netns), || UdpSocket::bind("0.0.0.0:53").unwrap());
    service.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    inject(&three.netns, one.address, &secure, "in clear");
    assert!(service.recv(&mut [0; 64]).is_err());
    inject(&two.netns, one.address, &secure, "encrypted by the kernel");
    assert!(service.recv(&mut [0; 64]).is_ok());

    // Managers would not start a task on this node.
    three.apply(&[&secure]).unwrap();
    let c = three.attach("c", &[(&secure, Ipv4Addr::new(10, 1, 1, 13))]);
    assert!(ask_briefly(Some(&c.netns), (B, 80).into()).is_err());

    // Another program removes all IPsec state, as `ipsec restart` of strongSwan does.
    for what in ["policy", "state"] {
        let flush = || Command::new("ip").args(["xfrm", what, "flush"]).status().unwrap();
        assert!(within(Some(&one.netns), flush).success());
        (0..20).for_each(|_| send_marker(&a.netns, B));
    }
    WAIT.until("the task answers", || ask_briefly(Some(&a.netns), (B, 80).into()).is_ok());
    assert!(!capture.saw_marker(&one.netns, two.address));
}

#[test]
#[ignore = "needs ESP in the kernel: integration/vm/test encrypted_networks"]
fn new_keys_lose_no_packet() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let secure = secure(&one, &two);
    let renew = |node: &Node, newest| {
        set_keys(node, newest);
        node.apply(&[&secure]).unwrap();
    };
    renew(&one, 3);
    renew(&two, 3);
    let a = one.attach("a", &[(&secure, A)]);
    let b = two.attach("b", &[(&secure, B)]);
    let open = |netns: &Path, address| {
        let socket = within(Some(netns), || UdpSocket::bind((address, 90)).unwrap());
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    };
    let from = open(&a.netns, A);
    let to = open(&b.netns, B);
    let is_done = AtomicBool::new(false);

    let (sent, received) = scope(|scope| {
        let sender = scope.spawn(|| {
            let mut sent = 0_u64;
            while !is_done.load(Ordering::Relaxed) {
                from.send_to(&[1], (B, 90)).unwrap();
                sent += 1;
                sleep(Duration::from_micros(500));
            }
            from.send_to(&[0], (B, 90)).unwrap();
            sent
        });
        let receiver = scope.spawn(|| {
            let mut packet = [1];
            let mut received = 0_u64;
            while to.recv(&mut packet).is_ok() && packet == [1] {
                received += 1;
            }
            received
        });
        for newest in 4..12 {
            let (first, second) = if newest % 2 == 0 { (&one, &two) } else { (&two, &one) };
            renew(first, newest);
            sleep(Duration::from_millis(100));
            renew(second, newest);
        }
        is_done.store(true, Ordering::Relaxed);
        (sender.join().unwrap(), receiver.join().unwrap())
    });

    assert!(sent > 500, "{sent}");
    assert_eq!(received, sent);
}
