//! Objects with empty or default fields. A test names only the fields that matter to it:
//! `Node { status, ..objects::node(id, role) }`.
//!
//! For services and networks, use `Service::new` and `Network::new`.

use swarm_types::history::{RestoreSource, SourceKind};
use swarm_types::object::volume::{CurrentCopy, VolumeScope};
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationPhase, OperationProgress, StandbyCopy,
};
use swarm_types::object::volume_restore::StackRestore;
use swarm_types::spec::Annotations;
use swarm_types::spec::node::{NodeRole, NodeSpec};
use swarm_types::spec::secret::SecretSpec;
use swarm_types::{
    Cluster, ClusterId, ClusterTime, CopyId, LEVEL, Meta, Node, NodeId, OperationId, Secret,
    SecretId, Volume, VolumeId, defaults,
};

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
        backup_key_needs_export: false,
        stacks_without_defaults: Vec::new(),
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

/// The `single` volume `pg` on that node, in its second generation.
#[must_use]
pub fn volume(node: NodeId) -> Volume {
    Volume {
        id: VolumeId::MIN,
        meta: Meta::default(),
        annotations: Annotations { name: "pg".to_owned(), ..Annotations::default() },
        stack: String::new(),
        scope: VolumeScope::Single,
        slot: 1,
        anonymous_path: String::new(),
        folder: None,
        declared: Default::default(),
        former_stacks: Vec::new(),
        images: Vec::new(),
        node: Some(node),
        removed_hostname: String::new(),
        activity: Default::default(),
        generation: 2,
        copy: CurrentCopy::Recorded { id: CopyId::MIN, revision: 0 },
    }
}

/// The standby copy `pg.standby-b` on that node, taken at the Unix epoch.
#[must_use]
pub fn standby(node: NodeId) -> StandbyCopy {
    StandbyCopy {
        position: None,
        node,
        name: "pg.standby-b".to_owned(),
        snapshot: "b".to_owned(),
        round_started_at: ClusterTime::default(),
        taken_at: ClusterTime::default(),
        clock_ahead: Default::default(),
    }
}

/// An operation that has copied 1 kB of 4 kB to that node.
#[must_use]
pub fn operation(kind: OperationKind, node: NodeId) -> Operation {
    Operation {
        id: OperationId::MIN,
        kind,
        failover_began_as: None,
        group: 0,
        data_revision: None,
        at_rest: None,
        nodes: Vec::new(),
        reported: None,
        phase: OperationPhase::Copying,
        node,
        copy: String::new(),
        snapshot: String::new(),
        restore: None,
        new_volume: String::new(),
        is_scheduled: true,
        by_deployer: false,
        force: false,
        started_at: ClusterTime::default(),
        stopping_since: None,
        progress: OperationProgress { bytes: 1_000, total_bytes: 4_000, ..Default::default() },
    }
}

/// An admin's restore of a stack that changes no spec.
#[must_use]
pub fn stack_restore(name: &str) -> StackRestore {
    StackRestore {
        name: name.to_owned(),
        revision: None,
        taken_at: None,
        is_before_release: false,
        progress_deadline: swarm_types::defaults::PROGRESS_DEADLINE,
        principal: swarm_types::Principal::LocalAdmin,
        caller: "ann".to_owned(),
        stopped: Vec::new(),
    }
}

/// A snapshot in the history of a volume, on the volume's node.
#[must_use]
pub fn history_source(volume: &str) -> RestoreSource {
    let id = OperationId::MAX.to_string();
    RestoreSource {
        volume: volume.to_owned(),
        kind: SourceKind::Local,
        id,
        node: None,
        taken_at: None,
    }
}
