//! `Tasks`: what users do with the containers of tasks that run here, backed by the runtime.
//!
//! A container's id is its task's. One call per file; each answer is a stream with an owner:
//! it ends when the caller goes away or the node stops.

mod access_log;
mod audit_log;
mod disruption;
mod exec;
mod first_process;
mod flow_control;
mod list;
mod logs;
mod metrics;
pub(crate) mod permits;
mod port;
pub(crate) mod remote;
mod remote_logs;
mod samples;
mod stats;
pub(crate) mod stored_logs;
pub(crate) mod usage;
mod volume_data;

use std::collections::BTreeMap;
use std::io;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use swarm_manager::{CALL_WINDOW, MAX_CALLS};
use swarm_proto::v1::tasks_server;
use swarm_proto::{field, v1};
use swarm_runtime::{Error, Permit, Signal, UnknownSignal};
use swarm_types::spec::node::NodeRole;
use swarm_types::{NodeId, Task, TaskId};
use tokio::io::DuplexStream;
use tokio::sync::{Mutex, mpsc};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use crate::events::ExecEvents;
use crate::files::{Files, MAX_CONCURRENT_COPIES};
use crate::volumes::Consent;
use crate::{LocalNode, cluster_images, volume_history, volumes};
use permits::Permits;
use remote::Remote;
use remote_logs::{Left, RemoteLogs};
use samples::{Cluster, Samples};

/// Commands that users may run at once on a node.
const MAX_CONCURRENT_EXECS: usize = 64;
/// Maximum concurrent calls that read logs or stats.
pub(crate) const MAX_CONCURRENT_READERS: usize = 256;
// The window of a connection is sized for this many calls.
const _: () = assert!(
    MAX_CONCURRENT_EXECS + MAX_CONCURRENT_READERS + MAX_CONCURRENT_COPIES <= MAX_CALLS as usize
);
/// Maximum number of tasks in one request.
const MAX_TASKS_PER_REQUEST: usize = 1000;
/// Interval and timeout of keep-alive pings to a calling manager.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// How long the last message of a call may take, so that a slow caller does not delay the daemon's stop.
const LAST_WORD: Duration = Duration::from_secs(1);
/// Messages that wait for a caller that does not read.
const WAITING: usize = 4;

/// Origin of a call, which limits the tasks it may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Callers {
    /// Users of the node's socket: any task, when the node is a manager.
    Users,
    /// The session's manager: tasks of this node.
    Managers,
}

/// Tasks grouped by node.
#[derive(Debug, Default)]
struct TasksByNode {
    here: Vec<TaskId>,
    elsewhere: BTreeMap<NodeId, Vec<TaskId>>,
}

/// The containers of this node's tasks.
#[derive(Debug)]
pub(crate) struct Tasks {
    local: LocalNode,
    callers: Callers,
    execs: Permits,
    readers: Permits,
}

pub(crate) type Answers<T> = ReceiverStream<Result<T, Status>>;
pub(crate) type Sender<T> = mpsc::Sender<Result<T, Status>>;

impl LocalNode {
    /// The other node that has the task. `None` for this node, and for tasks that the cluster has
    /// removed: their containers may still be here.
    pub(crate) async fn node_of(
        &self,
        id: TaskId,
        callers: Callers,
    ) -> Result<Option<NodeId>, Status> {
        if callers == Callers::Managers {
            return Ok(None);
        }
        let Some(member) = self.member().await? else { return Ok(None) };
        let Some(manager) = &member.manager else { return self.only_here(id, member.role).await };
        let snapshot = manager.raft().snapshot();
        let Some(task) = snapshot.task(&id) else { return Ok(None) };
        let Some(node) = task.node else {
            return Err(Status::failed_precondition(format!("task {id} has no node yet")));
        };
        Ok((node != member.node).then_some(node))
    }

    /// Without a manager, a node knows of its own tasks only.
    async fn only_here(&self, id: TaskId, role: NodeRole) -> Result<Option<NodeId>, Status> {
        if self.runtime.has_container(id.as_str()).await.map_err(|error| refused(&error))? {
            return Ok(None);
        }
        let why = match role {
            NodeRole::Worker => "this node is a worker and knows only its own tasks: ask a manager",
            NodeRole::Manager => "the manager of this node does not run: ask another one",
        };
        Err(Status::failed_precondition(format!("task {id} is not here, and {why}")))
    }

