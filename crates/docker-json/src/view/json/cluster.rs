//! The cluster and its settings under Docker's keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use swarm_client::ClusterSettings;
use swarm_types::Sensitive;
use swarm_types::object::node::TlsInfo;
use swarm_types::spec::cluster::{CaConfig, ClusterSpec, ExternalCa};

use super::{Fields, driver, each, nanoseconds};

/// The cluster as `GET /swarm` shows it, with the tokens of workers and managers, or as `/info`
/// does without them.
pub fn cluster(cluster: &ClusterSettings, tokens: Option<[&Sensitive; 2]>) -> Value {
    let token = |token: &Sensitive| String::from_utf8_lossy(token.expose()).into_owned();
    let tokens = tokens.map(|[worker, manager]| {
        Value::from(Fields::default().with("Worker", token(worker)).with("Manager", token(manager)))
    });
    Fields::default()
        .with("ID", cluster.id.to_string())
        .with_meta(&cluster.meta)
        .with("Spec", spec(&cluster.spec))
        .with("TLSInfo", tls_info(&cluster.tls))
        .with("RootRotationInProgress", cluster.root_rotation_in_progress)
        .with("DefaultAddrPool", json!(cluster.address_pools))
        .with("SubnetSize", cluster.subnet_size)
        .with("DataPathPort", cluster.data_path_port)
        .with_some("JoinTokens", tokens)
        .into()
}

pub(super) fn tls_info(tls: &TlsInfo) -> Fields {
    Fields::default()
        .with("TrustRoot", tls.trust_root.as_str())
        .with("CertIssuerSubject", STANDARD.encode(&tls.issuer_subject))
        .with("CertIssuerPublicKey", STANDARD.encode(&tls.issuer_public_key))
}

/// The settings of the cluster.
pub fn cluster_spec(settings: &ClusterSpec) -> Value {
    spec(settings).into()
}

pub(super) fn spec(spec: &ClusterSpec) -> Fields {
    let raft = Fields::default()
        .with("SnapshotInterval", spec.raft.snapshot_interval)
        .with("KeepOldSnapshots", spec.raft.keep_old_snapshots)
        .with("LogEntriesForSlowFollowers", spec.raft.log_entries_for_slow_followers)
        .with("ElectionTick", spec.raft.election_tick)
        .with("HeartbeatTick", spec.raft.heartbeat_tick);
    let history = Fields::default().with("TaskHistoryRetentionLimit", spec.task_history_limit);
    let dispatcher = Fields::default().with("HeartbeatPeriod", nanoseconds(spec.heartbeat_period));
    let defaults =
        Fields::default().with_some("LogDriver", spec.default_log_driver.as_ref().map(driver));
    Fields::default()
        .with("Name", spec.annotations.name.as_str())
        .with("Labels", json!(spec.annotations.labels))
        .with("Orchestration", history)
        .with("Raft", raft)
        .with("Dispatcher", dispatcher)
        .with("CAConfig", ca_config(&spec.ca))
        .with("TaskDefaults", defaults)
        .with("EncryptionConfig", Fields::default().with("AutoLockManagers", spec.autolock))
}

/// Without the signing key, which no call shows.
fn ca_config(ca: &CaConfig) -> Fields {
    let external = |it: &ExternalCa| {
        Fields::default()
            .with("Protocol", it.protocol.as_str())
            .with("URL", it.url.as_str())
            .with_some("Options", json!(it.options))
            .with("CACert", it.ca_cert.as_str())
    };
    Fields::default()
        .with("NodeCertExpiry", nanoseconds(ca.node_cert_expiry))
        .with_some("ExternalCAs", each(&ca.external_cas, external))
        .with_some("SigningCACert", ca.signing_cert.as_str())
        .with_some("ForceRotate", ca.force_rotate)
}
