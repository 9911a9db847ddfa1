//! `swarm info`
//!
//! Also works outside a cluster and while there is no leader.

use ipnetwork::IpNetwork;
use swarm_client::{Client, ClusterBackupView, Consistency, Info as NodeInfo};
use swarm_types::Timestamp;
use swarm_types::fault::Fault;
use swarm_types::spec::cluster::{BackupConfig, ClusterSpec, HttpsConfig};
use swarm_types::{drill, text};

use crate::output::Printer;
use crate::view::json;

#[derive(clap::Args, Debug)]
pub(crate) struct Info {}

pub(crate) async fn run(_: Info, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let info = client.info().await?;
    let expires = match client.metrics().await {
        // A user who is limited to some stacks gets no metrics.
        Err(error) if error.is_denied() => None,
        metrics => metrics?.certificate_expires_at,
    };
    if out.object(&json::info(&info, expires))? {
        return Ok(());
    }
    let now = Timestamp::now();
    let mut rows = rows(&info, expires.map(|at| days_left(at, now)));
    if let Some(config) = info.settings.as_ref().and_then(|spec| spec.backup.as_ref()) {
        let status = client.cluster_as(Consistency::Stale).await.ok().and_then(|it| it.backup);
        let end = rows.iter().position(|(label, _)| *label == "Version").unwrap_or(rows.len());
        rows.splice(end..end, backup_rows(config, status, now));
    }
    for (label, value) in rows {
        let row = format!("{label}: {value}");
        out.line(row.trim_end())?;
    }
    Ok(())
}

/// Returns the number of whole days left. It is negative after the certificate has expired.
fn days_left(expires: Timestamp, now: Timestamp) -> i64 {
    const DAY: i64 = 24 * 3_600 * 1_000_000_000;
    expires.0.saturating_sub(now.0).div_euclid(DAY)
}

/// Returns how many managers the quorum needs, the total, and whether enough are reachable.
fn quorum(info: &NodeInfo) -> String {
    let lost = if info.leader.is_none() { ", not reached" } else { "" };
    format!("{} of {}{lost}", info.managers / 2 + 1, info.managers)
}

fn rows(info: &NodeInfo, days_left: Option<i64>) -> Vec<(&'static str, String)> {
    let id = |id: Option<String>| id.unwrap_or_else(|| "none".to_owned());
    let mut rows = vec![("Swarm", info.state.to_string())];
    if let Some(node) = &info.node {
        rows.push((" NodeID", node.to_string()));
    }
    if info.is_drill {
        rows.push((" Drill", format!("true; to end it, {}", drill::ENDING)));
    }
    if !info.error.is_empty() {
        rows.push((" Error", info.error.clone()));
    }
    if info.node.is_some() {
        rows.push((" Is Manager", info.is_manager.to_string()));
        rows.push((" Node Address", info.host()));
        if !info.data_path_address.is_empty() {
            rows.push((" Data Path Address", info.data_path_address.clone()));
        }
    }
    if let Some(days) = days_left {
        let days = if days < 0 { "expired".to_owned() } else { days.to_string() };
        rows.push((" Certificate Days Left", days));
    }
    if !info.manager_addresses.is_empty() {
        rows.push((" Manager Addresses", info.manager_addresses.join(", ")));
    }
    if let Some(cluster) = &info.cluster {
        rows.extend([
            (" ClusterID", cluster.to_string()),
            (" Leader", id(info.leader.map(|id| id.to_string()))),
            (" Managers", info.managers.to_string()),
            (" Quorum", quorum(info)),
        ]);
        if !info.reachable.is_empty() {
            let reachable: Vec<String> = info.reachable.iter().map(ToString::to_string).collect();
            rows.push((" Reachable Managers", reachable.join(", ")));
        }
        rows.extend([
            (" Nodes", info.nodes.to_string()),
            (" Raft Index", info.applied_index.to_string()),
            (" Data Path Port", info.data_path_port.to_string()),
        ]);
    }
    if let Some(spec) = &info.settings {
        rows.extend(settings(spec));
        rows.extend(https_rows(&spec.https));
    }
    rows.extend([
        ("Version", info.version.clone()),
        ("containerd Version", info.containerd_version.clone()),
    ]);
    rows
}

