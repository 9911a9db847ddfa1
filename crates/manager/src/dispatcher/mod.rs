//! Serves nodes: sessions, assignments and reports. Any manager can serve any node from its own
//! replica. Only new sessions and reports go through Raft.
//!
//! [`sessions`] holds the sessions of this manager and queues the changes for each. [`session`],
//! [`assignments`], [`status`], [`images`], [`attach`], [`volumes`], [`volume_jobs`], [`host_access`] and
//! [`stop_notice`] are the calls.
//! [`session_check`] rejects outdated replicas and sessions, and [`session_rate_limit`] rejects
//! nodes that reconnect too often.

pub(crate) mod assignments;
mod attach;
mod duplicate_identity;
mod host_access;
mod images;
pub(crate) mod message_body;
pub(crate) mod network_progress;
pub(crate) mod networks;
mod pacer;
mod payloads;
mod proxy;
mod report_rate_limit;
pub(crate) mod reported_text;
mod session;
pub(crate) mod session_check;
mod session_rate_limit;
pub(crate) mod sessions;
mod status;
mod stop_notice;
mod volume_jobs;
mod volumes;

use std::sync::Arc;

use swarm_crypto::tls::Credentials;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_types::{NodeId, SessionId};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::Core;
use crate::access;
use crate::image_sources::ImageSources;
use sessions::Session;

/// Maximum number of waiting messages in a stream. With one, later changes are combined into the
/// next message.
const IN_FLIGHT: usize = 1;

/// The dispatcher of one manager.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    core: Arc<Core>,
    /// Held while an attachment is counted and written, so that concurrent calls keep the limits.
    attaching: tokio::sync::Mutex<()>,
    images: ImageSources,
}

impl Dispatcher {
    pub(crate) fn new(core: Arc<Core>, credentials: Credentials) -> Self {
        let images = ImageSources::new(core.clone(), credentials);
        Self { core, attaching: tokio::sync::Mutex::default(), images }
    }

    /// The calling node, and the state for checks.
    fn caller<T>(&self, request: &Request<T>) -> Result<(NodeId, Snapshot), Status> {
        let snapshot = self.core.raft.snapshot();
        let node = access::node(request, &snapshot)?;
        Ok((node, snapshot))
    }

    /// The node's session, if this manager serves it.
    fn live(&self, node: NodeId, session: &[u8]) -> Result<Arc<Session>, Status> {
        let session: SessionId = field::id(session, "session_id")
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let live = self.core.sessions.session(&node).filter(|live| live.id == session);
        live.ok_or_else(|| {
            Status::aborted(format!("session {session} is not on this manager: open a new one"))
        })
    }
}

/// Rejects a node that has applied an assignment of another epoch. Returns the epoch of this
/// manager.
pub(crate) fn check_epoch(snapshot: &Snapshot, epoch: u64) -> Result<u64, Status> {
    let ours = snapshot.cluster().map_or(0, |cluster| cluster.epoch);
    if epoch != 0 && epoch != ours {
        return Err(Status::aborted(format!("the cluster is in epoch {ours}, not in {epoch}")));
    }
    Ok(ours)
}

/// Why a session on this manager ends.
fn closed(core: &Core) -> Status {
    if core.stopping.is_cancelled() {
        return Status::unavailable("this manager is stopping: try another manager");
    }
    Status::aborted("the session was superseded, or its node was removed: open a new one")
}

/// Interval of a node's heartbeats, in milliseconds.
fn heartbeat_ms(snapshot: &Snapshot) -> u32 {
    let period = snapshot
        .cluster()
        .map_or(swarm_types::defaults::HEARTBEAT_PERIOD, |cluster| cluster.spec.heartbeat_period);
    u32::try_from(period.as_millis()).unwrap_or(u32::MAX)
}

