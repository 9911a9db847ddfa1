//! The cluster's settings.

use std::time::Duration;

use swarm_types::Sensitive;
use swarm_types::labels::Kind;
use swarm_types::spec::Annotations;
use swarm_types::spec::cluster::{CaConfig, ClusterSpec, ExternalCa, RaftConfig};

use crate::schema::cluster as wire;

/// `SwarmSpec`. A field that is absent or zero means its default.
pub fn cluster(spec: wire::Spec) -> ClusterSpec {
    let default = ClusterSpec::default();
    let history = spec.orchestration.task_history_retention_limit;
    let heartbeat = Duration::from_nanos(spec.dispatcher.heartbeat_period);
    ClusterSpec {
        annotations: Annotations::of(
            Kind::Cluster,
            or(spec.name, default.annotations.name),
            spec.labels,
        ),
        task_history_limit: history.unwrap_or(default.task_history_limit),
        raft: raft(&spec.raft),
        heartbeat_period: or(heartbeat, default.heartbeat_period),
        ca: ca(spec.ca_config),
        default_log_driver: spec.task_defaults.log_driver.map(Into::into),
        autolock: spec.encryption_config.auto_lock_managers,
        ..default
    }
}

fn raft(spec: &wire::Raft) -> RaftConfig {
    let default = RaftConfig::default();
    let slow = spec.log_entries_for_slow_followers;
    RaftConfig {
        snapshot_interval: or(spec.snapshot_interval, default.snapshot_interval),
        keep_old_snapshots: spec.keep_old_snapshots,
        log_entries_for_slow_followers: or(slow, default.log_entries_for_slow_followers),
        election_tick: or(spec.election_tick, default.election_tick),
        heartbeat_tick: or(spec.heartbeat_tick, default.heartbeat_tick),
        election_timeout: default.election_timeout,
    }
}

fn ca(spec: wire::CaConfig) -> CaConfig {
    let external = |wire::ExternalCa { protocol, url, options, ca_cert }| ExternalCa {
        protocol,
        url,
        options,
        ca_cert,
    };
    let expiry = Duration::from_nanos(spec.node_cert_expiry);
    CaConfig {
        node_cert_expiry: or(expiry, CaConfig::default().node_cert_expiry),
        external_cas: spec.external_cas.into_iter().map(external).collect(),
        signing_cert: spec.signing_ca_cert,
        signing_key: Sensitive::new(spec.signing_ca_key.into_bytes()),
        force_rotate: spec.force_rotate,
    }
}

/// Zero means the default.
fn or<T: Default + PartialEq>(given: T, default: T) -> T {
    if given == T::default() { default } else { given }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema::decode;

    #[test]
    fn the_settings_of_the_stock_client_are_the_defaults() {
        let sent = json!({
            "Labels": null, "Orchestration": {}, "Raft": { "ElectionTick": 0, "HeartbeatTick": 0 },
            "Dispatcher": {}, "CAConfig": {}, "TaskDefaults": {},
            "EncryptionConfig": { "AutoLockManagers": false }
        });

        assert_eq!(cluster(decode(&sent).unwrap()), ClusterSpec::default());
    }

    #[test]
    fn given_settings_win() {
        let sent = json!({
            "Orchestration": { "TaskHistoryRetentionLimit": 0 },
            "Dispatcher": { "HeartbeatPeriod": 7_000_000_000_u64 },
            "CAConfig": { "ForceRotate": 3 }
        });

        let spec = cluster(decode(&sent).unwrap());

        assert_eq!((spec.task_history_limit, spec.ca.force_rotate), (0, 3));
        assert_eq!(spec.heartbeat_period, Duration::from_secs(7));
        assert_eq!(cluster(decode(&crate::view::json::cluster_spec(&spec)).unwrap()), spec);
    }
}