    /// Runs `work` until it is done, the caller went away, or the node stops.
    pub(crate) fn answer<T: Send + 'static, F>(
        &self,
        work: impl FnOnce(Sender<T>) -> F,
    ) -> Answers<T>
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (sender, answers) = mpsc::channel(WAITING);
        let stopping = self.stopping.clone();
        let work = work(sender.clone());
        self.tracker.spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = stopping.cancelled() => {
                    let stops = Err(Status::unavailable("the daemon of this node is stopping"));
                    let _ = sender.send_timeout(stops, LAST_WORD).await;
                }
                done = work => if let Err(refusal) = done {
                    // A caller that does not read must not delay the shutdown of the node.
                    let _ = sender.send_timeout(Err(refusal), LAST_WORD).await;
                }
            }
        });
        ReceiverStream::new(answers)
    }
}

impl Tasks {
    pub(crate) fn new(local: LocalNode, callers: Callers) -> Self {
        let execs = Permits::new(MAX_CONCURRENT_EXECS, "commands");
        Self { local, callers, execs, readers: Permits::new(MAX_CONCURRENT_READERS, "readers") }
    }

    /// Answers a call that runs tar or restic. It counts as a command.
    fn copy<T: Send + 'static, F>(
        &self,
        permit: Permit,
        work: impl FnOnce(LocalNode, Sender<T>) -> F,
    ) -> Result<Response<Answers<T>>, Status>
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        Ok(Response::new(self.local.answer(|sender| {
            let work = work(self.local.clone(), sender);
            async move {
                let _permit = permit;
                work.await
            }
        })))
    }

    /// Groups the tasks of a request by node.
    async fn places(&self, ids: &[Vec<u8>]) -> Result<TasksByNode, Status> {
        self.places_at(ids, &[]).await
    }

    /// As [`Self::places`]. A task with an address is on that node.
    async fn places_at(
        &self,
        ids: &[Vec<u8>],
        addresses: &[v1::LogAddress],
    ) -> Result<TasksByNode, Status> {
        if ids.len().max(addresses.len()) > MAX_TASKS_PER_REQUEST {
            return Err(Status::invalid_argument(format!(
                "more than {MAX_TASKS_PER_REQUEST} tasks at once"
            )));
        }
        let mut places = TasksByNode::default();
        for id in ids {
            let address = addresses.iter().find(|it| it.task == *id);
            let id = task_id(id)?;
            let node = match address {
                Some(address) => self.other_node(&address.node).await?,
                None => self.elsewhere(id).await?,
            };
            match node {
                Some(node) => places.elsewhere.entry(node).or_default().push(id),
                None => places.here.push(id),
            }
        }
        Ok(places)
    }

    async fn elsewhere(&self, id: TaskId) -> Result<Option<NodeId>, Status> {
        self.local.node_of(id, self.callers).await
    }

    /// The node that a user's request names; `None` for this node.
    async fn other_node(&self, node: &[u8]) -> Result<Option<NodeId>, Status> {
        match self.callers {
            Callers::Managers => Ok(None),
            Callers::Users => remote::elsewhere(&self.local, node).await,
        }
    }

    /// The cluster, for users of a manager.
    async fn cluster(&self) -> Result<Option<Cluster>, Status> {
        if self.callers == Callers::Managers {
            return Ok(None);
        }
        let Some(member) = self.local.member().await? else { return Ok(None) };
        let raft = member.manager.as_ref().map(|manager| manager.raft().clone());
        Ok(raft.map(|raft| Cluster { local: self.local.clone(), own: member.node, raft }))
    }
}

impl tasks_server::Tasks for Tasks {
    type LogsStream = Answers<v1::LogsResponse>;

    async fn logs(
        &self,
        request: Request<v1::LogsRequest>,
    ) -> Result<Response<Self::LogsStream>, Status> {
        let permit = self.readers.take(&request)?;
        let request = request.into_inner();
        let selection = logs::Selection::of(&request)?;
        let places = self.places_at(&request.tasks, &request.addresses).await?;
        let local = self.local.clone();
        let answers = self.local.answer(|sender| async move {
            let _permit = permit;
            let far = places.elsewhere.into_iter().map(|(node, tasks)| {
                let tasks = tasks.into_iter().map(field::put_id).collect();
                let left = Left(v1::LogsRequest { tasks, ..request.clone() });
                RemoteLogs { local: local.clone(), node, left }.read(sender.clone())
            });
            let far = futures::future::try_join_all(far);
            let here = logs::all(local.runtime.clone(), places.here, selection, sender.clone());
            tokio::try_join!(here, far).map(|_| ())
        });
        Ok(Response::new(answers))
    }

