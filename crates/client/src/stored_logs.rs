//! Finds logs on the nodes, including logs of tasks that the managers have removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::text::printable;
use swarm_types::{Node, NodeId, TaskId, Timestamp};

use crate::retry::read;
use crate::{Client, ClientError, LogQuery};

/// Number of notices that are shown. A final notice counts the rest.
const MAX_NOTICES: usize = 20;

/// The logs that only their nodes may know of, by task. Cheap to clone.
pub type LogAddresses = Arc<BTreeMap<TaskId, StoredLog>>;

/// Selects logs by all conditions that are set.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogFilter {
    /// The empty name selects services without a stack.
    pub stack: Option<String>,
    /// Name of the service.
    pub service: String,
    /// Start of the task's id.
    pub task_prefix: String,
    /// Slot of the task.
    pub slot: Option<u64>,
    /// Node of the task.
    pub node: Option<NodeId>,
}

/// The log of a task, with the names that its node has stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredLog {
    /// The task.
    pub task: TaskId,
    /// Its node.
    pub node: NodeId,
    /// Empty for a service without a stack.
    pub stack: String,
    /// The source of that stack if it was a fork; otherwise empty.
    pub fork_source: String,
    /// Name of the service.
    pub service: String,
    /// Id of the service.
    pub service_id: String,
    /// 0 for a task of a global service.
    pub slot: u64,
}

/// The logs found on the nodes, and the missing logs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoredLogs {
    /// The oldest first.
    pub logs: Vec<StoredLog>,
    /// Nodes that were not searched, each with the reason.
    missing: Vec<String>,
    /// The span in which lines were deleted, by service and node.
    gaps: BTreeMap<(String, NodeId), (Timestamp, Timestamp)>,
    /// The other stacks that have logs of a service with this name, each with its newest task.
    other_stacks: BTreeMap<String, TaskId>,
    /// The start of the retention, if the query begins before it.
    expired_before: Option<Timestamp>,
}

impl Client {
    /// Asks all nodes for the logs that may have lines in the time range of `query`.
    ///
    /// # Errors
    ///
    /// If this daemon does not answer. Other nodes that do not answer are in [`StoredLogs::notices`].
    pub fn stored_logs<'a>(
        &'a self,
        filter: &'a LogFilter,
        query: &'a LogQuery,
    ) -> BoxFuture<'a, Result<StoredLogs, ClientError>> {
        Box::pin(async move {
            let request = v1::ListLogsRequest {
                // The answer also shows which other stacks had a service of this name.
                stack: if filter.service.is_empty() { filter.stack.clone() } else { None },
                service: filter.service.clone(),
                task_prefix: filter.task_prefix.clone(),
                since_ns: query.since.map(|at| at.0),
                until_ns: query.until.map(|at| at.0),
            };
            let answer = read!(self.task_service().list_logs(request))?;
            StoredLogs::read(answer, filter, query.since).map_err(|error| self.unreadable(error))
        })
    }
}

