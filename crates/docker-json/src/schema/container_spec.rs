//! The container of a service's tasks. Plain containers and images have the same health check.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};
use swarm_template::VisibleJson;

use super::mount::Mount;
use super::nanos::Nanos;
use super::{Empty, Ulimit, encode, omit_empty};

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContainerSpec {
    pub image: String,
    #[serde(serialize_with = "omit_empty")]
    pub labels: BTreeMap<String, String>,
    #[serde(serialize_with = "omit_empty")]
    pub command: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub args: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub hostname: String,
    #[serde(serialize_with = "omit_empty")]
    pub env: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub dir: String,
    #[serde(serialize_with = "omit_empty")]
    pub user: String,
    #[serde(serialize_with = "omit_empty")]
    pub groups: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub privileges: Option<Privileges>,
    #[serde(serialize_with = "omit_empty")]
    pub init: Option<bool>,
    #[serde(serialize_with = "omit_empty")]
    pub stop_signal: String,
    #[serde(rename = "TTY", serialize_with = "omit_empty")]
    pub tty: bool,
    #[serde(serialize_with = "omit_empty")]
    pub open_stdin: bool,
    #[serde(serialize_with = "omit_empty")]
    pub read_only: bool,
    #[serde(serialize_with = "omit_empty")]
    pub mounts: Vec<Mount>,
    pub stop_grace_period: Option<Nanos>,
    #[serde(serialize_with = "omit_empty")]
    pub healthcheck: Option<HealthConfig>,
    #[serde(serialize_with = "omit_empty")]
    pub hosts: Vec<String>,
    #[serde(rename = "DNSConfig")]
    pub dns_config: DnsConfig,
    #[serde(serialize_with = "omit_empty")]
    pub secrets: Vec<SecretReference>,
    #[serde(serialize_with = "omit_empty")]
    pub configs: Vec<ConfigReference>,
    pub isolation: String,
    #[serde(serialize_with = "omit_empty")]
    pub sysctls: BTreeMap<String, String>,
    #[serde(serialize_with = "omit_empty")]
    pub capability_add: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub capability_drop: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub ulimits: Vec<Ulimit>,
    #[serde(serialize_with = "omit_empty")]
    pub oom_score_adj: i64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct HealthConfig {
    #[serde(serialize_with = "omit_empty")]
    pub test: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub interval: Nanos,
    #[serde(serialize_with = "omit_empty")]
    pub timeout: Nanos,
    #[serde(serialize_with = "omit_empty")]
    pub start_period: Nanos,
    #[serde(serialize_with = "omit_empty")]
    pub start_interval: Nanos,
    #[serde(serialize_with = "omit_empty")]
    pub retries: u32,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DnsConfig {
    #[serde(serialize_with = "omit_empty")]
    pub nameservers: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub search: Vec<String>,
    #[serde(serialize_with = "omit_empty")]
    pub options: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Privileges {
    pub credential_spec: Option<CredentialSpec>,
    #[serde(rename = "SELinuxContext")]
    pub selinux_context: Option<SeLinuxContext>,
    #[serde(serialize_with = "omit_empty")]
    pub seccomp: Option<Seccomp>,
    #[serde(serialize_with = "omit_empty")]
    pub app_armor: Option<AppArmor>,
    pub no_new_privileges: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CredentialSpec {
    #[serde(serialize_with = "omit_empty")]
    pub config: String,
    #[serde(serialize_with = "omit_empty")]
    pub file: String,
    #[serde(serialize_with = "omit_empty")]
    pub registry: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SeLinuxContext {
    pub disable: bool,
    pub user: String,
    pub role: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub level: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Seccomp {
    pub mode: String,
    /// In base64.
    #[serde(serialize_with = "omit_empty")]
    pub profile: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AppArmor {
    pub mode: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecretReference {
    pub file: FileTarget,
    #[serde(rename = "SecretID")]
    pub secret_id: String,
    pub secret_name: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConfigReference {
    #[serde(serialize_with = "omit_empty")]
    pub file: Option<FileTarget>,
    #[serde(serialize_with = "omit_empty")]
    pub runtime: Option<Empty>,
    #[serde(rename = "ConfigID")]
    pub config_id: String,
    pub config_name: String,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct FileTarget {
    pub name: String,
    #[serde(rename = "UID")]
    pub uid: String,
    #[serde(rename = "GID")]
    pub gid: String,
    pub mode: u32,
}

/// Leaves out the empty fields of a health check under any serializer: a `Config` is also written into images.
pub(super) fn compact<T: Serialize, S: Serializer>(check: &T, to: S) -> Result<S::Ok, S::Error> {
    VisibleJson(&encode(check)).serialize(to)
}
