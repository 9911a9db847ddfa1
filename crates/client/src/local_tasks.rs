//! The tasks of the asked node, according to the node itself.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_proto::v1::tasks_client::TasksClient;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::{Task, TaskId};

use crate::{Client, ClientError, MAX_ANSWER};

/// A task of the asked node, according to the node itself.
#[derive(Clone, PartialEq, Debug)]
pub struct LocalTask {
    /// The task.
    pub task: Task,
    /// Health of its container; `None` without a health check.
    pub health: Option<v1::ContainerHealth>,
    /// More about a container that belongs to no task; `None` for that of a task.
    pub container: Option<Box<v1::LocalContainer>>,
}

fn local(message: v1::ListLocalTasksResponse) -> Result<Vec<LocalTask>, DecodeError> {
    let mut health = BTreeMap::new();
    for it in message.health {
        health.insert(field::id::<TaskId>(&it.task, "task")?, it);
    }
    let local = |task| {
        let task = Task::try_from(task)?;
        let health = health.remove(&task.id);
        Ok(LocalTask { task, health, container: None })
    };
    message.tasks.into_iter().map(local).collect()
}

impl Client {
    /// The tasks of the asked node, by id. Works without a manager.
    ///
    /// # Errors
    ///
    /// For example [`ClientError::Unreachable`] if the node does not answer.
    pub fn local_tasks(&self) -> BoxFuture<'_, Result<Vec<LocalTask>, ClientError>> {
        Box::pin(async move {
            let answer = self.ask(|| {
                let mut service =
                    TasksClient::new(self.direct.clone()).max_decoding_message_size(MAX_ANSWER);
                async move { service.list(v1::ListLocalTasksRequest {}).await }
            });
            local(answer.await?).map_err(|source| self.unreadable(source))
        })
    }
}
