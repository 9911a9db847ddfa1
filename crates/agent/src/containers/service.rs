//! `Containers` on the node's socket.

use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use swarm_proto::v1::attach_request::Part as Sent;
use swarm_proto::v1::attach_response::{Attached as AttachedEvent, Part};
use swarm_proto::v1::change_container_request::{Change, Stop};
use swarm_proto::v1::containers_server;
use swarm_proto::v1::local_container::Phase;
use swarm_proto::{RefusalCode, field, v1};
use swarm_runtime::{
    Attached, ContainerInput, Error, LogLine, LogQuery, LogReader, LogStream, Signal, TerminalSize,
};
use swarm_types::TaskId;
use swarm_types::fault::TaskFault;
use tokio::sync::{OwnedRwLockReadGuard, watch};
use tokio::time::timeout;
use tonic::{Request, Response, Status, Streaming};

use super::{Command, ContainerError, ContainerView, Containers, HostAccessCheck, Stopping};
use crate::events::container_event;
use crate::executor::ExecError;

/// How long the first output of a container waits for the result of its start.
const START_RESULT_TIMEOUT: Duration = Duration::from_secs(5);

type Answers<T> = BoxStream<'static, Result<T, Status>>;

/// Serves the containers of a node to its users.
pub struct ContainerService {
    /// The containers.
    pub containers: Containers,
    /// Runs before a user creates or starts a container.
    pub check: HostAccessCheck,
}

impl containers_server::Containers for ContainerService {
    async fn create(
        &self,
        request: Request<v1::CreateContainerRequest>,
    ) -> Result<Response<v1::CreateContainerResponse>, Status> {
        let v1::CreateContainerRequest { settings, source_tasks } = request.into_inner();
        self.containers
            .create(settings.unwrap_or_default(), source_tasks, &self.check)
            .await
            .map(Response::new)
            .map_err(refused)
    }

    async fn list(
        &self,
        request: Request<v1::ListContainersRequest>,
    ) -> Result<Response<v1::ListContainersResponse>, Status> {
        let name = request.into_inner().name;
        let containers =
            if name.is_empty() { self.containers.list() } else { self.containers.named(&name) };
        Ok(Response::new(v1::ListContainersResponse { containers }))
    }

    async fn change(
        &self,
        request: Request<v1::ChangeContainerRequest>,
    ) -> Result<Response<v1::ChangeContainerResponse>, Status> {
        let request = request.into_inner();
        let id = container(&request.container)?;
        let missing = || Status::invalid_argument("the request names no change");
        let command = match request.change.ok_or_else(missing)? {
            Change::Start(_) => Command::Start,
            Change::Stop(stop) => Command::Stop(stopping(&stop)?),
            Change::Restart(stop) => Command::Restart(stopping(&stop)?),
            Change::Pause(_) => Command::Pause,
            Change::Resume(_) => Command::Resume,
            Change::Rename(name) => {
                let reserved = self.containers.reserve(&name, id).map_err(|error| match error {
                    // Here Docker shows the name with its slash.
                    ContainerError::BadName(name) => ContainerError::BadName(format!("/{name}")),
                    error => error,
                });
                Command::Rename(reserved.map_err(refused)?)
            }
            Change::Connect(network) => Command::Connect(network),
            Change::Disconnect(network) => Command::Disconnect(network),
            Change::Unlink(alias) => Command::Unlink(alias),
            Change::Update(update) => Command::Update(Box::new(update)),
            Change::Remove(it) => {
                Command::Remove { force: it.force, keep_volumes: it.keep_volumes }
            }
            Change::Kill(signal) => {
                self.containers.kill(id, &signal).await.map_err(refused)?;
                return Ok(Response::new(v1::ChangeContainerResponse { changed: true }));
            }
            Change::Resize(v1::TerminalSize { rows, columns }) => {
                let size = TerminalSize { rows, columns };
                let resized =
                    self.containers.0.parts.executor.runtime.resize(id.as_str(), size).await;
                resized.map_err(|error| refused(error.into()))?;
                return Ok(Response::new(v1::ChangeContainerResponse { changed: true }));
            }
        };
        let starts = match command {
            Command::Start => !self.containers.is_running(id),
            _ => matches!(command, Command::Restart(_)),
        };
        if starts {
            // Deployers and their services may have changed since the container was created.
            let checked = (self.check)(self.containers.exposure(id)).await;
            checked.map_err(|why| refused(ContainerError::HostAccess(why)))?;
        }
        let changed = self.containers.submit(id, command).await.map_err(refused)?;
        Ok(Response::new(v1::ChangeContainerResponse { changed }))
    }

