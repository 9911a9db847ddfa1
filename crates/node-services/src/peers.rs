//! The service `Peers`: direct calls of other nodes, on workers and managers.
//!
//! A certificate only proves that the caller has joined the cluster. A worker does not know which
//! nodes were removed since. A call that reads or changes data therefore needs a grant of the managers.

use std::convert::Infallible;
use std::time::Duration;

use futures::{Stream, StreamExt};
use swarm_crypto::tls::{self, Connection, MAX_PEER_CALLS, PEER_CALL_WINDOW, PEER_PING_TIMEOUT};
use swarm_proto::v1;
use swarm_proto::v1::peers_server::{self, PeersServer};
use swarm_types::Timestamp;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use crate::LocalNode;
use crate::tasks::Answers;

/// Largest accepted message in bytes.
const MAX_MESSAGE: usize = 256 << 10;
/// How long a call may take until its answer starts. A stream has no deadline after that.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval of keep-alive pings.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Answers the calls of other nodes.
pub(crate) struct Peers(LocalNode);

impl peers_server::Peers for Peers {
    type TransferStream = Answers<v1::TransferResponse>;

    async fn transfer(
        &self,
        request: Request<Streaming<v1::TransferRequest>>,
    ) -> Result<Response<Self::TransferStream>, Status> {
        let peer = caller(&request)?;
        let requests = request.into_inner();
        let member = self.0.member().await?;
        let member = member.ok_or_else(|| Status::unavailable("this node's agent does not run"))?;
        let receive =
            |answers| async move { member.volumes.receive(peer, requests, answers).await };
        Ok(Response::new(self.0.answer(receive)))
    }

    type ReadBlobStream = Answers<v1::ReadBlobResponse>;

    async fn read_blob(
        &self,
        request: Request<v1::ReadBlobRequest>,
    ) -> Result<Response<Self::ReadBlobStream>, Status> {
        let peer = caller(&request)?;
        let member = self.0.member().await?;
        let member = member.ok_or_else(|| Status::unavailable("this node's agent does not run"))?;
        let mut blob = member.images.read(peer, request.into_inner()).await?;
        Ok(Response::new(self.0.answer(|answers| async move {
            while let Some(data) = blob.next().await {
                let data = data.map_err(|error| Status::internal(error.to_string()))?;
                let sent = answers.send_timeout(Ok(v1::ReadBlobResponse { data }), ANSWER_TIMEOUT);
                sent.await.map_err(|_| Status::deadline_exceeded("the peer does not read"))?;
            }
            Ok(())
        })))
    }
}

/// The calling node. The handshake has already refused certificates of other clusters.
pub(crate) fn caller<T>(request: &Request<T>) -> Result<swarm_agent::Peer, Status> {
    let certificate = tls::peer(request.extensions())
        .and_then(|peer| peer.certificate)
        .ok_or_else(|| Status::unauthenticated("a certificate of this cluster is required"))?;
    // A connection may outlive its certificate.
    if certificate.not_after < Timestamp::now() {
        return Err(Status::unauthenticated("the certificate has expired: renew it"));
    }
    Ok(swarm_agent::Peer { node: certificate.identity.node, key: certificate.fingerprint.0 })
}

/// Serves the connections until the stream ends.
pub(crate) async fn serve(
    local: LocalNode,
    connections: impl Stream<Item = Connection> + Send,
) -> Result<(), tonic::transport::Error> {
    let peers = PeersServer::new(Peers(local)).max_decoding_message_size(MAX_MESSAGE);
    // An interceptor runs before the body of the request is read.
    let authenticate = |request: Request<()>| caller(&request).map(|_| request);
    Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(PEER_PING_TIMEOUT))
        .max_concurrent_streams(MAX_PEER_CALLS)
        .initial_stream_window_size(PEER_CALL_WINDOW)
        .initial_connection_window_size(PEER_CALL_WINDOW * MAX_PEER_CALLS)
        // With the default of 16 KiB, each piece of a volume would take nine frames and writes.
        .max_frame_size(PEER_CALL_WINDOW / 4)
        .timeout(ANSWER_TIMEOUT)
        .add_service(InterceptedService::new(peers, authenticate))
        .serve_with_incoming(connections.map(Ok::<_, Infallible>))
        .await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_crypto::ca::Fingerprint;
    use swarm_crypto::tls::Peer;
    use swarm_crypto::{Certificate, Identity};
    use swarm_types::spec::node::NodeRole;
    use swarm_types::{ClusterId, NodeId};
    use tonic::Code;

    use super::*;

    fn request(not_after: Option<Timestamp>) -> Request<()> {
        let certificate = not_after.map(|not_after| Certificate {
            identity: Identity {
                node: NodeId::MIN,
                role: NodeRole::Worker,
                cluster: ClusterId::MIN,
            },
            fingerprint: Fingerprint([0; 32]),
            not_before: Timestamp(0),
            not_after,
        });
        let addr = ([192, 0, 2, 1], 4000).into();
        let mut request = Request::new(());
        request.extensions_mut().insert(Peer { addr, certificate, vouchers: Arc::default() });
        request
    }

    #[test]
    fn caller_without_unexpired_certificate_is_refused() {
        assert_eq!(caller(&request(Some(Timestamp(i64::MAX)))).unwrap().node, NodeId::MIN);
        for refused in [request(Some(Timestamp(1))), request(None), Request::new(())] {
            assert_eq!(caller(&refused).unwrap_err().code(), Code::Unauthenticated);
        }
    }
}