impl v1::dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = ReceiverStream<Result<v1::SessionMessage, Status>>;
    type AssignmentsStream = tokio_stream::Empty<Result<v1::AssignmentsMessage, Status>>;

    async fn session(
        &self,
        request: Request<v1::SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        self.open(request).await.map(Response::new)
    }

    async fn heartbeat(
        &self,
        request: Request<v1::HeartbeatRequest>,
    ) -> Result<Response<v1::HeartbeatResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        let request = request.into_inner();
        check_epoch(&snapshot, request.epoch)?;
        let live = self.live(node, &request.session_id)?;
        self.core.sessions.hear(node, live.id);
        live.applied_networks(request.networks_applied);
        self.core.metrics.heartbeats.inc();
        Ok(Response::new(v1::HeartbeatResponse {
            period_ms: heartbeat_ms(&snapshot),
            r#move: !self.core.is_fit(),
            networks_everywhere: self.core.networks_everywhere(),
        }))
    }

    async fn announce_stop(
        &self,
        request: Request<v1::AnnounceStopRequest>,
    ) -> Result<Response<v1::AnnounceStopResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.stop_node(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeRequest>,
    ) -> Result<Response<v1::DescribeResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.redescribe(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn update_task_status(
        &self,
        request: Request<v1::UpdateTaskStatusRequest>,
    ) -> Result<Response<v1::UpdateTaskStatusResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.report(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn assignments(
        &self,
        request: Request<v1::AssignmentsRequest>,
    ) -> Result<Response<Self::AssignmentsStream>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        let request = request.into_inner();
        check_epoch(&snapshot, request.epoch)?;
        self.core.require_fit()?;
        let live = self.live(node, &request.session_id)?;
        let networks = networks::SentNetworks::resuming(&request.network_digests);
        Ok(message_body::response(assignments::stream(self.core.clone(), live, networks)))
    }

    async fn used_images(
        &self,
        request: Request<v1::UsedImagesRequest>,
    ) -> Result<Response<v1::UsedImagesResponse>, Status> {
        let (_, snapshot) = self.caller(&request)?;
        // An outdated replica may not know a new service that needs the image.
        self.core.require_fit()?;
        images::used(&snapshot, request.into_inner(), self.core.raft.now()).map(Response::new)
    }

    async fn locate_image(
        &self,
        request: Request<v1::LocateImageRequest>,
    ) -> Result<Response<v1::LocateImageResponse>, Status> {
        let (node, _) = self.caller(&request)?;
        self.images.locate(node, request.get_ref()).await.map(Response::new)
    }

    async fn authorize_image_read(
        &self,
        request: Request<v1::AuthorizeImageReadRequest>,
    ) -> Result<Response<v1::AuthorizeImageReadResponse>, Status> {
        let (holder, _) = self.caller(&request)?;
        // An outdated replica may not know that the peer was removed.
        self.core.require_fit()?;
        self.images.authorize(holder, &request.into_inner()).await.map(Response::new)
    }

    async fn kept_images(
        &self,
        request: Request<v1::KeptImagesRequest>,
    ) -> Result<Response<v1::KeptImagesResponse>, Status> {
        let (node, _) = self.caller(&request)?;
        Ok(Response::new(self.images.kept(node).await))
    }

    async fn report_volumes(
        &self,
        request: Request<v1::ReportVolumesRequest>,
    ) -> Result<Response<v1::ReportVolumesResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.record_volumes(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn report_image_volumes(
        &self,
        request: Request<v1::ReportImageVolumesRequest>,
    ) -> Result<Response<v1::ReportImageVolumesResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.record_image_volumes(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn report_folders(
        &self,
        request: Request<v1::ReportFoldersRequest>,
    ) -> Result<Response<v1::ReportFoldersResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.record_folders(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn release_volume(
        &self,
        request: Request<v1::ReleaseVolumeRequest>,
    ) -> Result<Response<v1::ReleaseVolumeResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.release(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn check_disruption(
        &self,
        request: Request<v1::CheckDisruptionRequest>,
    ) -> Result<Response<v1::CheckDisruptionResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.check_budget(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn check_host_access(
        &self,
        request: Request<v1::CheckHostAccessRequest>,
    ) -> Result<Response<v1::CheckHostAccessResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.check_exposure(node, &snapshot, request.into_inner()).map(Response::new)
    }

    async fn report_volume_job(
        &self,
        request: Request<v1::ReportVolumeJobRequest>,
    ) -> Result<Response<v1::ReportVolumeJobResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.record_job(node, &snapshot, request.into_inner()).await.map(Response::new)
    }

    async fn report_requests(
        &self,
        request: Request<v1::ReportRequestsRequest>,
    ) -> Result<Response<v1::ReportRequestsResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.core.requests.report(&snapshot, node, &request.get_ref().routes)?;
        Ok(Response::new(v1::ReportRequestsResponse {}))
    }

    async fn attach_network(
        &self,
        request: Request<v1::AttachNetworkRequest>,
    ) -> Result<Response<v1::AttachNetworkResponse>, Status> {
        let (node, snapshot) = self.caller(&request)?;
        self.attach(node, &snapshot, request.into_inner()).await.map(Response::new)
    }
}

#[cfg(test)]
mod tests;
