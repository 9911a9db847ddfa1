//! `RenewExpired`: renews the certificate of a node whose certificate expired while it was off.
//!
//! The node sends its old certificate and a signature over a challenge, which proves that it still
//! has the key. The replicated state tells whether the key still belongs to a node. The manager
//! stores no data between the two calls.

use std::net::SocketAddr;
use std::time::Duration;

use swarm_crypto::Certificate;
use swarm_crypto::ca::{requested_key, requested_name};
use swarm_crypto::tls::once_valid;
use swarm_proto::v1;
use swarm_types::{Cluster, Timestamp};
use tonic::Status;

use super::{Ca, sign, unsigned};
use crate::access;
use crate::clock::boot_time;

/// How long a certificate can be renewed after it has expired.
const EXPIRED_CERT_GRACE: Duration = Duration::from_secs(30 * 24 * 3600);

impl Ca {
    pub(super) fn word(&self, peer: SocketAddr) -> String {
        self.challenges.word(peer, boot_time())
    }

    pub(super) fn renew_expired(
        &self,
        peer: SocketAddr,
        request: &v1::RenewExpiredRequest,
    ) -> Result<v1::RenewNodeCertificateResponse, Status> {
        // An outdated replica could renew the certificate of a removed node.
        self.core.require_fit()?;
        let word = requested_name(&request.csr).map_err(|error| unsigned(&error))?;
        if !self.challenges.is_good(&word.unwrap_or_default(), peer, boot_time()) {
            return Err(Status::failed_precondition(
                "the request lacks a recent challenge from this connection",
            ));
        }
        let snapshot = self.core.raft.snapshot();
        let cluster = snapshot.cluster();
        let cluster = cluster.ok_or_else(|| Status::unavailable("there is no cluster yet"))?;
        let peer_certificate = peer_certificate(cluster, request)?;
        let (id, _) = access::judge(&peer_certificate, &snapshot)?;
        let missing = || Status::permission_denied(format!("node {id} was removed"));
        let node = snapshot.node(&id).ok_or_else(missing)?;
        let chain = sign(cluster, node, &request.csr)?;
        let flaw = peer_certificate.flaw(Timestamp::now());
        let flaw = flaw.unwrap_or("was valid by the clock here (check that of the node)");
        tracing::info!(node = %id, %peer, "a node whose certificate {flaw} gets the next one");
        let root = cluster.root_ca.cert.clone();
        let epoch = cluster.epoch;
        Ok(v1::RenewNodeCertificateResponse { chain, root, epoch })
    }
}

/// Checks the old certificate, and that the caller has its key.
fn peer_certificate(
    cluster: &Cluster,
    request: &v1::RenewExpiredRequest,
) -> Result<Certificate, Status> {
    let peer_certificate = once_valid(&request.chain, &cluster.root_ca.cert, cluster.id);
    let peer_certificate = peer_certificate.map_err(|_| {
        Status::permission_denied("the certificate does not belong to a node of this cluster")
    })?;
    if requested_key(&request.csr).map_err(|error| unsigned(&error))?
        != peer_certificate.fingerprint
    {
        return Err(Status::permission_denied(
            "the request is not signed with the certificate's key",
        ));
    }
    if peer_certificate.not_after.after(EXPIRED_CERT_GRACE) < Timestamp::now() {
        let days = EXPIRED_CERT_GRACE.as_secs() / (24 * 3600);
        return Err(Status::permission_denied(format!(
            "the certificate expired more than {days} days ago: run `swarm leave`, then join again"
        )));
    }
    Ok(peer_certificate)
}
