//! Defaults of the specs of services, networks and the cluster (Docker's, engine 6.1).
//!
//! Managers write the defaults into a spec before they store it, so a new default changes no
//! existing object. Only the settings of a rollback stay absent.
//!
//! Other defaults are beside the code that applies them:
//!
//! - log rotation: [`crate::log::LogFiles::DEFAULT`]
//! - backup retention: [`crate::volume_policy::Retention`]
//! - attempts of a scheduled job: [`crate::schedule::DEFAULT_ATTEMPTS`]
//! - health checks: `crates/agent/src/task/health.rs`
//! - address pool: `crates/node/src/new_cluster.rs`
//! - MTU: `crates/planner/src/allocate/network.rs`
//! - Raft snapshots: `crates/raft/src/options.rs`
//! - election timeout: `crates/raft/src/leadership/lease.rs`

use std::collections::BTreeMap;
use std::time::Duration;

use crate::image_metadata::Uncompared;
use crate::route::HostName;
use crate::spec::Annotations;
use crate::spec::cluster::{CaConfig, ClusterSpec, HttpsConfig, RaftConfig};
use crate::spec::container::{ContainerSpec, DnsConfig, Isolation, Privileges, PullOptions};
use crate::spec::service::{FailureAction, UpdateConfig, UpdateOrder};
use crate::spec::task::{RestartCondition, RestartPolicy};

/// Name of the only cluster object.
pub const CLUSTER_NAME: &str = "default";
/// Time between stop signal and SIGKILL.
pub const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// The grace period of a container with Docker's stop timeout -1, which waits without a limit.
pub const NO_STOP_TIMEOUT: Duration = Duration::from_secs(u32::MAX as u64);
/// Service label that sets the shutdown delay, for tools without a flag for it.
pub const SHUTDOWN_DELAY_LABEL: &str = "swarm.shutdown-delay";
/// Service label that sets the time after which a disconnected node stops the task.
pub const STOP_AFTER_DISCONNECT_LABEL: &str = "swarm.stop-after-disconnect";
/// Label of a service. With the value `true`, tasks of other stacks resolve its short name and its
/// aliases too.
pub const SHARED_NAMES_LABEL: &str = "swarm.dns.shared";
/// Label of volumes that got a random name, as in Docker.
pub const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";
/// Default restart delay: the pause before a replacement starts.
pub const RESTART_DELAY: Duration = Duration::from_secs(5);
/// How long a new task is watched after it runs.
pub const UPDATE_MONITOR: Duration = Duration::from_secs(5);
/// How long a deployment may make no progress before it fails.
pub const PROGRESS_DEADLINE: Duration = Duration::from_secs(600);
/// Tasks kept per slot, the live one included.
pub const TASK_HISTORY_LIMIT: i64 = 5;
/// Time between a node's heartbeats. Docker has 5 s; a node is down after three missed.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_secs(2);
/// How long a node with a stopped daemon keeps its tasks.
pub const NODE_STOP_GRACE: Duration = Duration::from_secs(120);
/// Key rotation period of encrypted networks, as in Docker.
pub const NETWORK_KEY_PERIOD: Duration = Duration::from_secs(12 * 3600);
/// Default expiry of a node's certificate: 90 days.
pub const NODE_CERT_EXPIRY: Duration = Duration::from_secs(90 * 24 * 3600);
/// How long after its expiry a worker renews its certificate by itself. Later it needs a join token.
pub const EXPIRED_CERT_GRACE: Duration = Duration::from_secs(30 * 24 * 3600);
/// TCP port at which other nodes and users call a node.
pub const PEER_PORT: u16 = 2377;
/// UDP port of VXLAN.
pub const DATA_PATH_PORT: u16 = 4789;
/// UDP port of VXLAN in encrypted networks. If a cluster uses this port for plain VXLAN, its encrypted
/// networks use [`DATA_PATH_PORT`] instead.
pub const ENCRYPTED_DATA_PATH_PORT: u16 = 4790;
/// UDP port that carries the ESP packets of encrypted networks. It isn't the usual 4500, which an IKE
/// daemon on the same host would own.
pub const ESP_PORT: u16 = 4788;
/// Driver of a network that names none.
pub const NETWORK_DRIVER: &str = "overlay";
/// Prefix length of a subnet cut from a pool.
pub const SUBNET_SIZE: u8 = 24;
/// Prefix length of the ingress network, in a pool that is larger: room for 4,094 nodes and tasks with
/// published ports.
pub const INGRESS_SIZE: u8 = 20;
/// Smallest MTU of a link with IPv6 (RFC 8200).
pub const IPV6_MTU: u32 = 1280;

/// Size of `/dev/shm` in bytes, as in Docker.
pub const SHM_SIZE_BYTES: i64 = 64 << 20;
/// Paths that a container cannot read, as in Docker 28.
pub const MASKED_PATHS: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
/// Paths that a container cannot write, as in Docker 28.
pub const READ_ONLY_PATHS: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay: Duration::ZERO,
            failure_action: FailureAction::Pause,
            monitor: UPDATE_MONITOR,
            names_default_monitor: false,
            max_failure_millionths: 0,
            order: UpdateOrder::StopFirst,
        }
    }
}

