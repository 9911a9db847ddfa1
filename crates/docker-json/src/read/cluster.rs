//! The cluster's settings.

use swarm_types::Sensitive;
use swarm_types::spec::cluster::{CaConfig, ClusterSpec, ExternalCa, RaftConfig};

use super::{Object, ReadError, annotations, driver};

/// `SwarmSpec`. A field that is absent or zero means its default.
pub fn cluster(spec: &Object<'_>) -> Result<ClusterSpec, ReadError> {
    let default = ClusterSpec::default();
    let mut annotations = annotations(spec)?;
    if annotations.name.is_empty() {
        annotations.name = default.annotations.name;
    }
    let history = spec.object("Orchestration")?.some_integer("TaskHistoryRetentionLimit")?;
    let heartbeat = spec.object("Dispatcher")?.duration("HeartbeatPeriod")?;
    Ok(ClusterSpec {
        annotations,
        task_history_limit: history.unwrap_or(default.task_history_limit),
        raft: raft(&spec.object("Raft")?)?,
        heartbeat_period: or(heartbeat, default.heartbeat_period),
        node_stop_grace: default.node_stop_grace,
        network_key_period: default.network_key_period,
        rebalance: default.rebalance,
        backup: default.backup,
        ca: ca(&spec.object("CAConfig")?)?,
        default_log_driver: driver(&spec.object("TaskDefaults")?, "LogDriver")?,
        autolock: spec.object("EncryptionConfig")?.flag("AutoLockManagers")?,
    })
}

fn raft(spec: &Object<'_>) -> Result<RaftConfig, ReadError> {
    let default = RaftConfig::default();
    let slow = spec.integer("LogEntriesForSlowFollowers")?;
    Ok(RaftConfig {
        snapshot_interval: or(spec.integer("SnapshotInterval")?, default.snapshot_interval),
        keep_old_snapshots: spec.integer("KeepOldSnapshots")?,
        log_entries_for_slow_followers: or(slow, default.log_entries_for_slow_followers),
        election_tick: or(spec.integer("ElectionTick")?, default.election_tick),
        heartbeat_tick: or(spec.integer("HeartbeatTick")?, default.heartbeat_tick),
        election_timeout: default.election_timeout,
    })
}

fn ca(spec: &Object<'_>) -> Result<CaConfig, ReadError> {
    let external = |it: &Object<'_>| {
        Ok::<_, ReadError>(ExternalCa {
            protocol: it.text("Protocol")?,
            url: it.text("URL")?,
            options: it.map("Options")?,
            ca_cert: it.text("CACert")?,
        })
    };
    Ok(CaConfig {
        node_cert_expiry: or(
            spec.duration("NodeCertExpiry")?,
            CaConfig::default().node_cert_expiry,
        ),
        external_cas: spec
            .objects("ExternalCAs")?
            .iter()
            .map(external)
            .collect::<Result<_, _>>()?,
        signing_cert: spec.text("SigningCACert")?,
        signing_key: Sensitive::new(spec.text("SigningCAKey")?.into_bytes()),
        force_rotate: spec.integer("ForceRotate")?,
    })
}

/// Zero means the default.
fn or<T: Default + PartialEq>(given: T, default: T) -> T {
    if given == T::default() { default } else { given }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn the_settings_of_the_stock_client_are_the_defaults() {
        let sent = json!({
            "Labels": null, "Orchestration": {}, "Raft": { "ElectionTick": 0, "HeartbeatTick": 0 },
            "Dispatcher": {}, "CAConfig": {}, "TaskDefaults": {},
            "EncryptionConfig": { "AutoLockManagers": false }
        });

        assert_eq!(cluster(&Object::root(&sent).unwrap()).unwrap(), ClusterSpec::default());
    }

    #[test]
    fn given_settings_win() {
        let sent = json!({
            "Orchestration": { "TaskHistoryRetentionLimit": 0 },
            "Dispatcher": { "HeartbeatPeriod": 7_000_000_000_u64 },
            "CAConfig": { "ForceRotate": 3 }
        });

        let spec = cluster(&Object::root(&sent).unwrap()).unwrap();

        assert_eq!((spec.task_history_limit, spec.ca.force_rotate), (0, 3));
        assert_eq!(spec.heartbeat_period, Duration::from_secs(7));
    }
}
