//! The networks and ports of `POST /containers/create`, and of `POST /networks/{id}/connect`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarm_proto::v1::ContainerNetwork;
use swarm_types::spec::service::{PortConfig, Protocol, PublishMode};
use swarm_types::spec::task::{NetworkAttachmentConfig, NetworkTarget};

use super::{Object, ReadError};

type Result<T> = std::result::Result<T, ReadError>;

/// What to do about a setting that the bridge of the node does not have, as in Docker.
const OWN_ONLY: &str = " (make a network with `docker network create`, and name it with --network)";

/// Whose network a container uses: the host's or none, and the networks that it joins. The node fills in
/// `container:NAME`.
pub(super) fn networks(
    config: &Object<'_>,
    host: &Object<'_>,
) -> Result<(Vec<NetworkAttachmentConfig>, Vec<ContainerNetwork>)> {
    let mode = host.text("NetworkMode")?;
    let only =
        |target| Ok((vec![NetworkAttachmentConfig { target, ..Default::default() }], vec![]));
    match mode.as_str() {
        "host" => return only(NetworkTarget::Host),
        "none" => return only(NetworkTarget::None),
        mode if mode.starts_with("container:") => return Ok((Vec::new(), Vec::new())),
        _ => {}
    }
    let endpoints = config.object("NetworkingConfig")?.object("EndpointsConfig")?;
    let mut names: Vec<String> = endpoints.keys().map(str::to_owned).collect();
    if !names.contains(&mode) && !is_bridge(&mode) {
        names.push(mode.clone());
    }
    // The mode names the first network.
    names.sort_by_key(|name| *name != mode);
    let networks = names.into_iter().map(|name| endpoint(name.clone(), &endpoints.object(&name)?));
    let mut networks: Vec<ContainerNetwork> = networks.collect::<Result<_>>()?;
    if networks.iter().all(|it| is_bridge(&it.network)) {
        // A container that names no network is on the bridge.
        networks.clear();
    }
    Ok((Vec::new(), networks))
}

fn is_bridge(name: &str) -> bool {
    matches!(name, "" | "default" | "bridge")
}

/// `EndpointSettings`: how a container is on a network.
pub(crate) fn endpoint(mut network: String, settings: &Object<'_>) -> Result<ContainerNetwork> {
    let ipam = settings.object("IPAMConfig")?;
    if is_bridge(&network) {
        settings.refuse("Aliases", OWN_ONLY)?;
        ipam.refuse("IPv4Address", OWN_ONLY)?;
        "bridge".clone_into(&mut network);
    }
    for key in ["IPv6Address", "LinkLocalIPs"] {
        ipam.refuse(key, "")?;
    }
    for key in ["MacAddress", "DriverOpts"] {
        settings.refuse(key, "")?;
    }
    for link in settings.texts("Links")? {
        let (container, alias) = link.split_once(':').unwrap_or((&link, &link));
        if !container.contains(alias) {
            let expected = format!("no {link}: give {container} the alias {alias} on the network");
            return Err(settings.invalid("Links", expected));
        }
        // The container has this name, or it is that of its service, which is an alias.
    }
    Ok(ContainerNetwork {
        network,
        aliases: settings.texts("Aliases")?,
        address: ipam.text("IPv4Address")?,
        ..ContainerNetwork::default()
    })
}

