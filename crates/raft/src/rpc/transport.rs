//! Carries messages to other managers. The caller sets the deadlines. Channels are kept and
//! reconnect by themselves.

use std::collections::HashMap;
use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use prost::Message;
use swarm_crypto::tls::InvalidAddress;
use swarm_proto::v1::raft_client::RaftClient;
use swarm_proto::v1::{RaftRequest, RaftResponse, SnapshotPart};
use swarm_state::Snapshot;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, ConnectError, Status};

use super::Request;
use super::append_stream::AppendStream;
use crate::types::Member;

/// Maximum size of a message: the largest entry and its headers.
pub(crate) const MESSAGE_BYTES: usize = 8 << 20;
/// Requests from this size on use a connection of their own.
const LARGE: usize = 64 << 10;
/// Maximum number of channels that are kept; more than a cluster has managers.
const CHANNELS: usize = 64;

/// Why a request has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RpcError {
    /// The member did not get the request.
    #[error("not reached: {0}")]
    Unreachable(String),
    /// The member refused the request. It changed no data.
    #[error("refused: {0}")]
    Rejected(String),
    /// The member may have carried out the request.
    #[error("no answer: {0}")]
    NoReply(String),
}

/// Carries messages to members.
pub(crate) trait Transport: Send + Sync + 'static {
    /// Sends a request.
    fn call<'a>(
        &'a self,
        to: &'a Member,
        request: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>>;

    /// Sends a snapshot.
    fn install<'a>(
        &'a self,
        to: &'a Member,
        parts: mpsc::Receiver<SnapshotPart>,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>>;
}

/// Returns the current replicated state of this member.
pub type StateReader = Arc<dyn Fn() -> Snapshot + Send + Sync>;

/// How a manager connects to the others; cheap to clone.
#[derive(Clone)]
pub struct Dial(Arc<dyn Fn(StateReader) -> Arc<dyn Transport> + Send + Sync>);

impl Dial {
    /// Reaches no other manager. For a cluster with a single one.
    #[must_use]
    pub fn nowhere() -> Self {
        Self::over(NoTransport)
    }

    /// Calls `connect` for the channel to a member. The channel must connect on first use and after
    /// a failure, and only to the manager whose key the replicated state has for that member.
    #[must_use]
    pub fn new(
        connect: impl Fn(&Member, StateReader) -> Result<Channel, InvalidAddress>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let connect: Arc<Connect> = Arc::new(connect);
        Self(Arc::new(move |state| -> Arc<dyn Transport> {
            let channels = Mutex::default();
            let streams = Mutex::default();
            Arc::new(GrpcTransport { connect: connect.clone(), state, channels, streams })
        }))
    }

    pub(crate) fn over(transport: impl Transport) -> Self {
        let transport: Arc<dyn Transport> = Arc::new(transport);
        Self(Arc::new(move |_| transport.clone()))
    }

    /// The transport of a member whose state `state` reads.
    pub(crate) fn open(&self, state: StateReader) -> Arc<dyn Transport> {
        (self.0)(state)
    }
}

impl fmt::Debug for Dial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dial")
    }
}

struct NoTransport;

impl Transport for NoTransport {
    fn call<'a>(
        &'a self,
        _: &'a Member,
        _: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>> {
        Box::pin(async { Err(no_transport()) })
    }

    fn install<'a>(
        &'a self,
        _: &'a Member,
        _: mpsc::Receiver<SnapshotPart>,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>> {
        Box::pin(async { Err(no_transport()) })
    }
}

fn no_transport() -> RpcError {
    RpcError::Unreachable("this manager has no connection to its peers".into())
}

type Connect = dyn Fn(&Member, StateReader) -> Result<Channel, InvalidAddress> + Send + Sync;

/// Purpose of a connection. Each has its own, so that a heartbeat does not wait behind megabytes of
/// entries on a slow line.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Purpose {
    Calls,
    LargeCalls,
    Snapshots,
}

struct GrpcTransport {
    connect: Arc<Connect>,
    state: StateReader,
    channels: Mutex<HashMap<(Member, Purpose), Channel>>,
    /// Idle streams, which have no request in flight.
    streams: Mutex<HashMap<Member, AppendStream>>,
}

