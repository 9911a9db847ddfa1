use std::collections::BTreeSet;
use std::io::{ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use swarm_types::spec::service::Protocol::{Tcp, Udp};

use super::cluster::{Lan, Node, endpoint, network, service};
use super::world::{TIMEOUT, WAIT, ask, connecting, question, serve, within};
use crate::netlink::route::RouteSocket;
use crate::netlink::{Socket, conntrack, neighbour, nft};
use crate::{Attached, ClusterNetwork, Endpoint, names};

const CALLER: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 11);
const B: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 12);
const C: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 13);
const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 1, 1, 2);

/// Attaches a caller on node `one`. Its network has one task of `web`, on node `two`.
fn caller_with_remote_task(one: &Node, two: &Node) -> (ClusterNetwork, Attached) {
    let mut back = network(1);
    back.endpoints.insert(CALLER, endpoint(one, "caller", "x"));
    back.endpoints.insert(B, endpoint(two, "b", "web"));
    back.services.insert("web".to_owned(), service("web", Some(VIRTUAL)));
    one.apply(&[&back]).unwrap();
    let caller = one.attach("caller", &[(&back, CALLER)]);
    (back, caller)
}

/// Without help, the kernel would try to reach the task for two minutes.
#[test]
#[ignore = "needs root"]
fn a_caller_that_connects_to_a_node_that_is_down_is_reset_at_once() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let (mut back, caller) = caller_with_remote_task(&one, &two);
    lan.cut(2);
    let begun = Instant::now();
    let callers = [VIRTUAL, B].map(|to| {
        let from = caller.netns.clone();
        std::thread::spawn(move || within(Some(&from), || TcpStream::connect((to, 80)).map(drop)))
    });
    WAIT.until("both clients connect", || connecting(&caller.netns) == 2);

    back.endpoints.remove(&B);
    one.apply(&[&back]).unwrap();

    for caller in callers {
        assert!(caller.join().unwrap().is_err());
    }
    assert!(begun.elapsed() < TIMEOUT, "{:?}", begun.elapsed());
}

#[test]
#[ignore = "needs root"]
fn task_that_is_not_ready_loses_only_the_connections_to_its_virtual_address() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let (mut back, caller) = caller_with_remote_task(&one, &two);
    two.apply(&[&back]).unwrap();
    let b = two.attach("b", &[(&back, B)]);
    let listener = within(Some(&b.netns), || TcpListener::bind((B, 80)).unwrap());
    serve(Some(&b.netns), Tcp, 81);
    let mut direct = within(Some(&caller.netns), || TcpStream::connect((B, 81)).unwrap());
    let ends = [IpAddr::V4(VIRTUAL), IpAddr::V6(VIRTUAL.to_ipv6_mapped())].map(|to| {
        let client = within(Some(&caller.netns), || TcpStream::connect((to, 80)).unwrap());
        [
            (client, ErrorKind::ConnectionAborted),
            (listener.accept().unwrap().0, ErrorKind::ConnectionReset),
        ]
    });

    let task = back.endpoints.get_mut(&B).unwrap();
    task.serving = false;
    task.not_ready = true;
    two.apply(&[&back]).unwrap();
    one.apply(&[&back]).unwrap();

    for (mut end, expected) in ends.into_iter().flatten() {
        end.set_read_timeout(Some(TIMEOUT)).unwrap();
        assert_eq!(end.read(&mut [0; 8]).unwrap_err().kind(), expected, "{end:?}");
    }
    assert_eq!(question(&mut direct).unwrap(), CALLER.to_string());
}

