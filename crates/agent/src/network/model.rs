//! Turns the managers' updates into the model that `swarm-net` and `swarm dns` read. Pure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnetwork::IpNetwork;
use swarm_net::{ClusterNetwork, DataPath, Endpoint, Macvlan, MeshPort, NetworkService};
use swarm_proto::{DecodeError, Why, field, v1};
use swarm_types::spec::network::{IpamConfig, MTU};
use swarm_types::spec::service::PortConfig;
use swarm_types::{Network, NetworkId, ServiceId};

/// Default MTU of a network: Ethernet's MTU minus the VXLAN header.
const DEFAULT_MTU: u32 = 1450;

/// The networks of this node, by id.
pub(crate) type ClusterNetworks = BTreeMap<String, Arc<ClusterNetwork>>;

/// How soon a change must reach the kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Urgency {
    /// It may be batched with later changes.
    Low,
    /// A serving task is gone, as after a crash or the loss of its node. Its connections hang.
    /// A change of readiness is urgent too.
    High,
}

/// Applies one update. `source` is the source address of packets to other nodes.
///
/// Fails if the update is malformed or changes an unknown network. `networks` is unchanged then.
pub(crate) fn merge(
    networks: &mut ClusterNetworks,
    update: v1::NetworkUpdate,
    source: Ipv4Addr,
) -> Result<Urgency, DecodeError> {
    let id: NetworkId = field::id(&update.id, "network")?;
    let endpoints = endpoint_changes(&update)?;
    let services = service_changes(&update)?;
    let mut urgency = Urgency::Low;
    if let Some(network) = update.network {
        let port = u16::try_from(update.data_path_port).ok().filter(|port| *port != 0);
        let port = port.ok_or_else(|| missing("data_path_port"))?;
        let data_path = DataPath { addr: source, port };
        let network = ClusterNetwork { data_path, ..read_network(network.try_into()?)? };
        networks.insert(id.to_string(), Arc::new(network));
        urgency = Urgency::High;
    }
    // Only the first update after a pass copies the network.
    let network = Arc::make_mut(networks.get_mut(id.as_str()).ok_or_else(|| missing("network"))?);
    network.own_address = update.own_address.parse().ok();
    for (address, new) in endpoints {
        let old = network.endpoints.remove(&address);
        if old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| old.not_ready != new.not_ready) {
            urgency = Urgency::High;
        }
        if old.is_some_and(|old| old.serving && new.as_ref().is_none_or(|it| it.task != old.task)) {
            urgency = Urgency::High;
        }
        network.endpoints.extend(new.map(|new| (address, new)));
    }
    for (id, new) in services {
        network.services.remove(id.as_str());
        network.services.extend(new.map(|new| (id.to_string(), new)));
    }
    Ok(urgency)
}

/// Entries by their keys, in the order in which they apply. `None` removes an entry.
type Changes<K, V> = Vec<(K, Option<V>)>;

fn endpoint_changes(
    update: &v1::NetworkUpdate,
) -> Result<Changes<Ipv4Addr, Endpoint>, DecodeError> {
    let mut changes = Vec::new();
    for address in &update.endpoints_removed {
        changes.push((ipv4(address, "endpoints_removed")?, None));
    }
    for endpoint in &update.endpoints {
        let endpoint: v1::NetworkEndpoint = field::message(endpoint, "endpoints")?;
        changes.push((ipv4(&endpoint.address, "address")?, Some(read_endpoint(endpoint)?)));
    }
    Ok(changes)
}

fn service_changes(
    update: &v1::NetworkUpdate,
) -> Result<Changes<ServiceId, NetworkService>, DecodeError> {
    let mut changes = Vec::new();
    for service in &update.services_removed {
        let id: ServiceId = field::id(service, "services_removed")?;
        changes.push((id, None));
    }
    for service in &update.services {
        let service: v1::NetworkService = field::message(service, "services")?;
        let id: ServiceId = field::id(&service.id, "service")?;
        changes.push((id, Some(read_service(service))));
    }
    Ok(changes)
}

fn read_network(network: Network) -> Result<ClusterNetwork, DecodeError> {
    let config = network.ipam.iter().find_map(|config| match config.subnet {
        IpNetwork::V4(subnet) => Some((subnet, config.gateway)),
        IpNetwork::V6(_) => None,
    });
    let (subnet, gateway) = config.ok_or_else(|| missing("ipam"))?;
    let gateway = match gateway {
        Some(std::net::IpAddr::V4(gateway)) => gateway,
        _ => return Err(missing("ipam.gateway")),
    };
    let macvlan = Macvlan::of(&network.spec);
    let encrypted = network.is_encrypted();
    let mtu = network.driver_options.get(MTU).and_then(|mtu| mtu.parse().ok());
    Ok(ClusterNetwork {
        id: network.id.to_string(),
        name: network.spec.annotations.name,
        vni: *network.vnis.first().ok_or_else(|| missing("vnis"))?,
        subnet,
        gateway,
        mtu: mtu.unwrap_or(DEFAULT_MTU),
        internal: network.spec.internal,
        macvlan,
        encrypted,
        ingress: network.spec.ingress,
        ipv6: network.spec.ipv6 && network.spec.ingress,
        ipv6_gateway: network.ipam.iter().find_map(IpamConfig::ipv6_gateway),
        data_path: DataPath::default(),
        own_address: None,
        endpoints: BTreeMap::new(),
        services: BTreeMap::new(),
    })
}