impl GrpcTransport {
    fn channels(&self) -> MutexGuard<'_, HashMap<(Member, Purpose), Channel>> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn streams(&self) -> MutexGuard<'_, HashMap<Member, AppendStream>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends entries on a stream. The stream is only used again after the answer.
    async fn replicate(&self, to: &Member, request: RaftRequest) -> Result<RaftResponse, RpcError> {
        let client = self.client(to, Purpose::Calls)?;
        let open = self.streams().remove(to);
        let answered = AppendStream::call(open, client, request).await;
        let (answer, stream) = answered.map_err(|status| self.failed(to, status))?;
        self.streams().insert(to.clone(), stream);
        Ok(answer)
    }

    /// If the member refuses the certificate of the connection, the next call uses a new connection with
    /// the present one. The old one may have expired, or be the worker's certificate that a manager shows
    /// for a moment while it changes to a key of its own.
    fn failed(&self, to: &Member, status: Status) -> RpcError {
        if matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied) {
            self.channels().retain(|(known, _), _| known != to);
        }
        rpc_error(status)
    }

    fn client(&self, to: &Member, purpose: Purpose) -> Result<RaftClient<Channel>, RpcError> {
        let mut channels = self.channels();
        let key = (to.clone(), purpose);
        if !channels.contains_key(&key) && channels.len() >= CHANNELS {
            channels.clear();
            self.streams().clear();
        }
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let made = (self.connect)(to, self.state.clone());
                let made = made.map_err(|error| RpcError::Unreachable(error.to_string()))?;
                channels.entry(key).or_insert(made).clone()
            }
        };
        let client = RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
        Ok(client.max_encoding_message_size(MESSAGE_BYTES))
    }
}

impl Transport for GrpcTransport {
    fn call<'a>(
        &'a self,
        to: &'a Member,
        request: RaftRequest,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>> {
        Box::pin(async move {
            let small = request.encoded_len() < LARGE;
            if small && has_entries(&request) {
                return self.replicate(to, request).await;
            }
            let purpose = if small { Purpose::Calls } else { Purpose::LargeCalls };
            let answered = self.client(to, purpose)?.call(request).await;
            answered.map(tonic::Response::into_inner).map_err(|status| self.failed(to, status))
        })
    }

    fn install<'a>(
        &'a self,
        to: &'a Member,
        parts: mpsc::Receiver<SnapshotPart>,
    ) -> BoxFuture<'a, Result<RaftResponse, RpcError>> {
        Box::pin(async move {
            let mut client = self.client(to, Purpose::Snapshots)?;
            let answered = client.install(ReceiverStream::new(parts)).await;
            answered.map(tonic::Response::into_inner).map_err(|status| self.failed(to, status))
        })
    }
}

fn has_entries(request: &RaftRequest) -> bool {
    matches!(&request.request, Some(Request::AppendEntries(append)) if !append.entries.is_empty())
}

/// Whether the member can have carried out the request that ended with this status.
pub(crate) fn rpc_error(status: Status) -> RpcError {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return RpcError::Unreachable(error.to_string());
        }
        source = error.source();
    }
    let text = status.message().to_owned();
    match status.code() {
        Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::InvalidArgument
        | Code::ResourceExhausted
        | Code::Unauthenticated
        | Code::Unimplemented => RpcError::Rejected(text),
        _ => RpcError::NoReply(text),
    }
}

#[cfg(test)]
mod tests {
    use swarm_state::State;

    use super::*;

    #[tokio::test]
    async fn connection_with_a_refused_certificate_is_not_used_again() {
        let to = Member::default();
        let transport = GrpcTransport {
            connect: Arc::new(|_, _| Ok(Channel::from_static("http://127.0.0.1:1").connect_lazy())),
            state: Arc::new(|| State::new().snapshot()),
            channels: Mutex::default(),
            streams: Mutex::default(),
        };
        for (code, channels) in
            [(Code::Unauthenticated, 0), (Code::PermissionDenied, 0), (Code::Unavailable, 1)]
        {
            transport.client(&to, Purpose::Calls).unwrap();

            transport.failed(&to, Status::new(code, ""));

            assert_eq!(transport.channels().len(), channels, "{code:?}");
        }
    }
}
