//! `Ca`: admits nodes and users, and renews their certificates. The authority's key comes from the local
//! replica.
//!
//! The content of a certificate comes from the Node object, never from the request. A new node is
//! authorised by its token and identified by its key. A certificate is only issued for the node's
//! own key, so every call can be repeated safely.

mod authority;
mod expired;
mod join;
pub(crate) mod oidc;
mod user;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_audit::{Actor, Record};
use swarm_crypto::Identity;
use swarm_crypto::ca::{CaError, Challenges, Fingerprint, RootCa, requested_key};
use swarm_proto::v1;
use swarm_types::spec::node::NodeRole;
use swarm_types::{Cluster, Node, Timestamp};
use tonic::{Request, Response, Status};

use crate::Core;
use crate::access;

pub use authority::Authority;
pub(crate) use user::docker_certificate;

/// The certificate authority of one manager.
#[derive(Debug)]
pub(crate) struct Ca {
    core: Arc<Core>,
    challenges: Challenges,
    issuers: oidc::Issuers,
    /// Held during the registration of a key, so that parallel CI jobs do not conflict.
    registering: tokio::sync::Mutex<()>,
}

impl Ca {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self {
            core,
            challenges: Challenges::generate(),
            issuers: oidc::Issuers::default(),
            registering: tokio::sync::Mutex::default(),
        }
    }

    /// The audit record of a stranger's request for a certificate, and the key in that request.
    fn record(
        &self,
        call: &str,
        peer: SocketAddr,
        csr: &[u8],
    ) -> (Record, Result<Fingerprint, Status>) {
        let key = requested_key(csr).map_err(|error| unsigned(&error));
        let detail = key.as_ref().map(|it| format!("key {it}")).unwrap_or_default();
        let stranger = Actor::stranger(Some(peer.ip()), "cluster");
        (self.core.audit.record(stranger, call).detail(&detail), key)
    }

    /// Signs the key that belongs to the calling node in the state.
    fn renew(
        &self,
        request: &Request<v1::RenewNodeCertificateRequest>,
    ) -> Result<v1::RenewNodeCertificateResponse, Status> {
        let snapshot = self.core.raft.snapshot();
        let (node, peer_certificate) = access::certified(request, &snapshot)?;
        // An outdated replica could renew the certificate of a removed node.
        self.core.require_fit()?;
        let csr = &request.get_ref().csr;
        if requested_key(csr).map_err(|error| unsigned(&error))? != peer_certificate.fingerprint {
            return Err(Status::permission_denied(
                "the request is not signed with the certificate's key",
            ));
        }
        let missing = || Status::permission_denied(format!("node {node} was removed"));
        let cluster = snapshot.cluster().ok_or_else(missing)?;
        let node = snapshot.node(&node).ok_or_else(missing)?;
        let chain = sign(cluster, node, csr)?;
        let root = cluster.root_ca.cert.clone();
        let epoch = cluster.epoch;
        Ok(v1::RenewNodeCertificateResponse { chain, root, epoch })
    }
}

impl v1::ca_server::Ca for Ca {
    async fn issue_node_certificate(
        &self,
        request: Request<v1::IssueNodeCertificateRequest>,
    ) -> Result<Response<v1::IssueNodeCertificateResponse>, Status> {
        let peer = peer(&request)?;
        let request = request.into_inner();
        let (record, key) = self.record("Ca/IssueNodeCertificate", peer, &request.csr);
        let joined = async { self.join(key?, request).await }.await;
        record.end(joined.as_ref().err());
        joined.map(Response::new)
    }

    async fn renew_node_certificate(
        &self,
        request: Request<v1::RenewNodeCertificateRequest>,
    ) -> Result<Response<v1::RenewNodeCertificateResponse>, Status> {
        self.renew(&request).map(Response::new)
    }

    async fn issue_user_certificate(
        &self,
        request: Request<v1::IssueUserCertificateRequest>,
    ) -> Result<Response<v1::IssueUserCertificateResponse>, Status> {
        let peer = peer(&request)?;
        let request = request.into_inner();
        let (mut record, key) = self.record("Ca/IssueUserCertificate", peer, &request.csr);
        let issued = async { self.certify_user(key?, request).await }.await;
        if let Ok(issued) = &issued {
            record = record.by_user(&issued.name).object(&issued.name);
        }
        record.end(issued.as_ref().err());
        issued.map(Response::new)
    }

