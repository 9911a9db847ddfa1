//! Checks the settings of backups, and serves the key that seals the cluster's backups.
//!
//! The key is independent of the repository's password, and no worker gets it.

use swarm_crypto::backup::generate_passphrase;
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_transfer::restic::Root;
use swarm_types::spec::cluster::BackupConfig;
use swarm_types::spec::secret::SecretSpec;
use swarm_types::{Change, Cluster, Expect, Expected, ObjectId, RequestId, Sensitive};
use tonic::Status;

use super::read::cluster;
use super::{Control, invalid};
use crate::backup_repository::{probe, root_of};

impl Control {
    pub(super) async fn backup_key(&self) -> Result<v1::BackupKeyResponse, Status> {
        response(&self.view(false).await?.snapshot)
    }

    pub(super) async fn rotate_backup_key(
        &self,
        request: RequestId,
    ) -> Result<v1::BackupKeyResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        // A repeated request gets the first answer.
        if snapshot.request(&request).is_none() {
            let old = cluster(&snapshot)?;
            stored_key(old)?;
            let backup_key = Some(generate_passphrase());
            let next = Cluster { backup_key, ..old.clone() };
            let what = Expected::Decided(old.meta.decided_version);
            let expect = vec![Expect { object: ObjectId::Cluster(old.id), what }];
            self.change(request, expect, Change::SetCluster(Box::new(next))).await?;
        }
        response(&self.core.raft.snapshot())
    }
}

/// Tries new backup settings before they are stored. Returns warnings for the user.
pub(super) async fn check_settings(
    snapshot: &Snapshot,
    new: Option<&BackupConfig>,
) -> Result<Vec<String>, Status> {
    let old = cluster(snapshot)?;
    let Some(new) = new.filter(|_| new != old.spec.backup.as_ref()) else { return Ok(Vec::new()) };
    let count = probe(&root_of(snapshot, new).map_err(invalid)?).await.map_err(invalid)?;
    // A cluster without a key has never saved a backup.
    let warning = (count > 0 && old.backup_key.is_none()).then(|| {
        format!(
            "{} has backups of another cluster: this cluster's backups will expire them; if that \
             cluster still runs, use another address",
            new.repository
        )
    });
    Ok(Vec::from_iter(warning))
}

/// Draws the key at the first setup. `next` has the new spec.
pub(super) fn apply_settings(next: &mut Cluster, old: Option<&BackupConfig>) {
    if next.spec.backup.as_ref() != old {
        next.backup_key.get_or_insert_with(generate_passphrase);
    }
}

/// Refuses new content for the backup secret that does not open the repository.
pub(super) async fn check_rotation(snapshot: &Snapshot, new: &SecretSpec) -> Result<(), Status> {
    let config = cluster(snapshot)?.spec.backup.as_ref();
    let current = config.and_then(|config| snapshot.secret_by_name(&config.secret));
    let (Some(config), Some(current)) = (config, current) else { return Ok(()) };
    if current.spec.annotations.name != new.annotations.name || current.spec.data == new.data {
        return Ok(());
    }
    let root = Root::parse(&config.repository, new.data.expose()).map_err(invalid)?;
    probe(&root).await.map(drop).map_err(invalid)
}

fn response(snapshot: &Snapshot) -> Result<v1::BackupKeyResponse, Status> {
    Ok(v1::BackupKeyResponse { key: Some(stored_key(cluster(snapshot)?)?.into()) })
}

fn stored_key(cluster: &Cluster) -> Result<&Sensitive, Status> {
    let key = cluster.backup_key.as_ref();
    key.ok_or_else(|| Status::failed_precondition(swarm_planner::NO_REPOSITORY))
}
