//! Metrics of problems, services, nodes, volumes and managers, from the replica of this manager.

mod jobs;
mod routes;
mod verifications;
mod volumes;

use std::collections::BTreeMap;

use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use swarm_planner::{TaskCounts, history_statuses};
use swarm_state::Snapshot;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, Severity};
use swarm_types::{ClockReading, ClusterTime, Node, Service};

use crate::Core;

/// A gauge or counter, with the values of its labels for each number.
#[must_use]
pub fn metric_family<const N: usize>(
    kind: MetricType,
    name: &str,
    help: &str,
    labels: [&str; N],
    samples: impl IntoIterator<Item = ([String; N], f64)>,
) -> MetricFamily {
    let label = |(name, value): (&str, String)| {
        let mut label = LabelPair::default();
        label.set_name(name.to_owned());
        label.set_value(value);
        label
    };
    let metric = |(values, number): ([String; N], f64)| {
        let mut metric = Metric::from_label(labels.into_iter().zip(values).map(label).collect());
        if kind == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(number);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(number);
            metric.set_gauge(gauge);
        }
        metric
    };
    let mut family = MetricFamily::default();
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_field_type(kind);
    family.set_metric(samples.into_iter().map(metric).collect());
    family
}

/// Services, nodes and volumes are left out while this manager has no contact with a leader that has a quorum:
/// its replica may be old, and other managers report the present state.
pub(crate) fn gather(core: &Core) -> Vec<MetricFamily> {
    let snapshot = core.raft.snapshot();
    let is_fit = core.is_fit();
    let mut families = vec![
        tasks(&snapshot),
        gauge(
            "swarm_raft_quorum",
            "1 while this manager hears a leader with a quorum.",
            [],
            [([], flag(is_fit))],
        ),
    ];
    families.extend(problems(&crate::problems::list(core)));
    if is_fit {
        families.extend(cluster_backup(&snapshot, core.raft.now()));
        families.extend(nodes(&snapshot));
        families.extend(services(&snapshot));
        families.push(deployments(&snapshot));
        let ClockReading { now, ahead } = core.raft.clock();
        families.extend(jobs::families(snapshot.services().map(AsRef::as_ref), now.wall(ahead)));
        families.push(gauge(
            "swarm_cluster_clock_ahead_seconds",
            "How far the clock of the cluster is ahead of this manager's wall clock; negative if it is behind.",
            [],
            [([], ahead.lead().as_secs_f64() - ahead.lag().as_secs_f64())],
        ));
        families.extend(volumes::families(snapshot.volumes().map(AsRef::as_ref), now));
        let histories = history_statuses(&snapshot, now.wall(ahead));
        families.extend(volumes::history(snapshot.volumes().map(AsRef::as_ref), &histories));
        families.extend(verified_backups(&snapshot));
        families.extend(volumes::pools(snapshot.nodes().map(AsRef::as_ref)));
        families.extend(routes::families(&snapshot, &core.requests.series()));
    }
    families
}

fn verified_backups(snapshot: &Snapshot) -> Vec<MetricFamily> {
    let mut stacks = Vec::new();
    for verification in swarm_planner::verifications(snapshot) {
        let success = verification.rehearsal.and_then(|last| last.last_success.as_ref());
        stacks.push((verification.stack, success));
    }
    verifications::families(&stacks)
}

fn gauge<const N: usize>(
    name: &str,
    help: &str,
    labels: [&str; N],
    samples: impl IntoIterator<Item = ([String; N], f64)>,
) -> MetricFamily {
    metric_family(MetricType::GAUGE, name, help, labels, samples)
}

fn flag(is_set: bool) -> f64 {
    f64::from(u8::from(is_set))
}

#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53")]
const fn number(count: u64) -> f64 {
    count as f64
}

fn tasks(snapshot: &Snapshot) -> MetricFamily {
    let mut states = BTreeMap::<&str, u64>::new();
    for task in snapshot.tasks_oldest_first() {
        *states.entry(task.status.state.as_str()).or_default() += 1;
    }
    let samples = states.into_iter().map(|(state, count)| ([state.to_owned()], number(count)));
    gauge("swarm_tasks", "Tasks of the cluster by observed state.", ["state"], samples)
}

