//! The settings of the cluster, named after the flags of `swarm update`.

use swarm_types::spec::cluster::{
    BackupConfig, CaConfig, ClusterSpec, ExternalCa, HttpsConfig, RaftConfig,
};
use swarm_types::text::format_duration;

use super::settings::Settings;

pub(super) fn add(all: &mut Settings, spec: &ClusterSpec) {
    #[rustfmt::skip]
    let ClusterSpec {
        annotations: _, task_history_limit, raft, heartbeat_period, node_stop_grace, network_key_period,
        rebalance, no_rebalance_on_return, ca, default_log_driver, autolock, backup, https, stack_quota,
        encrypt_networks,
    } = spec;
    all.value("task-history-limit", task_history_limit);
    all.duration("dispatcher-heartbeat", *heartbeat_period);
    all.duration("node-stop-grace", *node_stop_grace);
    all.optional("encrypt-networks", *encrypt_networks);
    all.duration("network-key-period", *network_key_period);
    all.value("rebalance", rebalance);
    all.flag("rebalance-on-return", !no_rebalance_on_return);
    all.driver("log driver", default_log_driver.as_ref());
    all.flag("autolock", *autolock);
    all.set("stack-quota", stack_quota.to_string().split(','));
    if let Some(BackupConfig { repository, secret }) = backup {
        all.text("backup-repository", repository);
        all.text("backup-secret", secret);
    }
    add_raft(all, raft);
    add_https(all, https);
    // Managers never return the key.
    let CaConfig { node_cert_expiry, external_cas, signing_cert, signing_key: _, force_rotate } =
        ca;
    all.duration("cert-expiry", *node_cert_expiry);
    add_external_cas(all, external_cas);
    all.opaque("root certificate", signing_cert);
    all.value("root rotations", force_rotate);
}

/// Their options may hold credentials, so only the URLs are shown.
fn add_external_cas(all: &mut Settings, cas: &[ExternalCa]) {
    let mut hidden = Vec::new();
    for ExternalCa { protocol, url, options, ca_cert } in cas {
        all.set("external-ca", [url]);
        hidden.push((protocol, options, ca_cert));
    }
    let mut parts = Settings::default();
    parts.opaque("settings", format!("{hidden:?}"));
    all.parts("external-ca", parts);
}

fn add_raft(all: &mut Settings, raft: &RaftConfig) {
    #[rustfmt::skip]
    let RaftConfig {
        snapshot_interval, keep_old_snapshots, log_entries_for_slow_followers, election_tick,
        heartbeat_tick, election_timeout,
    } = raft;
    all.value("snapshot-interval", snapshot_interval);
    all.value("max-snapshots", keep_old_snapshots);
    all.value("log entries for slow followers", log_entries_for_slow_followers);
    all.value("election tick", election_tick);
    all.value("heartbeat tick", heartbeat_tick);
    all.duration("election-timeout", *election_timeout);
}

fn add_https(all: &mut Settings, https: &HttpsConfig) {
    #[rustfmt::skip]
    let HttpsConfig {
        acme_email, acme_server, acme_ca, acme_skip_check, proxy_image, proxy_constraints,
        trusted_proxies, proxy_protocol_from, proxy_health_path, proxy_drain_delay, proxy_read_timeout,
        proxy_ipv6, ui_host,
    } = https;
    all.text("acme-email", acme_email);
    all.text("acme-server", acme_server);
    all.opaque("acme-ca", acme_ca);
    all.flag("acme-skip-check", *acme_skip_check);
    all.text("proxy-image", proxy_image);
    all.set("proxy-constraint", proxy_constraints);
    all.set("trusted-proxy", trusted_proxies);
    all.set("proxy-protocol-from", proxy_protocol_from);
    all.text("proxy-health-path", proxy_health_path);
    all.optional("proxy-drain-delay", proxy_drain_delay.map(format_duration));
    all.optional("proxy-read-timeout", proxy_read_timeout.map(format_duration));
    all.flag("proxy-ipv6", *proxy_ipv6);
    all.text("ui-host", ui_host);
}