    async fn list_logs(
        &self,
        request: Request<v1::ListLogsRequest>,
    ) -> Result<Response<v1::ListLogsResponse>, Status> {
        let _permit = self.readers.take(&request)?;
        Ok(Response::new(match self.cluster().await? {
            Some(cluster) => stored_logs::everywhere(&cluster, request.get_ref()).await?,
            None => stored_logs::here(&self.local, request.get_ref()).await?,
        }))
    }

    type ExecStream = Answers<v1::ExecResponse>;

    async fn exec(
        &self,
        request: Request<Streaming<v1::ExecRequest>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        let permit = self.execs.take(&request)?;
        let owner = permits::owner_to_relay(&request);
        let mut requests = request.into_inner();
        let start = exec::start(&mut requests).await?;
        let task = task_id(&start.task)?;
        let elsewhere = self.elsewhere(task).await?;
        if let Some(node) = elsewhere {
            let mut remote = Remote::find(&self.local, node).await?;
            remote.owner = owner;
            return Ok(Response::new(self.local.answer(|sender| async move {
                let _permit = permit;
                remote.exec(start, requests, sender).await
            })));
        }
        let local = self.local.clone();
        let callers = self.callers;
        if start.port != 0 {
            return Ok(Response::new(self.local.answer(|sender| async move {
                let _permit = permit;
                port::run(&local.runtime, task, start.port, requests, sender, callers).await
            })));
        }
        if start.attach {
            return Ok(Response::new(self.local.answer(|sender| async move {
                let _permit = permit;
                first_process::run(&local, task, start, requests, sender, callers).await
            })));
        }
        if start.privileged {
            local.check_privileged_exec(task).await?;
        }
        let events = ExecEvents::new(&local, task, &start);
        let config = exec::config(start);
        let answers = self.local.answer(|sender| async move {
            let left = exec::run(&local.runtime, task, &config, requests, sender, callers, events);
            let left = left.await?;
            if let Some(left) = left {
                let stopping = local.stopping.clone();
                local.tracker.spawn(async move {
                    let _permit = permit;
                    stopping.run_until_cancelled(exec::drain(left)).await;
                });
            }
            Ok(())
        });
        Ok(Response::new(answers))
    }

    type StatsStream = Answers<v1::StatsResponse>;

    async fn stats(
        &self,
        request: Request<v1::StatsRequest>,
    ) -> Result<Response<Self::StatsStream>, Status> {
        let permit = self.readers.take(&request)?;
        let request = request.into_inner();
        let follow = request.follow;
        let cluster = if request.tasks.is_empty() { self.cluster().await? } else { None };
        let places = self.places(&request.tasks).await?;
        let local = self.local.clone();
        let answers = self.local.answer(|sender| async move {
            let _permit = permit;
            let mut samples = Samples::default();
            if let Some(cluster) = cluster {
                return samples.merge_cluster(&cluster, follow, sender).await;
            }
            // An empty list selects all tasks of this node.
            if places.elsewhere.is_empty() || !places.here.is_empty() {
                let runtime = local.runtime.clone();
                let sample = |latest| stats::run(runtime, places.here, follow, latest);
                samples.add("this node".to_owned(), sample);
            }
            for (node, tasks) in places.elsewhere {
                let name = format!("node {}", name_of(&local, node).await);
                let local = local.clone();
                samples.add(name, |latest| samples::far(local, node, tasks, follow, latest));
            }
            samples.merge(follow, sender).await
        });
        Ok(Response::new(answers))
    }

    async fn usage(
        &self,
        request: Request<v1::UsageRequest>,
    ) -> Result<Response<v1::UsageResponse>, Status> {
        let request = request.into_inner();
        let usage = match (request.tasks.is_empty(), self.cluster().await?) {
            (false, _) => {
                usage::of_tasks(&self.local, self.places(&request.tasks).await?, &request).await
            }
            (true, Some(cluster)) => usage::of_nodes(&cluster, &request).await,
            (true, None) => vec![self.local.usage.total(&request)],
        };
        Ok(Response::new(v1::UsageResponse { usage }))
    }

    async fn list(
        &self,
        _: Request<v1::ListLocalTasksRequest>,
    ) -> Result<Response<v1::ListLocalTasksResponse>, Status> {
        let member = self.local.member().await?;
        Ok(Response::new(member.map(|it| list::of(&it)).unwrap_or_default()))
    }

