//! The networks and ports of `POST /containers/create`, and of `POST /networks/{id}/connect`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarm_proto::v1::ContainerNetwork;
use swarm_types::spec::service::{PortConfig, PublishMode};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};
use swarm_types::text::grammar::{InvalidValue, port_key, port_range};

use super::ReadError;
use crate::schema::{Config, Create, EndpointSettings, HostConfig};
use crate::view::json::words::{BRIDGE, NamedNetwork, named_network};

type Result<T> = std::result::Result<T, ReadError>;

/// What to do about a setting that the bridge of the node does not have, as in Docker.
const OWN_ONLY: &str = " (make a network with `docker network create`, and name it with --network)";

/// Whose network a container uses: the host's or none, and the networks that it joins. Both are empty for
/// `container:NAME`.
pub(super) fn networks(
    config: &Config,
    create: &Create,
) -> Result<(Vec<NetworkAttachmentConfig>, Vec<ContainerNetwork>)> {
    let mode = &create.host_config.network_mode;
    let only =
        |target| Ok((vec![NetworkAttachmentConfig { target, ..Default::default() }], vec![]));
    match named_network(mode) {
        _ if config.network_disabled => return only(NetworkTarget::None),
        NamedNetwork::Node(target) => return only(target),
        _ if mode.starts_with("container:") => return Ok((Vec::new(), Vec::new())),
        NamedNetwork::Bridge | NamedNetwork::Cluster => {}
    }
    let mut endpoints = Vec::from_iter(create.networking_config.endpoints_config.clone());
    if endpoints.is_empty() || !is_bridge(mode) && endpoints.iter().all(|(name, _)| name != mode) {
        endpoints.push((mode.clone(), EndpointSettings::default()));
    }
    // The mode names the first network.
    endpoints.sort_by_key(|(name, _)| name != mode && !(is_bridge(name) && is_bridge(mode)));
    if let Some((_, first)) = endpoints.first_mut() {
        // Clients before API 1.44 send both beside the endpoint.
        if first.mac_address.is_empty() {
            first.mac_address.clone_from(&config.mac_address);
        }
        if first.links.is_empty() {
            first.links.clone_from(&create.host_config.links);
        }
    }
    let networks = endpoints.into_iter().map(|(name, settings)| endpoint(name, settings));
    Ok((Vec::new(), networks.collect::<Result<_>>()?))
}

fn is_bridge(name: &str) -> bool {
    named_network(name) == NamedNetwork::Bridge
}

/// Reads a container's endpoint settings for one network.
pub fn endpoint(network: String, settings: EndpointSettings) -> Result<ContainerNetwork> {
    let ipam = settings.ipam_config.unwrap_or_default();
    let is_bridge = is_bridge(&network);
    let unsupported = [
        (is_bridge && !settings.aliases.is_empty(), "Aliases", OWN_ONLY),
        (is_bridge && !ipam.ipv4_address.is_empty(), "IPAMConfig.IPv4Address", OWN_ONLY),
        (is_bridge && !ipam.ipv6_address.is_empty(), "IPAMConfig.IPv6Address", OWN_ONLY),
        (
            !ipam.link_local_ips.is_empty(),
            "IPAMConfig.LinkLocalIPs",
            " (leave out --link-local-ip)",
        ),
    ];
    if let Some((_, key, hint)) = unsupported.into_iter().find(|(is_asked, ..)| *is_asked) {
        return Err(ReadError::Unsupported { field: format!("{key} of network {network}"), hint });
    }
    Ok(ContainerNetwork {
        network: if is_bridge { BRIDGE.to_owned() } else { network },
        aliases: settings.aliases,
        driver_options: settings.driver_opts,
        address: ipam.ipv4_address,
        ipv6_address: ipam.ipv6_address,
        mac_address: settings.mac_address,
        gateway_priority: settings.gw_priority.unwrap_or_default(),
        links: settings.links.iter().map(|it| link(it)).collect(),
    })
}

/// `NAME`, `NAME:ALIAS`, or `/NAME:/CONTAINER/ALIAS` as `inspect` shows it.
fn link(text: &str) -> String {
    let (name, alias) = text.split_once(':').unwrap_or((text, text));
    format!("{}:{}", name.trim_start_matches('/'), alias.rsplit('/').next().unwrap_or(alias))
}

/// The published ports, and the last port of each range by its first.
pub(super) fn ports(host: &HostConfig) -> Result<(Vec<PortConfig>, BTreeMap<u32, u32>)> {
    let mut ports = Vec::new();
    let mut ranges = BTreeMap::new();
    let invalid = |text: &str| InvalidValue::from(format!("invalid port specification: {text:?}"));
    for (key, bindings) in &host.port_bindings {
        let (target, protocol) = port_key(key).map_err(|_| invalid(key))?;
        for binding in bindings {
            let range = port_range(&binding.host_port).map_err(|_| invalid(&binding.host_port))?;
            let (published, last) = range.into_inner();
            if last > published {
                ranges.insert(published.into(), last.into());
            }
            let host_ip =
                Some(&binding.host_ip).filter(|it| !it.is_empty()).map(|it| it.parse::<IpAddr>());
            let host_ip = host_ip.transpose().map_err(|_| invalid(&binding.host_ip))?;
            let name = String::new();
            let mode = PublishMode::Host;
            ports.push(PortConfig { name, protocol, target, published, mode, host_ip });
        }
    }
    Ok((ports, ranges))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::schema::decode;

    fn read(mode: &str, endpoints: &Value) -> Result<Vec<ContainerNetwork>> {
        let host = json!({ "NetworkMode": mode, "Links": ["/db:/web/sql"] });
        let body =
            json!({ "HostConfig": host, "NetworkingConfig": { "EndpointsConfig": endpoints } });
        networks(&Config::default(), &decode(&body).unwrap()).map(|(_, joined)| joined)
    }

    #[test]
    fn network_of_the_mode_comes_first_and_gets_the_links() {
        for (mode, endpoints, expected) in [
            ("shop", json!({ "back": null, "shop": {} }), "shop back"),
            ("shop", json!({ "back": {} }), "shop back"),
            ("default", json!({ "back": {}, "bridge": {} }), "bridge back"),
            ("", json!({}), "bridge"),
        ] {
            let joined = read(mode, &endpoints).unwrap();

            let names: Vec<&str> = joined.iter().map(|it| it.network.as_str()).collect();
            assert_eq!(names.join(" "), expected);
            assert_eq!(joined[0].links, ["db:sql"]);
        }
    }

    #[test]
    fn default_bridge_refuses_addresses_and_aliases() {
        let address = json!({ "IPAMConfig": { "IPv4Address": "172.29.0.9" } });
        for settings in [address, json!({ "Aliases": ["web"] })] {
            assert!(read("default", &json!({ "default": settings })).is_err());
        }
    }
}
