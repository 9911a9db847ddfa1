//! A fake dispatcher without a cluster. It records the calls of the agent, and answers as the test
//! defines.

use std::pin::Pin;
use std::sync::Mutex;

use futures::Stream;
use swarm_proto::v1;
use swarm_proto::v1::assignments_message::Kind;
use swarm_proto::v1::dispatcher_server::{Dispatcher, DispatcherServer};
use swarm_types::{IdSource, SessionId, Task, TaskId, TaskState};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status};

use super::*;

type Answer<T> = Result<Response<T>, Status>;
type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A fake manager: the calls it received, and its answers.
#[derive(Clone, Debug, Default)]
pub(super) struct ManagerState {
    /// Requests for sessions, accepted or not.
    pub(super) sessions: Vec<v1::SessionRequest>,
    /// How often an agent opened the stream of assignments.
    pub(super) streams: usize,
    pub(super) heartbeats: usize,
    /// Accepted reports, in order.
    pub(super) reports: Vec<(TaskId, TaskState)>,
    /// Stops that the agent announced.
    pub(super) notices: Vec<StopNotice>,
    /// The next notice fails, as during an election.
    pub(super) refuses_notice: bool,
    /// Descriptions that were reported after the session was opened.
    pub(super) descriptions: Vec<v1::NodeDescription>,
    /// The tasks of the node, sent on each new stream.
    pub(super) tasks: Vec<Task>,
    pub(super) index: u64,
    /// True if the manager refuses to serve nodes.
    pub(super) unfit: bool,
    /// True if the manager does not answer, as if its host were disconnected.
    pub(super) silent: bool,
    /// True if the node was removed from the cluster.
    pub(super) removed: bool,
    /// Errors for the next reports.
    pub(super) refusals: Vec<tonic::Code>,
}

/// A running manager; ends when dropped.
pub(super) struct Manager {
    pub(super) addr: String,
    pub(super) recorded: watch::Sender<ManagerState>,
    /// Open streams of assignments. Closing them ends the session.
    pub(super) streams: std::sync::Arc<Mutex<Vec<Assignments>>>,
    server: JoinHandle<()>,
}

type Assignments = mpsc::Sender<Result<v1::AssignmentsMessage, Status>>;

impl Drop for Manager {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Manager {
    pub(super) async fn start(tasks: &[&Task]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let tasks = tasks.iter().map(|task| (*task).clone()).collect();
        let recorded =
            watch::Sender::new(ManagerState { tasks, index: 10, ..ManagerState::default() });
        let streams = std::sync::Arc::default();
        let desk = Desk { recorded: recorded.clone(), streams: std::sync::Arc::clone(&streams) };
        let server = tonic::transport::Server::builder()
            .add_service(DispatcherServer::new(desk))
            .serve_with_incoming(TcpListenerStream::new(listener));
        let server = tokio::spawn(async move { server.await.unwrap() });
        Self { addr, recorded, streams, server }
    }

    /// Sends a message on the newest stream of assignments.
    pub(super) async fn send(&self, message: v1::AssignmentsMessage) {
        let stream = self.streams.lock().unwrap().last().cloned().unwrap();
        stream.send(Ok(message)).await.unwrap();
    }

    /// Closes every stream, as a manager does when it stops.
    pub(super) fn hang_up(&self) {
        self.streams.lock().unwrap().clear();
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut ManagerState)) {
        self.recorded.send_modify(change);
    }

    /// Waits until `like_that` accepts the recorded calls. Fails with the recorded calls.
    pub(super) async fn until(&self, like_that: impl FnMut(&ManagerState) -> bool) {
        let mut recorded = self.recorded.subscribe();
        let waited = timeout(Duration::from_secs(20), recorded.wait_for(like_that)).await;
        assert!(waited.is_ok(), "{:?}", self.recorded.borrow());
    }
}