    async fn signal(
        &self,
        request: Request<v1::SignalRequest>,
    ) -> Result<Response<v1::SignalResponse>, Status> {
        let request = request.into_inner();
        let task = task_id(&request.task)?;
        if let Some(node) = self.elsewhere(task).await? {
            return Remote::find(&self.local, node).await?.signal(request).await;
        }
        let signal: Signal = request
            .signal
            .parse()
            .map_err(|error: UnknownSignal| Status::invalid_argument(error.to_string()))?;
        let stop_signal = self.local.runtime.stop_signal(task.as_str()).await;
        let is_stop = stop_signal.is_ok_and(|it| it == signal);
        let interrupts =
            |it: &Task| it.id == task && (is_stop || it.spec().is_interrupted_by(&request.signal));
        let remedy = format!("run `swarm task restart --force {task}` on a manager");
        disruption::check(&self.local, interrupts, &remedy).await?;
        let sent = self.local.runtime.kill(task.as_str(), signal).await;
        sent.map_err(|error| refused(&error))?;
        if let Some(event) = self.local.event(task, "kill") {
            self.local.runtime.events().publish(event.with("signal", signal.number()));
        }
        Ok(Response::new(v1::SignalResponse {}))
    }

    async fn find_image(
        &self,
        request: Request<v1::FindImageRequest>,
    ) -> Result<Response<v1::FindImageResponse>, Status> {
        let found = cluster_images::here(&self.local, &request.into_inner().references).await;
        found.map(Response::new).map_err(|error| refused(&error))
    }

    async fn check_binds(
        &self,
        request: Request<v1::CheckBindsRequest>,
    ) -> Result<Response<v1::CheckBindsResponse>, Status> {
        crate::volumes::report_all(&self.local).await;
        let mut replaced = Vec::new();
        for task in request.into_inner().tasks {
            let id = task_id(&task)?;
            let sources = self.local.runtime.replaced_binds(id.as_str()).await;
            for source in sources.map_err(|error| refused(&error))? {
                let source = source.display().to_string();
                replaced.push(v1::ReplacedBind { task: task.clone(), source });
            }
        }
        Ok(Response::new(v1::CheckBindsResponse { replaced }))
    }

    async fn check_node(
        &self,
        request: Request<v1::CheckNodeRequest>,
    ) -> Result<Response<v1::CheckNodeResponse>, Status> {
        let _permit = self.readers.take(&request)?;
        let request = request.into_inner();
        match self.other_node(&request.node).await? {
            Some(node) => Remote::find(&self.local, node).await?.check(request).await,
            None => Ok(Response::new(self.local.check(request).await)),
        }
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ListNodeVolumesRequest>,
    ) -> Result<Response<v1::ListLocalVolumesResponse>, Status> {
        let _permit = self.readers.take(&request)?;
        let request = request.into_inner();
        if let Some(node) = self.other_node(&request.node).await? {
            return Remote::find(&self.local, node).await?.list_volumes(request).await;
        }
        let mut listed = volumes::list(&self.local).await?;
        if request.sizes {
            volumes::add_sizes(&self.local, &mut listed.volumes).await;
        }
        Ok(Response::new(listed))
    }

    type ExportVolumeStream = Answers<v1::ExportVolumeResponse>;

    async fn export_volume(
        &self,
        request: Request<v1::ExportVolumeRequest>,
    ) -> Result<Response<Self::ExportVolumeStream>, Status> {
        let permit = self.execs.take(&request)?;
        let request = request.into_inner();
        let node = self.other_node(&request.node).await?;
        self.copy(permit, |local, sender| volume_data::export(local, node, request, sender))
    }

    type ImportVolumeStream = Answers<v1::ImportVolumeResponse>;

    async fn import_volume(
        &self,
        request: Request<Streaming<v1::ImportVolumeRequest>>,
    ) -> Result<Response<Self::ImportVolumeStream>, Status> {
        let permit = self.execs.take(&request)?;
        let mut parts = request.into_inner();
        let header = volume_data::header(&mut parts).await?;
        let node = self.other_node(&header.node).await?;
        self.copy(permit, |local, sender| volume_data::import(local, node, header, parts, sender))
    }

    type ListSnapshotsStream = Answers<v1::ListSnapshotsResponse>;

    async fn list_snapshots(
        &self,
        request: Request<v1::ListSnapshotsRequest>,
    ) -> Result<Response<Self::ListSnapshotsStream>, Status> {
        let permit = self.execs.take(&request)?;
        let mut request = request.into_inner();
        if self.callers == Callers::Users {
            volume_data::add_repository(&self.local, &mut request).await?;
        }
        let node = self.other_node(&request.node).await?;
        self.copy(permit, |local, sender| volume_data::list_snapshots(local, node, request, sender))
    }

    type AccessLogStream = Answers<v1::AccessLogResponse>;