impl Default for RestartPolicy {
    fn default() -> Self {
        Self {
            condition: RestartCondition::Any,
            delay: RESTART_DELAY,
            max_attempts: 0,
            window: Duration::ZERO,
            replace_lost: false,
        }
    }
}

impl Default for ContainerSpec {
    fn default() -> Self {
        Self {
            image: String::new(),
            labels: BTreeMap::new(),
            command: Vec::new(),
            args: Vec::new(),
            hostname: String::new(),
            domain_name: String::new(),
            env: Vec::new(),
            dir: String::new(),
            user: String::new(),
            groups: Vec::new(),
            privileges: Privileges::default(),
            init: None,
            stop_signal: String::new(),
            tty: false,
            open_stdin: false,
            read_only: false,
            mounts: Vec::new(),
            stop_grace_period: STOP_GRACE_PERIOD,
            healthcheck: None,
            hosts: Vec::new(),
            dns: DnsConfig::default(),
            secrets: Vec::new(),
            configs: Vec::new(),
            isolation: Isolation::default(),
            sysctls: BTreeMap::new(),
            capability_add: Vec::new(),
            capability_drop: Vec::new(),
            ulimits: Vec::new(),
            oom_score_adj: 0,
            pull: PullOptions::default(),
            inspected: Uncompared(None),
            shutdown_delay: Duration::ZERO,
            stop_after_disconnect: Duration::ZERO,
            privileged: false,
            devices: Vec::new(),
            device_requests: Vec::new(),
            ipc: String::new(),
            pid: String::new(),
            userns_mode: String::new(),
            network_mode: String::new(),
            shm_size_bytes: 0,
            api_role: None,
            container_name: None,
            literal_env: false,
            attached: false,
            target_task: None,
        }
    }
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            // Only `election_timeout` has an effect. The others are stored for Docker's tools.
            snapshot_interval: 10_000,
            keep_old_snapshots: 0,
            log_entries_for_slow_followers: 500,
            election_tick: 10,
            heartbeat_tick: 1,
            election_timeout: Duration::ZERO,
        }
    }
}

impl Default for CaConfig {
    fn default() -> Self {
        Self {
            node_cert_expiry: NODE_CERT_EXPIRY,
            external_cas: Vec::new(),
            signing_cert: String::new(),
            signing_key: crate::Sensitive::default(),
            force_rotate: 0,
        }
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            annotations: Annotations { name: CLUSTER_NAME.to_owned(), ..Annotations::default() },
            task_history_limit: TASK_HISTORY_LIMIT,
            raft: RaftConfig::default(),
            heartbeat_period: HEARTBEAT_PERIOD,
            node_stop_grace: Duration::ZERO,
            network_key_period: Duration::ZERO,
            rebalance: 0,
            no_rebalance_on_return: false,
            encrypt_networks: None,
            stack_quota: Default::default(),
            ca: CaConfig::default(),
            default_log_driver: None,
            autolock: false,
            backup: None,
            https: HttpsConfig::default(),
        }
    }
}

/// The ACME directory of Let's Encrypt.
pub const ACME_SERVER: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// With its defaults, HAProxy needs 6 s to notice a failing health check.
const PROXY_DRAIN_DELAY: Duration = Duration::from_secs(10);
/// Traefik has one limit for silent clients and for uploads.
const PROXY_READ_TIMEOUT: Duration = Duration::from_secs(600);

impl HttpsConfig {
    /// URL of the ACME directory.
    #[must_use]
    pub fn acme_server(&self) -> &str {
        if self.acme_server.is_empty() { ACME_SERVER } else { &self.acme_server }
    }

    /// How long a stopping proxy still serves while its health path fails; zero without that path.
    #[must_use]
    pub fn proxy_drain_delay(&self) -> Duration {
        if self.proxy_health_path.is_empty() {
            Duration::ZERO
        } else {
            self.proxy_drain_delay.unwrap_or(PROXY_DRAIN_DELAY)
        }
    }

    /// How long a client may take to send a request with its body.
    #[must_use]
    pub fn proxy_read_timeout(&self) -> Duration {
        self.proxy_read_timeout.unwrap_or(PROXY_READ_TIMEOUT)
    }

    /// Host name of the web page.
    #[must_use]
    pub fn ui_host(&self) -> Option<HostName> {
        self.ui_host.parse().ok()
    }
}

impl ClusterSpec {
    /// How long a node with a stopped daemon keeps its tasks.
    #[must_use]
    pub fn node_stop_grace(&self) -> Duration {
        match self.node_stop_grace {
            Duration::ZERO => NODE_STOP_GRACE,
            grace => grace,
        }
    }

    /// Key rotation period of encrypted networks.
    #[must_use]
    pub fn network_key_period(&self) -> Duration {
        match self.network_key_period {
            Duration::ZERO => NETWORK_KEY_PERIOD,
            period => period,
        }
    }
}
