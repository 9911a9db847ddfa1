//! Metrics of the node: its store, the objects in it, its tasks and its certificates.

use std::collections::BTreeMap;

use prometheus::TextEncoder;
use prometheus::proto::{MetricFamily, MetricType};
use swarm_crypto::ca::{CertificateFiles, root_expiry};
use swarm_manager::{ManagerHandle, metric_family};
use swarm_proto::v1;
use swarm_raft::Leadership;
use swarm_types::Timestamp;

use crate::daemon::Daemon;
use crate::view::View;

/// Metrics of a node in a cluster. A worker reports only its tasks, disks and certificates.
pub(crate) async fn of(view: &View, daemon: &Daemon) -> v1::MetricsResponse {
    let Some(member) = &view.member else { return v1::MetricsResponse::default() };
    let files = daemon.dir.certificate_files().ok();
    let certificate = files.as_ref().and_then(|files| files.load().ok().flatten());
    let expires = certificate.map(|it| it.certificate.not_after);
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut families = vec![certificates(expires, files.as_ref())];
    families.extend(member.parts.gather(&daemon.runtime, &hostname).await);
    if let Some(manager) = view.manager() {
        families.extend([manager.raft().gather(), manager.gather()].concat());
    }
    v1::MetricsResponse {
        certificate_expires_at_ns: expires.map(|at| at.0),
        counted: counted(families),
        ..view.manager().map(of_manager).unwrap_or_default()
    }
}

fn certificates(node: Option<Timestamp>, files: Option<&CertificateFiles>) -> MetricFamily {
    let root = files.and_then(|files| files.root().ok().flatten());
    let root = root.and_then(|root| root_expiry(&root).ok());
    #[expect(clippy::cast_precision_loss, reason = "exact up to 2^53")]
    let sample = |name: &str, at: Timestamp| ([name.to_owned()], (at.0 / 1_000_000_000) as f64);
    let samples = [node.map(|at| sample("node", at)), root.map(|at| sample("root", at))];
    metric_family(
        MetricType::GAUGE,
        "swarm_certificate_expiry_timestamp_seconds",
        "When the certificate expires, in seconds since the epoch.",
        ["certificate"],
        samples.into_iter().flatten(),
    )
}

fn counted(mut families: Vec<MetricFamily>) -> String {
    // The encoder refuses a metric without samples.
    families.retain(|family| !family.get_metric().is_empty());
    TextEncoder::new().encode_to_string(&families).unwrap_or_else(|error| {
        tracing::warn!(%error, "the metrics cannot be encoded");
        String::new()
    })
}

fn of_manager(manager: &ManagerHandle) -> v1::MetricsResponse {
    let info = manager.raft().info();
    let snapshot = manager.raft().snapshot();
    let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let objects: BTreeMap<_, _> = [
        ("node", snapshot.nodes().count()),
        ("service", snapshot.services().count()),
        ("task", snapshot.tasks_oldest_first().count()),
        ("network", snapshot.networks().count()),
        ("secret", snapshot.secrets().count()),
        ("config", snapshot.configs().count()),
    ]
    .into_iter()
    .map(|(kind, number)| (kind.to_owned(), count(number)))
    .collect();
    let raft = v1::RaftMetrics {
        leads: matches!(info.leadership, Leadership::Leader { .. }),
        term: info.term,
        members: count(info.members.len()),
        voters: count(info.voters.len()),
        reachable: count(info.reachable.len()),
        last_index: info.last,
        applied_index: info.applied,
        snapshot_index: info.snapshot,
        log_bytes: info.log_bytes,
        epoch: info.epoch,
    };
    v1::MetricsResponse {
        raft: Some(raft),
        objects,
        pending_tasks: count(snapshot.unassigned().count()),
        ..v1::MetricsResponse::default()
    }
}
