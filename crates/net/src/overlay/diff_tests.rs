use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::*;
use crate::cluster::{ClusterNetwork, DataPath, Endpoint, FIRST_LOCAL};
use crate::mac;
use crate::netlink::route::Vxlan;

const VX: Vxlan = Vxlan { vni: 70_000, local: Ipv4Addr::new(192, 0, 2, 1), port: 4789 };
const HERE: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 3);
const AWAY: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 4);

fn network() -> ClusterNetwork {
    let endpoint = |node| Endpoint {
        node_addr: Ipv4Addr::new(192, 0, 2, node),
        other_node_addrs: Vec::new(),
        ipv6: None,
        mac: None,
        task: None,
        service: None,
        names: Vec::new(),
        serving: false,
        running: false,
        awaits_health: false,
        not_ready: false,
        speaks_tls: false,
        stack: String::new(),
        ports: Vec::new(),
    };
    ClusterNetwork {
        id: "n".to_owned(),
        name: "back".to_owned(),
        vni: 70_000,
        subnet: "10.0.1.0/24".parse().unwrap(),
        gateway: Ipv4Addr::new(10, 0, 1, 1),
        mtu: 1450,
        internal: false,
        macvlan: None,
        encrypted: false,
        ingress: false,
        ipv6: false,
        ipv6_gateway: None,
        data_path: DataPath::default(),
        own_address: None,
        endpoints: BTreeMap::from([(HERE, endpoint(1)), (AWAY, endpoint(2))]),
        services: BTreeMap::new(),
    }
}

fn overlay(network: &ClusterNetwork) -> Overlay<'_> {
    Overlay {
        network,
        ports: BTreeMap::from([(HERE, names::link("a"))]),
        vxlan: Some(VX),
        segment: None,
    }
}

fn link(index: u32, name: &str) -> Link {
    let name = name.to_owned();
    Link { index, name, up: true, master: 1, guarded: true, mtu: 1450, ..Link::default() }
}

fn whole() -> Vec<Link> {
    let vxlan = Link { vxlan: Some(VX), ..link(2, VXLAN) };
    vec![link(1, BRIDGE), vxlan, link(3, &names::link("a"))]
}

#[test]
fn an_overlay_that_is_whole_is_left_alone() {
    let network = network();
    let (forwardings, neighbours) = wanted(&overlay(&network), &whole());
    let seen = Entries {
        links: whole(),
        forwardings: forwardings.into_iter().collect(),
        neighbours: neighbours.into_iter().collect(),
    };

    assert_eq!(links(&overlay(&network), &whole()), []);
    assert_eq!(entries(&overlay(&network), &seen), []);
    assert_eq!((seen.forwardings.len(), seen.neighbours.len()), (3, 2));
}

#[test]
fn a_device_of_another_data_path_address_is_made_anew() {
    let network = network();
    let mut seen = whole();
    seen[1].vxlan = Some(Vxlan { local: Ipv4Addr::new(192, 0, 2, 9), ..VX });

    let ops = links(&overlay(&network), &seen);

    let vxlan = || VXLAN.to_owned();
    let guarded = [Op::Enslave(vxlan()), Op::Guard(vxlan())];
    assert_eq!(ops[..2], [Op::DeleteVxlan, Op::CreateVxlan]);
    assert_eq!(ops[2..], guarded);
}

#[test]
fn an_address_that_moved_is_led_away_before_the_old_entry_goes() {
    let network = network();
    let mac = mac::of(AWAY);
    let old = Forwarding { mac, link: 3, remote: None };
    let seen = Entries { links: whole(), forwardings: vec![old], neighbours: Vec::new() };

    let ops = entries(&overlay(&network), &seen);

    let at = |op: &Op| ops.iter().position(|one| one == op).unwrap();
    assert!(at(&Op::Forward(Forwarding { mac, link: 2, remote: None })) < at(&Op::Unforward(old)));
}

#[test]
fn a_local_network_has_a_bridge_and_no_vxlan_device() {
    let network = ClusterNetwork { vni: FIRST_LOCAL, ..network() };
    let local = Overlay { vxlan: None, ..overlay(&network) };
    let port = names::link("a");
    let new = Link { index: 3, name: port.clone(), ..Link::default() };

    assert_eq!(links(&local, &[]), [Op::CreateBridge]);
    assert_eq!(
        links(&local, &[link(1, BRIDGE), new])[..],
        [Op::Enslave(port.clone()), Op::Guard(port)]
    );
    let seen =
        Entries { links: vec![link(1, BRIDGE), link(3, &names::link("a"))], ..Entries::default() };
    let mac = mac::of(HERE);
    let own = Op::Forward(Forwarding { mac, link: 3, remote: None });
    assert_eq!(
        entries(&local, &seen),
        [own, Op::AddNeighbour(Neighbour { address: HERE, link: 1, mac })]
    );
}

#[test]
fn changed_endpoint_costs_its_own_entries() {
    let mut before = network();
    let away = before.endpoints[&AWAY].clone();
    before.endpoints.extend((10..250).map(|last| (Ipv4Addr::new(10, 0, 1, last), away.clone())));
    let steps = |after: &ClusterNetwork| {
        entries_since(&overlay(after), &overlay(&before), vec![link(1, BRIDGE), link(2, VXLAN)])
    };
    let mut added = before.clone();
    let mut removed = before.clone();
    added.endpoints.insert(Ipv4Addr::new(10, 0, 1, 5), away.clone());
    removed.endpoints.remove(&AWAY);

    assert!(steps(&before).is_empty());
    assert!(matches!(steps(&added)[..], [Op::Forward(_), Op::Forward(_), Op::AddNeighbour(_)]));
    let removal = steps(&removed);
    assert!(matches!(removal[..], [Op::Unforward(_), Op::Unforward(_), Op::DeleteNeighbour(_)]));
}