struct Desk {
    recorded: watch::Sender<ManagerState>,
    streams: std::sync::Arc<Mutex<Vec<Assignments>>>,
}

impl Desk {
    /// Waits forever while the manager is silent.
    async fn answers(&self) {
        if self.recorded.borrow().silent {
            std::future::pending::<()>().await;
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut ManagerState) -> T) -> T {
        let mut result = None;
        self.recorded.send_modify(|recorded| result = Some(change(recorded)));
        result.unwrap()
    }
}

impl Dispatcher for Desk {
    type SessionStream = Messages<v1::SessionMessage>;
    type AssignmentsStream = Messages<v1::AssignmentsMessage>;

    async fn session(&self, request: Request<v1::SessionRequest>) -> Answer<Self::SessionStream> {
        let (unfit, removed) = self.change(|recorded| {
            recorded.sessions.push(request.into_inner());
            (recorded.unfit, recorded.removed)
        });
        self.answers().await;
        if removed {
            let mut refusal = Status::permission_denied("the node was removed");
            refusal.metadata_mut().insert(swarm_proto::NODE_REMOVED, "1".parse().unwrap());
            return Err(refusal);
        }
        if unfit {
            return Err(Status::unavailable("no quorum"));
        }
        let id: SessionId = IdSource::system().draw();
        let first = v1::SessionMessage {
            session_id: id.bytes().to_vec(),
            heartbeat_period_ms: 50,
            epoch: 1,
            ..v1::SessionMessage::default()
        };
        let stream = tokio_stream::once(Ok(first));
        let stream = tokio_stream::StreamExt::chain(stream, tokio_stream::pending());
        Ok(Response::new(Box::pin(stream)))
    }

    async fn heartbeat(&self, _: Request<v1::HeartbeatRequest>) -> Answer<v1::HeartbeatResponse> {
        self.answers().await;
        let unfit = self.change(|recorded| {
            recorded.heartbeats += 1;
            recorded.unfit
        });
        Ok(Response::new(v1::HeartbeatResponse {
            period_ms: 50,
            r#move: unfit,
            ..Default::default()
        }))
    }

    async fn locate_image(
        &self,
        _: Request<v1::LocateImageRequest>,
    ) -> Answer<v1::LocateImageResponse> {
        Ok(Response::new(v1::LocateImageResponse::default()))
    }

    async fn authorize_image_read(
        &self,
        _: Request<v1::AuthorizeImageReadRequest>,
    ) -> Answer<v1::AuthorizeImageReadResponse> {
        Err(Status::permission_denied("this manager grants no image"))
    }

    async fn kept_images(
        &self,
        _: Request<v1::KeptImagesRequest>,
    ) -> Answer<v1::KeptImagesResponse> {
        Ok(Response::new(v1::KeptImagesResponse::default()))
    }

    async fn used_images(
        &self,
        request: Request<v1::UsedImagesRequest>,
    ) -> Answer<v1::UsedImagesResponse> {
        let used = request.into_inner().images;
        Ok(Response::new(v1::UsedImagesResponse { used, old: Vec::new() }))
    }

    async fn attach_network(
        &self,
        _: Request<v1::AttachNetworkRequest>,
    ) -> Answer<v1::AttachNetworkResponse> {
        Ok(Response::new(v1::AttachNetworkResponse {}))
    }

    async fn report_volumes(
        &self,
        _: Request<v1::ReportVolumesRequest>,
    ) -> Answer<v1::ReportVolumesResponse> {
        Err(Status::unimplemented("these tests have no volumes"))
    }

    async fn report_image_volumes(
        &self,
        _: Request<v1::ReportImageVolumesRequest>,
    ) -> Answer<v1::ReportImageVolumesResponse> {
        Err(Status::unimplemented("these tests have no volumes"))
    }

    async fn report_folders(
        &self,
        _: Request<v1::ReportFoldersRequest>,
    ) -> Answer<v1::ReportFoldersResponse> {
        Err(Status::unimplemented("these tests have no volumes"))
    }

