//! Authorization: which caller may use which call. It is checked for each request, so a demotion
//! or removal also affects open connections.

use std::net::IpAddr;
use std::sync::Arc;

use swarm_crypto::Certificate;
use swarm_crypto::ca::{Fingerprint, Voucher};
use swarm_crypto::tls::Peer;
use swarm_proto::NODE_REMOVED;
use swarm_raft::WatchError;
use swarm_state::Snapshot;
use swarm_types::spec::node::NodeRole;
use swarm_types::{Node, NodeId, Timestamp};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use crate::Core;
use crate::core::Freshness;

/// Error for a caller that is not, or no longer, a manager.
pub(crate) const NO_MANAGER: &str = "the caller is no longer a manager of the cluster";

/// How the callers of a server are authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    /// By the permissions of the node's socket.
    Local,
    /// By a certificate.
    Certificate,
}

/// A caller, for the history and for limits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Caller {
    /// A user of the node's socket.
    Local,
    /// A node of the cluster.
    Node(NodeId),
    /// A caller without a certificate, at that address.
    Stranger(IpAddr),
}

impl std::fmt::Display for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Local => f.write_str("local socket"),
            Self::Node(id) => write!(f, "node {id}"),
            Self::Stranger(addr) => write!(f, "stranger at {addr}"),
        }
    }
}

/// Admits users: callers through the socket, and managers.
pub(crate) fn user<T>(
    access: Access,
    request: &Request<T>,
    snapshot: &Snapshot,
) -> Result<Caller, Status> {
    match access {
        Access::Local => Ok(Caller::Local),
        Access::Certificate => {
            let (node, role) = member(request, snapshot)?;
            if role < NodeRole::Manager {
                return Err(Status::permission_denied(format!(
                    "node {node} is a worker: the control API is for managers"
                )));
            }
            Ok(Caller::Node(node))
        }
    }
}

/// Whether an admitted user would still be admitted now. For streams, which continue after the call
/// was checked.
pub(crate) fn remains(caller: Caller, snapshot: &Snapshot) -> bool {
    match caller {
        Caller::Local => true,
        Caller::Stranger(_) => false,
        Caller::Node(node) => {
            snapshot.node(&node).is_some_and(|node| node.role == NodeRole::Manager)
        }
    }
}

/// Resolves with an error once an admitted caller would no longer be admitted.
pub(crate) async fn dismissed(core: Arc<Core>, caller: Caller) -> Status {
    loop {
        let (_, mut watch) = core.raft.watch();
        while remains(caller, &core.raft.snapshot()) {
            match watch.next().await {
                Ok(_) => {}
                Err(WatchError::Lagged) => break,
                Err(stopped @ WatchError::Stopped(_)) => {
                    return Status::unavailable(stopped.to_string());
                }
            }
        }
        if !remains(caller, &core.raft.snapshot()) {
            return Status::permission_denied(NO_MANAGER);
        }
    }
}

/// Admits every node of the cluster.
pub(crate) fn node<T>(request: &Request<T>, snapshot: &Snapshot) -> Result<NodeId, Status> {
    member(request, snapshot).map(|(node, _)| node)
}

/// Admits managers to the calls between managers.
///
/// A certificate alone is not proof: every former manager has the authority's key and can issue
/// certificates for itself. So the caller needs the key that the replica knows for its node. A
/// replica that may be outdated also accepts an unknown key if a manager with a known key vouches
/// for it.
pub(crate) fn manager<T>(
    request: &Request<T>,
    snapshot: &Snapshot,
    replica: Freshness,
) -> Result<NodeId, Status> {
    let certificate = newcomer(request, snapshot)?;
    let peer = swarm_crypto::tls::peer(request.extensions());
    let vouchers = peer.map(|peer| &*peer.vouchers).unwrap_or_default();
    has_manager_key(&certificate, vouchers, snapshot, replica)
}

