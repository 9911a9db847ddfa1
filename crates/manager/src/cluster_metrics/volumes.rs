//! Metrics of `single` volumes, and of the nodes' pools.

use std::collections::BTreeMap;

use prometheus::proto::MetricFamily;
use swarm_planner::HistoryStatus;
use swarm_types::fault::ProtectionFault;
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_operation::OperationProgress;
use swarm_types::{ClusterTime, Node, Timestamp, Volume, VolumeId};

use super::{flag, gauge, number};

pub(super) fn families<'a>(
    volumes: impl Iterator<Item = &'a Volume>,
    now: ClusterTime,
) -> Vec<MetricFamily> {
    let volumes: Vec<&Volume> = volumes.filter(|it| it.scope == VolumeScope::Single).collect();
    let family = |name: &str, help: &str, value: &dyn Fn(&Volume) -> Option<f64>| {
        let labels = |it: &Volume| [it.stack.clone(), it.name().to_owned()];
        let samples = volumes.iter().filter_map(|&it| Some((labels(it), value(it)?)));
        gauge(name, help, ["stack", "volume"], samples)
    };
    let seconds = |at: Timestamp| at.since(Timestamp(0)).as_secs_f64();
    let mut families = vec![
        family(
            "swarm_volume_backup_timestamp_seconds",
            "The moment that the last backup shows.",
            &|it| Some(seconds(it.activity.last_backup.as_ref()?.taken_at)),
        ),
        family(
            "swarm_volume_standby_timestamp_seconds",
            "The moment that the standby copy shows.",
            &|it| Some(seconds(it.activity.standby.as_ref()?.wall_taken_at())),
        ),
        family(
            "swarm_volume_standby_age_seconds",
            "Age of the standby copy, by the cluster's clock.",
            &|it| Some(now.since(it.activity.standby.as_ref()?.taken_at).as_secs_f64()),
        ),
    ];
    families.extend(operations(&volumes));
    families.retain(|family| !family.get_metric().is_empty());
    families
}

fn operations(volumes: &[&Volume]) -> [MetricFamily; 2] {
    let family = |name: &str, help: &str, value: fn(OperationProgress) -> u64| {
        let mut samples = Vec::new();
        for volume in volumes {
            for operation in volume.operations() {
                let labels = [volume.stack.as_str(), volume.name(), operation.kind.as_str()];
                samples.push((labels.map(str::to_owned), number(value(operation.progress))));
            }
        }
        gauge(name, help, ["stack", "volume", "operation"], samples)
    };
    [
        family(
            "swarm_volume_operation_done_bytes",
            "Bytes that a running operation has copied, for the volume's whole group.",
            |it| it.bytes,
        ),
        family(
            "swarm_volume_operation_size_bytes",
            "Bytes that a running operation has to copy; 0 while unknown.",
            |it| it.total_bytes,
        ),
    ]
}

pub(super) fn history<'a>(
    volumes: impl Iterator<Item = &'a Volume>,
    statuses: &BTreeMap<VolumeId, HistoryStatus>,
) -> Vec<MetricFamily> {
    let volumes: Vec<&Volume> = volumes.collect();
    let family = |name: &str, help: &str, value: fn(&HistoryStatus) -> Option<f64>| {
        let samples = volumes.iter().filter_map(|volume| {
            let sample = value(statuses.get(&volume.id)?)?;
            Some(([volume.stack.clone(), volume.name().to_owned()], sample))
        });
        gauge(name, help, ["stack", "volume"], samples)
    };
    let mut families = vec![
        family("swarm_volume_history_period_seconds", "How long snapshots are kept.", |it| {
            Some(it.period.as_secs_f64())
        }),
        family("swarm_volume_history_up", "0 while the volume gets no snapshots.", |it| {
            Some(flag(it.stalled.is_none()))
        }),
        family(
            "swarm_volume_history_reach_seconds",
            "Age of the oldest snapshot, while history is cut short.",
            |it| match &it.cut {
                Some(ProtectionFault::HistoryCutShort { reach, .. }) => {
                    Some(reach.unwrap_or_default().as_secs_f64())
                }
                _ => None,
            },
        ),
    ];
    families.retain(|family| !family.get_metric().is_empty());
    families
}

