//! The cluster, with its keys and without.

use swarm_types::object::cluster::{
    Attempt, ClusterBackupStatus, DataPathKey, ImageAttempt, RemovedNode, RepositoryState,
    RepositoryStatus, RestorePoint, RootCa, RootRotation, SavedBackup,
};
use swarm_types::spec::cluster::{
    BackupConfig, CaConfig, ClusterSpec, ExternalCa, HttpsConfig, RaftConfig,
};
use swarm_types::spec::quota::StackQuota;
use swarm_types::{Cluster, Sensitive};

use crate::codec::{addrs, id, maybe, mirror, need, offset, small, words};
use crate::v1;

mirror!(BackupConfig { repository: same, secret: same });
mirror!(HttpsConfig {
    acme_email: same,
    acme_server: same,
    acme_ca: same,
    acme_skip_check: same,
    proxy_image: same,
    proxy_constraints: same,
    trusted_proxies: addrs,
    proxy_protocol_from: addrs,
    proxy_health_path: same,
    proxy_ipv6: same,
    ui_host: same,
} as {
    proxy_drain_delay_ns = proxy_drain_delay: maybe_span,
    proxy_read_timeout_ns = proxy_read_timeout: maybe_span,
});
mirror!(StackQuota {
    services: same,
    tasks: same,
    volumes: same,
    files: same,
    megabytes: same,
    networks: same,
    addresses: same,
    pool_percent: same,
    cpu_percent: same,
    memory_percent: same,
    stop_seconds: same,
    routes: same,
});
mirror!(ClusterSpec {
    annotations: need,
    task_history_limit: same,
    rebalance: same,
    no_rebalance_on_return: same,
    encrypt_networks: same,
    raft: need,
    ca: need,
    default_log_driver: maybe,
    autolock: same,
    backup: maybe,
    https: filled,
    stack_quota: filled,
} as {
    heartbeat_period_ns = heartbeat_period: span,
    node_stop_grace_ns = node_stop_grace: span,
    network_key_period_ns = network_key_period: span,
});
mirror!(RaftConfig {
    snapshot_interval: same,
    keep_old_snapshots: same,
    log_entries_for_slow_followers: same,
    election_tick: same,
    heartbeat_tick: same,
} as { election_timeout_ns = election_timeout: span });
mirror!(CaConfig {
    external_cas: list,
    signing_cert: same,
    signing_key: need,
    force_rotate: same,
} as { node_cert_expiry_ns = node_cert_expiry: span });
mirror!(ExternalCa { protocol: same, url: same, options: same, ca_cert: same });

mirror!(Cluster {
    id: id,
    meta: need,
    spec: need,
    root_ca: need,
    internal_root: maybe,
    acme_account: maybe,
    epoch: same,
    is_drill: same,
    former_unmanaged_volumes: same,
    level: same,
    address_pools: addrs,
    subnet_size: small,
    data_path_port: small,
    vni_base: same,
    data_path_keys: list,
    key_clock: same,
    restored: maybe,
    backup_requests: same,
    unlock_key: need,
    backup_key: maybe,
    backup_key_needs_export: same,
    stacks_without_defaults: same,
    repository_owner: same,
    repository: filled,
    removed_nodes: list,
});
words! {
    RepositoryState { Unclaimed, Owned, Forced, Foreign, Missing }
}
mirror!(RepositoryStatus { state: word, fault: maybe_fault });
mirror!(RestorePoint { node: id, backup: same, index: same } as { written_at_ns = written_at: time });
mirror!(ClusterBackupStatus {
    last: maybe,
    attempt: maybe,
    check: maybe,
    served_requests: same,
    images: maybe,
});
mirror!(ImageAttempt { snapshot: same, fault: maybe_fault } as { ended_at_ns = ended_at: time });
mirror!(SavedBackup {
    snapshot: same,
    content_hash: same,
    keys_hash: same,
} as { taken_at_ns = taken_at: time } pair { clock_ahead_ns, clock_behind_ns = clock_ahead: offset });
mirror!(Attempt { fault: maybe_fault, keys_hash: same } as { ended_at_ns = ended_at: time });
mirror!(RootCa {
    cert: same,
    key: need,
    digest: same,
    worker_token: need,
    manager_token: need,
    rotation: maybe,
    last_forced_rotation: same,
    cross_signed: same,
});
mirror!(RootRotation { cert: same, key: need, cross_signed: same });
mirror!(DataPathKey { key: need, generation: same } as { created_at_ns = created_at: time });
mirror!(RemovedNode { node: id } as { until_ns = until: time });

/// The part of the cluster object that users may see.
impl From<&Cluster> for v1::ClusterView {
    fn from(it: &Cluster) -> Self {
        let ca = CaConfig { signing_key: Sensitive::default(), ..it.spec.ca.clone() };
        let spec = ClusterSpec { ca, ..it.spec.clone() };
        Self {
            id: id::enc(&it.id),
            meta: need::enc(&it.meta),
            spec: need::enc(&spec),
            root_cert: it.root_ca.cert.clone(),
            root_digest: it.root_ca.digest.clone(),
            root_rotation_in_progress: it.root_ca.rotation.is_some(),
            epoch: it.epoch,
            level: it.level,
            restored: maybe::enc(&it.restored),
            address_pools: addrs::enc(&it.address_pools),
            subnet_size: small::enc(&it.subnet_size),
            data_path_port: small::enc(&it.data_path_port),
            // Managers fill this in, because it requires parsing certificates.
            tls: None,
            // Depends on the time and on other objects.
            backup: None,
            clock_ahead_ms: 0,
        }
    }
}
