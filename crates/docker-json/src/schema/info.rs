//! The answer of `GET /info`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use super::{Time, omit_empty, or_null};

/// An `Option` that is omitted is a field of only some versions of the API.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Info {
    #[serde(rename = "ID")]
    pub id: String,
    pub containers: usize,
    pub containers_running: usize,
    pub containers_paused: usize,
    pub containers_stopped: usize,
    pub images: usize,
    pub driver: &'static str,
    /// Pairs of a name and a value.
    pub driver_status: Vec<Vec<&'static str>>,
    pub plugins: Plugins,
    pub memory_limit: bool,
    pub swap_limit: bool,
    #[serde(rename = "KernelMemoryTCP", serialize_with = "omit_empty")]
    pub kernel_memory_tcp: bool,
    pub cpu_cfs_period: bool,
    pub cpu_cfs_quota: bool,
    #[serde(rename = "CPUShares")]
    pub cpu_shares: bool,
    #[serde(rename = "CPUSet")]
    pub cpu_set: bool,
    pub pids_limit: bool,
    #[serde(rename = "IPv4Forwarding")]
    pub ipv4_forwarding: bool,
    #[serde(serialize_with = "omit_empty")]
    pub bridge_nf_iptables: Option<bool>,
    #[serde(serialize_with = "omit_empty")]
    pub bridge_nf_ip6tables: Option<bool>,
    pub debug: bool,
    pub n_fd: usize,
    pub oom_kill_disable: bool,
    pub n_goroutines: usize,
    pub system_time: Time,
    pub logging_driver: &'static str,
    pub cgroup_driver: &'static str,
    pub cgroup_version: &'static str,
    pub n_events_listener: usize,
    pub kernel_version: String,
    pub operating_system: String,
    #[serde(rename = "OSVersion")]
    pub os_version: String,
    #[serde(rename = "OSType")]
    pub os_type: &'static str,
    pub architecture: &'static str,
    pub index_server_address: &'static str,
    pub registry_config: RegistryConfig,
    #[serde(rename = "NCPU")]
    pub ncpu: usize,
    pub mem_total: u64,
    pub generic_resources: (),
    pub docker_root_dir: String,
    pub http_proxy: String,
    pub https_proxy: String,
    pub no_proxy: String,
    pub name: String,
    pub labels: Vec<String>,
    pub experimental_build: bool,
    pub server_version: &'static str,
    pub runtimes: BTreeMap<&'static str, Runtime>,
    pub default_runtime: &'static str,
    pub swarm: Swarm,
    pub live_restore_enabled: bool,
    pub isolation: &'static str,
    pub init_binary: &'static str,
    pub containerd_commit: Commit,
    pub runc_commit: Commit,
    pub init_commit: Commit,
    pub security_options: Vec<&'static str>,
    #[serde(serialize_with = "omit_empty")]
    pub firewall_backend: Option<Firewall>,
    #[serde(rename = "CDISpecDirs")]
    pub cdi_spec_dirs: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub containerd: Option<Containerd>,
    #[serde(serialize_with = "or_null")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plugins {
    pub volume: Vec<&'static str>,
    pub network: Vec<&'static str>,
    pub authorization: (),
    pub log: Vec<&'static str>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegistryConfig {
    /// `Some` shows as `null`.
    #[serde(rename = "AllowNondistributableArtifactsCIDRs", serialize_with = "omit_empty")]
    pub nondistributable_cidrs: Option<()>,
    #[serde(rename = "AllowNondistributableArtifactsHostnames", serialize_with = "omit_empty")]
    pub nondistributable_hostnames: Option<()>,
    #[serde(rename = "InsecureRegistryCIDRs")]
    pub insecure_registry_cidrs: Vec<&'static str>,
    pub index_configs: BTreeMap<&'static str, Index>,
    pub mirrors: (),
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Index {
    pub name: &'static str,
    pub mirrors: Vec<String>,
    pub secure: bool,
    pub official: bool,
}

#[derive(Debug, Serialize)]
pub struct Runtime {
    pub path: &'static str,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Swarm {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_addr: String,
    pub local_node_state: String,
    pub control_available: bool,
    pub error: String,
    #[serde(serialize_with = "or_null")]
    pub remote_managers: Vec<Peer>,
    #[serde(serialize_with = "omit_empty")]
    pub nodes: u32,
    #[serde(serialize_with = "omit_empty")]
    pub managers: u32,
    /// The answer of `GET /swarm` without the tokens.
    #[serde(serialize_with = "omit_empty")]
    pub cluster: Value,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Peer {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub addr: String,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Commit {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(serialize_with = "omit_empty")]
    pub expected: Option<String>,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Firewall {
    pub driver: &'static str,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Containerd {
    pub address: String,
    pub namespaces: Namespaces,
}

#[derive(PartialEq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Namespaces {
    pub containers: String,
    pub plugins: String,
}
