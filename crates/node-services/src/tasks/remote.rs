//! Forwards calls about another node's tasks to that node, through the managers.

use std::time::Duration;

use swarm_manager::REMOVE_VOLUME_TIMEOUT;
use swarm_proto::version::Version;
use swarm_proto::{RefusalCode, field, v1};
use swarm_raft::{Raft, WatchError};
use swarm_types::object::node::NodeState;
use swarm_types::{NodeId, TaskId};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{BinaryMetadataValue, MetadataValue};
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};
use v1::exec_request::Part as RequestPart;
use v1::exec_response::Part as ResponsePart;
use v1::tasks_client::TasksClient;

use super::flow_control::FlowControl;
use super::permits::OWNER;
use super::{Sender, WAITING};
use crate::LocalNode;

/// How long a node may take to begin an answer.
pub(crate) const ANSWER: Duration = Duration::from_secs(6);
/// Number of nodes that one call asks at a time.
pub(super) const MAX_CONCURRENT_NODES: usize = 256;
/// How long a node may take to list and measure its volumes. A dead node delays `volume ls` by this.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// The largest list of snapshots that a node may send, in bytes.
const MAX_HISTORY: usize = 16 << 20;

/// A connection to a node, valid as long as the node's session lasts.
#[derive(Debug)]
pub(crate) struct Remote {
    node: NodeId,
    /// The node's name, for messages.
    name: String,
    channel: Channel,
    raft: Raft,
    session: Option<Vec<u8>>,
    /// See [`OWNER`].
    pub(crate) owner: Option<BinaryMetadataValue>,
}

impl Remote {
    /// Finds the connection to a node. Fails while the node is down.
    pub(crate) async fn find(local: &LocalNode, node: NodeId) -> Result<Self, Status> {
        let manager = local.manager().await?.ok_or_else(|| {
            Status::failed_precondition("the manager of this node is no longer running")
        })?;
        let raft = manager.raft().clone();
        let name = name(&raft, node);
        let session = session(&raft, node);
        let channel = match session {
            Some(_) => manager.reach(node),
            // The node may soon reconnect to another manager, if its own manager has stopped responding.
            None => Err(Status::unavailable("it is down")),
        };
        match channel {
            Ok(channel) => Ok(Self { node, name, channel, raft, session, owner: None }),
            Err(status) => Err(named(&name, &status)),
        }
    }

    /// As [`Self::find`], with a client.
    pub(super) async fn connect(
        local: &LocalNode,
        node: NodeId,
    ) -> Result<(Self, TasksClient<Channel>), Status> {
        let remote = Self::find(local, node).await?;
        let client = remote.client();
        Ok((remote, client))
    }

    /// Passes the answers of a call to the caller.
    pub(crate) async fn forward<T>(
        &self,
        call: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
        sender: Sender<T>,
    ) -> Result<(), Status> {
        let mut answers = self.answer(Instant::now() + ANSWER, call).await?;
        while let Some(answer) = self.next(&mut answers).await? {
            // An error means that the caller is gone; the task that runs this ends.
            let _ = sender.send(Ok(answer)).await;
        }
        Ok(())
    }

    /// Passes a first message and the remaining ones to a call, and its answers to the caller.
    pub(crate) async fn upload<R, T, F>(
        &self,
        first: R,
        mut rest: Streaming<R>,
        call: impl FnOnce(Request<ReceiverStream<R>>) -> F,
        sender: Sender<T>,
    ) -> Result<(), Status>
    where
        F: Future<Output = Result<Response<Streaming<T>>, Status>>,
    {
        let (to, receiver) = mpsc::channel(WAITING);
        // The channel is empty, so there is room.
        let _ = to.try_send(first);
        let call = call(self.request(ReceiverStream::new(receiver))?);
        let passed = async move {
            while let Some(part) = rest.message().await?
                && to.send(part).await.is_ok()
            {}
            drop(to);
            std::future::pending().await
        };
        tokio::select! {
            answered = self.forward(call, sender) => answered,
            broken = passed => broken,
        }
    }

    pub(super) fn client(&self) -> TasksClient<Channel> {
        TasksClient::new(self.channel.clone())
    }

