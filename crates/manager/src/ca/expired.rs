//! `RenewExpired`: renews the certificate of a node whose certificate expired while it was off.
//!
//! The node sends its old certificate and a signature over a challenge, which proves that it still
//! has the key. The replicated state tells whether the key still belongs to a node. The manager
//! stores no data between the two calls, and signs no other key.
//!
//! After [`EXPIRED_CERT_GRACE`], the key may be on a discarded disk, so the node also needs a join token.
//! The token alone is not enough, because it must not give access to another node's secrets and volumes.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use swarm_crypto::Certificate;
use swarm_crypto::ca::{requested_key, requested_name};
use swarm_crypto::tls::once_valid;
use swarm_proto::v1;
use swarm_types::defaults::EXPIRED_CERT_GRACE;
use swarm_types::{Cluster, Node, Timestamp};
use tonic::Status;

use super::{Ca, join, sign, unsigned};
use crate::clock::boot_time;
use crate::{access, errors};

const DAY: Duration = Duration::from_secs(24 * 3600);

impl Ca {
    pub(super) fn word(&self, peer: SocketAddr) -> String {
        self.challenges.word(peer, boot_time())
    }

    pub(super) fn renew_within_grace(
        &self,
        peer: SocketAddr,
        request: &v1::RenewExpiredRequest,
    ) -> Result<v1::RenewNodeCertificateResponse, Status> {
        // An outdated replica could renew the certificate of a removed node.
        self.core.require_fit()?;
        self.check_challenge(peer, &request.csr)?;
        let snapshot = self.core.raft.snapshot();
        let cluster = join::cluster(&snapshot)?;
        let old = once_valid(&request.chain, &cluster.root_ca.cert, cluster.id);
        let old = old.map_err(|_| foreign())?;
        check_key(&old, &request.csr)?;
        if old.not_after.after(EXPIRED_CERT_GRACE) < Timestamp::now() {
            let days = EXPIRED_CERT_GRACE.as_secs() / DAY.as_secs();
            return Err(Status::permission_denied(format!(
                "the certificate expired more than {days} days ago: run `swarm join --token TOKEN \
                 ADDRESS` on the node, as `swarm join-token worker` prints it"
            )));
        }
        let (id, _) = access::judge(&old, &snapshot)?;
        let missing = || Status::permission_denied(format!("node {id} was removed"));
        let node = snapshot.node(&id).ok_or_else(missing)?;
        let renewed = renewed(cluster, node, &request.csr)?;
        let flaw = old.flaw(Timestamp::now());
        let flaw = flaw.unwrap_or("was valid by the clock here (check that of the node)");
        tracing::info!(node = %id, %peer, "a node whose certificate {flaw} gets the next one");
        Ok(renewed)
    }

    /// The old certificate only names the node, and [`sign`] compares the key with the state. So a
    /// removed node gets the same answer after the root of its certificate was replaced.
    pub(super) async fn renew_with_token(
        &self,
        peer: SocketAddr,
        request: &v1::RenewExpiredRequest,
    ) -> Result<v1::RenewNodeCertificateResponse, Status> {
        self.check_challenge(peer, &request.csr)?;
        let token = join::token(request.token.as_ref())?;
        // An outdated replica could accept a rotated token, or a removed node.
        let read = self.core.raft.read(Instant::now() + join::DEADLINE).await;
        let snapshot = read.map_err(|error| errors::not_read(&error))?;
        let cluster = join::cluster(&snapshot)?;
        let role = join::role(&token, cluster)?;
        let old = Certificate::from_chain(&request.chain).ok_or_else(foreign)?;
        check_key(&old, &request.csr)?;
        if old.identity.cluster != cluster.id {
            return Err(Status::permission_denied(
                "the node is part of another cluster: run `swarm leave` on it first",
            ));
        }
        let id = old.identity.node;
        let missing = || Status::not_found(format!("node {id} was removed"));
        let node = snapshot.node(&id).ok_or_else(missing)?;
        join::check_token_role(role, node)?;
        renewed(cluster, node, &request.csr)
    }

    fn check_challenge(&self, peer: SocketAddr, csr: &[u8]) -> Result<(), Status> {
        let word = requested_name(csr).map_err(|error| unsigned(&error))?;
        if !self.challenges.is_good(&word.unwrap_or_default(), peer, boot_time()) {
            return Err(Status::failed_precondition(
                "the request lacks a recent challenge from this connection",
            ));
        }
        Ok(())
    }
}

fn check_key(old: &Certificate, csr: &[u8]) -> Result<(), Status> {
    if requested_key(csr).map_err(|error| unsigned(&error))? != old.fingerprint {
        return Err(Status::permission_denied(
            "the request is not signed with the certificate's key",
        ));
    }
    Ok(())
}

fn foreign() -> Status {
    Status::permission_denied("the certificate does not belong to a node of this cluster")
}

fn renewed(
    cluster: &Cluster,
    node: &Node,
    csr: &[u8],
) -> Result<v1::RenewNodeCertificateResponse, Status> {
    let chain = sign(cluster, node, csr)?;
    let root = cluster.root_ca.cert.clone();
    Ok(v1::RenewNodeCertificateResponse { chain, root, epoch: cluster.epoch })
}
