//! Settings of the whole cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnetwork::IpNetwork;

use super::quota::StackQuota;
use super::{Annotations, Driver};

/// Settings of the whole cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterSpec {
    /// Name (always `default`) and labels.
    pub annotations: Annotations,
    /// Tasks kept per slot, the live one included; negative keeps all.
    pub task_history_limit: i64,
    /// Settings of consensus, accepted because clients send them.
    pub raft: RaftConfig,
    /// Time between a node's heartbeats.
    pub heartbeat_period: Duration,
    /// How long a node with a stopped daemon keeps its tasks; zero means
    /// [`crate::defaults::NODE_STOP_GRACE`]. Use [`Self::node_stop_grace`] to read it.
    pub node_stop_grace: Duration,
    /// Encrypts all overlay networks, not only those with the option `encrypted`. `None` is off too,
    /// but lets `swarm node add` turn it on.
    pub encrypt_networks: Option<bool>,
    /// Time between two keys of encrypted networks; zero means
    /// [`crate::defaults::NETWORK_KEY_PERIOD`]. Use [`Self::network_key_period`] to read it.
    pub network_key_period: Duration,
    /// Number of running tasks that may move at the same time, so that nodes have equal numbers of
    /// tasks; 0 turns that off.
    pub rebalance: u32,
    /// Keeps replicas from moving to a node that joins or returns, while `rebalance` is 0.
    pub no_rebalance_on_return: bool,
    /// Settings of the certificate authority.
    pub ca: CaConfig,
    /// Log driver of tasks that name none.
    pub default_log_driver: Option<Driver>,
    /// Managers need the unlock key after a restart.
    pub autolock: bool,
    /// Where backups go; `None` before a user has set that.
    pub backup: Option<BackupConfig>,
    /// Settings of routes and their certificates.
    pub https: HttpsConfig,
    /// Limits of each stack, for the writes of deployers.
    pub stack_quota: StackQuota,
}

/// Settings of routes and their certificates.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HttpsConfig {
    /// Contact of the ACME account. While it is empty, the cluster orders no certificates.
    pub acme_email: String,
    /// URL of the ACME directory; empty for Let's Encrypt. Use [`Self::acme_server`] to read it.
    pub acme_server: String,
    /// PEM of the roots that the ACME server's own certificate leads to; empty for the host's roots.
    pub acme_ca: String,
    /// Orders certificates without checking first that the name leads to the cluster.
    pub acme_skip_check: bool,
    /// The image that an admin chose for the proxy. If empty, the proxy follows Swarm's releases.
    pub proxy_image: String,
    /// Placement constraints of the proxy, such as `node.labels.edge==true`; empty for all nodes.
    pub proxy_constraints: Vec<String>,
    /// The senders whose headers `X-Forwarded-*` the proxy accepts.
    pub trusted_proxies: Vec<IpNetwork>,
    /// The senders from which the proxy accepts the PROXY protocol.
    pub proxy_protocol_from: Vec<IpNetwork>,
    /// The path at which each proxy reports its health, under any host name; empty without one.
    pub proxy_health_path: String,
    /// `None` for the default. Use [`Self::proxy_drain_delay`] to read it.
    pub proxy_drain_delay: Option<Duration>,
    /// `None` for the default. Use [`Self::proxy_read_timeout`] to read it.
    pub proxy_read_timeout: Option<Duration>,
    /// The proxy also takes clients with IPv6.
    pub proxy_ipv6: bool,
    /// Host name of the web page; empty without one. Use [`Self::ui_host`] to read it.
    pub ui_host: String,
}

/// The destination of the backups of volumes and of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupConfig {
    /// Address as restic takes it. Each volume has a repository below it.
    pub repository: String,
    /// Name of the secret with lines such as `RESTIC_PASSWORD=...`.
    pub secret: String,
}

/// Settings of consensus as Docker's API has them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RaftConfig {
    /// Entries between snapshots. No effect: see `snapshot_after` in `crates/raft/src/options.rs`.
    pub snapshot_interval: u64,
    /// Older snapshots kept. No effect: only the newest snapshot is kept.
    pub keep_old_snapshots: u64,
    /// Entries kept for slow followers. No effect: see `keep_log` in `crates/raft/src/options.rs`.
    pub log_entries_for_slow_followers: u64,
    /// Election time-out in ticks of a second.
    pub election_tick: u32,
    /// Heartbeat in ticks of a second.
    pub heartbeat_tick: u32,
    /// How long managers go without a leader before they elect another; zero leaves it to the
    /// managers. The ticks above have no effect.
    pub election_timeout: Duration,
}

/// Settings of the certificate authority.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CaConfig {
    /// Life of a node's certificate.
    pub node_cert_expiry: Duration,
    /// Authorities that sign instead of the cluster's own.
    pub external_cas: Vec<ExternalCa>,
    /// PEM of the root to rotate to; empty for none.
    pub signing_cert: String,
    /// PEM of its key; empty for none.
    pub signing_key: crate::Sensitive,
    /// Counter whose change makes a new root.
    pub force_rotate: u64,
}

/// A certificate authority outside the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ExternalCa {
    /// Only `cfssl`.
    pub protocol: String,
    /// Where it signs.
    pub url: String,
    /// Further options.
    pub options: BTreeMap<String, String>,
    /// PEM of its root.
    pub ca_cert: String,
}
