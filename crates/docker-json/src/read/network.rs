//! A network's spec, in the form of `POST /networks/create`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnetwork::IpNetwork;
use swarm_types::spec::Driver;
use swarm_types::spec::network::{IpamConfig, IpamSpec, NetworkSpec};

use super::{Object, ReadError, annotations};

/// `NetworkCreateRequest`.
pub fn network(spec: &Object<'_>) -> Result<NetworkSpec, ReadError> {
    spec.refuse("ConfigOnly", "")?;
    if spec.some_flag("EnableIPv4")? == Some(false) {
        return Err(spec.invalid("EnableIPv4", "true: networks of the cluster have IPv4 addresses"));
    }
    let from = spec.object("ConfigFrom")?.text("Network")?;
    Ok(NetworkSpec {
        annotations: annotations(spec)?,
        driver: Driver { name: spec.text("Driver")?, options: spec.map("Options")? },
        ipv6: spec.flag("EnableIPv6")?,
        internal: spec.flag("Internal")?,
        attachable: spec.flag("Attachable")?,
        ingress: spec.flag("Ingress")?,
        ipam: spec.some_object("IPAM")?.as_ref().map(ipam).transpose()?,
        config_from: Some(from).filter(|from| !from.is_empty()),
    })
}

fn ipam(spec: &Object<'_>) -> Result<IpamSpec, ReadError> {
    // The name that clients send for the built-in driver.
    let name = spec.text("Driver")?;
    let name = if name == "default" { String::new() } else { name };
    Ok(IpamSpec {
        driver: Driver { name, options: spec.map("Options")? },
        configs: spec.objects("Config")?.iter().map(subnet).collect::<Result<_, _>>()?,
    })
}

fn subnet(spec: &Object<'_>) -> Result<IpamConfig, ReadError> {
    let network = |key: &str| {
        let text = spec.text(key)?;
        let parsed = (!text.is_empty()).then(|| text.parse::<IpNetwork>()).transpose();
        parsed.map_err(|_| spec.invalid(key, "a subnet such as 10.0.9.0/24"))
    };
    let address = |key: &str, text: &str| {
        text.parse::<IpAddr>().map_err(|_| spec.invalid(key, "an IP address"))
    };
    let gateway = spec.text("Gateway")?;
    let reserved = spec.map("AuxiliaryAddresses")?;
    let reserved =
        reserved.into_iter().map(|(name, at)| Ok((name, address("AuxiliaryAddresses", &at)?)));
    Ok(IpamConfig {
        subnet: network("Subnet")?
            .ok_or_else(|| spec.invalid("Subnet", "a subnet such as 10.0.9.0/24"))?,
        range: network("IPRange")?,
        gateway: (!gateway.is_empty()).then(|| address("Gateway", &gateway)).transpose()?,
        reserved: reserved.collect::<Result<BTreeMap<_, _>, ReadError>>()?,
    })
}