/// Accepts the server at the address of a node's manager. It needs the same keys as a caller.
///
/// Raft may know a member before this replica has applied its node. In that case the certificate is
/// enough, because the two managers may need each other's vote to commit the entry with the key.
pub(crate) fn server(peer: &Peer, node: NodeId, snapshot: &Snapshot) -> Result<(), Status> {
    let certificate = peer.certificate.ok_or_else(|| is_worker(node))?;
    let found = certificate.identity.node;
    if found != node {
        let text = format!("the manager of node {found} answers instead of node {node}");
        return Err(Status::permission_denied(text));
    }
    if snapshot.node(&node).is_none() {
        return not_removed(certificate, snapshot).map(drop);
    }
    any_server(peer, snapshot)
}

/// Accepts a server at an address that may belong to any manager. It needs the same keys as a
/// caller.
pub(crate) fn any_server(peer: &Peer, snapshot: &Snapshot) -> Result<(), Status> {
    let certificate = peer.certificate;
    let certificate =
        certificate.ok_or_else(|| Status::permission_denied("the caller is not a manager"))?;
    let certificate = not_removed(certificate, snapshot)?;
    has_manager_key(&certificate, &peer.vouchers, snapshot, Freshness::Unknown).map(drop)
}

/// Accepts a manager's certificate if the replica knows its key. An outdated replica also accepts a
/// key for which a manager with a known key vouches.
fn has_manager_key(
    certificate: &Certificate,
    vouchers: &[Voucher],
    snapshot: &Snapshot,
    replica: Freshness,
) -> Result<NodeId, Status> {
    let node = certificate.identity.node;
    // Raft only accepts frames with this member's random number. Before the first entry, only the
    // managers that this node asked to join know that number.
    if snapshot.cluster().is_none() {
        return Ok(node);
    }
    let judged = judge(certificate, snapshot);
    if let Ok((_, NodeRole::Manager)) = judged {
        return Ok(node);
    }
    if replica == Freshness::Unknown {
        if is_vouched(certificate.fingerprint, vouchers, snapshot) {
            return Ok(node);
        }
        // This status code makes the caller connect again, with its newest certificate and
        // vouchers.
        return Err(Status::unauthenticated(format!(
            "no manager that is known here vouches for the key of node {node}"
        )));
    }
    let known = snapshot.node(&node);
    match judged?.0 {
        node if known.is_some_and(|known| known.role == NodeRole::Manager) => Err(
            Status::unauthenticated(format!("the manager of node {node} has a newer certificate")),
        ),
        node => Err(is_worker(node)),
    }
}

/// Admits a node with a manager's certificate, unless the node was removed or demoted after the
/// certificate was signed. This is only enough for calls that check the caller again after a quorum
/// round.
pub(crate) fn newcomer<T>(
    request: &Request<T>,
    snapshot: &Snapshot,
) -> Result<Certificate, Status> {
    not_removed(peer_certificate(request)?, snapshot)
}

fn not_removed(certificate: Certificate, snapshot: &Snapshot) -> Result<Certificate, Status> {
    let identity = certificate.identity;
    if identity.role < NodeRole::Manager {
        return Err(is_worker(identity.node));
    }
    // The TLS handshake has already rejected nodes of other clusters.
    let Some(cluster) = snapshot.cluster() else { return Ok(certificate) };
    let known = snapshot.node(&identity.node);
    let is_removed = cluster.removed_nodes.iter().any(|it| it.node == identity.node);
    let is_revoked =
        known.and_then(|node| node.revoked_at).is_some_and(|at| certificate.signed_at() <= at);
    if is_removed || is_revoked || cluster.id != identity.cluster {
        return match judge(&certificate, snapshot)? {
            // The authority signs the key of a manager before the state contains it.
            (_, NodeRole::Manager) => Ok(certificate),
            // The certificate is older than the present key of the node's manager.
            (node, _) if known.is_some_and(|known| known.role == NodeRole::Manager) => {
                Err(Status::unauthenticated(format!(
                    "the manager of node {node} has a newer certificate"
                )))
            }
            (node, _) => Err(is_worker(node)),
        };
    }
    Ok(certificate)
}

fn is_worker(node: NodeId) -> Status {
    Status::permission_denied(format!("node {node} is not a manager"))
}

