//! The work that managers give a node for an operation on volumes.

use std::time::Duration;

use super::volume::Volume;
use crate::fault::CopyFault;
use crate::history::HistorySnapshot;
use crate::{CopyId, NetworkId, NodeId, OperationId, Sensitive, Task};

/// The part of an operation that one node carries out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeJob {
    /// The operation.
    pub id: OperationId,
    /// Its volumes, sorted by name. Each has this operation, and no other.
    pub volumes: Vec<Volume>,
    /// For a transfer: the other node.
    pub peer: Option<NodeId>,
    /// SHA-256 of each public key that `peer` may show. A former manager can sign any node id.
    pub peer_keys: Vec<Vec<u8>>,
    /// For the sender of a transfer: `HOST:PORT` of the other node.
    pub peer_addr: String,
    /// The node only accepts the transfer from `peer`.
    pub is_receiver: bool,
    /// Images that the node needs before the tasks stop.
    pub images: Vec<ImagePull>,
    /// The repository for each volume whose operation uses restic.
    pub repositories: Vec<BackupRepository>,
    /// Why the managers cannot name these repositories; `None` if they can.
    pub repository_fault: Option<CopyFault>,
}

/// A backup or an export that is freezing tasks. All nodes learn of it, because the health checks of those
/// tasks' clients may fail meanwhile.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AnnouncedPause {
    /// The node that freezes.
    pub node: NodeId,
    /// The name of the volume there.
    pub volume: String,
    /// The longest time that the pause may take.
    pub limit: Duration,
    /// The stacks of the frozen tasks. The empty name stands for all services without a stack.
    pub stacks: Vec<String>,
    /// Their networks, apart from the ingress network.
    pub networks: Vec<NetworkId>,
}

impl AnnouncedPause {
    /// True if the task may be a client of the frozen ones.
    #[must_use]
    pub fn concerns(&self, task: &Task) -> bool {
        let stack = task.template.service_annotations.stack();
        self.stacks.iter().any(|it| it == stack)
            || task.networks.iter().any(|it| self.networks.contains(&it.network))
    }
}

/// A copy that its node must remove.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObsoleteCopy {
    /// Its name on the node.
    pub name: String,
    /// The id in its mark; `None` for a copy without one, such as of a rehearsal's `per-node` volume.
    pub copy: Option<CopyId>,
    /// If not empty, the node keeps a copy that has changed since this snapshot.
    pub snapshot: String,
    /// If set, the node first adds the copy to the history, as this snapshot.
    pub keep_as: Option<HistorySnapshot>,
}

/// An image and the login for its registry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImagePull {
    /// Its reference.
    pub image: String,
    /// As `X-Registry-Auth`; empty for none.
    pub registry_auth: Sensitive,
    /// The [owner](crate::spec::Annotations::image_owner) for which the node gets it.
    pub owner: String,
}

/// The restic repository of one volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupRepository {
    /// Its address.
    pub address: String,
    /// Lines `KEY=VALUE`, with the password that managers derive for this volume.
    pub env_file: Sensitive,
    /// The id under which the cluster writes; empty if it only reads.
    pub writer: String,
    /// The address of the repository that names the owner.
    pub claims_address: String,
    /// As `env_file`, for that repository.
    pub claims_env_file: Sensitive,
}
