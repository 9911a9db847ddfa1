//! A compose file in its long form, with Docker's names and order of keys.
//!
//! As in Docker's model, a field with its default value counts as not set: it is not written,
//! and does not override another file's.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swarm_types::text::{format_duration, parse_bytes, parse_duration};

/// Extension fields: keys that begin with `x-`.
pub(crate) type Extras = BTreeMap<String, Value>;
pub(crate) type Labels = BTreeMap<String, String>;

/// A duration, written as `1m30s`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Period(pub(crate) Duration);

impl From<Period> for String {
    fn from(period: Period) -> Self {
        format_duration(period.0)
    }
}

impl TryFrom<String> for Period {
    type Error = swarm_types::text::InvalidAmount;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        parse_duration(&text).map(Self)
    }
}

/// A number of bytes, written as a text of digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Bytes(pub(crate) i64);

impl From<Bytes> for String {
    fn from(bytes: Bytes) -> Self {
        bytes.0.to_string()
    }
}

impl TryFrom<String> for Bytes {
    type Error = swarm_types::text::InvalidAmount;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        parse_bytes(&text).map(Self)
    }
}

fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Structs whose fields are left out while they have their default value.
macro_rules! model {
    ($($(#[$doc:meta])* $name:ident { $($(#[$attr:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub(crate) struct $name {
            $($(#[$attr])* #[serde(skip_serializing_if = "is_unset")] pub(crate) $field: $type,)*
        }
    )*};
}

model! {
    /// One file, or several merged ones.
    Config {
        version: String,
        /// Name of the project, which `stack deploy` does not use.
        name: String,
        services: BTreeMap<String, Service>,
        networks: BTreeMap<String, Network>,
        volumes: BTreeMap<String, Volume>,
        secrets: BTreeMap<String, FileObject>,
        configs: BTreeMap<String, FileObject>,
        #[serde(flatten)]
        extras: Extras,
    }
    Service {
        build: Option<Value>,
        cap_add: Vec<String>,
        cap_drop: Vec<String>,
        cgroupns_mode: String,
        cgroup_parent: String,
        command: Vec<String>,
        configs: Vec<FileReference>,
        container_name: String,
        credential_spec: Option<CredentialSpec>,
        #[serde(with = "dependencies")]
        depends_on: BTreeMap<String, Dependency>,
        deploy: Deploy,
        devices: Vec<String>,
        dns: Vec<String>,
        dns_opt: Vec<String>,
        dns_search: Vec<String>,
        domainname: String,
        entrypoint: Vec<String>,
        environment: BTreeMap<String, Option<String>>,
        env_file: Vec<String>,
        expose: Vec<String>,
        external_links: Vec<String>,
        extra_hosts: Vec<String>,
        gpus: Vec<DeviceRequest>,
        group_add: Vec<String>,
        hostname: String,
        healthcheck: Option<HealthCheck>,
        image: String,
        init: Option<bool>,
        ipc: String,
        isolation: String,
        labels: Labels,
        links: Vec<String>,
        logging: Option<Logging>,
        mac_address: String,
        /// Memory plus swap in bytes; -1 means unlimited.
        memswap_limit: Option<i64>,
        network_mode: String,
        networks: BTreeMap<String, Option<ServiceNetwork>>,
        oom_score_adj: i64,
        pid: String,
        ports: Vec<Port>,
        privileged: bool,
        /// The service exists only while one of them is chosen.
        profiles: Vec<String>,
        pull_policy: String,
        read_only: bool,
        restart: String,
        runtime: String,
        secrets: Vec<FileReference>,
        security_opt: Vec<String>,
        shm_size: String,
        stdin_open: bool,
        stop_grace_period: Option<Period>,
        stop_signal: String,
        sysctls: Labels,
        tmpfs: Vec<String>,
        tty: bool,
        ulimits: BTreeMap<String, Ulimit>,
        user: String,
        userns_mode: String,
        volumes: Vec<ServiceVolume>,
        volumes_from: Vec<String>,
        working_dir: String,
        #[serde(flatten)]
        extras: Extras,
    }
    Dependency {
        condition: String,
        /// Only false has an effect: the profiles may leave that service out.
        required: Option<bool>,
        restart: Option<bool>,
    }
    Deploy {
        mode: String,
        replicas: Option<u64>,
        labels: Labels,
        update_config: Option<Rollout>,
        rollback_config: Option<Rollout>,
        resources: Resources,
        restart_policy: Option<RestartPolicy>,
        placement: Placement,
        endpoint_mode: String,
    }
    Rollout {
        parallelism: Option<u64>,
        delay: Period,
        failure_action: String,
        monitor: Period,
        max_failure_ratio: f64,
        order: String,
    }
    Resources {
        limits: Option<Limits>,
        reservations: Option<Reservations>,
    }
    Limits {
        cpus: String,
        memory: Bytes,
        pids: i64,
    }
    Reservations {
        cpus: String,
        memory: Bytes,
        generic_resources: Vec<GenericResource>,
        devices: Vec<DeviceRequest>,
    }
    DeviceRequest {
        capabilities: Vec<String>,
        driver: String,
        /// -1 means all, and so does `None` without ids.
        count: Option<i64>,
        device_ids: Vec<String>,
    }
    GenericResource {
        discrete_resource_spec: Option<Discrete>,
    }
    Discrete {
        kind: String,
        value: i64,
    }
    RestartPolicy {
        condition: String,
        delay: Option<Period>,
        max_attempts: Option<u64>,
        window: Option<Period>,
    }
    Placement {
        constraints: Vec<String>,
        preferences: Vec<Preference>,
        max_replicas_per_node: u64,
    }
    Preference {
        spread: String,
    }
    HealthCheck {
        test: Vec<String>,
        timeout: Option<Period>,
        interval: Option<Period>,
        retries: Option<u32>,
        start_period: Option<Period>,
        start_interval: Option<Period>,
        disable: bool,
    }
    Logging {
        driver: String,
        options: Labels,
    }
    ServiceNetwork {
        aliases: Vec<String>,
        driver_opts: Labels,
        ipv4_address: String,
        ipv6_address: String,
    }
    Port {
        mode: String,
        host_ip: String,
        target: u16,
        published: u16,
        protocol: String,
    }
    ServiceVolume {
        r#type: String,
        source: String,
        target: String,
        read_only: bool,
        consistency: String,
        bind: Option<Bind>,
        volume: Option<VolumeOptions>,
        tmpfs: Option<Tmpfs>,
    }
    Bind {
        propagation: String,
        create_host_path: bool,
    }
    VolumeOptions {
        nocopy: bool,
        subpath: String,
    }
    Tmpfs {
        size: i64,
        mode: u32,
    }
    FileReference {
        source: String,
        target: String,
        uid: String,
        gid: String,
        mode: Option<u32>,
    }
    CredentialSpec {
        config: String,
        file: String,
        registry: String,
    }
    Network {
        name: String,
        driver: String,
        driver_opts: Labels,
        ipam: Ipam,
        external: bool,
        internal: bool,
        attachable: bool,
        enable_ipv6: bool,
        labels: Labels,
        #[serde(flatten)]
        extras: Extras,
    }
    Ipam {
        driver: String,
        config: Vec<Pool>,
    }
    Pool {
        subnet: String,
        gateway: String,
        ip_range: String,
        aux_addresses: Labels,
    }
    Volume {
        name: String,
        driver: String,
        driver_opts: Labels,
        external: bool,
        labels: Labels,
        #[serde(flatten)]
        extras: Extras,
    }
    /// A secret or a config.
    FileObject {
        name: String,
        file: String,
        content: Option<String>,
        /// Variable of the client that holds the value.
        environment: String,
        external: bool,
        labels: Labels,
        driver: String,
        driver_opts: Labels,
        template_driver: String,
        #[serde(flatten)]
        extras: Extras,
    }
}

/// Limits of a resource; one number stands for both.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Ulimit {
    Single(i64),
    Both { soft: i64, hard: i64 },
}

/// Dependencies without any setting are written as a list.
mod dependencies {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Dependency;

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Written {
        Names(Vec<String>),
        Conditions(BTreeMap<String, Dependency>),
    }

    pub(super) fn serialize<S: Serializer>(
        all: &BTreeMap<String, Dependency>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        if all.values().all(|it| *it == Dependency::default()) {
            all.keys().collect::<Vec<_>>().serialize(to)
        } else {
            all.serialize(to)
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<BTreeMap<String, Dependency>, D::Error> {
        Ok(match Written::deserialize(from)? {
            Written::Names(names) => {
                names.into_iter().map(|name| (name, Dependency::default())).collect()
            }
            Written::Conditions(all) => all,
        })
    }
}