    async fn report_requests(
        &self,
        _: Request<v1::ReportRequestsRequest>,
    ) -> Answer<v1::ReportRequestsResponse> {
        Err(Status::unimplemented("these tests have no proxy"))
    }

    async fn release_volume(
        &self,
        _: Request<v1::ReleaseVolumeRequest>,
    ) -> Answer<v1::ReleaseVolumeResponse> {
        Err(Status::unimplemented("these tests have no volumes"))
    }

    async fn check_disruption(
        &self,
        _: Request<v1::CheckDisruptionRequest>,
    ) -> Answer<v1::CheckDisruptionResponse> {
        Err(Status::unimplemented("these tests have no volumes"))
    }

    async fn check_host_access(
        &self,
        _: Request<v1::CheckHostAccessRequest>,
    ) -> Answer<v1::CheckHostAccessResponse> {
        Err(Status::unimplemented("these tests have no plain containers"))
    }

    async fn report_volume_job(
        &self,
        _: Request<v1::ReportVolumeJobRequest>,
    ) -> Answer<v1::ReportVolumeJobResponse> {
        Err(Status::unimplemented("these tests have no volumes"))
    }

    async fn update_task_status(
        &self,
        request: Request<v1::UpdateTaskStatusRequest>,
    ) -> Answer<v1::UpdateTaskStatusResponse> {
        let updates = request.into_inner().updates.into_iter().map(|update| {
            let update: v1::TaskUpdate = field::message(&update, "updates").unwrap();
            let status = TaskStatus::try_from(update.status.unwrap()).unwrap();
            (field::id(&update.task, "task").unwrap(), status.state)
        });
        let updates: Vec<_> = updates.collect();
        self.change(|recorded| match recorded.refusals.pop() {
            Some(code) => Err(Status::new(code, "refused")),
            None => {
                recorded.reports.extend(updates);
                Ok(Response::new(v1::UpdateTaskStatusResponse {}))
            }
        })
    }

    async fn announce_stop(
        &self,
        request: Request<v1::AnnounceStopRequest>,
    ) -> Answer<v1::AnnounceStopResponse> {
        let notice = field::word(request.into_inner().notice, "notice").unwrap();
        if self.change(|recorded| std::mem::take(&mut recorded.refuses_notice)) {
            return Err(Status::unavailable("no leader"));
        }
        self.change(|recorded| recorded.notices.push(notice));
        Ok(Response::new(v1::AnnounceStopResponse {}))
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeRequest>,
    ) -> Answer<v1::DescribeResponse> {
        self.change(|recorded| recorded.descriptions.extend(request.into_inner().description));
        Ok(Response::new(v1::DescribeResponse {}))
    }

    async fn assignments(
        &self,
        _: Request<v1::AssignmentsRequest>,
    ) -> Answer<Self::AssignmentsStream> {
        let (sender, receiver) = mpsc::channel(8);
        let (tasks, index) = self.change(|recorded| {
            recorded.streams += 1;
            (recorded.tasks.clone(), recorded.index)
        });
        sender.send(Ok(message(Kind::Complete, index, "", "1", &tasks))).await.unwrap();
        self.streams.lock().unwrap().push(sender);
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

/// An assignment message between two versions.
pub(super) fn message(
    kind: Kind,
    index: u64,
    applies_to: &str,
    results_in: &str,
    tasks: &[Task],
) -> v1::AssignmentsMessage {
    let update = |task: &Task| v1::AssignmentUpdate {
        update: Some(v1::assignment_update::Update::Task(task.into())),
    };
    v1::AssignmentsMessage {
        kind: kind.into(),
        epoch: 1,
        applied_index: index,
        applies_to: applies_to.to_owned(),
        results_in: results_in.to_owned(),
        updates: tasks.iter().map(update).collect(),
        ..v1::AssignmentsMessage::default()
    }
}