/// The first node has a caller and two tasks of `web`. The second node has a third task.
#[test]
#[ignore = "needs root"]
fn a_virtual_address_leads_to_all_that_serve() {
    let lan = Lan::new();
    let one = lan.node(1);
    let mut two = lan.node(2);
    let mut back = network(1);
    back.endpoints.insert(CALLER, endpoint(&one, "caller", "x"));
    back.endpoints.insert(B, endpoint(&one, "b", "web"));
    back.endpoints.insert(C, endpoint(&two, "c", "web"));
    back.services.insert("web".to_owned(), service("web", Some(VIRTUAL)));
    one.apply(&[&back]).unwrap();
    two.apply(&[&back]).unwrap();
    let caller = one.attach("caller", &[(&back, CALLER)]);
    let b = one.attach("b", &[(&back, B)]);
    let c = two.attach("c", &[(&back, C)]);
    for task in [&b, &c] {
        serve(Some(&task.netns), Tcp, 80);
        serve(Some(&task.netns), Udp, 53);
    }
    let web = SocketAddr::from((VIRTUAL, 80));
    // The caller serves the same port as the tasks that it calls.
    serve(Some(&caller.netns), Tcp, 80);

    // The callee sees the caller's address, even if a task calls itself.
    for protocol in [Tcp, Udp] {
        let to = SocketAddr::from((VIRTUAL, if protocol == Tcp { 80 } else { 53 }));
        for _ in 0..4 {
            assert_eq!(ask(Some(&caller.netns), protocol, to).unwrap(), CALLER.to_string());
            assert_eq!(ask(Some(&b.netns), protocol, to).unwrap(), B.to_string());
        }
    }
    let connect = || within(Some(&caller.netns), || TcpStream::connect(web).unwrap());
    let mut open: Vec<TcpStream> = (0..4).map(|_| connect()).collect();

    // A task that stops serving keeps its connections and gets no new ones.
    back.endpoints.get_mut(&C).unwrap().serving = false;
    one.apply(&[&back]).unwrap();
    for stream in &mut open {
        assert_eq!(question(stream).unwrap(), CALLER.to_string());
    }
    let backends = || -> BTreeSet<IpAddr> {
        within(Some(&caller.netns), || {
            let mut nft = crate::netlink::Socket::open().unwrap();
            let all = conntrack::connections(&mut nft, conntrack::Filter::All).unwrap();
            all.iter().map(|one| one.reply.from.0).collect()
        })
    };
    assert_eq!(backends(), BTreeSet::from([B.into(), C.into()]));

    // When the end of a task is confirmed, none of its clients keeps waiting.
    two.stop();
    back.endpoints.remove(&C);
    one.apply(&[&back]).unwrap();
    WAIT.until("one backend is left", || backends() == BTreeSet::from([B.into()]));
    let mut ended = 0;
    for stream in &mut open {
        stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        match stream.read(&mut [0; 8]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            other => ended += usize::from(other.is_err()),
        }
    }
    assert_eq!(ended, 2);
    let caller_serves = ask(Some(&b.netns), Tcp, SocketAddr::from((CALLER, 80)));
    assert_eq!(caller_serves.unwrap(), B.to_string());

    // A service without a serving task refuses at once.
    back.endpoints.get_mut(&B).unwrap().serving = false;
    one.apply(&[&back]).unwrap();
    let refused = within(Some(&caller.netns), || TcpStream::connect(web));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

/// No task runs. Conntrack shows where each datagram went.
#[test]
#[ignore = "needs root"]
fn large_service_gives_each_task_a_turn_after_every_change() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let two = lan.node(2);
    let (mut back, caller) = caller_with_remote_task(&one, &two);
    let port = std::cell::Cell::new(1000);
    let turns = |count: usize| {
        port.set(port.get() + 1);
        let port = port.get();
        within(Some(&caller.netns), || {
            let open = |_| UdpSocket::bind("0.0.0.0:0").unwrap();
            let sockets: Vec<_> = (0..count).map(open).collect();
            for socket in &sockets {
                socket.send_to(b"?", (VIRTUAL, port)).unwrap();
            }
            let all = conntrack::connections(&mut Socket::open().unwrap(), conntrack::Filter::All);
            let all = all.unwrap().into_iter().filter(|flow| flow.call.to.1 == port);
            BTreeSet::from_iter(all.map(|flow| flow.reply.from.0))
        })
    };
    let map = || {
        let read = || nft::elements(&mut Socket::open().unwrap(), "swarm-vip", "tasks-10.1.1.2");
        within(Some(&caller.netns), read).unwrap().map(BTreeSet::from_iter)
    };

    // The last number of each address, and how many elements the change may write.
    for (tasks, written) in
        [(12..60, 48), (13..60, 1), (13..61, 2), (15..63, 2), (15..18, 0), (15..24, 9)]
    {
        let tasks = tasks.map(|last| Ipv4Addr::new(10, 1, 1, last));
        let task = |at: Ipv4Addr| (at, endpoint(&two, &at.to_string(), "web"));
        let before = map().unwrap_or_default();
        back.endpoints.retain(|address, _| *address == CALLER);
        back.endpoints.extend(tasks.clone().map(task));
        one.apply(&[&back]).unwrap();

        let expected = BTreeSet::from_iter(tasks.map(IpAddr::V4));
        assert_eq!(turns(expected.len()), expected);
        assert_eq!(map().is_some(), expected.len() > 8);
        assert!(map().unwrap_or_default().difference(&before).count() <= written);
    }

    let reload = "nft list ruleset | unshare --net nft --file -";
    let reload = || Command::new("sh").args(["-c", reload]).status().unwrap();
    assert!(within(Some(&caller.netns), reload).success());

    // A full comparison restores a slot that another program has removed.
    let whole = map().unwrap();
    let slot = nft::delete_element("swarm-vip", "tasks-10.1.1.2", &3_u32.to_ne_bytes());
    within(Some(&caller.netns), || nft::batch(&mut Socket::open().unwrap(), vec![slot]).unwrap());
    one.start();
    one.apply(&[&back]).unwrap();
    assert_eq!(map().unwrap().len(), whole.len());
    assert_eq!(turns(9).len(), 9);
}

/// Each change arrives alone, so the node writes only the difference.
#[test]
#[ignore = "needs root"]
fn changes_of_endpoints_leave_what_a_full_comparison_leaves() {
    let lan = Lan::new();
    let mut one = lan.node(1);
    let two = lan.node(2);
    let three = lan.node(3);
    let (mut back, caller) = caller_with_remote_task(&one, &two);
    let overlay = one.options.run_dir.join("netns").join(names::overlay(back.vni));
    let kernel = || {
        let entries = within(Some(&overlay), || {
            let mut route = RouteSocket::open().unwrap();
            let forwardings = BTreeSet::from_iter(neighbour::forwardings(&mut route).unwrap());
            (forwardings, BTreeSet::from_iter(neighbour::neighbours(&mut route).unwrap()))
        });
        let rules = within(Some(&caller.netns), || {
            nft::own_rules(&mut Socket::open().unwrap(), nft::Family::Inet, "swarm-vip").unwrap()
        });
        (entries, rules)
    };
    let stopping = Endpoint { serving: false, ..endpoint(&two, "b", "web") };
    let changes = [
        (C, Some(endpoint(&two, "c", "web"))),
        (C, Some(endpoint(&three, "d", "web"))),
        (B, Some(stopping)),
        (B, None),
        (C, None),
    ];

    for (address, change) in changes {
        let before = kernel();
        back.endpoints.remove(&address);
        back.endpoints.extend(change.map(|it| (address, it)));
        one.apply(&[&back]).unwrap();
        let updated = kernel();
        // The first call of a daemon compares everything with the kernel.
        one.start();
        one.apply(&[&back]).unwrap();

        assert_ne!(updated, before);
        assert_eq!(updated, kernel());
    }
}
