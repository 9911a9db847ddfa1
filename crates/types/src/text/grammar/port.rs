//! Published ports: `[[IP:][PUBLISHED]:]TARGET[/PROTOCOL]` with ranges, or `target=...,published=...`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::spec::service::{PortConfig, Protocol, PublishMode};

use super::{InvalidValue, fields, word};

const PROTOCOLS: [(&str, Protocol); 3] =
    [("tcp", Protocol::Tcp), ("udp", Protocol::Udp), ("sctp", Protocol::Sctp)];
const MODES: [(&str, PublishMode); 2] =
    [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];

/// One or, for ranges, several ports.
pub fn ports(text: &str) -> Result<Vec<PortConfig>, InvalidValue> {
    if text.contains('=') { long(text).map(|port| vec![port]) } else { short(text) }
}

/// The port to take away: by target, protocol and mode; what is published does not count.
pub fn port_to_remove(text: &str) -> Result<PortConfig, InvalidValue> {
    match ports(text)?.as_slice() {
        [only] => Ok(only.clone()),
        _ => Err("expected one target port".into()),
    }
}

fn long(text: &str) -> Result<PortConfig, InvalidValue> {
    let mut port = PortConfig::default();
    for field in fields(text)? {
        let (key, value) =
            field.split_once('=').ok_or_else(|| format!("invalid field {field:?}"))?;
        let value = value.to_lowercase();
        match key.to_lowercase().as_str() {
            "target" => port.target = number("target port", &value)?,
            "published" => port.published = published(&value)?,
            "protocol" => port.protocol = word(&value, &PROTOCOLS)?,
            "mode" => port.mode = word(&value, &MODES)?,
            _ => return Err(format!("invalid field key {key:?}").into()),
        }
    }
    if port.target == 0 {
        return Err("missing mandatory field \"target\"".into());
    }
    Ok(port)
}

/// A port of a container, and the ports of the host that may lead to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PortBinding {
    /// `published` is the first of these ports; 0 lets the node choose.
    pub port: PortConfig,
    /// The last of these ports.
    pub last: u16,
}

impl PortBinding {
    /// A port for each number of the range.
    pub fn each(&self) -> impl Iterator<Item = PortConfig> {
        (self.port.published..=self.last)
            .map(|published| PortConfig { published, ..self.port.clone() })
    }
}

fn short(text: &str) -> Result<Vec<PortConfig>, InvalidValue> {
    let bindings = port_bindings(text)?;
    if bindings.iter().any(|it| it.port.host_ip.is_some()) {
        return Err("hostip is not supported: a service is published on all addresses".into());
    }
    Ok(bindings.iter().flat_map(PortBinding::each).collect())
}

/// `[[IP:][PUBLISHED]:]TARGET[/PROTOCOL]`, with ranges. An IPv6 address may be in brackets.
pub fn port_bindings(text: &str) -> Result<Vec<PortBinding>, InvalidValue> {
    let (ports, protocol) = with_protocol(text)?;
    let (outside, inside) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (address, outside) = match outside.rsplit_once(':') {
        None if outside.contains('.') => (outside, ""),
        split => split.unwrap_or(("", outside)),
    };
    let bare = Some(address.trim_matches(['[', ']'])).filter(|it| !it.is_empty());
    let host_ip = bare.map(str::parse::<IpAddr>).transpose();
    let host_ip = host_ip.map_err(|_| format!("{address:?} is not an IP address"))?;
    let binding = |target, published, last| PortBinding {
        port: PortConfig { protocol, published, target, host_ip, ..PortConfig::default() },
        last,
    };
    let inside = range("containerPort", inside)?;
    if outside.is_empty() {
        return Ok(inside.map(|target| binding(target, 0, 0)).collect());
    }
    let outside = range("hostPort", outside)?;
    match (outside.len(), inside.len()) {
        (_, 1) => Ok(vec![binding(*inside.start(), *outside.start(), *outside.end())]),
        (a, b) if a == b => Ok(inside.zip(outside).map(|(to, it)| binding(to, it, it)).collect()),
        _ => Err("the published and target port ranges differ in length".into()),
    }
}

/// A port of a container: `80` or `53/udp`.
pub fn port_key(text: &str) -> Result<(u16, Protocol), InvalidValue> {
    let (port, protocol) = with_protocol(text)?;
    Ok((number("containerPort", port)?, protocol))
}

/// Ports of the host: `8000-8010` or `8000`. An empty text is port 0, which lets the node choose.
pub fn port_range(text: &str) -> Result<RangeInclusive<u16>, InvalidValue> {
    if matches!(text, "" | "0") { Ok(0..=0) } else { range("hostPort", text) }
}

fn with_protocol(text: &str) -> Result<(&str, Protocol), InvalidValue> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let unknown = |known| format!("invalid proto: {protocol}: {known}");
    Ok((ports, word(protocol, &PROTOCOLS).map_err(unknown)?))
}

fn range(what: &str, text: &str) -> Result<RangeInclusive<u16>, InvalidValue> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = number(what, first)?;
    let last = number(what, last)?;
    if first > last {
        return Err(format!("{text:?} is not a range of ports").into());
    }
    Ok(first..=last)
}

/// Parses a port number. `what` names it in Docker's words, which scripts look for.
fn number(what: &str, text: &str) -> Result<u16, InvalidValue> {
    let number = text.parse::<u16>().ok().filter(|number| *number > 0);
    number
        .ok_or_else(|| format!("invalid {what}: {text}: expected a number from 1 to 65535").into())
}

/// 0 asks for a port to be chosen.
fn published(text: &str) -> Result<u16, InvalidValue> {
    text.parse().map_err(|_| format!("{text:?} is not a port from 0 to 65535").into())
}