/// `None` without a backup repository.
fn cluster_backup(snapshot: &Snapshot, now: ClusterTime) -> Option<MetricFamily> {
    let backup = crate::leader::cluster_backup::schedule::view(snapshot, now)?;
    let seconds = number(backup.taken_at_ns.unsigned_abs() / 1_000_000_000);
    Some(gauge(
        "swarm_cluster_backup_timestamp_seconds",
        "Time of the newest backup of the cluster; 0 before the first.",
        [],
        [([], seconds)],
    ))
}

fn problems(all: &[Problem]) -> [MetricFamily; 2] {
    let by_severity = [Severity::Fault, Severity::Warning].map(|severity| {
        let count = all.iter().filter(|it| it.severity == severity).count();
        ([severity.as_str().to_owned()], number(count as u64))
    });
    let mut by_object = BTreeMap::<[String; 4], f64>::new();
    for it in all {
        let labels = [it.kind.as_str(), it.severity.as_str(), &it.stack, &it.object];
        *by_object.entry(labels.map(str::to_owned)).or_default() += 1.0;
    }
    let labels = ["kind", "severity", "stack", "object"];
    [
        gauge("swarm_problems", "Problems of the cluster by severity.", ["severity"], by_severity),
        gauge("swarm_problem", "Problems of one kind that an object has.", labels, by_object),
    ]
}

fn nodes(snapshot: &Snapshot) -> [MetricFamily; 2] {
    let states = [NodeState::Ready, NodeState::Down, NodeState::Unknown, NodeState::Disconnected];
    let by_state = states.map(|state| {
        let count = snapshot.nodes().filter(|node| node.status.state == state).count();
        ([state.as_str().to_owned()], number(count as u64))
    });
    let is_up = |node: &Node| flag(node.status.state != NodeState::Down);
    let each = snapshot
        .nodes()
        .map(|node| ([node.description.hostname.clone(), node.id.to_string()], is_up(node)));
    [
        gauge("swarm_nodes", "Nodes of the cluster by state.", ["state"], by_state),
        gauge("swarm_node_up", "0 for a node that is down.", ["node", "node_id"], each),
    ]
}

fn deployments(snapshot: &Snapshot) -> MetricFamily {
    let samples = snapshot.newest_deployments().flat_map(|it| {
        DeploymentState::ALL.map(|state| {
            ([it.stack(), state.as_str()].map(str::to_owned), flag(it.status.state == state))
        })
    });
    let help = "1 for the state of the newest deployment of a stack.";
    gauge("swarm_deployment_state", help, ["stack", "state"], samples)
}

