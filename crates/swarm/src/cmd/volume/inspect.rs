//! `swarm volume inspect VOLUME...`
//!
//! Prints Docker's fields. On a manager, the field `Cluster` has the status of a tracked volume.

use std::time::Duration;

use serde_json::{Value, json as object};
use swarm_client::{Client, ClusterVolume, LocalVolume, copy_role, is_stale_copy};
use swarm_template::structure;
use swarm_types::fault::{OperationWarning, ProtectionFault};
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume_operation::{Operation, OperationOutcome};
use swarm_types::{Meta, NodeId, Timestamp};

use super::report;
use crate::output::Printer;
use crate::view::json;
use crate::view::volumes::{ClusterVolumes, state};

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm volume inspect pg
  swarm volume inspect --format '{{.Cluster.Node}}' pg")]
pub(crate) struct Inspect {
    #[arg(required = true, value_name = "VOLUME")]
    pub(super) volumes: Vec<String>,
}

pub(super) async fn run(args: &Inspect, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let (volumes, cluster) = tokio::try_join!(client.volumes(), ClusterVolumes::read(client))?;
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for name in &args.volumes {
        let local = volumes.iter().find(|volume| volume.name == *name);
        match (cluster.as_ref().and_then(|it| Some((it, it.volume(name)?))), local) {
            (Some((cluster, tracked)), _) => found.push(with_status(cluster, tracked, local)),
            (None, Some(volume)) => found.push(json::volume(volume)),
            (None, None) => missing.push(format!("no such volume: {name}")),
        }
    }
    out.inspect(&found)?;
    crate::cmd::all_done(&missing)
}

/// `Mountpoint` is empty if this node has no copy.
fn with_status(
    cluster: &ClusterVolumes,
    tracked: &ClusterVolume,
    local: Option<&LocalVolume>,
) -> Value {
    let volume = &tracked.volume;
    let name = tracked.volume.name();
    let elsewhere = LocalVolume {
        name: name.to_owned(),
        driver: "local".to_owned(),
        labels: volume.annotations.labels.clone(),
        created_at: volume.meta.wall_created_at(),
        ..LocalVolume::default()
    };
    let copy = |id: &NodeId| {
        let mark = cluster.node(*id).and_then(|node| node.volume(name)?.mark);
        let is_stale = is_stale_copy(&cluster.volumes, *id, name, mark)
            || copy_role(&cluster.volumes, *id, name, mark).is_some();
        structure(object!({ "Node": cluster.host(*id), "NodeID": id.as_str(), "Stale": is_stale }))
    };
    let moved_from = |(node, _, at): (NodeId, _, _)| {
        structure(object!({
            "Node": cluster.host(node),
            "NodeID": node.as_str(),
            "MovedAt": json::time(volume.meta.wall_time(at)),
        }))
    };
    let activity = &volume.activity;
    let mut view = json::volume(local.unwrap_or(&elsewhere));
    view["Cluster"] = structure(object!({
        "ID": volume.id.as_str(),
        "Scope": volume.scope.as_str(),
        "Stack": volume.stack,
        "DeclaredLabels": volume.declared,
        "Node": tracked.hostname,
        "NodeID": tracked.node.as_ref().map_or("", NodeId::as_str),
        "Generation": volume.generation,
        "State": state(tracked.state),
        "Problem": tracked.problem.as_ref().map(|it| it.with_advice()).unwrap_or_default(),
        "Services": tracked.services,
        "Copies": tracked.copies.iter().map(copy).collect::<Vec<_>>(),
        "Labels": volume.annotations.labels,
        "Operation": volume.operation().map(|it| operation(cluster, it, &volume.meta)),
        "StandbyRound": activity.standby_round.as_ref().map(|it| operation(cluster, it, &volume.meta)),
        "Outcomes": activity.outcomes.iter().map(|it| outcome(it, &volume.meta)).collect::<Vec<_>>(),
        "BackupSchedule": tracked.backup_schedule.as_ref().map(|it| &it.line),
        "LastBackup": activity.last_backup.as_ref().map(|it| structure(object!({
            "Snapshot": it.snapshot,
            "TakenAt": json::time(it.taken_at),
            "Partial": it.is_partial,
        }))),
        "Pool": tracked.pool(&cluster.nodes).map(pool),
        "History": history(tracked),
        "Standby": standby(cluster, tracked, Timestamp::now()),
        "MovedFrom": activity.spare.moved().map(moved_from).collect::<Vec<_>>(),
        "OldCopies": old_copies(cluster, tracked),
        "Faults": Vec::from_iter(tracked.faults.iter().map(ProtectionFault::with_advice)),
    }));
    view
}

