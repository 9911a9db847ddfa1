//! The body of `POST /containers/create`, whose parts `inspect` shows again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{HostConfig, is_zero, or_null};

/// The settings that do not depend on the host. An image has the same ones.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Config {
    pub(crate) hostname: String,
    pub(crate) domainname: String,
    pub(crate) user: String,
    pub(crate) attach_stdin: bool,
    pub(crate) attach_stdout: bool,
    pub(crate) attach_stderr: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) exposed_ports: BTreeMap<String, Empty>,
    pub(crate) tty: bool,
    pub(crate) open_stdin: bool,
    pub(crate) stdin_once: bool,
    #[serde(serialize_with = "or_null")]
    pub(crate) env: Vec<String>,
    pub(crate) cmd: Option<Words>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) healthcheck: Value,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) args_escaped: bool,
    pub(crate) image: String,
    #[serde(serialize_with = "or_null")]
    pub(crate) volumes: BTreeMap<String, Empty>,
    pub(crate) working_dir: String,
    pub(crate) entrypoint: Option<Words>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) network_disabled: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) mac_address: String,
    #[serde(serialize_with = "or_null")]
    pub(crate) on_build: Vec<String>,
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) stop_signal: String,
    /// Seconds, or -1 for no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) stop_timeout: Option<i64>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) shell: Vec<String>,
}

/// The parts of the body beside the fields of [`Config`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Create {
    pub(crate) host_config: HostConfig,
    pub(crate) networking_config: NetworkingConfig,
}

/// The networks of a new container.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct NetworkingConfig {
    pub(crate) endpoints_config: BTreeMap<String, EndpointSettings>,
}

/// The body of `POST /networks/{id}/connect`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Connect {
    pub(crate) container: String,
    pub(crate) endpoint_config: EndpointSettings,
}

/// How a container is on a network. The daemon chooses the values from `NetworkID` on.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct EndpointSettings {
    #[serde(rename = "IPAMConfig")]
    pub(crate) ipam_config: Option<EndpointIpam>,
    #[serde(serialize_with = "or_null")]
    pub(crate) links: Vec<String>,
    #[serde(serialize_with = "or_null")]
    pub(crate) aliases: Vec<String>,
    pub(crate) mac_address: String,
    #[serde(serialize_with = "or_null")]
    pub(crate) driver_opts: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) gw_priority: i64,
    #[serde(rename = "NetworkID")]
    pub(crate) network_id: String,
    #[serde(rename = "EndpointID")]
    pub(crate) endpoint_id: String,
    pub(crate) gateway: String,
    #[serde(rename = "IPAddress")]
    pub(crate) ip_address: String,
    #[serde(rename = "IPPrefixLen")]
    pub(crate) ip_prefix_len: u8,
    #[serde(rename = "IPv6Gateway")]
    pub(crate) ipv6_gateway: String,
    #[serde(rename = "GlobalIPv6Address")]
    pub(crate) global_ipv6_address: String,
    #[serde(rename = "GlobalIPv6PrefixLen")]
    pub(crate) global_ipv6_prefix_len: u8,
    #[serde(rename = "DNSNames", serialize_with = "or_null")]
    pub(crate) dns_names: Vec<String>,
}

/// The addresses that the user chose.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct EndpointIpam {
    #[serde(rename = "IPv4Address", skip_serializing_if = "is_zero")]
    pub(crate) ipv4_address: String,
    #[serde(rename = "IPv6Address", skip_serializing_if = "is_zero")]
    pub(crate) ipv6_address: String,
    #[serde(rename = "LinkLocalIPs", skip_serializing_if = "is_zero")]
    pub(crate) link_local_ips: Vec<String>,
}

/// The value of each key in a set of Go.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Empty {}

/// A command. Old clients send one string in place of an array.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "an array of strings")]
pub(crate) enum Words {
    Many(Vec<String>),
    One(String),
}

impl Words {
    /// `None` for no words.
    pub(crate) fn of(words: &[String]) -> Option<Self> {
        (!words.is_empty()).then(|| Self::Many(words.to_vec()))
    }

    pub(crate) fn into_vec(words: Option<Self>) -> Vec<String> {
        match words {
            Some(Self::Many(words)) => words,
            Some(Self::One(word)) => vec![word],
            None => Vec::new(),
        }
    }
}