fn services(snapshot: &Snapshot) -> [MetricFamily; 6] {
    let counted: Vec<(&Service, TaskCounts)> = snapshot
        .services()
        .map(|service| (&**service, TaskCounts::of(snapshot, service)))
        .collect();
    let family = |name: &str, help: &str, value: fn(&Service, &TaskCounts) -> f64| {
        let samples = counted.iter().map(|(service, counts)| {
            let annotations = &service.spec.annotations;
            let labels = [annotations.stack(), &annotations.name, service.spec.mode.as_str()];
            let labels = labels.map(str::to_owned);
            (labels, value(service, counts))
        });
        gauge(name, help, ["stack", "service", "mode"], samples)
    };
    [
        family(
            "swarm_service_tasks_desired",
            "Tasks that should run; of a job, tasks to complete.",
            |_, counts| number(counts.desired),
        ),
        family(
            "swarm_service_tasks_running",
            "Tasks that run; of a job, also those that have completed.",
            |_, counts| number(counts.running),
        ),
        family(
            "swarm_service_tasks_updated",
            "Running tasks that have the current version of the service.",
            |_, counts| number(counts.updated),
        ),
        family(
            "swarm_service_updating",
            "1 while an update or a rollback is under way.",
            |service, _| flag(service.is_updating() && !service.is_stopped()),
        ),
        family(
            "swarm_service_stopped",
            "1 from `swarm stack stop` until the service is started again.",
            |service, _| flag(service.is_stopped()),
        ),
        family(
            "swarm_service_update_paused",
            "1 while an update or a rollback is paused.",
            |service, _| flag(service.is_paused()),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;
    use swarm_types::Change;
    use swarm_types::fault::NodeFault;

    use super::*;
    use crate::access::Access;
    use crate::testing::{World, create, manager, spec};

    #[tokio::test]
    async fn deployment_that_was_not_rolled_back_has_its_own_state() {
        use swarm_types::spec::service::ServiceSpec;
        use swarm_types::spec::stack::{DeployOptions, StackServiceSpec, StackSpec};
        let mut world = World::new().await;
        let control = crate::control::Control::new(world.core.clone(), Access::Local);
        let mut web = ServiceSpec::try_from(spec("shop_web", 1)).unwrap();
        web.annotations.labels.insert(swarm_types::spec::NAMESPACE_LABEL.into(), "shop".into());
        web.task.networks.clear();
        let services = vec![StackServiceSpec { spec: web, ..Default::default() }];
        let stack = StackSpec { name: "shop".to_owned(), services, ..StackSpec::default() };
        let request = swarm_proto::v1::DeployStackRequest {
            request_id: swarm_proto::field::put_id(world.request()),
            stack: Some((&stack).into()),
            options: Some((&DeployOptions::default()).into()),
            ..Default::default()
        };
        swarm_proto::v1::control_server::Control::deploy_stack(
            &control,
            tonic::Request::new(request),
        )
        .await
        .unwrap();
        let snapshot = world.core.raft.snapshot();
        let deployment = snapshot.newest_deployments().next().unwrap();
        let mut status = deployment.status.clone();
        status.state = DeploymentState::NotRolledBack;

        world.change(Change::SetDeploymentStatus(deployment.id, Box::new(status))).await;

        let family = deployments(&world.core.raft.snapshot());
        let page = TextEncoder::new().encode_to_string(&[family]).unwrap();
        assert!(page.contains("{stack=\"shop\",state=\"not rolled back\"} 1\n"), "{page}");
        assert!(page.contains("{stack=\"shop\",state=\"rolled back\"} 0\n"), "{page}");
    }

    #[tokio::test]
    async fn services_and_nodes_are_counted() {
        let mut world = World::new().await;
        let control = crate::control::Control::new(world.core.clone(), Access::Local);
        let request = world.request();
        control.create(request, create(spec("web", 3))).await.unwrap();
        let mut down = manager(world.ids.draw());
        "host \"b\"".clone_into(&mut down.description.hostname);
        let id = down.id;
        world.change(Change::CreateNode(Box::new(down))).await;
        world
            .change(Change::NodeDown {
                node: id,
                session: None,
                fault: NodeFault::HeartbeatFailure,
            })
            .await;

        let mut families = gather(&world.core);
        families.retain(|family| !family.get_metric().is_empty());
        let page = TextEncoder::new().encode_to_string(&families).unwrap();

        for line in [
            "swarm_raft_quorum 1\n",
            "swarm_problems{severity=\"fault\"} 0\n",
            "swarm_problem{kind=\"node_down\",severity=\"warning\",stack=\"\",object=\"host \\\"b\\\"\"} 1\n",
            "swarm_nodes{state=\"down\"} 1\n",
            "swarm_nodes{state=\"disconnected\"} 0\n",
            &format!("swarm_node_up{{node=\"host \\\"b\\\"\",node_id=\"{id}\"}} 0\n"),
            "swarm_service_tasks_desired{stack=\"\",service=\"web\",mode=\"replicated\"} 3\n",
            "swarm_service_tasks_running{stack=\"\",service=\"web\",mode=\"replicated\"} 0\n",
            "swarm_service_update_paused{stack=\"\",service=\"web\",mode=\"replicated\"} 0\n",
        ] {
            assert!(page.contains(line), "{line} is not in {page}");
        }
    }
}
