//! ESP in UDP, the probe, and networks that become encrypted while tasks use them.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use super::*;
use crate::netlink::route::{self, RouteSocket};
use crate::tests::cluster::{ingress, seen_from};
use crate::{EncryptionProbe, NetError};

fn shell(netns: &Path, script: &str) {
    let run = || Command::new("sh").args(["-ec", script]).status().unwrap();
    assert!(within(Some(netns), run).success(), "{script}");
}

/// Replaces the rule of the node's firewall for incoming packets.
fn firewall(node: &Node, rule: &str) {
    let chain = format!("chain input {{ type filter hook input priority 0; {rule}; }}");
    shell(
        &node.netns,
        &format!("nft 'table ip host; flush table ip host; table ip host {{ {chain}; }}'"),
    );
}

/// The network as it was before the cluster encrypted it, and as it is afterwards.
fn before_and_after(one: &Node, two: &Node) -> [ClusterNetwork; 2] {
    let after = ClusterNetwork { mtu: 1408, ..secure(one, two) };
    [ClusterNetwork { endpoints: after.endpoints.clone(), ..network(1) }, after]
}

/// For each node, whether it hears the other one. `known` are their addresses in the cluster.
fn probe(nodes: [&Node; 2], known: [Ipv4Addr; 2]) -> [Result<bool, NetError>; 2] {
    let key = Sensitive::new(rand::random::<[u8; 32]>().to_vec());
    scope(|scope| {
        let threads = [0, 1].map(|index: usize| {
            let peers = BTreeSet::from([known[1 - index]]);
            let port = defaults::ENCRYPTED_DATA_PATH_PORT;
            let probe = EncryptionProbe { key: key.clone(), address: known[index], peers, port };
            let node = nodes[index];
            scope.spawn(move || node.run(|net| async move { net.probe_encryption(probe).await }))
        });
        threads.map(|thread| thread.join().unwrap().map(|heard| !heard.is_empty()))
    })
}

#[test]
#[ignore = "needs root"]
fn newly_encrypted_network_lowers_the_mtu_of_tasks_and_passes_no_clear_text() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let [before, after] = before_and_after(&one, &two);
    one.apply(&[&before]).unwrap();
    two.apply(&[&before]).unwrap();
    let a = one.attach("a", &[(&before, A)]);
    let b = two.attach("b", &[(&before, B)]);
    let service = within(Some(&a.netns), || UdpSocket::bind("0.0.0.0:90").unwrap());
    service.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
    send_marker(&b.netns, A);
    assert!(service.recv(&mut [0; 64]).is_ok());

    one.apply(&[&after]).unwrap();

    send_marker(&b.netns, A);
    assert!(service.recv(&mut [0; 64]).is_err(), "a node that is behind got through");
    let capture = Capture::start(&lan);
    send_marker(&a.netns, B);
    assert!(!capture.saw_marker(&one.netns, two.address));
    let links = within(Some(&a.netns), || route::links(&mut RouteSocket::open().unwrap()).unwrap());
    let links = links.iter().filter(|link| link.name.starts_with("eth"));
    assert_eq!(Vec::from_iter(links.map(|link| link.mtu)), [1408, 1408]);
}

#[test]
#[ignore = "needs ESP in the kernel: integration/vm/test encrypted_networks"]
fn connection_survives_the_switch_behind_a_firewall_that_drops_esp_and_fragments() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let [before, after] = before_and_after(&one, &two);
    one.apply(&[&before]).unwrap();
    two.apply(&[&before]).unwrap();
    let a = one.attach("a", &[(&before, A)]);
    let b = two.attach("b", &[(&before, B)]);
    let listener = within(Some(&b.netns), || TcpListener::bind((B, 80)).unwrap());
    let mut client = within(Some(&a.netns), || TcpStream::connect((B, 80)).unwrap());
    let (mut server, _) = listener.accept().unwrap();
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    let rules = "ip protocol esp drop; ip frag-off & 0x3fff != 0 drop";
    let chain =
        format!("chain wire {{ type filter hook ingress device lan0 priority 0; {rules}; }}");
    let capture = Capture::start(&lan);

    for node in [&one, &two] {
        shell(&node.netns, &format!("nft 'table netdev provider {{ {chain}; }}'"));
        set_keys(node, 3);
        node.apply(&[&after]).unwrap();
    }

    let text = MARKER.repeat(500);
    client.write_all(text.as_bytes()).unwrap();
    server.read_exact(&mut vec![0; text.len()]).unwrap();
    // The error for a rejected packet would quote it.
    firewall(&two, "udp dport 4790 reject");
    send_marker(&a.netns, B);
    sleep(Duration::from_millis(200));
    assert!(!capture.saw_marker(&two.netns, one.address));
}

#[test]
#[ignore = "needs ESP in the kernel: integration/vm/test encrypted_networks"]
fn probe_meets_the_firewall_rules_of_encrypted_networks() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let hear = || probe([&one, &two], [one.address, two.address]).map(Result::unwrap);

    for (rule, expected) in [
        ("ip protocol esp drop", [true, true]),
        ("udp dport 4788 drop", [true, false]),
        ("udp dport 4790 drop", [true, false]),
        ("counter", [true, true]),
    ] {
        firewall(&two, rule);
        assert_eq!(hear(), expected, "{rule}");
    }

    let other = within(Some(&two.netns), || UdpSocket::bind(("0.0.0.0", 4788)).unwrap());
    let [_, taken] = probe([&one, &two], [one.address, two.address]);
    assert!(taken.unwrap_err().to_string().contains("4788/udp"));
    drop(other);
    for node in [&one, &two] {
        set_keys(node, 3);
        node.apply(&[&secure(&one, &two)]).unwrap();
    }
    assert_eq!(hear(), [true, true], "beside an encrypted network");
}

#[test]
#[ignore = "needs ESP in the kernel: integration/vm/test encrypted_networks"]
fn node_behind_one_to_one_nat_encrypts() {
    let lan = Lan::new();
    let one = lan.node(1);
    let two = lan.node(2);
    let public = Ipv4Addr::new(192, 0, 2, 22);
    let private = two.address;
    let translate = format!(
        "table bridge provider {{ chain isp {{ type filter hook forward priority 0; \
         ip daddr {public} ip daddr set {private}; ip saddr {private} ip saddr set {public}; }}; }}"
    );
    assert!(lan.within(|| Command::new("nft").arg(&translate).status().unwrap()).success());
    shell(&one.netns, &format!("ip neighbour add {public} lladdr 02:42:c0:00:02:02 dev lan0"));
    let data_path =
        DataPath { addr: Ipv4Addr::UNSPECIFIED, port: defaults::ENCRYPTED_DATA_PATH_PORT };
    let mut mesh =
        ClusterNetwork { encrypted: true, mtu: 1408, data_path, ..ingress(&[&one, &two]) };
    for endpoint in mesh.endpoints.values_mut().filter(|it| it.node_addr == private) {
        endpoint.node_addr = public;
    }

    assert_eq!(probe([&one, &two], [one.address, public]).map(Result::unwrap), [true, true]);
    for node in [&one, &two] {
        set_keys(node, 3);
        let named = [(mesh.id.clone(), Arc::new(seen_from(&mesh, node)))].into();
        node.run(|net| async move { net.apply_networks(&named).await }).unwrap();
    }

    let paths = one.run(|net| async move { net.paths().await }).unwrap();
    let found: Vec<_> = paths.iter().map(|path| (path.node, path.takes_large)).collect();
    assert_eq!(found, [(public, true)]);
}
