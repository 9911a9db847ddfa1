//! The backup repositories of the cluster.
//!
//! Only managers know the user's password. A node gets the derived password of one volume's
//! repository, while it has a job for that volume.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_storage::transfer::restic::Root;
use swarm_types::fault::CopyFault;
use swarm_types::object::cluster::RepositoryState;
use swarm_types::object::volume_job::BackupRepository;
use swarm_types::spec::cluster::BackupConfig;
use swarm_types::{Cluster, ClusterId, IdSource};

/// Shorter than the 30 s that a client waits for an answer.
const PROBE_DEADLINE: Duration = Duration::from_secs(20);

/// The user's address and credentials. Includes the owner id that writes need, except in a drill.
///
/// # Errors
///
/// The cluster has no repository, or its secret is missing or invalid.
pub fn backup_root(snapshot: &Snapshot) -> Result<Root, CopyFault> {
    let cluster = snapshot.cluster().ok_or(CopyFault::NoRepository)?;
    let root = root_of(snapshot, cluster.spec.backup.as_ref().ok_or(CopyFault::NoRepository)?)?;
    Ok(if cluster.is_drill { root } else { root.writing_as(&cluster.repository_owner) })
}

/// Gives the cluster an id that no repository names as its owner.
pub fn disown_repository(cluster: &mut Cluster) {
    let id: ClusterId = IdSource::system().draw();
    cluster.repository_owner = id.to_string();
    cluster.repository = RepositoryState::Foreign.into();
}

/// As [`backup_root`], for settings that are not stored yet.
pub(crate) fn root_of(snapshot: &Snapshot, config: &BackupConfig) -> Result<Root, CopyFault> {
    let name = &config.secret;
    let secret = snapshot.secret_by_name(name).filter(|secret| !secret.internal);
    let secret = secret.ok_or_else(|| CopyFault::NoSecret { secret: name.clone() })?;
    Root::parse(&config.repository, secret.spec.data.expose()).map_err(CopyFault::from)
}

/// The repository of the volume with that name, as a node gets it.
///
/// # Errors
///
/// As [`backup_root`].
pub fn volume_repository(snapshot: &Snapshot, volume: &str) -> Result<BackupRepository, CopyFault> {
    Ok(BackupRepository::from(&backup_root(snapshot)?.volume(volume)))
}

/// Opens the repository of the cluster without a write.
///
/// # Errors
///
/// A message for the user if the storage is missing or unreachable, or if the password is wrong.
pub(crate) async fn probe(root: &Root) -> Result<(), String> {
    let repository = root.cluster();
    match tokio::time::timeout(PROBE_DEADLINE, repository.snapshots()).await {
        Ok(listed) => listed.map(drop).map_err(|error| error.to_string()),
        Err(_) => {
            let address = repository.address().to_owned();
            let message = format!("no answer within {} s", PROBE_DEADLINE.as_secs());
            Err(swarm_storage::transfer::Error::Unreachable { address, message }.to_string())
        }
    }
}
