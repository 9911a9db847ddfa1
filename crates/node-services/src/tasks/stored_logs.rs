//! `ListLogs`, and the upkeep of the logs that outlive their tasks. The managers forget a removed task, so
//! only its node knows of its log.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use swarm_proto::{field, v1};
use swarm_runtime::{LOG_RETENTION, LogGap, LogOwner, StoredLog};
use swarm_types::{NodeId, TaskId, Timestamp};
use tokio::time::sleep;
use tonic::Status;

use super::remote::{self, MAX_CONCURRENT_NODES, Remote};
use super::samples::Cluster;
use crate::{LocalNode, Member, Membership};

/// Interval between two checks of the limit and the disk.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a sweep that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a node may take to list its logs. A silent node delays `swarm logs` by this.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of logs and gaps in one answer.
const MAX_LISTED: usize = 60_000;

/// Deletes old logs until the daemon stops.
pub(crate) async fn sweep(local: &LocalNode) {
    loop {
        let node = match &*local.membership.borrow() {
            Membership::Member(member) => Some(member.node.to_string()),
            Membership::None => Some(String::new()),
            Membership::Changing | Membership::Stopped => None,
        };
        if let Err(error) = local.runtime.sweep_logs(node).await {
            tracing::warn!(%error, "cannot remove old logs");
            sleep(RETRY_INTERVAL).await;
        }
        sleep(SWEEP_INTERVAL).await;
    }
}

/// Marks the logs of failed tasks until the daemon stops. Exit codes cannot tell a crash from a stop.
pub(crate) async fn mark_crashes(local: &LocalNode) {
    let mut marked = BTreeSet::new();
    let mut membership = local.membership.clone();
    loop {
        membership.mark_unchanged();
        let tasks = local.current_member().map(|member| member.tasks.clone());
        if let Some(mut tasks) = tasks {
            tasks.mark_changed();
            while tasks.changed().await.is_ok() {
                let failed: BTreeSet<TaskId> = (tasks.borrow_and_update().values())
                    .filter_map(|it| it.task.has_failed().then_some(it.task.id))
                    .collect();
                let new = Vec::from_iter(failed.difference(&marked).map(TaskId::to_string));
                if !new.is_empty()
                    && let Err(error) = local.runtime.mark_crashes(new).await
                {
                    tracing::debug!(%error, "the log of a first crash may be evicted early");
                }
                marked = failed;
            }
        }
        if membership.changed().await.is_err() {
            return;
        }
    }
}

/// The logs of this node.
pub(super) async fn here(
    local: &LocalNode,
    request: &v1::ListLogsRequest,
) -> Result<v1::ListLogsResponse, Status> {
    let oldest_ns = Timestamp::now().before(LOG_RETENTION).0;
    let mut answer = v1::ListLogsResponse { oldest_ns, ..Default::default() };
    let Some(&Member { node, .. }) = local.member().await?.as_deref() else { return Ok(answer) };
    let wanted = request.clone();
    let listed = local.runtime.stored_logs(move |it: &LogOwner| {
        it.node == node.as_str() && selects(&wanted, &it.stack, &it.service)
    });
    let (logs, gaps) = listed.await.map_err(|error| super::refused(&error))?;
    let overlaps = |from_ns: i64, to_ns: i64| {
        request.since_ns.is_none_or(|since| to_ns >= since)
            && request.until_ns.is_none_or(|until| from_ns < until)
    };
    let logs = logs.into_iter().filter(|log| log.id.starts_with(&request.task_prefix));
    let logs = logs.filter(|it| overlaps(it.created_at.0, it.ended_at.map_or(i64::MAX, |at| at.0)));
    answer.logs = logs.map(|log| log_to_proto(log, node)).collect();
    if request.task_prefix.is_empty() {
        let gaps = gaps.into_iter().filter(|gap| overlaps(gap.from_ns, gap.to_ns));
        answer.gaps = gaps.map(|gap| gap_to_proto(gap, node)).collect();
    }
    Ok(answer)
}

/// The logs of all nodes. Names the nodes that do not answer.
pub(super) async fn everywhere(
    cluster: &Cluster,
    request: &v1::ListLogsRequest,
) -> Result<v1::ListLogsResponse, Status> {
    let mut all = here(&cluster.local, request).await?;
    let mut nodes = Vec::from_iter(cluster.raft.snapshot().nodes().map(|node| node.id));
    nodes.retain(|node| *node != cluster.own);
    let mut answers = stream::iter(nodes)
        .map(|node| async move { (node, ask(cluster, node, request).await) })
        .buffer_unordered(MAX_CONCURRENT_NODES);
    let count = |it: &v1::ListLogsResponse| it.logs.len() + it.gaps.len();
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Ok(answer) if count(&all) + count(&answer) > MAX_LISTED => all.missing.push(format!(
                "node {}: too many logs match; select a shorter time range",
                remote::name(&cluster.raft, node)
            )),
            Ok(answer) => {
                all.logs.extend(answer.logs);
                all.gaps.extend(answer.gaps);
            }
            Err(status) => all.missing.push(status.message().to_owned()),
        }
    }
    all.missing.sort();
    Ok(all)
}

async fn ask(
    cluster: &Cluster,
    node: NodeId,
    request: &v1::ListLogsRequest,
) -> Result<v1::ListLogsResponse, Status> {
    let (remote, mut client) = Remote::connect(&cluster.local, node).await?;
    let call = client.list_logs(remote.request(request.clone())?);
    let mut answer = remote.within(LIST_TIMEOUT, call).await?.into_inner();
    // A hostile node could answer in the name of another node, or claim its tasks.
    let state = cluster.raft.snapshot();
    let id = field::put_id(node);
    let is_own = |task: TaskId| state.task(&task).is_none_or(|task| task.node == Some(node));
    answer.logs.retain(|log| {
        log.node == id
            && selects(request, &log.stack, &log.service)
            && log.task.starts_with(request.task_prefix.as_bytes())
            && super::task_id(&log.task).is_ok_and(is_own)
    });
    answer.gaps.retain(|gap| gap.node == id && selects(request, &gap.stack, &gap.service));
    Ok(answer)
}

fn selects(request: &v1::ListLogsRequest, stack: &str, service: &str) -> bool {
    request.stack.as_ref().is_none_or(|it| it == stack)
        && (request.service.is_empty() || request.service.eq_ignore_ascii_case(service))
}

fn log_to_proto(log: StoredLog, node: NodeId) -> v1::StoredLog {
    v1::StoredLog {
        task: log.id.into_bytes(),
        node: field::put_id(node),
        stack: log.origin.owner.stack,
        fork_source: log.origin.owner.fork_source,
        service: log.origin.owner.service,
        service_id: log.origin.service_id,
        slot: log.origin.slot,
        created_ns: log.created_at.0,
        cut_ns: log.cut_at.map(|at| at.0),
    }
}

fn gap_to_proto(gap: LogGap, node: NodeId) -> v1::LogGap {
    let LogGap { owner: LogOwner { stack, fork_source, service, .. }, from_ns, to_ns } = gap;
    v1::LogGap { node: field::put_id(node), stack, fork_source, service, from_ns, to_ns }
}