    type AttachStream = Answers<v1::AttachResponse>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.and_then(|it| it.part);
        let Some(Sent::Start(start)) = first else {
            return Err(Status::invalid_argument("the first message names a container"));
        };
        let session = self.containers.connect(&start, requests).await.map_err(refused)?;
        Ok(Response::new(stream::unfold(session, Session::next).boxed()))
    }

    type WaitStream = Answers<v1::WaitResponse>;

    async fn wait(
        &self,
        request: Request<v1::WaitRequest>,
    ) -> Result<Response<Self::WaitStream>, Status> {
        let request = request.into_inner();
        let id = container(&request.container)?;
        let ended = self.containers.wait(id, request.condition()).map_err(refused)?;
        let waits = stream::iter([Ok(v1::WaitResponse::default())]);
        Ok(Response::new(waits.chain(stream::once(ended.map(Ok))).boxed()))
    }
}

/// A client that is attached to a container. It ends when it is dropped.
struct Session {
    attached: Option<Attached>,
    /// Writes what the client sends. Ends when the client leaves.
    input: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Earlier output, which is sent before the live output.
    log: Option<LogReader>,
    /// Answers that were read already.
    ready: VecDeque<v1::AttachResponse>,
    /// For a client that attaches before a start: resolves to whether that start has failed.
    start_failed: Option<BoxFuture<'static, bool>>,
    _reader: OwnedRwLockReadGuard<()>,
}

/// Whether the first start after `before` fails. `None` if the container has started already.
fn next_start_fails(
    before: &ContainerView,
    mut view: watch::Receiver<ContainerView>,
) -> Option<BoxFuture<'static, bool>> {
    let started = before.container.started_at_ns;
    let failures = before.failed_starts;
    let fails = async move {
        let is_over = view
            .wait_for(|it| it.container.started_at_ns != started || it.failed_starts != failures);
        let after = timeout(START_RESULT_TIMEOUT, is_over).await.ok().and_then(Result::ok);
        after.is_some_and(|it| it.container.started_at_ns == started)
    };
    matches!(before.container.phase(), Phase::Created | Phase::Exited).then(|| fails.boxed())
}

impl Containers {
    fn is_running(&self, id: TaskId) -> bool {
        self.all().get(&id).is_some_and(|it| it.view.borrow().container.phase() == Phase::Running)
    }

    async fn connect(
        &self,
        start: &v1::attach_request::Start,
        requests: Streaming<v1::AttachRequest>,
    ) -> Result<Session, ContainerError> {
        let id: TaskId = field::id(&start.container, "container")?;
        let missing = || ContainerError::Missing(id.to_hex());
        let found = self.all().get(&id).map(|it| (it.readers.clone(), it.view.clone()));
        let (readers, views) = found.ok_or_else(missing)?;
        let view = views.borrow().clone();
        let start_failed = next_start_fails(&view, views);
        if view.container.phase() == Phase::Exited {
            // The client gets the streams of the next run.
            self.submit(id, Command::Attach).await?;
        }
        let reader = readers.read_owned().await;
        let request = view.container.settings.unwrap_or_default();
        let spec = request.spec.and_then(|spec| spec.runtime).and_then(|it| it.runtime);
        let spec = match spec {
            Some(v1::task_runtime::Runtime::Container(spec)) => *spec,
            _ => v1::ContainerSpec::default(),
        };
        let runtime = &self.0.parts.executor.runtime;
        let attached = runtime.attach(id.as_str()).await?;
        let input = if start.input && spec.open_stdin {
            Some(runtime.input(id.as_str(), spec.tty)?)
        } else {
            None
        };
        let first = v1::AttachResponse { part: Some(Part::Attached(AttachedEvent {})) };
        let query = LogQuery { until: attached.since(), ..LogQuery::default() };
        let log = if start.log { Some(runtime.logs(id.as_str(), &query).await?) } else { None };
        if let Some(task) = self.task(id) {
            runtime.events().publish(container_event(&task, "attach"));
        }
        let once = request.input_once;
        Ok(Session {
            attached: start.follow.then_some(attached),
            input: Box::pin(pump(requests, input, once)),
            log,
            ready: [first].into(),
            start_failed,
            _reader: reader,
        })
    }
}

