//! Merges the stats of several nodes. Each node is sampled by a task of its own; the merged sample
//! has the latest of each. It names a silent node, and waits for that node only once.
//!
//! A sample of the whole cluster has the nodes on which tasks run at that time.

use std::time::Duration;

use futures::future::join_all;
use swarm_proto::{field, v1};
use swarm_raft::Raft;
use swarm_types::{NodeId, TaskId, TaskState};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::remote::{self, ANSWER, Remote};
use super::stats::{self, PERIOD};
use super::{Sender, task_id};
use crate::LocalNode;

/// How long a node may take for a sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a node's samples go.
pub(super) type Latest = watch::Sender<v1::StatsResponse>;

/// Samples of nodes.
#[derive(Default)]
pub(super) struct Samples(Vec<OneNode>);

/// Samples of one node.
struct OneNode {
    /// Only for samples of the whole cluster.
    id: Option<NodeId>,
    /// The node's name, for messages.
    name: String,
    latest: watch::Receiver<v1::StatsResponse>,
    is_silent: bool,
    _sampler: AbortOnDropHandle<()>,
}

/// The cluster, as the manager on this node knows it.
pub(super) struct Cluster {
    pub(super) local: LocalNode,
    pub(super) own: NodeId,
    pub(super) raft: Raft,
}

impl Samples {
    /// Adds a node as a source of samples.
    pub(super) fn add<F>(&mut self, name: String, sample: impl FnOnce(Latest) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.0.push(OneNode::new(None, name, sample));
    }

    /// Sends one sample of all of them, or one each second.
    pub(super) async fn merge(
        self,
        follow: bool,
        sender: Sender<v1::StatsResponse>,
    ) -> Result<(), Status> {
        self.merge_after(|_| {}, follow, sender).await
    }

    /// The same for the nodes that have tasks when a sample begins.
    pub(super) async fn merge_cluster(
        self,
        cluster: &Cluster,
        follow: bool,
        sender: Sender<v1::StatsResponse>,
    ) -> Result<(), Status> {
        self.merge_after(|nodes| cluster.renew(nodes, follow), follow, sender).await
    }

    async fn merge_after(
        mut self,
        renew: impl Fn(&mut Vec<OneNode>),
        follow: bool,
        sender: Sender<v1::StatsResponse>,
    ) -> Result<(), Status> {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            renew(&mut self.0);
            let mut all = v1::StatsResponse::default();
            for one in join_all(self.0.iter_mut().map(OneNode::next)).await {
                all.tasks.extend(one.tasks);
                all.missing.extend(one.missing);
            }
            if sender.send(Ok(all)).await.is_err() || !follow {
                return Ok(());
            }
        }
    }
}

impl Cluster {
    /// Keeps this node and those on which tasks run. A node that is down is named until its tasks
    /// are given up.
    fn renew(&self, nodes: &mut Vec<OneNode>, follow: bool) {
        let snapshot = self.raft.snapshot();
        let has_tasks = |node: &NodeId| {
            let mut tasks = snapshot.tasks_on_node(node);
            *node == self.own || tasks.any(|task| task.status.state == TaskState::Running)
        };
        let wanted: Vec<NodeId> = snapshot.nodes().map(|node| node.id).filter(has_tasks).collect();
        nodes.retain(|one| one.id.is_none_or(|id| wanted.contains(&id)));
        for id in wanted {
            if nodes.iter().any(|one| one.id == Some(id)) {
                continue;
            }
            let local = self.local.clone();
            nodes.push(if id == self.own {
                let sample = |latest| stats::run(local.runtime, Vec::new(), follow, latest);
                OneNode::new(Some(id), "this node".to_owned(), sample)
            } else {
                let name = format!("node {}", remote::name(&self.raft, id));
                OneNode::new(Some(id), name, |latest| far(local, id, Vec::new(), follow, latest))
            });
        }
    }
}

