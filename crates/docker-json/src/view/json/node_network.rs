//! The networks that every node has by itself, in the shape of those of the cluster.

use ipnetwork::Ipv4Network;
use serde_json::{Value, json};

/// Name and driver, as they are listed beside the cluster's networks.
const OF_NODES: [(&str, &str); 3] = [("bridge", "bridge"), ("host", "host"), ("none", "null")];

/// The networks that every node has by itself.
pub fn node_networks() -> Vec<Value> {
    let one = |(name, driver): (&str, &str)| {
        let id: String = name.bytes().map(|byte| format!("{byte:02x}")).collect();
        json!({
            "Name": name,
            "Id": format!("{id:0<64}"),
            "Created": super::no_time(),
            "Scope": "local",
            "Driver": driver,
            "EnableIPv4": true,
            "EnableIPv6": false,
            "IPAM": { "Driver": "default", "Options": null, "Config": null },
            "Internal": false,
            "Attachable": false,
            "Ingress": false,
            "ConfigFrom": { "Network": "" },
            "ConfigOnly": false,
            "Containers": {},
            "Options": {},
            "Labels": {},
        })
    };
    OF_NODES.into_iter().map(one).collect()
}

/// Adds the settings of the network `bridge`. `gateway` is the node's address on `link` with its prefix
/// length, if it has one yet.
pub fn complete_bridge(bridge: &mut Value, link: &str, gateway: &str) {
    let config = gateway.parse().ok().map(|it: Ipv4Network| {
        json!({ "Subnet": format!("{}/{}", it.network(), it.prefix()), "Gateway": it.ip().to_string() })
    });
    bridge["IPAM"]["Config"] = Vec::from_iter(config).into();
    bridge["Options"] = json!({
        "com.docker.network.bridge.default_bridge": "true",
        "com.docker.network.bridge.enable_icc": "true",
        "com.docker.network.bridge.enable_ip_masquerade": "true",
        "com.docker.network.bridge.host_binding_ipv4": "0.0.0.0",
        "com.docker.network.bridge.name": link,
        "com.docker.network.driver.mtu": "1500",
    });
}