/// The published ports, and the last port of each range by its first.
pub(super) fn ports(
    config: &Object<'_>,
    host: &Object<'_>,
    exposed: &[String],
) -> Result<(Vec<PortConfig>, BTreeMap<u32, u32>)> {
    let (mut ports, mut ranges) = (Vec::new(), BTreeMap::new());
    let bindings = host.object("PortBindings")?;
    for key in bindings.keys().map(str::to_owned).collect::<Vec<_>>() {
        let (target, protocol) =
            port(&key).ok_or_else(|| bindings.invalid(&key, "PORT/PROTOCOL"))?;
        for binding in bindings.objects(&key)? {
            let address = binding.text("HostIp")?;
            let host_ip = match address.as_str() {
                "" | "0.0.0.0" => None,
                address => match address.parse() {
                    Ok(IpAddr::V4(ip)) => Some(IpAddr::V4(ip)),
                    _ => return Err(binding.invalid("HostIp", "an IPv4 address")),
                },
            };
            let text = binding.text("HostPort")?;
            let range = range(&text);
            let (published, last) =
                range.ok_or_else(|| binding.invalid("HostPort", "PORT or FIRST-LAST"))?;
            if last > published {
                ranges.insert(published.into(), last.into());
            }
            ports.push(PortConfig { published, host_ip, ..on_host(target, protocol) });
        }
    }
    if host.flag("PublishAllPorts")? {
        let own: Vec<&str> = config.object("ExposedPorts")?.keys().collect();
        for key in own.into_iter().chain(exposed.iter().map(String::as_str)) {
            let Some((target, protocol)) = port(key) else { continue };
            if ports.iter().all(|it| (it.target, it.protocol) != (target, protocol)) {
                ports.push(on_host(target, protocol));
            }
        }
    }
    Ok((ports, ranges))
}

fn on_host(target: u16, protocol: Protocol) -> PortConfig {
    PortConfig { target, protocol, mode: PublishMode::Host, ..PortConfig::default() }
}

/// First and last port of `8000-8010` or `8000`; 0 without one.
fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| if text.is_empty() { Some(0) } else { text.parse().ok() };
    Some((number(first)?, number(last)?)).filter(|(first, last)| first <= last)
}

/// `80`, `80/tcp`, `53/udp`
pub(crate) fn port(key: &str) -> Option<(u16, Protocol)> {
    let (number, protocol) = key.split_once('/').unwrap_or((key, "tcp"));
    let all = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = all.into_iter().find(|it| it.as_str() == protocol)?;
    Some((number.parse().ok()?, protocol))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn networks_come_in_the_order_of_their_links() {
        let read = |mode: &str, endpoints: Value| {
            let config = json!({ "NetworkingConfig": { "EndpointsConfig": endpoints } });
            let host = json!({ "NetworkMode": mode });
            networks(&Object::root(&config).unwrap(), &Object::root(&host).unwrap())
                .map(|(others, joined)| (others.len(), joined))
        };
        let web = json!({ "Aliases": ["web"], "IPAMConfig": { "IPv4Address": "10.9.0.5" } });
        let both = json!({ "back": null, "shop_default": web });

        let (_, joined) = read("shop_default", both).unwrap();
        assert_eq!(joined[0].aliases, ["web"]);
        assert_eq!((joined[0].address.as_str(), joined[1].network.as_str()), ("10.9.0.5", "back"));
        assert_eq!(read("back", json!({})).unwrap().1[0].network, "back");
        assert_eq!(read("bridge", json!({ "bridge": {} })).unwrap(), (0, vec![]));
        let address = json!({ "IPAMConfig": { "IPv4Address": "172.29.0.9" } });
        for settings in [address, json!({ "Aliases": ["web"] }), json!({ "MacAddress": "02::1" })] {
            assert!(read("default", json!({ "default": settings })).is_err());
        }
        assert_eq!(read("none", json!(null)).unwrap(), (1, vec![]));
        let linked = |link: &str| read("back", json!({ "back": { "Links": [link] } }));
        assert!(linked("shop-db-1:db").is_ok() && linked("shop-db-1:sql").is_err());
    }

    #[test]
    fn ports_are_fixed_chosen_or_of_a_range() {
        assert_eq!(range("8000-8010"), Some((8000, 8010)));
        assert_eq!((range("80"), range("")), (Some((80, 80)), Some((0, 0))));
        assert_eq!((range("9-8"), range("x"), range("70000")), (None, None, None));
    }
}
