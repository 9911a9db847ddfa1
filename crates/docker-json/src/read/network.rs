//! A network's spec, in the form of `POST /networks/create`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnetwork::IpNetwork;
use swarm_types::labels::Kind;
use swarm_types::spec::network::{IpamConfig, IpamSpec, NetworkSpec};
use swarm_types::spec::{Annotations, Driver};

use super::ReadError;
use crate::schema::network::{self as wire, Ipam, Network};

/// `NetworkCreateRequest`.
pub fn network(spec: Network) -> Result<NetworkSpec, ReadError> {
    if spec.config_only {
        return Err(ReadError::Unsupported { field: "ConfigOnly".to_owned(), hint: "" });
    }
    if spec.enable_ipv4 == Some(false) {
        let expected = "true: networks of the cluster have IPv4 addresses".to_owned();
        return Err(ReadError::Invalid { field: "EnableIPv4".to_owned(), expected });
    }
    Ok(NetworkSpec {
        annotations: Annotations::of(Kind::Network, spec.name, spec.labels.unwrap_or_default()),
        driver: Driver { name: spec.driver, options: spec.options },
        ipv6: spec.enable_ipv6,
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        ipam: spec.ipam.map(ipam).transpose()?,
        config_from: Some(spec.config_from.network).filter(|from| !from.is_empty()),
    })
}

fn ipam(spec: Ipam) -> Result<IpamSpec, ReadError> {
    // The name that clients send for the built-in driver.
    let name = if spec.driver == "default" { String::new() } else { spec.driver };
    Ok(IpamSpec {
        driver: Driver { name, options: spec.options },
        configs: spec.config.iter().flatten().map(subnet).collect::<Result<_, _>>()?,
    })
}

fn subnet(spec: &wire::IpamConfig) -> Result<IpamConfig, ReadError> {
    let refused = |what: &str, name: &str, why: &str| {
        ReadError::Refused(format!("invalid network config:\ninvalid {what} {name}: {why}").into())
    };
    let block = |what: &str, text: &str| {
        match text.parse::<IpNetwork>() {
            // The parser also accepts an address without a prefix length.
            Ok(block) if text.contains('/') => Ok(block),
            _ => Err(refused(what, text, "invalid CIDR block notation")),
        }
    };
    let address = |what: &str, name: &str, text: &str| {
        text.parse::<IpAddr>().map_err(|_| refused(what, name, "invalid address"))
    };
    let reserved = spec.auxiliary_addresses.iter();
    let reserved =
        reserved.map(|(name, at)| Ok((name.clone(), address("auxiliary address", name, at)?)));
    let range = &spec.ip_range;
    let gateway = &spec.gateway;
    Ok(IpamConfig {
        subnet: block("subnet", &spec.subnet)?,
        range: (!range.is_empty()).then(|| block("ip-range", range)).transpose()?,
        gateway: (!gateway.is_empty()).then(|| address("gateway", gateway, gateway)).transpose()?,
        reserved: reserved.collect::<Result<BTreeMap<_, _>, ReadError>>()?,
    })
}