impl OneNode {
    fn new<F>(id: Option<NodeId>, name: String, sample: impl FnOnce(Latest) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sender, latest) = watch::channel(v1::StatsResponse::default());
        let sampler = AbortOnDropHandle::new(tokio::spawn(sample(sender)));
        Self { id, name, latest, is_silent: false, _sampler: sampler }
    }

    /// The newest sample since the last call, or a note that none came in time.
    async fn next(&mut self) -> v1::StatsResponse {
        let max_wait = if self.is_silent { Duration::ZERO } else { SAMPLE_TIMEOUT };
        let update = timeout(max_wait, self.latest.changed()).await;
        self.is_silent = !matches!(update, Ok(Ok(())));
        if self.is_silent {
            let why = format!("{}: no sample within {} s", self.name, SAMPLE_TIMEOUT.as_secs());
            return missing(why);
        }
        self.latest.borrow_and_update().clone()
    }
}

/// Samples another node's tasks, all of them if none is named; tries again until the caller is gone.
pub(super) async fn far(
    local: LocalNode,
    node: NodeId,
    tasks: Vec<TaskId>,
    follow: bool,
    latest: Latest,
) {
    let tasks = tasks.into_iter().map(field::put_id).collect();
    let request = v1::StatsRequest { tasks, follow };
    loop {
        if let Err(failed) = once(&local, node, request.clone(), &latest).await {
            latest.send_replace(missing(failed.message().to_owned()));
        }
        if !follow {
            return;
        }
        sleep(PERIOD).await;
    }
}

async fn once(
    local: &LocalNode,
    node: NodeId,
    request: v1::StatsRequest,
    latest: &Latest,
) -> Result<(), Status> {
    let remote = Remote::find(local, node).await?;
    let mut client = remote.client();
    let asked = request.tasks.clone();
    let call = client.stats(remote.request(request)?);
    let mut samples = remote.answer(Instant::now() + ANSWER, call).await?;
    while let Some(mut sample) = remote.next(&mut samples).await? {
        // A hostile node could send false samples of tasks on other nodes.
        sample.tasks.retain(|it| {
            if asked.is_empty() {
                task_id(&it.task).is_ok_and(|task| remote.has(task))
            } else {
                asked.contains(&it.task)
            }
        });
        latest.send_replace(sample);
    }
    Ok(())
}

/// A sample that reports why a node's stats are missing.
pub(super) fn missing(why: String) -> v1::StatsResponse {
    v1::StatsResponse { tasks: Vec::new(), missing: vec![why] }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    fn sample(task: u8) -> v1::StatsResponse {
        let tasks = vec![v1::TaskStats { task: vec![task], ..Default::default() }];
        v1::StatsResponse { tasks, missing: Vec::new() }
    }

    /// Tells a sample each second.
    async fn lively(latest: Latest) {
        loop {
            latest.send_replace(sample(1));
            sleep(PERIOD).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_node_is_reported_and_sampling_continues() {
        let (sender, mut merged) = mpsc::channel(1);
        let mut samples = Samples::default();
        samples.add("node w1".into(), lively);
        samples.add("node w2".into(), |latest| async move {
            sleep(Duration::from_secs(8)).await;
            lively(latest).await;
        });
        let all = tokio::spawn(samples.merge(true, sender));

        let mut came = Vec::new();
        let began = Instant::now();
        for _ in 0..12 {
            let sample: v1::StatsResponse = merged.recv().await.unwrap().unwrap();
            came.push((began.elapsed().as_secs(), sample.tasks.len(), sample.missing));
        }
        all.abort();

        let why = vec!["node w2: no sample within 5 s".to_owned()];
        assert_eq!(came[0], (5, 1, why.clone()));
        assert!(came[1..3].iter().all(|it| it.1 == 1 && it.2 == why), "{came:?}");
        assert_eq!((came[11].1, came[11].2.len()), (2, 0), "{came:?}");
        let slow = came.windows(2).find(|pair| pair[1].0 - pair[0].0 > 2);
        assert_eq!(slow, None, "{came:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn single_sample_covers_each_node_once() {
        let (sender, mut merged) = mpsc::channel(1);
        let mut samples = Samples::default();
        samples.add("this node".into(), lively);
        samples.add("node w1".into(), |latest| async move {
            latest.send_replace(missing("node w1: it is down".into()));
        });

        samples.merge(false, sender).await.unwrap();

        let sample = merged.recv().await.unwrap().unwrap();
        assert_eq!(sample.tasks.len(), 1);
        assert_eq!(sample.missing, ["node w1: it is down"]);
        assert!(merged.recv().await.is_none());
    }
}
