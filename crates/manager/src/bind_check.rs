//! Asks nodes before a deploy whether the sources of their tasks' bind mounts were replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use swarm_crypto::tls::Credentials;
use swarm_planner::ReplacedBinds;
use swarm_proto::v1::tasks_client::TasksClient;
use swarm_proto::{field, v1};
use swarm_types::{NodeId, TaskId};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Status};

use crate::dispatcher::reported_text::clean_text;
use crate::{Core, FOR_NODE, relay};

/// How long all nodes together may take. Reading images takes up to 8 s more, and clients retry after 12 s.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes that are asked at a time.
const MAX_CONCURRENT_CALLS: usize = 256;
/// Maximum number of sources that count for one task.
const MAX_SOURCES: usize = 8;

/// Checks bind mounts through the nodes' relays.
#[derive(Debug)]
pub(crate) struct BindCheck(pub(crate) Credentials);

/// The answers of the nodes.
#[derive(Default)]
pub(crate) struct CheckedBinds {
    pub(crate) replaced: ReplacedBinds,
    /// One for each node that gave no answer.
    pub(crate) warnings: Vec<String>,
}

impl BindCheck {
    /// Returns within [`TIMEOUT`].
    pub(crate) async fn run(
        &self,
        core: &Core,
        tasks: BTreeMap<NodeId, Vec<TaskId>>,
    ) -> CheckedBinds {
        let deadline = Instant::now() + TIMEOUT;
        let mut calls = Vec::new();
        for (node, tasks) in tasks {
            calls.push(async move {
                let answer = timeout_at(deadline, self.ask(core, node, &tasks)).await;
                (
                    node,
                    answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer in time"))),
                )
            });
        }
        let mut answers = futures::stream::iter(calls).buffered(MAX_CONCURRENT_CALLS);
        let mut checked = CheckedBinds::default();
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Ok(replaced) => checked.replaced.extend(replaced),
                Err(status) => checked.warnings.push(unchecked(core, node, &status)),
            }
        }
        checked
    }

    async fn ask(
        &self,
        core: &Core,
        node: NodeId,
        tasks: &[TaskId],
    ) -> Result<ReplacedBinds, Status> {
        let mut client = TasksClient::new(relay::reach(core, &self.0, node)?);
        let ids = tasks.iter().copied().map(field::put_id).collect();
        let mut request = Request::new(v1::CheckBindsRequest { tasks: ids });
        let name = node.as_str().parse().map_err(|_| Status::internal("invalid node id"))?;
        request.metadata_mut().insert(FOR_NODE, name);
        Ok(accepted(client.check_binds(request).await?.into_inner(), tasks))
    }
}

/// A hostile node must not restart the tasks of other nodes, or write to the user's terminal.
fn accepted(answer: v1::CheckBindsResponse, asked: &[TaskId]) -> ReplacedBinds {
    let mut replaced = ReplacedBinds::new();
    for v1::ReplacedBind { task, mut source } in answer.replaced {
        let task: Option<TaskId> = field::id(&task, "task").ok();
        let Some(task) = task.filter(|it| asked.contains(it)) else { continue };
        let sources = replaced.entry(task).or_default();
        if sources.len() < MAX_SOURCES {
            clean_text(&mut source);
            sources.insert(source);
        }
    }
    replaced
}

fn unchecked(core: &Core, node: NodeId, status: &Status) -> String {
    let snapshot = core.raft.snapshot();
    let name = snapshot.node(&node).map_or(node.as_str(), |it| &it.description.hostname);
    let mut reason = status.message().to_owned();
    clean_text(&mut reason);
    format!("cannot check whether bind-mounted files were replaced on node {name}: {reason}")
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn answer_counts_only_for_the_asked_tasks_and_is_bounded() {
        let mut ids = IdSource::seeded(1);
        let own: TaskId = ids.draw();
        let foreign: TaskId = ids.draw();
        let bind = |task: TaskId, number: usize| v1::ReplacedBind {
            task: field::put_id(task),
            source: format!("/srv/\x1b{number}"),
        };
        let replaced = (0..100).flat_map(|it| [bind(own, it), bind(foreign, it)]).collect();

        let accepted = accepted(v1::CheckBindsResponse { replaced }, &[own]);

        assert_eq!(Vec::from_iter(accepted.keys()), [&own]);
        assert_eq!(accepted[&own].len(), MAX_SOURCES);
        assert!(accepted[&own].iter().all(|it| !it.contains('\x1b')));
    }
}