fn history(tracked: &ClusterVolume) -> Option<Value> {
    let period = tracked.history?;
    Some(structure(object!({
        "Period": nanoseconds(period),
        "Problem": tracked.history_fault.as_ref().map(|it| it.with_advice()).unwrap_or_default(),
    })))
}

fn standby(cluster: &ClusterVolumes, tracked: &ClusterVolume, now: Timestamp) -> Option<Value> {
    let copy = tracked.volume.activity.standby.as_ref()?;
    Some(structure(object!({
        "Node": cluster.host(copy.node),
        "NodeID": copy.node.as_str(),
        "Name": copy.name,
        "Problem": tracked.standby_problem.as_ref().map(|it| it.with_advice()).unwrap_or_default(),
        "TakenAt": json::time(copy.wall_taken_at()),
        "Age": nanoseconds(now.since(copy.wall_taken_at())),
        "Pool": tracked.standby_pool(&cluster.nodes).map(pool),
    })))
}

fn pool(pool: &PoolReport) -> Value {
    structure(object!({
        "Size": pool.size,
        "Used": pool.used,
        "Room": pool.room,
        "Full": pool.is_full,
        "Problem": pool.fault.as_ref().map(|it| it.with_advice()).unwrap_or_default(),
    }))
}

fn old_copies(cluster: &ClusterVolumes, tracked: &ClusterVolume) -> Vec<Value> {
    let volume = &tracked.volume;
    let copies = tracked.old_copies(&cluster.nodes).into_iter().map(|(node, copy)| {
        let record = volume.old_copy(&copy.name, copy.mark);
        structure(object!({
            "Node": cluster.host(node),
            "NodeID": node.as_str(),
            "Name": copy.name,
            "LeftAt": record.map(|it| json::time(volume.meta.wall_time(it.left_at))),
            "Reason": volume.why_left(&copy.name, copy.mark),
        }))
    });
    copies.collect()
}

fn operation(cluster: &ClusterVolumes, operation: &Operation, meta: &Meta) -> Value {
    structure(object!({
        "ID": operation.id.as_str(),
        "Kind": operation.kind.as_str(),
        "Phase": report::phase(operation.phase),
        "Node": cluster.host(operation.node),
        "NodeID": operation.node.as_str(),
        "Scheduled": operation.is_scheduled,
        "StartedAt": json::time(meta.wall_time(operation.started_at)),
        "Progress": structure(object!({
            "Bytes": operation.progress.bytes,
            "TotalBytes": operation.progress.total_bytes,
            "Rate": operation.progress.rate,
            "ExpectedPause": nanoseconds(operation.progress.expected_pause),
        })),
    }))
}

fn outcome(outcome: &OperationOutcome, meta: &Meta) -> Value {
    structure(object!({
        "ID": outcome.id.as_str(),
        "Kind": outcome.kind.as_str(),
        "EndedAt": json::time(meta.wall_time(outcome.ended_at)),
        "Error": outcome.fault.as_ref().map(|it| it.with_advice()).unwrap_or_default(),
        "Warning": Vec::from_iter(outcome.warnings.iter().map(OperationWarning::with_advice)).join("; "),
        "Pause": nanoseconds(outcome.pause),
    }))
}

/// Docker's unit for durations in JSON.
fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_object;
    use crate::view::volumes::tests::{cluster, pooled_cluster};

    #[test]
    fn only_a_pooled_volume_shows_its_pool_and_that_of_its_standby() {
        let format =
            "{{if .Cluster.Pool}}{{.Cluster.Pool.Used}} {{.Cluster.Standby.Pool.Used}}{{end}}";
        for (cluster, expected) in [(cluster(), "\n"), (pooled_cluster(), "1000000 500000\n")] {
            let view = with_status(&cluster, &cluster.volumes[0], None);

            assert_eq!(render_object(&view, format), Ok(expected.to_owned()));
        }
    }

    #[test]
    fn standby_age_is_in_nanoseconds() {
        let cluster = pooled_cluster();

        let view = standby(&cluster, &cluster.volumes[0], Timestamp(8_000_000_000)).unwrap();

        assert_eq!(view["Age"].as_u64(), Some(8_000_000_000));
    }

    #[test]
    fn local_volume_has_empty_cluster_field_and_refuses_unknown_fields() {
        let view = json::volume(&LocalVolume::default());

        assert_eq!(render_object(&view, "{{if .Cluster}}x{{end}}"), Ok("\n".to_owned()));
        let refusal = render_object(&view, "{{.Nope}}").unwrap_err();
        assert!(refusal.contains("there are Cluster, CreatedAt"), "{refusal}");
    }
}
