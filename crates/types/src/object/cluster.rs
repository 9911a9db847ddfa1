//! The one object that stands for the whole cluster.

use std::time::Duration;

use ipnetwork::{IpNetwork, Ipv4Network};

use super::Meta;
use super::certificate::{AcmeAccount, KeyPair};
use crate::fault::{ClusterBackupFault, CopyFault};
use crate::spec::cluster::ClusterSpec;
use crate::spec::network::encrypted_port;
use crate::{ClockOffset, ClusterId, ClusterTime, Node, NodeId, Sensitive, Timestamp};

/// The cluster's settings, certificate authority and keys. There is exactly one, created when the
/// cluster is founded and never removed.
///
/// Users write [`spec`](Self::spec) with [`Change::UpdateCluster`](crate::Change::UpdateCluster).
/// Managers write the other fields, except `removed_nodes` and `stacks_without_defaults`, with
/// [`Change::SetCluster`](crate::Change::SetCluster), which refuses to lower `epoch`, `level` or
/// `key_clock`. The object holds private keys and join tokens, so don't hand it to clients as it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Cluster {
    /// Its id; also the organisation in every certificate.
    pub id: ClusterId,
    /// A user's update raises `spec_version`; a manager's write raises `decided_version`.
    pub meta: Meta,
    /// The settings that users can change while the cluster runs.
    pub spec: ClusterSpec,
    /// The root that signs node certificates, and the join tokens that pin it.
    pub root_ca: RootCa,
    /// The root for names under `.internal` and `.localhost`. The first leader makes it.
    pub internal_root: Option<KeyPair>,
    /// The key for ACME servers; `None` until a user sets an email address for them.
    pub acme_account: Option<AcmeAccount>,
    /// Grows with every forced new cluster; requests of another epoch are refused.
    pub epoch: u64,
    /// Whether `swarm restore --drill` made the cluster. A drill never becomes a normal cluster.
    pub is_drill: bool,
    /// In a drill, the volumes that former nodes had with options, such as for NFS.
    pub former_unmanaged_volumes: Vec<String>,
    /// Level at which changes are written; every member supports it.
    pub level: u32,
    /// Pools overlay networks are cut from.
    pub address_pools: Vec<IpNetwork>,
    /// Prefix length of a subnet cut from a pool.
    pub subnet_size: u8,
    /// UDP port of VXLAN.
    pub data_path_port: u16,
    /// The lowest VXLAN network identifier (24 bits) that the allocator uses. It is drawn at random
    /// when the cluster is founded.
    pub vni_base: u32,
    /// Keys of encrypted networks, oldest first: one that is still accepted, the one that nodes send
    /// with, and the next. Empty without such a network.
    pub data_path_keys: Vec<DataPathKey>,
    /// Generation of the newest key ever created.
    pub key_clock: u64,
    /// The last restore of the cluster; `None` if there was none.
    pub restored: Option<RestorePoint>,
    /// How often users have asked for a backup in the repository.
    pub backup_requests: u64,
    /// Key that unlocks managers; empty without autolock.
    pub unlock_key: Sensitive,
    /// Key that seals the cluster's backups in the repository; `None` before the first setup.
    pub backup_key: Option<Sensitive>,
    /// True from each change of that key, the address or the backup secret until a client confirms that it has
    /// written a recovery file.
    pub backup_key_needs_export: bool,
    /// The stacks that get no default backups until their next deploy, because the cluster had them and a repository
    /// before it had such defaults. The empty name stands for what belongs to no stack.
    pub stacks_without_defaults: Vec<String>,
    /// The random id under which this cluster owns a backup repository; empty before the first setup.
    /// Each restore draws another one.
    pub repository_owner: String,
    /// The result of the leader's last check of that repository.
    pub repository: RepositoryStatus,
    /// Certificates of removed nodes, refused until they expire.
    pub removed_nodes: Vec<RemovedNode>,
}

impl Cluster {
    /// UDP port of VXLAN in encrypted networks.
    #[must_use]
    pub const fn encrypted_data_path_port(&self) -> u16 {
        encrypted_port(self.data_path_port)
    }

    /// Whether the node is known only from the backup: it has not connected since the restore.
    #[must_use]
    pub fn is_former_node(&self, node: &Node) -> bool {
        let is_in_backup = |it: &RestorePoint| node.meta.created_at <= it.written_at;
        node.unreported_since != 0 && self.restored.as_ref().is_some_and(is_in_backup)
    }

    /// The pools that networks get their subnets from.
    #[must_use]
    pub fn ipv4_pools(&self) -> Vec<Ipv4Network> {
        let pools = self.address_pools.iter().filter_map(|pool| match pool {
            IpNetwork::V4(pool) => Some(*pool),
            IpNetwork::V6(_) => None,
        });
        pools.collect()
    }
}

