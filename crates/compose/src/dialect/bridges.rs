//! What the options of a bridge network mean for the overlay network that takes its place.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use swarm_types::notice::{Notice, Notices};
use swarm_types::spec::network::{FIXED_BRIDGE_OPTIONS, HOST_BINDING};

use crate::convert::DEFAULT_NETWORK;
use crate::error::Path;
use crate::fields::Read;
use crate::model::{Config, Network, Port, Service};

/// Key of the node's bridge among the networks. A file cannot have this key.
const NODE_BRIDGE: &str = ":bridge";

/// Keeps services with `network_mode: bridge` out of the project's networks. `links` need names, which
/// the node's bridge does not have, so services with a link stay on the default network.
pub(super) fn use_default_bridge(config: &mut Config) {
    let links = config.services.values().flat_map(|it| &it.links);
    let linked: BTreeSet<String> =
        links.filter_map(|link| link.split(':').next()).map(str::to_owned).collect();
    for (key, service) in &mut config.services {
        if !matches!(service.network_mode.as_str(), "bridge" | "default") {
            continue;
        }
        service.network_mode.clear();
        if service.networks.is_empty() && service.links.is_empty() && !linked.contains(key) {
            service.networks.insert(NODE_BRIDGE.to_owned(), None);
            let bridge =
                Network { name: "bridge".to_owned(), external: true, ..Network::default() };
            config.networks.insert(NODE_BRIDGE.to_owned(), bridge);
        }
    }
}

/// Publishes ports only where Compose would, and takes the bridge's options out. Returns warnings.
pub(super) fn translate(config: &mut Config) -> Read<Notices> {
    let mut warnings = Notices::default();
    for (key, service) in &mut config.services {
        let networks = joined(service).into_iter().map(|name| {
            let network = config.networks.get(&name);
            (name, network)
        });
        let open: Vec<_> = networks.filter(|(_, it)| it.is_none_or(|it| !it.internal)).collect();
        if open.is_empty() && !service.ports.is_empty() {
            warnings.push(Notice::about(key, |key| {
                format!("services.{key}.ports is ignored: all its networks are internal")
            }));
            service.ports.clear();
        }
        for (name, network) in open {
            let Some(address) = host_binding(&name, network)? else { continue };
            for port in service.ports.iter_mut().filter(|port| port.host_ip.is_empty()) {
                port.mode = "host".to_owned();
                port.host_ip = address.to_string();
            }
        }
        join_families(&mut service.ports);
    }
    let used: BTreeSet<String> = config.services.values().flat_map(joined).collect();
    for (key, network) in config.networks.iter_mut().filter(|(key, _)| used.contains(*key)) {
        check_options(key, network)?;
        let is_bridge = matches!(network.driver.as_str(), "bridge" | "default");
        if is_bridge {
            network.driver.clear();
        }
        network.driver_opts.retain(|name, _| {
            let is_dropped = is_bridge || name.starts_with("com.docker.network.bridge.");
            if is_dropped && !is_covered(name) {
                warnings.push(Notice::about(key, |key| {
                    format!("{} is ignored: it is an overlay network", option(key, name))
                }));
            }
            !is_dropped
        });
    }
    Ok(warnings)
}

/// Whether the network does what an option of a bridge asks for. The key `enable_ipv6` has
/// replaced the option.
fn is_covered(name: &str) -> bool {
    [HOST_BINDING, "com.docker.network.enable_ipv6"].contains(&name)
        || FIXED_BRIDGE_OPTIONS.iter().any(|(fixed, _)| *fixed == name)
}

/// `0.0.0.0:80:80` and `[::]:80:80` together are one port on all addresses. In host mode, one of them
/// alone keeps its IP version.
fn join_families(ports: &mut Vec<Port>) {
    let is_unspecified =
        |port: &Port| port.host_ip.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified());
    let all = std::mem::take(ports);
    for mut port in all.clone() {
        let is_twin = |other: &Port| {
            is_unspecified(other)
                && other.host_ip != port.host_ip
                && Port { host_ip: port.host_ip.clone(), ..other.clone() } == port
        };
        if is_unspecified(&port) && (port.mode != "host" || all.iter().any(is_twin)) {
            port.host_ip.clear();
        }
        if port.published == 0 || !ports.contains(&port) {
            ports.push(port);
        }
    }
}

fn joined(service: &Service) -> Vec<String> {
    if service.networks.is_empty() {
        vec![DEFAULT_NETWORK.to_owned()]
    } else {
        service.networks.keys().cloned().collect()
    }
}

fn option(network: &str, name: &str) -> Path {
    Path::of(&["networks", network, "driver_opts", name])
}

/// `None` for all addresses.
fn host_binding(key: &str, network: Option<&Network>) -> Read<Option<Ipv4Addr>> {
    let Some(text) = network.and_then(|it| it.driver_opts.get(HOST_BINDING)) else {
        return Ok(None);
    };
    let invalid = |_| option(key, HOST_BINDING).fault(format!("{text:?} is not an IPv4 address"));
    let address: Ipv4Addr = text.parse().map_err(invalid)?;
    Ok(Some(address).filter(|it| !it.is_unspecified()))
}

/// Refuses options that close something which the overlay network would leave open.
fn check_options(key: &str, network: &Network) -> Read<()> {
    for (name, only) in FIXED_BRIDGE_OPTIONS {
        let is_same = |value: &String| value.eq_ignore_ascii_case(only) || value == "1";
        if !network.driver_opts.get(name).is_none_or(is_same) {
            return Err(
                option(key, name).fault(format!("not supported yet: it can only be {only}"))
            );
        }
    }
    Ok(())
}
