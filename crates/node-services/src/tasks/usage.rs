//! CPU and memory of this node's tasks, and of its host, over the last hour and week.
//!
//! The figures stay on the node that measured them. They survive a change of the leader, and managers
//! read them only when a user asks.

mod files;
mod series;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use futures::{StreamExt, stream};
use swarm_proto::{field, v1};
use swarm_runtime::HostLoad;
use swarm_types::{NodeId, TaskId};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Status;

use self::series::{Counts, Key, PERIOD, Point, Recording, WEEK};
use super::TasksByNode;
use super::remote::{ANSWER, MAX_CONCURRENT_NODES, Remote};
use super::samples::Cluster;
use crate::{LocalNode, Member};

/// CPU and memory of the host, and of its tasks, services and stacks. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct UsageSeries(Arc<Mutex<Recording>>);

/// Measures while the node is in a cluster, until the daemon stops.
pub(crate) async fn record(local: LocalNode, dir: PathBuf) {
    let mut membership = local.membership.clone();
    let mut loaded = None;
    loop {
        membership.mark_unchanged();
        let measured = match local.member().await {
            Ok(Some(member)) => Some((member.node, counts(&local, &member).await)),
            _ => None,
        };
        if local.is_standalone() {
            *local.usage.lock() = Recording::default();
            // The directory is missing, unless the node has just left its cluster.
            let _ = tokio::fs::remove_dir_all(&dir).await;
        }
        if let Some((node, counts)) = measured {
            let usage = local.usage.clone();
            let dir = dir.clone();
            let now = since_epoch();
            let is_loaded = loaded.replace(node) == Some(node);
            let stored = spawn_blocking(move || {
                if !is_loaded {
                    *usage.lock() = files::load(&dir, node);
                }
                usage.add(counts, now, &dir, node)
            });
            if let Err(error) = stored.await.unwrap_or_else(|lost| Err(lost.into())) {
                tracing::warn!(%error, "the usage of this node cannot be stored");
            }
        }
        let now = since_epoch();
        let begun = Duration::from_secs(now.as_secs() / PERIOD.as_secs() * PERIOD.as_secs());
        if let Ok(Err(_)) =
            timeout((begun + PERIOD).saturating_sub(now), membership.changed()).await
        {
            return;
        }
    }
}

fn since_epoch() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

async fn counts(local: &LocalNode, member: &Member) -> Vec<Counts> {
    let stats = local.runtime.stats_of(member.running()).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "the usage of this node's tasks cannot be read");
        Vec::new()
    });
    let mut counts = Vec::from_iter(stats.into_iter().filter_map(|(id, stats)| {
        let template = member.tasks.borrow().get(&super::task_of(&id)?)?.task.template.clone();
        let service = &template.service_annotations;
        let stack = service.stack().to_owned();
        let name = service.name.clone();
        let sums = vec![Key::Tasks, Key::Stack(stack.clone()), Key::Service { stack, name }];
        Some(Counts {
            key: Key::Task(id),
            sums,
            cpu_ns: stats.cpu_ns,
            memory_bytes: stats.memory_bytes,
        })
    }));
    match HostLoad::read() {
        Ok(HostLoad { cpu_ns, memory_bytes }) => {
            counts.push(Counts { key: Key::Host, sums: Vec::new(), cpu_ns, memory_bytes });
        }
        Err(error) => tracing::warn!(%error, "the load of this host cannot be read"),
    }
    counts
}

/// The usage of these tasks. Tasks on nodes that do not answer are left out.
pub(super) async fn of_tasks(
    local: &LocalNode,
    places: TasksByNode,
    request: &v1::UsageRequest,
) -> Vec<v1::Usage> {
    let of_task = |task: &TaskId| {
        let points = local.usage.points(&Key::Task(task.to_string()), request);
        v1::Usage { task: field::put_id(*task), ..to_proto(&points) }
    };
    let mut usage = Vec::from_iter(places.here.iter().map(of_task));
    usage.extend(of_others(local, Vec::from_iter(places.elsewhere), request).await);
    usage
}