/// The cluster's certificate authority.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RootCa {
    /// PEM of the root certificate; the trust bundle.
    pub cert: String,
    /// PEM of its key; empty when an external authority signs.
    pub key: Sensitive,
    /// Digest of the certificate in the join tokens, base 36.
    pub digest: String,
    /// Token with which a worker joins.
    pub worker_token: Sensitive,
    /// Token with which a manager joins.
    pub manager_token: Sensitive,
    /// The root being rotated to.
    pub rotation: Option<RootRotation>,
    /// `force_rotate` of the spec when the root was last changed.
    pub last_forced_rotation: u64,
    /// PEM of the present root, signed by the one before, for nodes that missed the end of the
    /// rotation; empty without any.
    pub cross_signed: String,
}

/// A root being rotated to.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RootRotation {
    /// PEM of the next root.
    pub cert: String,
    /// PEM of its key.
    pub key: Sensitive,
    /// PEM of the next root, signed by the present one.
    pub cross_signed: String,
}

/// A key of encrypted networks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DataPathKey {
    /// The key, 32 bytes. Nodes derive another one from it for each pair of nodes and direction.
    pub key: Sensitive,
    /// One more than that of the key before.
    pub generation: u64,
    /// When it was made.
    pub created_at: ClusterTime,
}

/// A cached view of the backup repository. Each write also reads the owner from the repository.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RepositoryStatus {
    /// Whether this cluster is the owner.
    pub state: RepositoryState,
    /// Why the leader cannot read or claim the repository; `None` if it can.
    pub fault: Option<CopyFault>,
}

impl From<RepositoryState> for RepositoryStatus {
    fn from(state: RepositoryState) -> Self {
        Self { state, fault: None }
    }
}

/// Whether a cluster owns its backup repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RepositoryState {
    /// The address is new. The leader claims the repository if no cluster has used it.
    Unclaimed,
    /// The repository names this cluster, or the cluster has no repository.
    #[default]
    Owned,
    /// Owned before `--force-new-cluster`. Unreported nodes may still write under the same id.
    Forced,
    /// Another cluster is the owner.
    Foreign,
    /// The claim of this cluster has vanished.
    Missing,
}

/// Where a restored cluster began. A repeated `swarm restore` continues from it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestorePoint {
    /// The manager that the restore made.
    pub node: NodeId,
    /// Id of restic's snapshot, or a hash that identifies the file.
    pub backup: String,
    /// Log index of the restore. Objects with a higher version were written since.
    pub index: u64,
    /// Time of the last write that the backup has.
    pub written_at: ClusterTime,
}

/// Results of the leader's jobs on the repository with the cluster's backups.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterBackupStatus {
    /// The newest backup.
    pub last: Option<SavedBackup>,
    /// The last attempt to back up.
    pub attempt: Option<Attempt>,
    /// The last `restic check`. Before the first one, the time of the first backup.
    pub check: Option<Attempt>,
    /// [`Cluster::backup_requests`] when the last attempt began.
    pub served_requests: u64,
    /// The last attempt to save the images that no registry has.
    pub images: Option<ImageAttempt>,
}

/// How a backup of the images ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImageAttempt {
    /// The newest backup of the state when the attempt began, as [`SavedBackup::snapshot`].
    pub snapshot: String,
    /// When it ended.
    pub ended_at: ClusterTime,
    /// Why it failed; `None` after a success.
    pub fault: Option<ClusterBackupFault>,
}

/// A backup of the cluster in the repository.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SavedBackup {
    /// Id of restic's snapshot.
    pub snapshot: String,
    /// The point in time that it captures.
    pub taken_at: ClusterTime,
    /// How far the cluster's clock was ahead of the wall clock at that moment.
    pub clock_ahead: ClockOffset,
    /// Hash of its services, networks, secrets, configs, nodes and volumes.
    pub content_hash: u64,
    /// Hash of its keys, tokens and backup settings.
    pub keys_hash: u64,
}

/// How a job on the repository ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attempt {
    /// When it ended.
    pub ended_at: ClusterTime,
    /// Why it failed; `None` after a success.
    pub fault: Option<ClusterBackupFault>,
    /// As [`SavedBackup::keys_hash`], when it began.
    pub keys_hash: u64,
}

/// A node that was removed while its certificate is still valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemovedNode {
    /// The id whose certificates are refused.
    pub node: NodeId,
    /// When the entry can be forgotten.
    pub until: Timestamp,
}

impl Cluster {
    /// How far a node's certificate is backdated, to tolerate clock skew.
    pub const CERT_BACKDATE: Duration = Duration::from_secs(3600);
}
