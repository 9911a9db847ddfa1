//! CPU and memory of this node's tasks, and of its host, over the last hour.
//!
//! The figures stay on the node that measured them. They survive a change of the leader, and managers
//! read them only when a user asks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use swarm_proto::{field, v1};
use swarm_runtime::HostLoad;
use swarm_types::{NodeId, TaskId};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::TasksByNode;
use super::remote::{ANSWER, Remote};
use super::samples::Cluster;
use crate::LocalNode;

/// Time between two points. The periods of all nodes begin at the same time.
const PERIOD: Duration = Duration::from_secs(30);
/// Points of an hour.
const POINTS: u32 = 120;

/// CPU and memory of each task, by period. The key `None` is the whole host. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct UsageHistory(Arc<Mutex<BTreeMap<Option<TaskId>, Series>>>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Series {
    /// CPU time of the task at the last point, and when that was.
    cpu: (u64, SystemTime),
    points: VecDeque<Point>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Point {
    /// Number of the period since the epoch.
    period: u32,
    cpu_millis: u32,
    memory_kib: u32,
}

/// The counters of a task or the host at one time.
struct Counts {
    task: Option<TaskId>,
    cpu_ns: u64,
    memory_bytes: u64,
}

/// Measures until the daemon stops.
pub(crate) async fn record(local: LocalNode) {
    loop {
        let mut counts = task_counts(&local).await;
        match HostLoad::read() {
            Ok(HostLoad { cpu_ns, memory_bytes }) => {
                counts.push(Counts { task: None, cpu_ns, memory_bytes });
            }
            Err(error) => tracing::warn!(%error, "the load of this host cannot be read"),
        }
        let now = SystemTime::now();
        local.usage.add(counts.into_iter(), now);
        let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let begun = Duration::from_secs(since.as_secs() / PERIOD.as_secs() * PERIOD.as_secs());
        sleep((begun + PERIOD).saturating_sub(since)).await;
    }
}

async fn task_counts(local: &LocalNode) -> Vec<Counts> {
    let Ok(Some(member)) = local.member().await else { return Vec::new() };
    let stats = local.runtime.stats_of(member.running()).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the usage of this node's tasks cannot be read");
        Vec::new()
    });
    let counts = stats.into_iter().filter_map(|(id, stats)| {
        let task = Some(id.parse().ok()?);
        Some(Counts { task, cpu_ns: stats.cpu_ns, memory_bytes: stats.memory_bytes })
    });
    counts.collect()
}

/// The usage of these tasks. Tasks on nodes that do not answer are left out.
pub(super) async fn of_tasks(local: &LocalNode, places: TasksByNode) -> Vec<v1::Usage> {
    let mut usage = local.usage.of(&places.here);
    usage.extend(of_others(local, places.elsewhere.into_iter()).await);
    usage
}

/// The total usage of each node in `only`, or of all nodes if `only` is empty. Nodes that do not answer
/// are left out.
pub(super) async fn of_nodes(cluster: &Cluster, only: &[Vec<u8>]) -> Vec<v1::Usage> {
    let Cluster { local, own, raft } = cluster;
    let up: Vec<NodeId> = raft.snapshot().nodes().filter(|it| it.is_up()).map(|it| it.id).collect();
    let mut nodes = selected(*own, &up, only);
    let has_own = nodes.remove(own);
    let others: Vec<(NodeId, Vec<TaskId>)> = nodes.into_iter().map(|it| (it, Vec::new())).collect();
    let mut usage = of_others(local, others.into_iter()).await;
    if has_own {
        usage.push(v1::Usage { node: field::put_id(*own), ..local.usage.total() });
    }
    usage
}

/// The nodes that `only` selects. This node can answer even if the managers list it as down.
fn selected(own: NodeId, up: &[NodeId], only: &[Vec<u8>]) -> BTreeSet<NodeId> {
    let only: BTreeSet<&[u8]> = only.iter().map(Vec::as_slice).collect();
    let nodes = up.iter().copied().chain([own]);
    nodes.filter(|id| only.is_empty() || only.contains(id.as_str().as_bytes())).collect()
}

async fn of_others(
    local: &LocalNode,
    tasks: impl Iterator<Item = (NodeId, Vec<TaskId>)>,
) -> Vec<v1::Usage> {
    let requests = tasks.map(|(node, tasks)| async move {
        let answer = timeout(ANSWER, ask(local, node, &tasks)).await;
        answer.ok().and_then(Result::ok).unwrap_or_default()
    });
    join_all(requests).await.into_iter().flatten().collect()
}

async fn ask(local: &LocalNode, node: NodeId, tasks: &[TaskId]) -> Result<Vec<v1::Usage>, Status> {
    let remote = Remote::find(local, node).await?;
    let tasks: Vec<_> = tasks.iter().map(|task| field::put_id(*task)).collect();
    let request = remote.request(v1::UsageRequest { tasks: tasks.clone(), nodes: Vec::new() })?;
    let mut client = remote.client();
    let mut usage = client.usage(request).await?.into_inner().usage;
    // A hostile node could report tasks that it was not asked about, or too many points.
    usage.retain(|it| match tasks.is_empty() {
        true => it.task.is_empty(),
        false => tasks.contains(&it.task),
    });
    usage.truncate(tasks.len().max(1));
    for it in &mut usage {
        it.node = field::put_id(node);
        let of_tasks = [&mut it.periods, &mut it.cpu_millis, &mut it.memory_kib];
        for values in of_tasks.into_iter().chain([&mut it.host_cpu_millis, &mut it.host_memory_kib])
        {
            values.truncate(POINTS as usize);
        }
    }
    Ok(usage)
}