/// The total usage of each node that the request selects. Nodes that do not answer are left out.
pub(super) async fn of_nodes(cluster: &Cluster, request: &v1::UsageRequest) -> Vec<v1::Usage> {
    let Cluster { local, own, raft } = cluster;
    let up: Vec<NodeId> = raft.snapshot().nodes().filter(|it| it.is_up()).map(|it| it.id).collect();
    let mut nodes = selected(*own, &up, &request.nodes);
    let has_own = nodes.remove(own);
    let others = nodes.into_iter().map(|it| (it, Vec::new())).collect();
    let mut usage = of_others(local, others, request).await;
    if has_own {
        usage.push(v1::Usage { node: field::put_id(*own), ..local.usage.total(request) });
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
    tasks: Vec<(NodeId, Vec<TaskId>)>,
    request: &v1::UsageRequest,
) -> Vec<v1::Usage> {
    let requests = stream::iter(tasks).map(|(node, tasks)| async move {
        let answer = timeout(ANSWER, ask(local, node, &tasks, request)).await;
        answer.ok().and_then(Result::ok).unwrap_or_default()
    });
    requests.buffer_unordered(MAX_CONCURRENT_NODES).concat().await
}

async fn ask(
    local: &LocalNode,
    node: NodeId,
    tasks: &[TaskId],
    request: &v1::UsageRequest,
) -> Result<Vec<v1::Usage>, Status> {
    let remote = Remote::find(local, node).await?;
    let tasks: Vec<_> = tasks.iter().map(|task| field::put_id(*task)).collect();
    let request = remote.request(v1::UsageRequest {
        tasks: tasks.clone(),
        nodes: Vec::new(),
        ..request.clone()
    })?;
    let mut client = remote.client();
    let mut usage = client.usage(request).await?.into_inner().usage;
    // A hostile node could report tasks that it was not asked about, or too many points.
    usage.retain(|it| if tasks.is_empty() { it.task.is_empty() } else { tasks.contains(&it.task) });
    usage.truncate(tasks.len().max(1));
    for it in &mut usage {
        it.node = field::put_id(node);
        let of_tasks = [&mut it.periods, &mut it.cpu_millis, &mut it.memory_kib];
        for values in of_tasks.into_iter().chain([&mut it.host_cpu_millis, &mut it.host_memory_kib])
        {
            values.truncate(WEEK as usize);
        }
    }
    Ok(usage)
}

impl UsageSeries {
    /// Adds a measurement and stores it. The larger file of the week is written once in each step.
    fn add(
        &self,
        counts: Vec<Counts>,
        now: Duration,
        dir: &Path,
        node: NodeId,
    ) -> std::io::Result<()> {
        let mut recording = self.lock();
        let week = recording.add(counts, now).then(|| recording.week.clone());
        let hour = recording.hour.clone();
        drop(recording);
        files::store(dir, node, &hour, week.as_ref())
    }

    /// The sum of the request's stack or service. Without one, the sum of all tasks and the load of the host.
    pub(super) fn total(&self, request: &v1::UsageRequest) -> v1::Usage {
        if let Some(stack) = request.stack.clone() {
            let key = match request.service.clone() {
                name if name.is_empty() => Key::Stack(stack),
                name => Key::Service { stack, name },
            };
            return to_proto(&self.points(&key, request));
        }
        let [host, tasks] = [Key::Host, Key::Tasks].map(|key| self.points(&key, request));
        let tasks = Vec::from_iter(host.iter().map(|(period, ..)| {
            tasks.binary_search_by_key(period, |it| it.0).map_or((*period, 0, 0), |it| tasks[it])
        }));
        let host = to_proto(&host);
        v1::Usage {
            host_cpu_millis: host.cpu_millis,
            host_memory_kib: host.memory_kib,
            ..to_proto(&tasks)
        }
    }

    fn points(&self, key: &Key, request: &v1::UsageRequest) -> Vec<Point> {
        let recording = self.lock();
        let series = if request.week { &recording.week } else { &recording.hour };
        series.get(key).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Recording> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn to_proto(points: &[Point]) -> v1::Usage {
    let (periods, cpu_millis, memory_kib) = points.iter().copied().collect();
    v1::Usage { periods, cpu_millis, memory_kib, ..v1::Usage::default() }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn filter_of_nodes_also_applies_to_the_own_node() {
        let mut ids = IdSource::seeded(1);
        let own: NodeId = ids.draw();
        let other: NodeId = ids.draw();
        let down: NodeId = ids.draw();
        let select = |only: &[NodeId]| {
            let only: Vec<Vec<u8>> = only.iter().copied().map(field::put_id).collect();
            selected(own, &[other], &only)
        };

        assert_eq!(select(&[]), BTreeSet::from([own, other]));
        assert_eq!(select(&[other]), BTreeSet::from([other]));
        assert_eq!(select(&[own, down]), BTreeSet::from([own]));
    }
}
