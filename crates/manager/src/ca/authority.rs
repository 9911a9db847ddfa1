//! Signs certificates for the manager's own node. Uses the authority's key in the local replica.

use std::time::{Duration, Instant};

use swarm_crypto::ca::{Fingerprint, wanted_tls_info};
use swarm_raft::{Lane, Raft};
use swarm_state::Snapshot;
use swarm_types::object::node::TlsInfo;
use swarm_types::spec::node::NodeRole;
use swarm_types::{Change, Cluster, Group, IdSource, Node, NodeId};
use tonic::Status;

use super::{sign, sign_as};
use crate::errors;

/// How long a quorum may take to commit a key.
const DEADLINE: Duration = Duration::from_secs(5);

/// The cluster's certificate authority, for the manager's own node. Works without a running
/// manager.
#[derive(Clone, Debug)]
pub struct Authority {
    node: NodeId,
    raft: Raft,
}

impl Authority {
    /// An authority that only signs for `node`.
    #[must_use]
    pub const fn new(node: NodeId, raft: Raft) -> Self {
        Self { node, raft }
    }

    /// Renews the certificate of the node with the data in the local replica, even if the
    /// certificate has expired. Returns the chain in PEM.
    ///
    /// # Errors
    ///
    /// The replica does not know the node or has no key of the authority, or the request is
    /// malformed or has another key.
    pub fn renew(&self, csr: &[u8]) -> Result<String, Status> {
        let snapshot = self.raft.snapshot();
        let (cluster, node) = self.own(&snapshot)?;
        sign(cluster, node, csr)
    }

    /// The root certificate for nodes to trust, and the issuer of their certificates, according to
    /// this replica. `None` before it knows a cluster.
    #[must_use]
    pub fn wanted_tls_info(&self) -> Option<TlsInfo> {
        wanted_tls_info(&self.raft.snapshot().cluster()?.root_ca).ok()
    }

    /// Log index that the replica has applied.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.raft.snapshot().applied()
    }

    /// Whether the manager has a key of its own, separate from the key of its node.
    #[must_use]
    pub fn has_manager_key(&self) -> bool {
        self.raft.snapshot().node(&self.node).is_some_and(|node| !node.manager_key.is_empty())
    }

    /// Signs a separate key for the manager on the node. The certificate becomes valid once
    /// [`Self::set_manager_key`] has committed the key. Returns the chain in PEM.
    ///
    /// # Errors
    ///
    /// As [`Self::renew`].
    pub fn sign_manager_key(&self, csr: &[u8]) -> Result<String, Status> {
        let snapshot = self.raft.snapshot();
        let (cluster, node) = self.own(&snapshot)?;
        sign_as(NodeRole::Manager, cluster, node, csr)
    }

    /// Replaces the manager key of this node by `key`. Returns the log index from which `key` is
    /// valid.
    ///
    /// # Errors
    ///
    /// No quorum committed the change in time, or the node is not a manager.
    pub async fn set_manager_key(&self, key: Fingerprint) -> Result<u64, Status> {
        let group = Group {
            request: IdSource::system().draw(),
            expect: Vec::new(),
            changes: vec![Change::SetManagerKey(self.node, key.0.to_vec())],
        };
        // The leader now refuses the former key, so this replica may get no entry until the manager
        // presents the new one.
        let proposed = self.raft.commit(Lane::Control, group, Instant::now() + DEADLINE).await;
        proposed.map(|accepted| accepted.version).map_err(|error| errors::not_proposed(&error))
    }

    fn own<'a>(&self, snapshot: &'a Snapshot) -> Result<(&'a Cluster, &'a Node), Status> {
        let missing =
            || Status::failed_precondition("this manager's replica does not know its node");
        let cluster = snapshot.cluster().ok_or_else(missing)?;
        Ok((cluster, snapshot.node(&self.node).ok_or_else(missing)?))
    }
}
