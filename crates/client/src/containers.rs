//! Standalone containers on the connected node.

use futures::future::BoxFuture;
use swarm_proto::v1::change_container_request::{Change, Pause, Remove, Resume, Start, Stop};
use swarm_proto::v1::containers_client::ContainersClient;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::{Task, TaskId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::transport::Transport;
use crate::{CALL_DEADLINE, Client, ClientError, LocalTask, MAX_ANSWER, TerminalSize};

/// Maximum number of messages to a container that are queued for the daemon.
const IN_FLIGHT: usize = 16;

/// A change of a container.
#[derive(Clone, PartialEq, Debug)]
pub enum ContainerChange {
    /// Starts it.
    Start,
    /// Stops it, and keeps it stopped.
    Stop(Stop),
    /// Stops it and starts it again.
    Restart(Stop),
    /// Sends a signal, by name or number.
    Kill(String),
    /// Freezes its processes.
    Pause,
    /// Unfreezes its processes.
    Resume,
    /// Gives it another name.
    Rename(String),
    /// Removes it.
    Remove {
        /// Also if it runs.
        force: bool,
        /// Leaves its anonymous volumes.
        keep_volumes: bool,
    },
    /// Resizes its terminal.
    Resize(TerminalSize),
    /// Adds a network.
    Connect(v1::ContainerNetwork),
    /// Disconnects it from the network with this name or id.
    Disconnect(String),
    /// Removes its link on `bridge` that has this alias.
    Unlink(String),
}

/// Options for attaching to a container.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attaching {
    /// Writes to its input.
    pub input: bool,
    /// Gets what it wrote before.
    pub log: bool,
    /// Gets what it writes from now on.
    pub follow: bool,
}

/// Output of a container that a client is attached to. Dropping it leaves the container as it is.
#[derive(Debug)]
pub struct ContainerOutput {
    stream: Streaming<v1::AttachResponse>,
    target: String,
}

/// Sends input to a container.
#[derive(Debug)]
pub struct ContainerSender(mpsc::Sender<v1::AttachRequest>);

/// The end of a container, or another condition that is waited for.
#[derive(Debug)]
pub struct ContainerEnd {
    stream: Streaming<v1::WaitResponse>,
    target: String,
}

impl ContainerEnd {
    /// Waits until the condition holds. Returns the exit code of the last run, and why it could not be started.
    /// Can be cancelled and called again.
    ///
    /// # Errors
    ///
    /// [`ClientError::Interrupted`] or [`ClientError::Refused`] when the daemon stopped.
    pub fn reached(&mut self) -> BoxFuture<'_, Result<(i32, String), ClientError>> {
        Box::pin(async move {
            let answer = self.next().await?;
            Ok((answer.exit_code.unwrap_or_default(), answer.error))
        })
    }

    async fn next(&mut self) -> Result<v1::WaitResponse, ClientError> {
        let message = self.stream.message().await;
        let message = message.map_err(|status| ClientError::of_read(&self.target, status))?;
        let ended = || Status::unavailable("the daemon stops");
        message.ok_or_else(ended).map_err(|status| ClientError::of_read(&self.target, status))
    }
}

/// A chunk of output, and whether it came from stderr.
pub type Written = (Vec<u8>, bool);

impl Client {
    fn container_service(&self) -> ContainersClient<Transport> {
        ContainersClient::new(self.channel.clone()).max_decoding_message_size(MAX_ANSWER)
    }

