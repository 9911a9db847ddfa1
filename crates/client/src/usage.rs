//! CPU and memory of tasks and nodes over the last hour or week.

use futures::future::BoxFuture;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::{NodeId, TaskId};

use crate::retry::read;
use crate::{Client, ClientError};

/// Usage of a task, or of the selected tasks on a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The task; `None` for a whole node.
    pub task: Option<TaskId>,
    /// The node; `None` for the asked one.
    pub node: Option<NodeId>,
    /// Oldest first. Periods in which nothing was measured are left out.
    pub points: Vec<UsagePoint>,
    /// The load of the whole host, with all its processes. Only for [`UsageSubject::Nodes`].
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

/// The tasks whose usage is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UsageSubject<'a> {
    /// One task, on any node.
    Task(TaskId),
    /// All tasks of each of these nodes; empty means all nodes.
    Nodes(&'a [NodeId]),
    /// The present and former tasks of a stack, on each node.
    Stack(&'a str),
    /// The present and former tasks of a service, on each node.
    Service {
        /// Empty for a service without a stack.
        stack: &'a str,
        /// Its name.
        name: &'a str,
    },
}

/// The time that is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UsageRange {
    /// The last hour.
    Hour,
    /// The last week. Each point has the mean of the CPU and the peak of the memory.
    Week,
}

impl UsageRange {
    /// Length of a period in nanoseconds.
    #[must_use]
    pub const fn period_ns(self) -> i64 {
        match self {
            Self::Hour => 30_000_000_000,
            Self::Week => 1_800_000_000_000,
        }
    }

    /// Number of its periods.
    #[must_use]
    pub const fn periods(self) -> u32 {
        match self {
            Self::Hour => 120,
            Self::Week => 336,
        }
    }
}

impl Client {
    /// The usage that the nodes have recorded.
    /// Nodes that do not answer are left out. A worker only knows its own usage.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] from a worker for a task on another node.
    pub fn usage<'a>(
        &'a self,
        subject: UsageSubject<'a>,
        range: UsageRange,
    ) -> BoxFuture<'a, Result<Vec<Usage>, ClientError>> {
        Box::pin(async move {
            let mut request =
                v1::UsageRequest { week: range == UsageRange::Week, ..Default::default() };
            match subject {
                UsageSubject::Task(id) => request.tasks.push(field::put_id(id)),
                UsageSubject::Nodes(ids) => {
                    request.nodes.extend(ids.iter().copied().map(field::put_id))
                }
                UsageSubject::Stack(stack) => request.stack = Some(stack.to_owned()),
                UsageSubject::Service { stack, name } => {
                    request.stack = Some(stack.to_owned());
                    request.service = name.to_owned();
                }
            }
            let answer = read!(self.task_service().usage(request))?;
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