    async fn access_log(
        &self,
        request: Request<v1::AccessLogRequest>,
    ) -> Result<Response<Self::AccessLogStream>, Status> {
        access_log::read(self, request).await.map(Response::new)
    }

    type AuditLogStream = Answers<v1::AuditLogResponse>;

    async fn audit_log(
        &self,
        request: Request<v1::AuditLogRequest>,
    ) -> Result<Response<Self::AuditLogStream>, Status> {
        audit_log::read(self, request).await.map(Response::new)
    }

    async fn remove_volume(
        &self,
        request: Request<v1::RemoveNodeVolumeRequest>,
    ) -> Result<Response<v1::RemoveLocalVolumeResponse>, Status> {
        let _permit = self.readers.take(&request)?;
        let request = request.into_inner();
        if let Some(node) = self.other_node(&request.node).await? {
            return Remote::find(&self.local, node).await?.remove_volume(request).await;
        }
        let v1::RemoveNodeVolumeRequest { name, force, purge, is_confirmed, .. } = request;
        let request = v1::RemoveLocalVolumeRequest { name, force, prune: false };
        let consent = match (purge, is_confirmed) {
            (true, _) => Consent::Purge { is_confirmed },
            (false, true) => Consent::LastCopy,
            (false, false) => Consent::None,
        };
        volumes::remove(&self.local, &request, consent).await.map(Response::new)
    }

    async fn list_volume_history(
        &self,
        request: Request<v1::ListVolumeHistoryRequest>,
    ) -> Result<Response<v1::ListVolumeHistoryResponse>, Status> {
        let _permit = self.readers.take(&request)?;
        let request = request.into_inner();
        match self.other_node(&request.node).await? {
            Some(node) => Remote::find(&self.local, node).await?.list_volume_history(request).await,
            None => volume_history::list(&self.local, request).await.map(Response::new),
        }
    }

    async fn purge_history(
        &self,
        request: Request<v1::PurgeHistoryRequest>,
    ) -> Result<Response<v1::PurgeHistoryResponse>, Status> {
        let _permit = self.readers.take(&request)?;
        let request = request.into_inner();
        match self.other_node(&request.node).await? {
            Some(node) => Remote::find(&self.local, node).await?.purge_history(request).await,
            None => volume_history::purge(&self.local, request).await.map(Response::new),
        }
    }
}

/// Serves the connections by which managers call, until the agent that takes them ends.
pub(crate) fn serve(local: &LocalNode, connections: mpsc::Receiver<DuplexStream>) {
    let connections = Arc::new(Mutex::new(connections));
    local.keep("server for managers", move |local| serve_managers(local, connections.clone()));
}

async fn serve_managers(
    local: LocalNode,
    connections: Arc<Mutex<mpsc::Receiver<DuplexStream>>>,
) -> Result<(), tonic::transport::Error> {
    let tasks = Tasks::new(local.clone(), Callers::Managers);
    let mut connections = connections.lock().await;
    let connections = futures::stream::poll_fn(|context| connections.poll_recv(context));
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        // A command that does not take its input must not hold up other calls.
        .initial_stream_window_size(CALL_WINDOW)
        .initial_connection_window_size(CALL_WINDOW * MAX_CALLS)
        .layer(tower::util::MapRequestLayer::new(swarm_proto::version::strict))
        .add_service(tasks_server::TasksServer::new(tasks))
        .add_service(v1::files_server::FilesServer::new(Files::new(
            local.clone(),
            Callers::Managers,
        )))
        .serve_with_incoming(connections.map(Ok::<_, io::Error>))
        .await
}

fn task_id(bytes: &[u8]) -> Result<TaskId, Status> {
    field::id(bytes, "task").map_err(|error| Status::invalid_argument(error.to_string()))
}

/// The node's host name, or its id.
async fn name_of(local: &LocalNode, node: NodeId) -> String {
    let manager = local.manager().await.ok().flatten();
    manager.map_or_else(|| node.to_string(), |manager| remote::name(manager.raft(), node))
}

/// The task a container belongs to.
fn task_of(id: &str) -> Option<TaskId> {
    TaskId::from_str(id).ok()
}

fn refused(error: &Error) -> Status {
    let text = error.to_string();
    match error {
        Error::NotFound { .. } | Error::NoLogs { .. } => Status::not_found(text),
        Error::NoProcess { .. } => Status::failed_precondition(text),
        Error::BadConfig { .. } => Status::invalid_argument(text),
        Error::Unavailable { .. } => Status::unavailable(text),
        Error::TimedOut { .. } | Error::Frozen { .. } => Status::deadline_exceeded(text),
        _ => Status::internal(text),
    }
}