impl StoredLogs {
    fn read(
        mut answer: v1::ListLogsResponse,
        filter: &LogFilter,
        since: Option<Timestamp>,
    ) -> Result<Self, DecodeError> {
        // `--since 7d` begins a moment before the retention does.
        let oldest = Timestamp(answer.oldest_ns);
        let expired_before = since.filter(|it| oldest.since(*it).as_secs() > 60).map(|_| oldest);
        let mut all = Self { missing: answer.missing, expired_before, ..Self::default() };
        answer.logs.retain(|log| filter.slot.is_none_or(|slot| log.slot == slot));
        answer.logs.sort_by_key(|log| log.created_ns);
        if let Some(stack) = &filter.stack {
            for log in answer.logs.iter().filter(|log| log.stack != *stack) {
                all.other_stacks.insert(printable(&log.stack), field::id(&log.task, "task")?);
            }
            answer.logs.retain(|log| log.stack == *stack);
            answer.gaps.retain(|gap| gap.stack == *stack);
        }
        for log in answer.logs {
            let task = field::id(&log.task, "task")?;
            let node = field::id(&log.node, "node")?;
            if let Some(cut) = log.cut_ns.filter(|cut| since.is_none_or(|since| since.0 <= *cut)) {
                all.add_gap(&log.service, node, log.created_ns, cut);
            }
            let [service, service_id] = [&log.service, &log.service_id].map(|it| printable(it));
            let stack = log.stack;
            let fork_source = log.fork_source;
            let slot = log.slot;
            all.logs.push(StoredLog { task, node, stack, fork_source, service, service_id, slot });
        }
        for gap in answer.gaps {
            all.add_gap(&gap.service, field::id(&gap.node, "node")?, gap.from_ns, gap.to_ns);
        }
        if let Some(only) = filter.node {
            all.logs.retain(|log| log.node == only);
            all.gaps.retain(|(_, node), _| *node == only);
        }
        Ok(all)
    }

    fn add_gap(&mut self, service: &str, node: NodeId, from_ns: i64, to_ns: i64) {
        let from = Timestamp(from_ns);
        let to = Timestamp(to_ns);
        let span = self.gaps.entry((service.to_owned(), node)).or_insert((from, to));
        *span = (span.0.min(from), span.1.max(to));
    }

    /// True if no node that answered has such a log, or remembers one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.logs.is_empty() && self.gaps.is_empty()
    }

    /// The value for [`LogQuery::addresses`].
    #[must_use]
    pub fn addresses(&self) -> LogAddresses {
        Arc::new(self.logs.iter().map(|log| (log.task, log.clone())).collect())
    }

    /// Sentences that name the missing nodes and times. `time` formats a time.
    #[must_use]
    pub fn notices(&self, nodes: &[Node], time: fn(Timestamp) -> String) -> Vec<String> {
        let expired = self.expired_before.map(time);
        let expired =
            expired.map(|at| format!("Logs of tasks that stopped before {at} have expired"));
        let missing = self.missing.iter().map(|why| format!("Logs may be missing from {why}"));
        let gaps = self.gaps.iter().map(|((service, id), (from, to))| {
            let node = nodes.iter().find(|node| node.id == *id);
            let host = node.map_or(id.as_str(), |node| &node.description.hostname);
            let from = time(*from);
            let to = time(*to);
            format!("Lines of {service} are missing between {from} and {to}: node {host} deleted them to save space")
        });
        let others = self.other_stacks.iter().map(|(stack, task)| {
            let place = match stack.as_str() {
                "" => format!("without a stack: `swarm logs {task}` shows its last task"),
                _ => format!("in another stack: `swarm stack logs {stack}` shows them"),
            };
            format!("This omits the logs of a service that had this name {place}")
        });
        let mut all = expired.into_iter().chain(others).chain(missing).chain(gaps);
        let mut notices = Vec::from_iter(all.by_ref().take(MAX_NOTICES));
        if let more @ 1.. = all.count() {
            notices.push(format!("Lines are missing in {more} more places"));
        }
        notices
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_of_a_namesake_in_another_stack_are_named_and_not_shown() {
        let log = |stack: &str| v1::StoredLog {
            task: field::put_id(TaskId::MIN),
            node: field::put_id(NodeId::MIN),
            stack: stack.to_owned(),
            ..Default::default()
        };
        let answer =
            v1::ListLogsResponse { logs: vec![log("old"), log("new")], ..Default::default() };
        let filter = LogFilter { stack: Some("new".to_owned()), ..LogFilter::default() };

        let stored = StoredLogs::read(answer, &filter, None).unwrap();

        assert_eq!(Vec::from_iter(stored.logs.iter().map(|it| it.stack.as_str())), ["new"]);
        assert!(stored.notices(&[], |_| String::new())[0].contains("`swarm stack logs old`"));
    }
}
