//! The messages of `/networks`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Time, omit_empty, or_null};

/// A network. The body of `POST /networks/create` has the fields that a user chooses.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Network {
    pub name: String,
    #[serde(skip_deserializing)]
    pub id: String,
    #[serde(skip_deserializing)]
    pub created: Time,
    pub scope: String,
    pub driver: String,
    #[serde(rename = "EnableIPv4", serialize_with = "omit_empty")]
    pub enable_ipv4: Option<bool>,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    #[serde(rename = "IPAM")]
    pub ipam: Option<Ipam>,
    pub internal: bool,
    pub attachable: bool,
    pub ingress: bool,
    pub config_from: ConfigReference,
    pub config_only: bool,
    #[serde(skip_deserializing)]
    pub containers: Option<BTreeMap<String, Member>>,
    pub options: BTreeMap<String, String>,
    pub labels: Option<BTreeMap<String, String>>,
    #[serde(skip_deserializing, serialize_with = "omit_empty")]
    pub peers: Vec<Peer>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ipam {
    pub driver: String,
    #[serde(serialize_with = "or_null")]
    pub options: BTreeMap<String, String>,
    pub config: Option<Vec<IpamConfig>>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IpamConfig {
    pub subnet: String,
    #[serde(rename = "IPRange", serialize_with = "omit_empty")]
    pub ip_range: String,
    #[serde(serialize_with = "omit_empty")]
    pub gateway: String,
    #[serde(serialize_with = "omit_empty")]
    pub auxiliary_addresses: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigReference {
    pub network: String,
}

/// A container on a network.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    pub name: String,
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    pub mac_address: String,
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
}

/// A node with tasks on a network.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Peer {
    pub name: String,
    #[serde(rename = "IP")]
    pub ip: String,
}

/// The body of `POST /networks/{id}/disconnect`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Disconnect {
    pub container: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Created {
    pub id: String,
    pub warning: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pruned {
    #[serde(serialize_with = "or_null")]
    pub networks_deleted: Vec<String>,
}
