//! CPU and memory of tasks and nodes over the last hour.

use futures::future::BoxFuture;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::{NodeId, TaskId};

use crate::retry::call;
use crate::{Client, ClientError};

/// Usage of a task, or of all tasks on a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The task; `None` for a whole node.
    pub task: Option<TaskId>,
    /// The node; `None` for the asked one.
    pub node: Option<NodeId>,
    /// Oldest first. Periods in which nothing was measured are left out.
    pub points: Vec<UsagePoint>,
    /// The load of the whole host, with all its processes. Empty for a task.
    pub host: Vec<UsagePoint>,
}

/// Usage in one period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UsagePoint {
    /// Number of the period since the epoch.
    pub period: u32,
    /// Thousandths of a CPU.
    pub cpu_millis: u32,
    /// Memory, as in [`crate::TaskStats`].
    pub memory_kib: u32,
}

impl UsagePoint {
    /// Length of a period in nanoseconds.
    pub const PERIOD_NS: i64 = 30_000_000_000;
}

impl Client {
    /// Usage of `tasks`, on any node. Without tasks, returns the usage of `nodes`; without both, of all nodes.
    /// Nodes that do not answer are left out. A worker only knows its own usage.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] from a worker for a task on another node.
    pub fn usage<'a>(
        &'a self,
        tasks: &'a [TaskId],
        nodes: &'a [NodeId],
    ) -> BoxFuture<'a, Result<Vec<Usage>, ClientError>> {
        Box::pin(async move {
            let tasks = tasks.iter().map(|id| field::put_id(*id)).collect();
            let nodes = nodes.iter().map(|id| field::put_id(*id)).collect();
            let answer = call!(self.task_service().usage(v1::UsageRequest { tasks, nodes }))?;
            let usage: Result<Vec<_>, _> = answer.usage.into_iter().map(read).collect();
            usage.map_err(|error| self.unreadable(error))
        })
    }
}

fn read(usage: v1::Usage) -> Result<Usage, DecodeError> {
    let points = |cpu: &[u32], memory: &[u32]| -> Vec<UsagePoint> {
        let values = usage.periods.iter().zip(cpu).zip(memory);
        values
            .map(|((&period, &cpu_millis), &memory_kib)| UsagePoint {
                period,
                cpu_millis,
                memory_kib,
            })
            .collect()
    };
    Ok(Usage {
        task: some(&usage.task).map(|id| field::id(id, "task")).transpose()?,
        node: some(&usage.node).map(|id| field::id(id, "node")).transpose()?,
        points: points(&usage.cpu_millis, &usage.memory_kib),
        host: points(&usage.host_cpu_millis, &usage.host_memory_kib),
    })
}

fn some(id: &[u8]) -> Option<&[u8]> {
    Some(id).filter(|id| !id.is_empty())
}