    /// Makes a container on the asked node, without starting it. Returns its id, and warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when its name is taken or the node does not have the image.
    pub fn create_container(
        &self,
        settings: v1::ContainerSettings,
    ) -> BoxFuture<'_, Result<(TaskId, Vec<String>), ClientError>> {
        Box::pin(async move {
            self.check_name_is_free(&settings.name).await?;
            let source_tasks = self.source_tasks(&settings.volumes_from).await?;
            let request = v1::CreateContainerRequest { settings: Some(settings), source_tasks };
            let mut service = self.container_service();
            // A second call would make a second container.
            let answer = self.call_once(service.create(request), CALL_DEADLINE).await?;
            let id = field::id(&answer.container, "container");
            Ok((id.map_err(|source| self.unreadable(source))?, answer.warnings))
        })
    }

    /// The containers of the asked node that belong to no task, by id.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] and the like when the node does not answer.
    pub fn containers(&self) -> BoxFuture<'_, Result<Vec<LocalTask>, ClientError>> {
        self.containers_named("")
    }

    /// As [`Self::containers`], only those with this name or hexadecimal id. An empty name means all.
    ///
    /// # Errors
    ///
    /// As [`Self::containers`].
    pub fn containers_named<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<LocalTask>, ClientError>> {
        Box::pin(async move {
            let answer = self.ask(|| {
                let mut service = ContainersClient::new(self.direct.clone())
                    .max_decoding_message_size(MAX_ANSWER);
                let request = v1::ListContainersRequest { name: name.to_owned() };
                async move { service.list(request).await }
            });
            all(answer.await?).map_err(|source| self.unreadable(source))
        })
    }

    /// Changes a container. Returns false if it was already in the requested state.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when the container does not exist, or its state does not allow the change.
    pub fn change_container(
        &self,
        container: TaskId,
        change: ContainerChange,
    ) -> BoxFuture<'_, Result<bool, ClientError>> {
        Box::pin(async move {
            let change = match change {
                ContainerChange::Start => Change::Start(Start {}),
                ContainerChange::Stop(stop) => Change::Stop(stop),
                ContainerChange::Restart(stop) => Change::Restart(stop),
                ContainerChange::Kill(signal) => Change::Kill(signal),
                ContainerChange::Pause => Change::Pause(Pause {}),
                ContainerChange::Resume => Change::Resume(Resume {}),
                ContainerChange::Rename(name) => {
                    self.check_name_is_free(&name).await?;
                    Change::Rename(name)
                }
                ContainerChange::Remove { force, keep_volumes } => {
                    Change::Remove(Remove { force, keep_volumes })
                }
                ContainerChange::Connect(network) => Change::Connect(network),
                ContainerChange::Disconnect(network) => Change::Disconnect(network),
                ContainerChange::Unlink(alias) => Change::Unlink(alias),
                ContainerChange::Resize(size) => Change::Resize(v1::TerminalSize {
                    rows: size.rows.into(),
                    columns: size.columns.into(),
                }),
            };
            let container = field::put_id(container);
            let request = v1::ChangeContainerRequest { container, change: Some(change) };
            let mut service = self.container_service();
            // No deadline: the container's stop timeout may be long.
            let answer = service.change(request).await;
            answer
                .map(|it| it.into_inner().changed)
                .map_err(|status| ClientError::of(&self.target, status))
        })
    }

    /// Replaces the limits and the restart policy of a container.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when the container does not exist, or the host cannot apply the limits.
    pub fn update_container(
        &self,
        container: TaskId,
        update: v1::change_container_request::Update,
    ) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let container = field::put_id(container);
            let change = Some(Change::Update(update));
            let mut service = self.container_service();
            let call = service.change(v1::ChangeContainerRequest { container, change });
            self.call_once(call, CALL_DEADLINE).await.map(drop)
        })
    }

    /// Starts watching a container. Returns once the watch is registered, so no later exit is missed.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when there is no such container.
    pub fn watch_container(
        &self,
        container: TaskId,
        condition: v1::wait_request::Condition,
    ) -> BoxFuture<'_, Result<ContainerEnd, ClientError>> {
        Box::pin(async move {
            let request = v1::WaitRequest {
                container: field::put_id(container),
                condition: condition.into(),
            };
            let mut service = self.container_service();
            let stream = self.read_once(service.wait(request), CALL_DEADLINE).await?;
            let mut end = ContainerEnd { stream, target: self.target.clone() };
            end.next().await?;
            Ok(end)
        })
    }

    /// Connects to the streams of a container, which may start later.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when there is no such container.
    pub fn connect_to_container(
        &self,
        container: TaskId,
        wanted: Attaching,
    ) -> BoxFuture<'_, Result<(ContainerOutput, ContainerSender), ClientError>> {
        Box::pin(async move {
            let (sender, receiver) = mpsc::channel(IN_FLIGHT);
            let Attaching { input, log, follow } = wanted;
            let container = field::put_id(container);
            let start = v1::attach_request::Start { container, input, log, follow };
            let part = Some(v1::attach_request::Part::Start(start));
            // The channel is empty, so there is room.
            let _ = sender.try_send(v1::AttachRequest { part });
            let mut service = self.container_service();
            let call = service.attach(ReceiverStream::new(receiver));
            let stream = self.call_once(call, CALL_DEADLINE).await?;
            let mut output = ContainerOutput { stream, target: self.target.clone() };
            // The first response confirms the attachment. No later output is missed.
            output.message().await?;
            Ok((output, ContainerSender(sender)))
        })
    }
}

fn all(message: v1::ListContainersResponse) -> Result<Vec<LocalTask>, DecodeError> {
    message.containers.into_iter().map(local).collect()
}

fn local(container: v1::LocalContainer) -> Result<LocalTask, DecodeError> {
    let task = Task::try_from(container.task.clone().unwrap_or_default())?;
    Ok(LocalTask { task, health: container.health.clone(), container: Some(Box::new(container)) })
}

impl ContainerOutput {
    async fn message(&mut self) -> Result<Option<v1::AttachResponse>, ClientError> {
        let message = self.stream.message().await;
        message.map_err(|status| ClientError::of(&self.target, status))
    }

    /// The next output; `None` when the container has ended.
    ///
    /// # Errors
    ///
    /// [`ClientError::Interrupted`] or [`ClientError::Refused`] when the daemon stopped.
    pub async fn next(&mut self) -> Result<Option<Written>, ClientError> {
        use v1::attach_response::Part;
        loop {
            let Some(message) = self.message().await? else { return Ok(None) };
            match message.part {
                Some(Part::Stdout(data)) => return Ok(Some((data, false))),
                Some(Part::Stderr(data)) => return Ok(Some((data, true))),
                Some(Part::Attached(_)) | None => {}
            }
        }
    }
}

impl ContainerSender {
    /// Waits until there is room for a message. Returns false if the container's input is closed.
    /// Cancel safe.
    pub fn has_room(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.0.reserve().await.is_ok() })
    }

    /// Sends to the input of the container; false when it takes no more.
    pub async fn send(&self, data: Vec<u8>) -> bool {
        let part = Some(v1::attach_request::Part::Input(data));
        self.0.send(v1::AttachRequest { part }).await.is_ok()
    }

    /// Ends the output as soon as the container has got the input that was sent.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let part = Some(v1::attach_request::Part::Leave(v1::attach_request::Leave {}));
            // The container may have ended.
            let _ = self.0.send(v1::AttachRequest { part }).await;
        })
    }

    /// Closes the container's stdin, if the container was created with `input_once`.
    pub fn end(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let part = Some(v1::attach_request::Part::End(v1::attach_request::End {}));
            // The container may have ended.
            let _ = self.0.send(v1::AttachRequest { part }).await;
        })
    }
}
