//! Objects with empty or default fields. A test names only the fields that matter to it:
//! `Node { status, ..objects::node(id, role) }`.
//!
//! For services and networks, use `Service::new` and `Network::new`.

use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::spec::secret::SecretSpec;
use swarm_types::{Cluster, ClusterId, LEVEL, Meta, Node, NodeId, Secret, SecretId, defaults};

/// A node that has its desired role and has never opened a session.
#[must_use]
pub fn node(id: NodeId, role: NodeRole) -> Node {
    Node {
        id,
        meta: Meta::default(),
        spec: NodeSpec { role, ..NodeSpec::default() },
        description: Default::default(),
        status: Default::default(),
        role,
        key_fingerprint: Vec::new(),
        manager_key: Vec::new(),
        revoked_at: None,
        session: None,
        attachments: Vec::new(),
        volumes: Vec::new(),
        pool: None,
        unreported_since: 0,
    }
}

/// A cluster of the present level, without keys and address pools.
#[must_use]
pub fn cluster(id: ClusterId) -> Cluster {
    Cluster {
        id,
        meta: Meta::default(),
        spec: Default::default(),
        root_ca: Default::default(),
        epoch: 1,
        is_drill: false,
        former_unmanaged_volumes: Vec::new(),
        level: LEVEL,
        address_pools: Vec::new(),
        subnet_size: defaults::SUBNET_SIZE,
        data_path_port: defaults::DATA_PATH_PORT,
        vni_base: 4096,
        data_path_keys: Vec::new(),
        key_clock: 0,
        restored: None,
        backup_requests: 0,
        unlock_key: Default::default(),
        internal_root: None,
        acme_account: None,
        backup_key: None,
        repository_owner: String::new(),
        repository: Default::default(),
        removed_nodes: Vec::new(),
    }
}

/// A secret of a user.
#[must_use]
pub fn secret(id: SecretId, spec: SecretSpec) -> Secret {
    Secret { id, meta: Meta::default(), spec, internal: false }
}
