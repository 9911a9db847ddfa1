//! A network as `GET /networks/{id}` shows it.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use swarm_template::UNSET;
use swarm_types::Network;
use swarm_types::spec::network::IpamConfig;

use crate::schema::{encode, network as wire};

/// A network of the cluster. As in Docker, templates may also name `ID`, and `Services`, which `--verbose` fills.
#[must_use]
pub fn network(network: &Network) -> Value {
    let mut view = encode(&cluster_network(network));
    view[UNSET]["ID"] = network.id.as_str().into();
    view[UNSET]["Services"] = Map::new().into();
    view
}

/// A network of the cluster, with the subnets and identifiers that the managers have chosen.
pub fn cluster_network(network: &Network) -> wire::Network {
    let subnets = if network.ipam.is_empty() { network.spec.subnets() } else { &network.ipam };
    let mut shown = message(network, "swarm", subnets);
    if !network.vnis.is_empty() {
        let vnis: Vec<String> = network.vnis.iter().map(ToString::to_string).collect();
        let key = "com.docker.network.driver.overlay.vxlanid_list";
        shown.options.insert(key.to_owned(), vnis.join(","));
    }
    shown
}

/// A network that exists only on this node. As in Docker, a subnet of the user is shown as it was given.
pub fn local_network(network: &Network) -> wire::Network {
    let given = network.spec.subnets();
    let is_chosen =
        |own: &&IpamConfig| given.iter().all(|it| it.subnet.is_ipv6() != own.subnet.is_ipv6());
    let mut shown: Vec<_> =
        given.iter().chain(network.ipam.iter().filter(is_chosen)).cloned().collect();
    shown.sort_by_key(|it| it.subnet.is_ipv6());
    message(network, "local", &shown)
}

fn message(network: &Network, scope: &str, subnets: &[IpamConfig]) -> wire::Network {
    let spec = &network.spec;
    let ipam = spec.ipam.as_ref().map(|ipam| ipam.driver.clone()).unwrap_or_default();
    let mut options = spec.driver.options.clone();
    options.extend(network.driver_options.clone());
    wire::Network {
        name: spec.annotations.name.clone(),
        id: network.id.to_string(),
        created: network.meta.wall_created_at().into(),
        scope: scope.to_owned(),
        driver: spec.driver.name.clone(),
        enable_ipv4: Some(true),
        enable_ipv6: spec.ipv6,
        ipam: Some(wire::Ipam {
            driver: if ipam.name.is_empty() { "default".to_owned() } else { ipam.name },
            options: ipam.options,
            config: Some(subnets.iter().map(subnet).collect()),
        }),
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        config_from: wire::ConfigReference {
            network: spec.config_from.clone().unwrap_or_default(),
        },
        config_only: false,
        containers: Some(BTreeMap::new()),
        options,
        labels: Some(spec.annotations.labels.clone()),
        peers: Vec::new(),
    }
}

fn subnet(config: &IpamConfig) -> wire::IpamConfig {
    let reserved = config.reserved.iter().map(|(name, at)| (name.clone(), at.to_string()));
    wire::IpamConfig {
        subnet: config.subnet.to_string(),
        ip_range: config.range.map(|it| it.to_string()).unwrap_or_default(),
        gateway: config.gateway.map(|it| it.to_string()).unwrap_or_default(),
        auxiliary_addresses: reserved.collect(),
    }
}