    pub(crate) fn files(&self) -> v1::files_client::FilesClient<Channel> {
        v1::files_client::FilesClient::new(self.channel.clone())
    }

    pub(crate) fn request<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        let node = MetadataValue::try_from(self.node.as_str());
        let node = node.map_err(|error| Status::internal(error.to_string()))?;
        request.metadata_mut().insert(swarm_manager::FOR_NODE, node);
        if let Some(owner) = &self.owner {
            request.metadata_mut().insert_bin(OWNER, owner.clone());
        }
        Version::own().write(request.metadata_mut().as_mut());
        Ok(request)
    }

    /// The answer of the call, or an error that names the node.
    pub(super) async fn answer<T>(
        &self,
        by: Instant,
        call: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
    ) -> Result<Streaming<T>, Status> {
        let late = || Err(Status::deadline_exceeded("it does not answer in time"));
        let answer = tokio::select! {
            answer = timeout_at(by, call) => answer.unwrap_or_else(|_| late()),
            moved = self.moved() => Err(moved),
        };
        answer.map(Response::into_inner).map_err(|status| self.named(&status))
    }

    /// The next message, while the session lasts. Safe to drop and call again.
    pub(super) async fn next<T>(&self, from: &mut Streaming<T>) -> Result<Option<T>, Status> {
        let next = tokio::select! {
            biased;
            next = from.message() => next,
            moved = self.moved() => Err(moved),
        };
        next.map_err(|status| self.named(&status))
    }

    /// Whether the managers assigned the task to this node.
    pub(super) fn has(&self, task: TaskId) -> bool {
        self.raft.snapshot().task(&task).is_some_and(|task| task.node == Some(self.node))
    }

    /// Resolves when the node has another session, or is down.
    async fn moved(&self) -> Status {
        loop {
            let (_, mut watch) = self.raft.watch();
            loop {
                if session(&self.raft, self.node) != self.session {
                    return Status::unavailable("its session ended");
                }
                match watch.next().await {
                    Ok(_) => {}
                    Err(WatchError::Lagged) => break,
                    Err(stopped @ WatchError::Stopped(_)) => {
                        return Status::unavailable(stopped.to_string());
                    }
                }
            }
        }
    }

    /// Sends a signal to a task there.
    pub(super) async fn signal(
        &self,
        request: v1::SignalRequest,
    ) -> Result<Response<v1::SignalResponse>, Status> {
        let mut client = self.client();
        self.within(ANSWER, client.signal(self.request(request)?)).await
    }

    /// Lets the node check itself.
    pub(super) async fn check(
        &self,
        request: v1::CheckNodeRequest,
    ) -> Result<Response<v1::CheckNodeResponse>, Status> {
        let mut client = self.client();
        self.within(ANSWER, client.check_node(self.request(request)?)).await
    }

    /// Lists the volumes of the node.
    pub(super) async fn list_volumes(
        &self,
        request: v1::ListNodeVolumesRequest,
    ) -> Result<Response<v1::ListLocalVolumesResponse>, Status> {
        let mut client = self.client();
        self.within(LIST_TIMEOUT, client.list_volumes(self.request(request)?)).await
    }

    /// Removes a volume of the node.
    pub(super) async fn remove_volume(
        &self,
        request: v1::RemoveNodeVolumeRequest,
    ) -> Result<Response<v1::RemoveLocalVolumeResponse>, Status> {
        let mut client = self.client();
        self.within(REMOVE_VOLUME_TIMEOUT, client.remove_volume(self.request(request)?)).await
    }

    /// Lists snapshots of the node.
    pub(super) async fn list_volume_history(
        &self,
        request: v1::ListVolumeHistoryRequest,
    ) -> Result<Response<v1::ListVolumeHistoryResponse>, Status> {
        let mut client = self.client().max_decoding_message_size(MAX_HISTORY);
        self.within(ANSWER, client.list_volume_history(self.request(request)?)).await
    }

    /// Deletes snapshots of the node.
    pub(super) async fn purge_history(
        &self,
        request: v1::PurgeHistoryRequest,
    ) -> Result<Response<v1::PurgeHistoryResponse>, Status> {
        let mut client = self.client();
        self.within(REMOVE_VOLUME_TIMEOUT, client.purge_history(self.request(request)?)).await
    }

    /// The answer of a call with one message, or an error that names the node.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<Response<T>, Status> {
        let late = || Err(Status::deadline_exceeded("it does not answer in time"));
        let answer = timeout(limit, call).await.unwrap_or_else(|_| late());
        answer.map_err(|status| self.named(&status))
    }

    pub(super) fn named(&self, status: &Status) -> Status {
        named(&self.name, status)
    }

    /// Runs a command there. Dropping it ends the command, as the call is cancelled then.
    pub(super) async fn exec(
        self,
        start: v1::ExecStart,
        mut requests: Streaming<v1::ExecRequest>,
        sender: Sender<v1::ExecResponse>,
    ) -> Result<(), Status> {
        let (to, receiver) = mpsc::channel(WAITING);
        // The channel is empty, so there is room.
        let _ = to.try_send(v1::ExecRequest { part: Some(RequestPart::Start(start)) });
        let mut client = self.client();
        let call = client.exec(self.request(ReceiverStream::new(receiver))?);
        let mut output = self.answer(Instant::now() + ANSWER, call).await?;
        let (mut ahead, done) = FlowControl::new(to);
        let outgoing = async {
            while let Some(outgoing) = self.next(&mut output).await? {
                match outgoing.part {
                    Some(ResponsePart::Done(count)) => drop(done.send_replace(count)),
                    // An error means that the caller is gone; the task that runs this ends.
                    _ => drop(sender.send(Ok(outgoing)).await),
                }
            }
            Ok(())
        };
        let incoming = async move {
            while let Some(request) = requests.message().await? {
                ahead.send(request).await;
            }
            drop(ahead);
            std::future::pending().await
        };
        tokio::select! {
            outgoing = outgoing => outgoing,
            broken = incoming => broken,
        }
    }
}

