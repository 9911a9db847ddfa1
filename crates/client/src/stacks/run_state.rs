//! Stops and starts a stack. The managers keep the order, so these calls only ask and watch.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_types::{Node, Task};
use tokio::time::Instant;

use super::StackError;
use super::remove::{have_ended, is_lost};
use crate::Consistency::Linearizable;
use crate::retry::call;
use crate::services::request_id;
use crate::wait::{NO_LEADER_TIMEOUT, POLL_INTERVAL};
use crate::{Client, ClientError, ServiceRow, TaskFilter};

/// `started`, `stopped` or `partly stopped`, for the services of a stack.
#[must_use]
pub fn stack_state(services: &[ServiceRow]) -> &'static str {
    let members = || services.iter().map(|row| &row.service).filter(|it| !it.is_attached());
    if !members().any(|it| it.is_stopped()) {
        "started"
    } else if members().all(|it| it.is_stopped()) {
        "stopped"
    } else {
        "partly stopped"
    }
}

impl Client {
    /// Orders the services of a stack to stop, and returns warnings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the stack doesn't exist, or while a migration runs.
    pub fn stop_stack<'a>(
        &'a self,
        stack: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request =
                v1::StackRunStateRequest { request_id: request_id(), stack: stack.to_owned() };
            Ok(call!(self.control().stop_stack(request))?.warnings)
        })
    }

    /// Orders the stopped services of a stack to start, and returns warnings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the stack doesn't exist.
    pub fn start_stack<'a>(
        &'a self,
        stack: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request =
                v1::StackRunStateRequest { request_id: request_id(), stack: stack.to_owned() };
            Ok(call!(self.control().start_stack(request))?.warnings)
        })
    }

    /// Waits until the tasks of a stopped stack have ended, through elections. Returns the tasks that may
    /// still run, because their nodes are down.
    ///
    /// # Errors
    ///
    /// [`StackError::StillRunning`] after `limit`. Without one, when no task has ended for 30 s longer
    /// than the longest grace period.
    pub fn await_stop<'a>(
        &'a self,
        stack: &'a str,
        limit: Option<Duration>,
    ) -> BoxFuture<'a, Result<Vec<Task>, StackError>> {
        Box::pin(async move {
            let started = Instant::now();
            let mut answered = started;
            let mut progressed = started;
            let mut fewest = usize::MAX;
            loop {
                match self.stopping_tasks(stack).await {
                    Ok(None) => return Err(StackError::Restarted),
                    Ok(Some(Stopping { mut tasks, nodes })) => {
                        answered = Instant::now();
                        if tasks.len() < fewest {
                            fewest = tasks.len();
                            progressed = answered;
                        }
                        let waited = if limit.is_some() { started } else { progressed }.elapsed();
                        if have_ended(&tasks, &nodes, limit, waited)? {
                            tasks.retain(|it| it.may_have_process() && is_lost(it, &nodes));
                            return Ok(tasks);
                        }
                    }
                    Err(error) if error.may_pass() && answered.elapsed() < NO_LEADER_TIMEOUT => {}
                    Err(error) => {
                        return Err(StackError::at(format!("wait for stack {stack}"))(error));
                    }
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// `None` if the stack has services, and none of them is stopped.
    async fn stopping_tasks(&self, stack: &str) -> Result<Option<Stopping>, ClientError> {
        let rows = self.stack_services(stack).await?;
        let stopped = rows.iter().filter(|row| row.service.is_stopped());
        let services = Vec::from_iter(stopped.map(|row| row.service.id));
        if services.is_empty() {
            return Ok(rows.is_empty().then(Stopping::default));
        }
        let filter = TaskFilter { services, ..TaskFilter::default() };
        let mut tasks = self.tasks(&filter, Linearizable).await?.value;
        tasks.retain(|it| !it.status.state.is_terminal());
        let nodes = self.nodes(Linearizable).await?.value;
        Ok(Some(Stopping { tasks, nodes }))
    }
}

/// The tasks of stopped services that have not ended, and the cluster's nodes.
#[derive(Default)]
struct Stopping {
    tasks: Vec<Task>,
    nodes: Vec<Node>,
}