/// Whether a manager with a known key vouches for `key`, directly or through other managers.
///
/// A voucher is only valid for replicas that have not applied its log index yet. So every replica
/// that has applied the removal of a manager ignores the vouchers of that manager.
fn is_vouched(key: Fingerprint, vouchers: &[Voucher], snapshot: &Snapshot) -> bool {
    let newer: Vec<_> = vouchers.iter().filter(|it| it.as_of > snapshot.applied()).collect();
    let mut reached = vec![key];
    let mut next = 0;
    while let Some(key) = reached.get(next).copied() {
        for voucher in newer.iter().filter(|voucher| voucher.key == key) {
            let is_manager = |node: &Node| role_of(voucher.by, node) == Some(NodeRole::Manager);
            if snapshot.nodes().any(|node| is_manager(node)) {
                return true;
            }
            if !reached.contains(&voucher.by) {
                reached.push(voucher.by);
            }
        }
        next += 1;
    }
    false
}

/// The calling node and its certificate.
pub(crate) fn certified<T>(
    request: &Request<T>,
    snapshot: &Snapshot,
) -> Result<(NodeId, Certificate), Status> {
    let certificate = peer_certificate(request)?;
    judge(&certificate, snapshot).map(|(node, _)| (node, certificate))
}

/// The calling node. Its role is the lower one of those in its certificate and in the state.
fn member<T>(request: &Request<T>, snapshot: &Snapshot) -> Result<(NodeId, NodeRole), Status> {
    judge(&peer_certificate(request)?, snapshot)
}

/// The certificate of the caller's connection.
pub(crate) fn peer_certificate<T>(request: &Request<T>) -> Result<Certificate, Status> {
    let peer = swarm_crypto::tls::peer(request.extensions());
    let certificate = peer
        .and_then(|peer| peer.certificate)
        .ok_or_else(|| Status::unauthenticated("a certificate of this cluster is required"))?;
    // The handshake checked the expiry, but a connection may outlive the certificate.
    if certificate.not_after < Timestamp::now() {
        return Err(Status::unauthenticated("the certificate has expired: renew it"));
    }
    Ok(certificate)
}

/// The highest role that a key proves for the node; `None` for a key of another node.
///
/// The key with which a node joined is unencrypted on its disk. Once its manager has a separate
/// key, which the unlock key protects, the first key only proves the worker role.
pub(crate) fn role_of(key: Fingerprint, node: &Node) -> Option<NodeRole> {
    let is_own = node.key_fingerprint == key.0;
    if node.manager_key == key.0 || is_own && node.manager_key.is_empty() {
        return Some(node.role);
    }
    is_own.then_some(NodeRole::Worker)
}

/// The node in a certificate. Its role is the lowest one of those in the certificate, for its key,
/// and in the state.
pub(crate) fn judge(
    certificate: &Certificate,
    snapshot: &Snapshot,
) -> Result<(NodeId, NodeRole), Status> {
    let identity = certificate.identity;
    let Some(cluster) = snapshot.cluster() else {
        return Err(Status::unavailable("this manager has not received the cluster's state yet"));
    };
    if cluster.id != identity.cluster {
        return Err(Status::permission_denied(format!(
            "the certificate belongs to cluster {}, not to this one",
            identity.cluster
        )));
    }
    let Some(node) = snapshot.node(&identity.node) else {
        let mut refusal = Status::permission_denied(format!(
            "node {} is not part of the cluster: it was removed, join it again",
            identity.node
        ));
        if cluster.removed_nodes.iter().any(|removed| removed.node == identity.node) {
            refusal.metadata_mut().insert(NODE_REMOVED, MetadataValue::from_static("1"));
        }
        return Err(refusal);
    };
    let role = role_of(certificate.fingerprint, node).ok_or_else(|| {
        Status::unauthenticated(format!(
            "the certificate does not match the current key of node {}",
            identity.node
        ))
    })?;
    Ok((identity.node, identity.role.min(role)))
}

#[cfg(test)]
mod tests;
