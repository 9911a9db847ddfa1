//! The networks that every node has by itself, in the shape of those of the cluster.

use std::collections::BTreeMap;

use ipnetwork::Ipv4Network;
use swarm_types::Timestamp;

use crate::schema::network::{Ipam, IpamConfig, Network};

/// Name and driver, as they are listed beside the cluster's networks.
const OF_NODES: [(&str, &str); 3] = [("bridge", "bridge"), ("host", "host"), ("none", "null")];

/// The id of a network that every node has; `None` for any other name.
pub fn node_network_id(name: &str) -> Option<String> {
    OF_NODES.iter().any(|(own, _)| *own == name).then(|| {
        let id: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
        format!("{id:0<64}")
    })
}

/// The networks that every node has by itself. `link` is the link of the network `bridge`, and `gateway`
/// the node's address on it with its prefix length, if it has one yet. `mtu` is that of new containers on it,
/// in bytes; `None` means 1500.
pub fn node_networks(
    created: Timestamp,
    link: &str,
    gateway: &str,
    mtu: Option<u32>,
) -> Vec<Network> {
    let one = |(name, driver): (&str, &str)| {
        let is_bridge = name == "bridge";
        Network {
            name: name.to_owned(),
            id: node_network_id(name).unwrap_or_default(),
            created: created.into(),
            scope: "local".to_owned(),
            driver: driver.to_owned(),
            enable_ipv4: Some(true),
            ipam: Some(Ipam {
                driver: "default".to_owned(),
                options: BTreeMap::new(),
                config: is_bridge
                    .then(|| gateway.parse::<Ipv4Network>().into_iter().map(subnet).collect()),
            }),
            containers: Some(BTreeMap::new()),
            options: if is_bridge { bridge_options(link, mtu) } else { BTreeMap::new() },
            labels: Some(BTreeMap::new()),
            ..Network::default()
        }
    };
    OF_NODES.into_iter().map(one).collect()
}

fn subnet(gateway: Ipv4Network) -> IpamConfig {
    IpamConfig {
        subnet: format!("{}/{}", gateway.network(), gateway.prefix()),
        gateway: gateway.ip().to_string(),
        ..IpamConfig::default()
    }
}

fn bridge_options(link: &str, mtu: Option<u32>) -> BTreeMap<String, String> {
    let mtu = mtu.unwrap_or(1500).to_string();
    let options = [
        ("bridge.default_bridge", "true"),
        ("bridge.enable_icc", "true"),
        ("bridge.enable_ip_masquerade", "true"),
        ("bridge.host_binding_ipv4", "0.0.0.0"),
        ("bridge.name", link),
        ("driver.mtu", mtu.as_str()),
    ];
    options.map(|(key, value)| (format!("com.docker.network.{key}"), value.to_owned())).into()
}