impl UsageHistory {
    /// Adds a point for each of the counts, and drops points older than an hour.
    fn add(&self, counts: impl Iterator<Item = Counts>, now: SystemTime) {
        let mut series = self.lock();
        let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let period = u32::try_from(since.as_secs() / PERIOD.as_secs()).unwrap_or_default();
        for Counts { task, cpu_ns, memory_bytes } in counts {
            let Some(series) = series.get_mut(&task) else {
                // The CPU usage is the difference between two counts.
                series.insert(task, Series { cpu: (cpu_ns, now), points: VecDeque::new() });
                continue;
            };
            let (before, at) = std::mem::replace(&mut series.cpu, (cpu_ns, now));
            let passed = now.duration_since(at).unwrap_or_default().as_millis().max(1);
            // Nanoseconds of CPU time in a millisecond, by 1000, are thousandths of a CPU.
            let cpu = u128::from(cpu_ns.saturating_sub(before)) / passed / 1000;
            series.points.push_back(Point {
                period,
                cpu_millis: u32::try_from(cpu).unwrap_or(u32::MAX),
                memory_kib: u32::try_from(memory_bytes / 1024).unwrap_or(u32::MAX),
            });
        }
        series.retain(|_, series| {
            series.points.retain(|point| point.period + POINTS > period);
            now.duration_since(series.cpu.1).unwrap_or_default() < PERIOD * POINTS
        });
    }

    /// The usage of the given tasks, if they ran on this node within the last hour.
    fn of(&self, tasks: &[TaskId]) -> Vec<v1::Usage> {
        let series = self.lock();
        let known = tasks.iter().filter_map(|task| Some((*task, series.get(&Some(*task))?)));
        known.map(|(task, series)| to_proto(field::put_id(task), series.points.iter())).collect()
    }

    /// The sum of all tasks, and the load of the host.
    pub(super) fn total(&self) -> v1::Usage {
        let (mut sums, mut host) = (BTreeMap::<u32, Point>::new(), BTreeMap::<u32, Point>::new());
        for (task, series) in self.lock().iter() {
            for point in &series.points {
                let sum = sums.entry(point.period).or_default();
                sum.period = point.period;
                if task.is_some() {
                    sum.cpu_millis = sum.cpu_millis.saturating_add(point.cpu_millis);
                    sum.memory_kib = sum.memory_kib.saturating_add(point.memory_kib);
                } else {
                    host.insert(point.period, *point);
                }
            }
        }
        let host = sums.keys().map(|period| host.get(period).copied().unwrap_or_default());
        v1::Usage {
            host_cpu_millis: host.clone().map(|point| point.cpu_millis).collect(),
            host_memory_kib: host.map(|point| point.memory_kib).collect(),
            ..to_proto(Vec::new(), sums.values())
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Option<TaskId>, Series>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn to_proto<'a>(task: Vec<u8>, points: impl Iterator<Item = &'a Point> + Clone) -> v1::Usage {
    v1::Usage {
        task,
        periods: points.clone().map(|point| point.period).collect(),
        cpu_millis: points.clone().map(|point| point.cpu_millis).collect(),
        memory_kib: points.map(|point| point.memory_kib).collect(),
        ..v1::Usage::default()
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn filter_of_nodes_also_applies_to_the_own_node() {
        let mut ids = IdSource::seeded(1);
        let (own, other, down): (NodeId, NodeId, NodeId) = (ids.draw(), ids.draw(), ids.draw());
        let select = |only: &[NodeId]| {
            let only: Vec<Vec<u8>> = only.iter().copied().map(field::put_id).collect();
            selected(own, &[other], &only)
        };

        assert_eq!(select(&[]), BTreeSet::from([own, other]));
        assert_eq!(select(&[other]), BTreeSet::from([other]));
        assert_eq!(select(&[own, down]), BTreeSet::from([own]));
    }

    #[test]
    fn usage_is_retained_for_an_hour_and_summed() {
        let (mut ids, history) = (IdSource::seeded(1), UsageHistory::default());
        let (a, b): (TaskId, TaskId) = (ids.draw(), ids.draw());
        let at = |period: u64| UNIX_EPOCH + PERIOD * u32::try_from(period).unwrap();
        // Half a CPU, in 1 MiB.
        let counts = |task, period: u64| Counts {
            task,
            cpu_ns: period * 15_000_000_000,
            memory_bytes: 1 << 20,
        };
        for period in 1000..1200 {
            let tasks =
                if period < 1100 { vec![None, Some(a), Some(b)] } else { vec![None, Some(b)] };
            history.add(tasks.into_iter().map(|task| counts(task, period)), at(period));
        }

        let of_b = history.of(&[b, ids.draw()]);
        assert_eq!(of_b.len(), 1);
        assert_eq!((of_b[0].periods.len(), of_b[0].periods[0]), (120, 1080));
        assert_eq!((of_b[0].cpu_millis[7], of_b[0].memory_kib[7]), (500, 1024));
        let total = history.total();
        assert_eq!([total.cpu_millis[0], total.cpu_millis[119]], [1000, 500]);
        assert_eq!(
            (total.host_cpu_millis, total.host_memory_kib),
            (vec![500; 120], vec![1024; 120])
        );

        history.add(std::iter::empty(), at(1400));
        assert_eq!(history.of(&[a, b]), []);
    }
}