/// A pool with a fault has no sizes, so that it doesn't look empty.
pub(super) fn pools<'a>(nodes: impl Iterator<Item = &'a Node>) -> Vec<MetricFamily> {
    let nodes: Vec<&Node> = nodes.collect();
    let family = |name: &str, help: &str, value: fn(&PoolReport) -> Option<f64>| {
        let samples = nodes.iter().filter_map(|node| {
            let sample = value(node.pool.as_ref()?)?;
            Some(([node.description.hostname.clone(), node.id.to_string()], sample))
        });
        gauge(name, help, ["node", "node_id"], samples)
    };
    let mut families = vec![
        family("swarm_pool_up", "0 for a pool that the node cannot use.", |it| {
            Some(flag(it.fault.is_none()))
        }),
        family("swarm_pool_full", "1 if little is free and the pool cannot grow.", |it| {
            Some(flag(it.is_full))
        }),
        family("swarm_pool_size_bytes", "Current size of the pool.", |it| {
            it.fault.is_none().then_some(number(it.size))
        }),
        family("swarm_pool_used_bytes", "Space that volumes and snapshots use.", |it| {
            it.fault.is_none().then_some(number(it.used))
        }),
        family("swarm_pool_room_bytes", "How much the pool can still grow.", |it| {
            it.fault.is_none().then_some(number(it.room))
        }),
    ];
    families.retain(|family| !family.get_metric().is_empty());
    families
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;
    use swarm_types::NodeId;
    use swarm_types::fault::CopyFault;
    use swarm_types::object::volume_operation::OperationKind;
    use swarm_types::spec::node::NodeRole;
    use testkit::objects;

    use super::*;

    fn pool_page(pool: Option<PoolReport>) -> String {
        let node = Node { pool, ..objects::node(NodeId::MIN, NodeRole::Worker) };
        let page = TextEncoder::new().encode_to_string(&pools([&node].into_iter())).unwrap();
        page.replace(&format!("{{node=\"\",node_id=\"{}\"}}", node.id), "")
    }

    #[test]
    fn only_a_working_pool_has_sizes() {
        let working = PoolReport { size: 5, used: 3, room: 7, ..PoolReport::default() };
        let fault = Some(CopyFault::PoolMissing { path: "/pool".into() });

        let page = pool_page(Some(working));
        let missing = pool_page(Some(PoolReport { fault, ..PoolReport::default() }));

        for line in ["up 1", "full 0", "size_bytes 5", "used_bytes 3", "room_bytes 7"] {
            assert!(page.contains(&format!("\nswarm_pool_{line}\n")), "{line} is not in {page}");
        }
        assert!(
            missing.contains("\nswarm_pool_up 0\n") && !missing.contains("_bytes"),
            "{missing}"
        );
        assert_eq!(pool_page(None), "");
    }

    #[test]
    fn history_has_a_reach_only_while_it_is_cut_short() {
        let volume = objects::volume(NodeId::MIN);
        let period = std::time::Duration::from_secs(60);
        let samples = |stalled, cut| {
            let statuses = [(volume.id, HistoryStatus { period, stalled, cut })].into();
            let found = history([&volume].into_iter(), &statuses);
            let page = TextEncoder::new().encode_to_string(&found).unwrap();
            let lines = page.lines().filter_map(|it| it.strip_prefix("swarm_volume_history_"));
            Vec::from_iter(lines.map(|it| it.replace("{stack=\"\",volume=\"pg\"}", "")))
        };
        let stalled = ProtectionFault::HistoryAwaitsConversion { volume: "pg".into() };
        let cut = ProtectionFault::HistoryCutShort {
            volume: "pg".into(),
            node: "w1".into(),
            period,
            reach: Some(period / 3),
        };

        assert_eq!(samples(None, None), ["period_seconds 60", "up 1"]);
        assert_eq!(
            samples(Some(stalled), Some(cut)),
            ["period_seconds 60", "up 0", "reach_seconds 20"]
        );
        assert!(history([&volume].into_iter(), &BTreeMap::new()).is_empty());
    }

    #[test]
    fn volume_has_its_standby_age_and_its_progress() {
        let mut volume = objects::volume(NodeId::MIN);
        let now = ClusterTime::default().after(std::time::Duration::from_secs(8));
        assert!(families([&volume].into_iter(), now).is_empty());
        volume.activity.standby = Some(objects::standby(NodeId::MAX));
        volume.activity.operation = Some(objects::operation(OperationKind::Convert, NodeId::MIN));

        let found = families([&volume].into_iter(), now);

        let page = TextEncoder::new().encode_to_string(&found).unwrap();
        for line in [
            "standby_age_seconds{stack=\"\",volume=\"pg\"} 8\n",
            "done_bytes{stack=\"\",volume=\"pg\",operation=\"conversion\"} 1000\n",
            "size_bytes{stack=\"\",volume=\"pg\",operation=\"conversion\"} 4000\n",
        ] {
            assert!(page.contains(line), "{line} is not in {page}");
        }
    }
}