fn read_endpoint(endpoint: v1::NetworkEndpoint) -> Result<Endpoint, DecodeError> {
    let id = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok().filter(|id| !id.is_empty());
    Ok(Endpoint {
        node_addr: ipv4(&endpoint.node_addr, "node_addr")?,
        other_node_addrs: endpoint
            .other_node_addrs
            .iter()
            .filter_map(|it| it.parse().ok())
            .collect(),
        ipv6: endpoint.ipv6_address.parse().ok(),
        mac: None,
        task: id(&endpoint.task),
        service: id(&endpoint.service),
        names: endpoint.names,
        serving: endpoint.serving,
        running: endpoint.running,
        awaits_health: endpoint.awaits_health,
        not_ready: endpoint.not_ready,
        speaks_tls: endpoint.speaks_tls,
        stack: endpoint.stack,
        ports: endpoint.ports.into_iter().map(read_port).collect::<Result<_, _>>()?,
    })
}

fn read_port(port: v1::PortConfig) -> Result<MeshPort, DecodeError> {
    let PortConfig { protocol, target, published, .. } = port.try_into()?;
    Ok(MeshPort { protocol, target, published })
}

fn read_service(service: v1::NetworkService) -> NetworkService {
    NetworkService {
        name: service.name,
        virtual_ip: service.virtual_ip.parse().ok(),
        virtual_ipv6: service.virtual_ipv6.parse().ok(),
        aliases: service.aliases,
        stack: service.stack,
    }
}

fn ipv4(text: &str, field: &'static str) -> Result<Ipv4Addr, DecodeError> {
    text.parse()
        .map_err(|_| DecodeError { path: field.to_owned(), why: Why::Not("an IPv4 address") })
}

fn missing(field: &str) -> DecodeError {
    DecodeError { path: field.to_owned(), why: Why::Missing }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> v1::NetworkUpdate {
        let network = Network {
            ipam: vec![IpamConfig {
                subnet: "10.0.1.0/24".parse().unwrap(),
                range: None,
                gateway: Some([10, 0, 1, 1].into()),
                reserved: BTreeMap::new(),
            }],
            vnis: vec![70_000],
            driver_options: BTreeMap::from([(MTU.to_owned(), "1400".to_owned())]),
            ..Network::new(
                "0123456789abcdefghijklmno".parse().unwrap(),
                swarm_types::spec::network::NetworkSpec::default(),
            )
        };
        v1::NetworkUpdate {
            id: field::put_id(network.id),
            version: 5,
            network: Some((&network).into()),
            endpoints: vec![endpoint("10.0.1.2"), endpoint("10.0.1.3")],
            data_path_port: 7789,
            ..v1::NetworkUpdate::default()
        }
    }

    const SOURCE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);

    fn endpoint(address: &str) -> tonic::codegen::Bytes {
        let endpoint = v1::NetworkEndpoint {
            address: address.to_owned(),
            node_addr: "192.0.2.1".to_owned(),
            ..v1::NetworkEndpoint::default()
        };
        field::put_message(&endpoint).into()
    }

    #[test]
    fn a_network_is_taken_in_full_and_then_changed() {
        let mut networks = ClusterNetworks::new();
        let update = full();
        let id = update.id.clone();

        merge(&mut networks, update, SOURCE).unwrap();
        let changes = v1::NetworkUpdate {
            id,
            since: 5,
            version: 6,
            endpoints: vec![endpoint("10.0.1.4")],
            endpoints_removed: vec!["10.0.1.2".to_owned()],
            ..v1::NetworkUpdate::default()
        };
        merge(&mut networks, changes, SOURCE).unwrap();

        let network = networks.values().next().unwrap();
        let addresses: Vec<String> = network.endpoints.keys().map(ToString::to_string).collect();
        assert_eq!((network.vni, network.mtu), (70_000, 1400));
        assert_eq!(network.data_path, DataPath { addr: SOURCE, port: 7789 });
        assert_eq!(addresses, ["10.0.1.3", "10.0.1.4"]);
    }

    #[test]
    fn change_copies_no_network_and_is_urgent_only_if_a_serving_task_is_gone() {
        let mut networks = ClusterNetworks::new();
        merge(&mut networks, full(), SOURCE).unwrap();
        let network = networks.values_mut().next().unwrap();
        Arc::make_mut(network).endpoints.values_mut().next().unwrap().serving = true;
        let before = Arc::as_ptr(network);
        let mut remove = |address: &str| {
            let id = full().id;
            let endpoints_removed = vec![address.to_owned()];
            let update =
                v1::NetworkUpdate { id, endpoints_removed, ..v1::NetworkUpdate::default() };
            merge(&mut networks, update, SOURCE).unwrap()
        };

        assert_eq!([remove("10.0.1.3"), remove("10.0.1.2")], [Urgency::Low, Urgency::High]);
        assert_eq!(Arc::as_ptr(networks.values().next().unwrap()), before);
    }

    #[test]
    fn changes_of_an_unknown_network_are_refused() {
        let mut networks = ClusterNetworks::new();
        let changes = v1::NetworkUpdate { network: None, since: 5, ..full() };

        assert!(merge(&mut networks, changes, SOURCE).is_err());
        assert!(networks.is_empty());
    }
}