/// The node with that id; `None` if it is this one, or if the id is empty.
pub(super) async fn elsewhere(local: &LocalNode, node: &[u8]) -> Result<Option<NodeId>, Status> {
    if node.is_empty() {
        return Ok(None);
    }
    let node: NodeId =
        field::id(node, "node").map_err(|error| Status::invalid_argument(error.to_string()))?;
    let own = local.member().await?.map(|member| member.node);
    Ok(Some(node).filter(|node| Some(*node) != own))
}

/// True for a node that the managers know to be down or gone.
pub(super) async fn is_down(local: &LocalNode, node: NodeId) -> bool {
    let manager = local.manager().await.ok().flatten();
    manager.is_some_and(|manager| session(manager.raft(), node).is_none())
}

/// The node's host name, or its id.
pub(super) fn name(raft: &Raft, node: NodeId) -> String {
    let name = raft.snapshot().node(&node).map(|node| node.description.hostname.clone());
    name.filter(|name| !name.is_empty()).unwrap_or_else(|| node.to_string())
}

/// The details have the reason alone, for clients that name the node themselves.
fn named(name: &str, status: &Status) -> Status {
    let why = match std::error::Error::source(status) {
        // The error arose locally, and its text is a transport detail.
        Some(_) => "the connection to it broke",
        None => status.message(),
    };
    let named =
        Status::with_details(status.code(), format!("node {name}: {why}"), why.to_owned().into());
    // The caller would take other codes, such as `locked`, for the state of the node that it has asked.
    match RefusalCode::of(status) {
        Some(code @ RefusalCode::Unconfirmed) => code.on(named),
        _ => named,
    }
}

/// The node's session; `None` if the node is down or removed.
fn session(raft: &Raft, node: NodeId) -> Option<Vec<u8>> {
    let view = raft.snapshot();
    let node = view.node(&node).filter(|node| node.status.state != NodeState::Down)?;
    Some(node.session.as_ref().map_or_else(Vec::new, |session| field::put_id(session.id)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_error_names_node_and_cause() {
        let broken = Status::from_error(Box::new(std::io::Error::other("h2 protocol error")));
        let broken = named("w1", &broken);
        let renamed = named("w1", &Status::not_found("no such task"));

        assert_eq!(broken.message(), "node w1: the connection to it broke");
        assert_eq!(
            (renamed.message(), renamed.code()),
            ("node w1: no such task", tonic::Code::NotFound)
        );
    }
}