impl Session {
    /// The next answer; `None` when the container has ended and everything was sent.
    async fn next(mut self) -> Option<(Result<v1::AttachResponse, Status>, Self)> {
        while self.ready.is_empty()
            && let Some(log) = &mut self.log
        {
            match log.next().await {
                Ok(Some(lines)) => self.ready.extend(lines.into_iter().map(line)),
                Ok(None) => self.log = None,
                Err(error) => return Some(self.failed(error)),
            }
        }
        if let Some(ready) = self.ready.pop_front() {
            return Some((Ok(ready), self));
        }
        let attached = self.attached.as_mut()?;
        let output = tokio::select! {
            output = attached.next() => output,
            () = &mut self.input => Ok(None),
        };
        let part = match output {
            Ok(output) => output.map(|(stream, data)| part_of(stream, data.into()))?,
            Err(error) => return Some(self.failed(error)),
        };
        // The output of a failed start is runc's error, which the start returns too.
        if let Some(start_failed) = self.start_failed.take()
            && start_failed.await
        {
            return None;
        }
        Some((Ok(v1::AttachResponse { part: Some(part) }), self))
    }

    /// The error, and a session that has ended.
    fn failed(mut self, error: Error) -> (Result<v1::AttachResponse, Status>, Self) {
        self.log = None;
        self.attached = None;
        (Err(refused(error.into())), self)
    }
}

/// Forwards a client's input until the client leaves. If `once`, the end of that input closes the container's stdin.
async fn pump(
    mut requests: Streaming<v1::AttachRequest>,
    mut input: Option<ContainerInput>,
    once: bool,
) {
    // A client that is gone, or only detached, sends no end.
    while let Ok(Some(message)) = requests.message().await {
        match message.part {
            Some(Sent::Input(data)) => {
                if let Some(open) = &mut input
                    && open.write(&data).await.is_err()
                {
                    input = None;
                }
            }
            Some(Sent::End(_)) if once => {
                if let Some(input) = input.take()
                    && let Err(error) = input.close().await
                {
                    tracing::debug!(%error, "cannot close a container's stdin");
                }
            }
            Some(Sent::Leave(_)) => return,
            _ => {}
        }
    }
    drop(input);
    // The client still reads.
    std::future::pending().await
}

fn line(line: LogLine) -> v1::AttachResponse {
    let mut data = line.data;
    if !line.partial {
        data.push(b'\n');
    }
    v1::AttachResponse { part: Some(part_of(line.stream, data)) }
}

fn part_of(stream: LogStream, data: Vec<u8>) -> Part {
    match stream {
        LogStream::Stdout => Part::Stdout(data),
        LogStream::Stderr => Part::Stderr(data),
    }
}

fn stopping(stop: &Stop) -> Result<Stopping, Status> {
    let signal = (!stop.signal.is_empty()).then(|| stop.signal.parse::<Signal>()).transpose();
    let signal = signal.map_err(|unknown| Status::invalid_argument(unknown.to_string()))?;
    Ok(Stopping { grace: stop.grace_ms.map(Duration::from_millis), signal })
}

fn container(bytes: &[u8]) -> Result<TaskId, Status> {
    field::id(bytes, "container").map_err(|error| Status::invalid_argument(error.to_string()))
}

fn refused(error: ContainerError) -> Status {
    let text = error.to_string();
    match error {
        ContainerError::Missing(_) | ContainerError::NoImage(_) => Status::not_found(text),
        // `docker run` takes NOT_FOUND for a missing image, and pulls it.
        ContainerError::NoNetwork(_) => Status::invalid_argument(text),
        ContainerError::BadName(_) | ContainerError::Invalid(_) | ContainerError::Unreadable(_) => {
            Status::invalid_argument(text)
        }
        ContainerError::NameTaken { .. } => Status::already_exists(text),
        ContainerError::EndpointTaken(_) | ContainerError::HostAccess(_) => {
            Status::permission_denied(text)
        }
        ContainerError::State(_) => Status::failed_precondition(text),
        ContainerError::Record(_) => Status::internal(text),
        ContainerError::Failed(failure) => match failure.0 {
            ExecError::Away(_) => Status::unavailable(text),
            ExecError::Spec { .. }
            | ExecError::Isolation(_)
            | ExecError::Refused(TaskFault::BindSourceMissing { .. }) => {
                Status::invalid_argument(text)
            }
            ExecError::Refused(TaskFault::SecondServer { .. }) => Status::failed_precondition(text),
            ExecError::Unsupported { .. } => Status::unimplemented(text),
            _ => match failure.fault() {
                TaskFault::CommandNotFound { .. } => {
                    RefusalCode::CommandNotFound.on(Status::internal(text))
                }
                TaskFault::CommandNotExecutable { .. } => {
                    RefusalCode::CommandNotExecutable.on(Status::internal(text))
                }
                _ => Status::internal(text),
            },
        },
    }
}
