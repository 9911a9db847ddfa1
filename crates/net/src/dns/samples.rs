//! Networks for tests of the name server.

#![allow(clippy::unwrap_used, reason = "only tests use them")]

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::cluster::{ClusterNetwork, DataPath, Endpoint, NetworkService};

/// Network `10.0.NUMBER.0/24` without endpoints.
pub(crate) fn network(name: &str, number: u8) -> ClusterNetwork {
    ClusterNetwork {
        id: format!("id-{name}"),
        name: name.to_owned(),
        vni: 70_000 + u32::from(number),
        subnet: format!("10.0.{number}.0/24").parse().unwrap(),
        gateway: Ipv4Addr::new(10, 0, number, 1),
        mtu: 1450,
        internal: false,
        macvlan: None,
        encrypted: false,
        ingress: false,
        ipv6: false,
        ipv6_gateway: None,
        data_path: DataPath::default(),
        own_address: None,
        endpoints: BTreeMap::new(),
        services: BTreeMap::new(),
    }
}

/// Adds a service. Without a virtual address it has mode `dnsrr`.
pub(crate) fn add_service(
    network: &mut ClusterNetwork,
    name: &str,
    vip: Option<[u8; 4]>,
    aliases: &[&str],
) {
    let service = NetworkService {
        name: name.to_owned(),
        virtual_ip: vip.map(Ipv4Addr::from),
        virtual_ipv6: None,
        aliases: aliases.iter().map(|&alias| alias.to_owned()).collect(),
        stack: String::new(),
    };
    network.services.insert(format!("id-{name}"), service);
}

/// Adds a task of a service. Its name is `SERVICE.N`, where N is the last number of its address.
pub(crate) fn add_task(
    network: &mut ClusterNetwork,
    service: &str,
    address: [u8; 4],
    serving: bool,
) {
    let endpoint = Endpoint {
        node_addr: Ipv4Addr::new(192, 0, 2, 1),
        other_node_addrs: Vec::new(),
        ipv6: None,
        mac: None,
        task: Some(format!("task-{}", address[3])),
        service: Some(format!("id-{service}")),
        names: vec![format!("{service}.{}", address[3])],
        serving,
        running: serving,
        awaits_health: false,
        not_ready: false,
        speaks_tls: false,
        stack: String::new(),
        ports: Vec::new(),
    };
    network.endpoints.insert(address.into(), endpoint);
}