/// Returns the cluster's settings under Docker's labels. An empty value marks a heading.
fn settings(spec: &ClusterSpec) -> [(&'static str, String); 18] {
    let human = text::human_duration;
    let timeout = spec.raft.election_timeout;
    let chosen = "chosen by each manager".to_owned();
    [
        (" Orchestration", String::new()),
        ("  Task History Retention Limit", spec.task_history_limit.to_string()),
        ("  Tasks Moved at Once", spec.rebalance.to_string()),
        ("  Rebalance on Return", (!spec.no_rebalance_on_return).to_string()),
        ("  Stack Quota", spec.stack_quota.to_string()),
        (" Raft", String::new()),
        ("  Snapshot Interval", spec.raft.snapshot_interval.to_string()),
        ("  Number of Old Snapshots to Retain", spec.raft.keep_old_snapshots.to_string()),
        ("  Election Timeout", if timeout.is_zero() { chosen } else { human(timeout) }),
        (" Dispatcher", String::new()),
        ("  Heartbeat Period", human(spec.heartbeat_period)),
        ("  Node Stop Grace", human(spec.node_stop_grace())),
        ("  Network Key Period", human(spec.network_key_period())),
        (" CA Configuration", String::new()),
        ("  Expiry Duration", human(spec.ca.node_cert_expiry)),
        ("  Force Rotate", spec.ca.force_rotate.to_string()),
        (" Autolock Managers", spec.autolock.to_string()),
        (" Encrypt Networks", spec.encrypt_networks.unwrap_or_default().to_string()),
    ]
}

/// Returns the settings of routes that differ from the defaults, below a heading.
fn https_rows(config: &HttpsConfig) -> Vec<(&'static str, String)> {
    let only_if = |is_set: bool, text: &str| if is_set { text.to_owned() } else { String::new() };
    let list = |all: &[IpNetwork]| Vec::from_iter(all.iter().map(ToString::to_string)).join(", ");
    let has_acme = !config.acme_email.is_empty() || !config.acme_server.is_empty();
    let mut rows = vec![
        ("  ACME Email", config.acme_email.clone()),
        ("  ACME Server", only_if(has_acme, config.acme_server())),
        ("  ACME Server Root", only_if(!config.acme_ca.is_empty(), "from --acme-ca")),
        ("  ACME Skip Check", only_if(config.acme_skip_check, "true")),
        ("  Proxy Image", config.proxy_image.clone()),
        ("  Proxy Constraints", config.proxy_constraints.join(", ")),
        ("  Trusted Proxies", list(&config.trusted_proxies)),
        ("  PROXY Protocol From", list(&config.proxy_protocol_from)),
        ("  Proxy Health Path", config.proxy_health_path.clone()),
        (
            "  Proxy Drain Delay",
            config.proxy_drain_delay.map(text::format_duration).unwrap_or_default(),
        ),
        (
            "  Proxy Read Timeout",
            config.proxy_read_timeout.map(text::format_duration).unwrap_or_default(),
        ),
        ("  Proxy IPv6", only_if(config.proxy_ipv6, "true")),
        ("  Web Page Host", config.ui_host.clone()),
    ];
    rows.retain(|(_, value)| !value.is_empty());
    let heading = (!rows.is_empty()).then(|| (" HTTPS", String::new()));
    heading.into_iter().chain(rows).collect()
}

/// `status` is `None` if the manager did not answer.
fn backup_rows(
    config: &BackupConfig,
    status: Option<ClusterBackupView>,
    now: Timestamp,
) -> Vec<(&'static str, String)> {
    let last = match &status {
        None => "unknown".to_owned(),
        Some(status) if status.snapshot.is_empty() => "none".to_owned(),
        Some(status) => {
            let age = text::human_duration(now.since(Timestamp(status.taken_at_ns)));
            let keys =
                if status.has_current_keys { "" } else { ", with outdated keys or settings" };
            format!("{age} ago (snapshot {:.8}){keys}", status.snapshot)
        }
    };
    let rows = [
        (" Backups", String::new()),
        ("  Repository", config.repository.clone()),
        ("  Secret", config.secret.clone()),
        ("  Last Cluster Backup", last),
    ];
    let faults = status.into_iter().flat_map(|status| status.faults);
    rows.into_iter()
        .chain(faults.map(|fault| ("  Fault", Fault::from(fault).with_advice())))
        .collect()
}

#[cfg(test)]
mod tests {
    use swarm_client::LocalState;
    use swarm_types::IdSource;

    use super::*;

    fn manager(leader: bool) -> NodeInfo {
        let ids = &mut IdSource::seeded(1);
        let node = ids.draw();
        NodeInfo {
            node: Some(node),
            state: LocalState::Active,
            is_manager: true,
            cluster: Some(ids.draw()),
            leader: leader.then_some(node),
            reachable: if leader { Vec::new() } else { vec![node] },
            nodes: 5,
            managers: 3,
            settings: None,
            applied_index: 7,
            data_path_port: 7789,
            address: "10.0.0.1:2377".to_owned(),
            data_path_address: "10.1.0.1".to_owned(),
            is_drill: false,
            denies_host_access: false,
            manager_addresses: vec!["10.0.0.1:2377".to_owned(), "10.0.0.2:2377".to_owned()],
            public_address: None,
            managers_for_users: Vec::new(),
            version: "0.1.0".to_owned(),
            containerd_version: "1.6.20".to_owned(),
            error: String::new(),
        }
    }

    #[test]
    fn info_reports_quorum_and_certificate() {
        let render = |info: &NodeInfo, days, label| {
            let found = rows(info, days).into_iter().find(|(it, _)| *it == label);
            found.map(|(_, value)| value)
        };
        let led = manager(true);
        let alone = manager(false);

        assert_eq!(render(&led, None, " Quorum").unwrap(), "2 of 3");
        assert_eq!(render(&alone, None, " Quorum").unwrap(), "2 of 3, not reached");
        assert_eq!(render(&led, Some(89), " Certificate Days Left").unwrap(), "89");
        assert_eq!(render(&led, Some(-1), " Certificate Days Left").unwrap(), "expired");
        assert_eq!(render(&led, None, " Certificate Days Left"), None);
        let managers = render(&led, None, " Manager Addresses").unwrap();
        assert_eq!(managers, "10.0.0.1:2377, 10.0.0.2:2377");
        assert_eq!(render(&led, None, " Node Address").unwrap(), "10.0.0.1");
        assert_eq!(render(&led, None, " Data Path Address").unwrap(), "10.1.0.1");
        assert_eq!(render(&led, None, " Data Path Port").unwrap(), "7789");
    }

    #[test]
    fn days_are_whole_and_negative_once_expired() {
        let hours = |hours: i64| Timestamp(hours * 3_600_000_000_000);

        let left = [71, 47, 24, 23, 0, -1].map(|it| days_left(hours(1000 + it), hours(1000)));

        assert_eq!(left, [2, 1, 1, 0, 0, -1]);
    }
}
