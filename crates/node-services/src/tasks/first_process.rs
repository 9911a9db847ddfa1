//! Connects a caller with the first process of a task, as `exec` does with a further command.

use std::collections::BTreeMap;
use std::pin::pin;

use swarm_agent::LocalTask;
use swarm_proto::v1;
use swarm_runtime::{Attached, ContainerInput, Error, LogStream, Runtime, Signal, TerminalSize};
use swarm_types::fault::TaskFault;
use swarm_types::{StartFailure, TaskId, TaskStatus};
use tokio::sync::watch;
use tonic::{Status, Streaming};
use v1::exec_response::Part as ResponsePart;

use super::exec::{self, Control, Input, grown, send};
use super::{Callers, Sender, refused};
use crate::LocalNode;

/// Acts on the first process of a container.
#[derive(Clone, Debug)]
pub(super) struct FirstProcess {
    runtime: Runtime,
    id: TaskId,
}

impl FirstProcess {
    /// A client that arrives before the start knows the size of its terminal already.
    pub(super) async fn resize(&self, size: TerminalSize) -> Result<(), Error> {
        self.runtime.await_start(self.id.as_str()).await?;
        self.runtime.resize(self.id.as_str(), size).await
    }

    pub(super) async fn signal(&self, signal: Signal) -> Result<(), Error> {
        self.runtime.kill(self.id.as_str(), signal).await
    }
}

/// Passes input and output until the task has ended, or the caller goes away.
pub(super) async fn run(
    local: &LocalNode,
    id: TaskId,
    start: v1::ExecStart,
    requests: Streaming<v1::ExecRequest>,
    sender: Sender<v1::ExecResponse>,
    callers: Callers,
) -> Result<(), Status> {
    let member = local.member().await?;
    let member = member.ok_or_else(|| Status::failed_precondition("this node has no tasks"))?;
    let runtime = local.runtime.clone();
    let output = runtime.attach(id.as_str()).await.map_err(|error| refused(&error))?;
    let input: Option<ContainerInput> = if start.stdin {
        Some(runtime.input(id.as_str(), start.tty).map_err(|error| refused(&error))?)
    } else {
        None
    };
    send(&sender, ResponsePart::Started(v1::ExecStarted { pid: 0 })).await;
    let (done, count) = watch::channel(0);
    let count = (callers == Callers::Managers).then_some(count);
    let process = FirstProcess { runtime, id };
    let incoming = async {
        if start.tty
            && let Some(size) = start.size
            && let Err(error) = process.resize(exec::size(size)).await
        {
            tracing::debug!(task = %id, %error, "cannot resize the terminal");
        }
        exec::handle_requests(
            requests,
            input.map(Input::First),
            Control::First(process.clone()),
            done,
        )
        .await
    };
    tokio::select! {
        sent = send_output(output, ended(member.tasks.clone(), id), count, &sender) => sent,
        // The attachment ends when the caller leaves.
        left = incoming => left.map(drop),
    }
}

/// Sends the output, and then the exit code.
async fn send_output(
    mut output: Attached,
    ended: impl Future<Output = TaskStatus>,
    mut done: Option<watch::Receiver<u64>>,
    sender: &Sender<v1::ExecResponse>,
) -> Result<(), Status> {
    let mut ended = pin!(ended);
    let mut status = None;
    loop {
        tokio::select! {
            part = output.next() => match part.map_err(|error| refused(&error))? {
                Some((LogStream::Stdout, data)) => send(sender, ResponsePart::Stdout(data.into())).await,
                Some((LogStream::Stderr, data)) => send(sender, ResponsePart::Stderr(data.into())).await,
                None => break,
            },
            Some(done) = grown(&mut done) => send(sender, ResponsePart::Done(done)).await,
            end = &mut ended, if status.is_none() => {
                let has_run = exit_code(&end).is_some();
                status = Some(end);
                if !has_run {
                    break;
                }
            }
        }
    }
    let status = match status {
        Some(status) => status,
        None => ended.await,
    };
    send(sender, ResponsePart::Exit(exit(&status))).await;
    Ok(())
}

/// The status of the task once it has ended. A removed task has an empty one.
async fn ended(mut tasks: watch::Receiver<BTreeMap<TaskId, LocalTask>>, id: TaskId) -> TaskStatus {
    let is_over = |tasks: &BTreeMap<TaskId, LocalTask>| {
        tasks.get(&id).is_none_or(|local| local.task.status.state.is_terminal())
    };
    let status = |tasks: watch::Ref<'_, BTreeMap<TaskId, LocalTask>>| {
        tasks.get(&id).map(|local| local.task.status.clone()).unwrap_or_default()
    };
    let ended = tasks.wait_for(is_over).await.ok().map(status);
    match ended {
        Some(status) => status,
        // The agent stops, and this call with it.
        None => std::future::pending().await,
    }
}

fn exit_code(status: &TaskStatus) -> Option<i32> {
    status.container.as_ref().and_then(|container| container.exit_code)
}

fn exit(status: &TaskStatus) -> v1::ExecExit {
    if let Some(code) = exit_code(status) {
        return v1::ExecExit { code: code.unsigned_abs(), why: String::new() };
    }
    let failure = status.fault.as_ref().and_then(TaskFault::start_failure);
    let code = failure.unwrap_or(StartFailure::NotExecutable).exit_code();
    let removed = || "the task was removed before it ran".to_owned();
    v1::ExecExit {
        code: code.into(),
        why: status.fault.as_ref().map_or_else(removed, TaskFault::message),
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::object::task::ContainerStatus;

    use super::*;

    #[test]
    fn a_process_that_did_not_start_has_the_exit_code_of_a_shell() {
        let ran = ContainerStatus { exit_code: Some(3), ..ContainerStatus::default() };
        let ran = TaskStatus { container: Some(ran), ..TaskStatus::default() };
        let failed = |fault| exit(&TaskStatus { fault, ..TaskStatus::default() });
        let missing = TaskFault::CommandNotFound { output: Default::default() };

        assert_eq!(exit(&ran), v1::ExecExit { code: 3, why: String::new() });
        assert_eq!(failed(Some(missing)).code, 127);
        assert_eq!(failed(Some(TaskFault::ContainerGone)).code, 126);
        assert!(failed(None).why.contains("removed"));
    }
}
