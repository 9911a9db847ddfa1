//! A network as `GET /networks/{id}` shows it.

use serde_json::{Map, Value, json};
use swarm_types::Network;
use swarm_types::spec::network::IpamConfig;

use super::time;

/// The network.
#[must_use]
pub fn network(network: &Network) -> Value {
    let spec = &network.spec;
    let asked = spec.ipam.as_ref();
    let configs = if network.ipam.is_empty() {
        asked.map_or(&[][..], |ipam| &ipam.configs)
    } else {
        &network.ipam
    };
    let driver = asked.map_or("", |ipam| &ipam.driver.name);
    let mut options = spec.driver.options.clone();
    options.extend(network.driver_options.clone());
    if !network.vnis.is_empty() {
        let vnis: Vec<String> = network.vnis.iter().map(ToString::to_string).collect();
        options.insert("com.docker.network.driver.overlay.vxlanid_list".to_owned(), vnis.join(","));
    }
    json!({
        "Name": spec.annotations.name,
        "Id": network.id.as_str(),
        "Created": time(network.meta.created_at),
        "Scope": "swarm",
        "Driver": spec.driver.name,
        "EnableIPv4": true,
        "EnableIPv6": spec.ipv6,
        "IPAM": {
            "Driver": if driver.is_empty() { "default" } else { driver },
            "Options": asked.map(|ipam| &ipam.driver.options).filter(|it| !it.is_empty()),
            "Config": configs.iter().map(subnet).collect::<Vec<_>>(),
        },
        "Internal": spec.internal,
        "Attachable": spec.attachable,
        "Ingress": spec.ingress,
        "ConfigFrom": { "Network": spec.config_from.as_deref().unwrap_or_default() },
        "ConfigOnly": false,
        "Containers": {},
        "Options": options,
        "Labels": spec.annotations.labels,
    })
}

/// A network that exists only on this node.
pub fn local_network(local: &Network) -> Value {
    let local = Network { vnis: Vec::new(), ..local.clone() };
    let mut rendered = network(&local);
    rendered["Scope"] = "local".into();
    rendered
}

fn subnet(config: &IpamConfig) -> Value {
    let mut rendered = Map::new();
    rendered.insert("Subnet".to_owned(), config.subnet.to_string().into());
    if let Some(range) = &config.range {
        rendered.insert("IPRange".to_owned(), range.to_string().into());
    }
    if let Some(gateway) = &config.gateway {
        rendered.insert("Gateway".to_owned(), gateway.to_string().into());
    }
    if !config.reserved.is_empty() {
        rendered.insert("AuxiliaryAddresses".to_owned(), json!(config.reserved));
    }
    Value::Object(rendered)
}
