//! Channels between managers.

use std::sync::Arc;

use swarm_crypto::Credentials;
use swarm_crypto::tls::{self, InvalidAddress};
use swarm_raft::{Member, StateReader};
use swarm_types::NodeId;
use tonic::transport::Channel;

use crate::{Core, access};

/// A channel to the manager of a member. It only connects to a server with a key that the
/// replicated state has for this manager. A removed manager may have kept the authority's key, and
/// could sign itself a certificate for any node.
///
/// # Errors
///
/// [`InvalidAddress`]. If the connection fails, the calls return an error.
pub fn manager_channel(
    to: &Member,
    credentials: &Credentials,
    state: StateReader,
) -> Result<Channel, InvalidAddress> {
    let node = to.node;
    tls::channel_to(&to.addr, credentials, move |server| {
        let accepted = access::server(server, node, &state());
        accepted.map_err(|refusal| refusal.message().to_owned())
    })
}

/// The same for an address that may belong to any manager.
///
/// # Errors
///
/// [`InvalidAddress`]. If the connection fails, the calls return an error.
pub fn any_manager_channel(
    addr: &str,
    credentials: &Credentials,
    state: StateReader,
) -> Result<Channel, InvalidAddress> {
    tls::channel_to(addr, credentials, move |server| {
        let accepted = access::any_server(server, &state());
        accepted.map_err(|refusal| refusal.message().to_owned())
    })
}

impl Core {
    /// A channel to the manager on a node; `None` if the node has none.
    pub(crate) fn manager_channel(
        &self,
        node: NodeId,
        credentials: &Credentials,
    ) -> Option<Result<Channel, InvalidAddress>> {
        let to = Member { node, addr: self.address_of(node)? };
        let raft = self.raft.clone();
        Some(manager_channel(&to, credentials, Arc::new(move || raft.snapshot())))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use swarm_crypto::Identity;
    use swarm_crypto::ca::NodeKey;
    use swarm_proto::v1::RaftRequest;
    use swarm_proto::v1::raft_client::RaftClient;
    use swarm_types::Timestamp;
    use swarm_types::spec::node::NodeRole;
    use tokio::net::TcpListener;
    use tokio_util::sync::CancellationToken;
    use tonic::Code;
    use tonic::transport::Server;

    use super::*;
    use crate::testing::many::Many;

    /// A removed manager that kept the authority's key runs at the address of another manager.
    #[tokio::test]
    async fn a_manager_calls_no_server_with_another_key_than_the_member_has() {
        let many = Many::of(2).await;
        let caller = &many.seats[0];
        let member = &many.seats[1];
        let cluster = many.cluster;
        let identity = Identity { node: member.node, role: NodeRole::Manager, cluster };
        let until = Timestamp::now().after(Duration::from_secs(3600));
        let forged = many.certificate(identity, NodeKey::generate().unwrap(), until);
        let forged = Credentials::node(&forged, &many.authority.cert).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let stop = CancellationToken::new();
        let incoming = tls::serve(listener, forged, stop.clone());
        let server = Server::builder().add_service(member.raft.service());
        let stopped = stop.clone().cancelled_owned();
        let server = tokio::spawn(server.serve_with_incoming_shutdown(incoming, stopped));
        let raft = caller.raft.clone();
        let state: StateReader = Arc::new(move || raft.snapshot());
        let call = async |addr| {
            let to = Member { node: member.node, addr };
            let channel = manager_channel(&to, &caller.credentials, state.clone()).unwrap();
            RaftClient::new(channel).call(RaftRequest::default()).await.unwrap_err()
        };

        // A manager searches like this for other managers, with the addresses from its join.
        let search = async |addr: &str| {
            let channel = any_manager_channel(addr, &caller.credentials, state.clone()).unwrap();
            RaftClient::new(channel).call(RaftRequest::default()).await.unwrap_err()
        };

        let found = search(&member.addr()).await;
        let deceived = search(&addr).await;
        let answered = call(member.addr()).await;
        let refused = call(addr).await;

        assert_eq!(answered.code(), Code::FailedPrecondition, "the member answers: {answered}");
        assert!(format!("{refused:?}").contains("vouches for the key"), "{refused:?}");
        assert_eq!(found.code(), Code::FailedPrecondition, "the member answers: {found}");
        assert!(format!("{deceived:?}").contains("vouches for the key"), "{deceived:?}");
        stop.cancel();
        server.await.unwrap().unwrap();
        many.end().await;
    }
}