    async fn challenge(
        &self,
        request: Request<v1::ChallengeRequest>,
    ) -> Result<Response<v1::ChallengeResponse>, Status> {
        let word = self.word(peer(&request)?);
        Ok(Response::new(v1::ChallengeResponse { word }))
    }

    async fn renew_expired(
        &self,
        request: Request<v1::RenewExpiredRequest>,
    ) -> Result<Response<v1::RenewNodeCertificateResponse>, Status> {
        let peer = peer(&request)?;
        let request = request.get_ref();
        if request.token.is_none() {
            return self.renew_within_grace(peer, request).map(Response::new);
        }
        let (record, _) = self.record("Ca/RenewExpired", peer, &request.csr);
        let renewed = self.renew_with_token(peer, request).await;
        record.end(renewed.as_ref().err());
        renewed.map(Response::new)
    }
}

/// Address of a caller, who may have no certificate.
fn peer<T>(request: &Request<T>) -> Result<SocketAddr, Status> {
    let peer = swarm_crypto::tls::peer(request.extensions());
    peer.map(|peer| peer.addr).ok_or_else(|| Status::unauthenticated("cannot identify the caller"))
}

/// Signs a key of a node with the authority in `cluster`. The certificate gets the present role of
/// this key. Returns the chain in PEM.
///
/// # Errors
///
/// The request is malformed or has another key, or the authority has no usable key.
pub fn sign(cluster: &Cluster, node: &Node, csr: &[u8]) -> Result<String, Status> {
    let key = requested_key(csr).map_err(|error| unsigned(&error))?;
    let role = access::role_of(key, node).ok_or_else(|| {
        Status::permission_denied(format!("the request is not signed by a key of node {}", node.id))
    })?;
    sign_as(role, cluster, node, csr)
}

fn sign_as(role: NodeRole, cluster: &Cluster, node: &Node, csr: &[u8]) -> Result<String, Status> {
    let identity = Identity { node: node.id, role, cluster: cluster.id };
    let life = cluster.spec.ca.node_cert_expiry;
    chain(cluster, |root| root.issue(csr, &identity, life, signing_time(node)))
}

/// Lets the signing root issue a certificate. Returns its chain in PEM.
fn chain(
    cluster: &Cluster,
    issue: impl FnOnce(&RootCa) -> Result<String, CaError>,
) -> Result<String, Status> {
    let authority = &cluster.root_ca;
    let (cert, key, cross_signed) = match &authority.rotation {
        // During a rotation the next root signs. Nodes that only trust the present root accept the
        // certificate because of the cross-signed one that follows.
        Some(next) => (&next.cert, &next.key, next.cross_signed.as_str()),
        None => (&authority.cert, &authority.key, ""),
    };
    let root = RootCa::from_pem(cert, key).map_err(|error| unsigned(&error))?;
    let chain = issue(&root).map_err(|error| unsigned(&error))?;
    // The last certificate is for nodes that missed the end of the previous rotation.
    Ok(chain + cross_signed + &authority.cross_signed)
}

/// The time in a new certificate. It is later than the node's last revocation.
///
/// A replica that has applied a demotion but not the promotion after it compares this time with the
/// demotion. The time of the demotion comes from the cluster's clock, which may be ahead of this
/// host.
fn signing_time(node: &Node) -> Timestamp {
    let now = Timestamp::now();
    // Certificates have a resolution of one second.
    let revoked = node.revoked_at.unwrap_or_default().after(Duration::from_secs(1));
    now.max(revoked.min(now.after(Cluster::CERT_BACKDATE / 2)))
}

fn unsigned(error: &CaError) -> Status {
    match error {
        CaError::BadRequest(_) => Status::invalid_argument(error.to_string()),
        CaError::BadRoot(_) | CaError::BadKey | CaError::Mismatch | CaError::Sign(_) => {
            Status::internal(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests;
