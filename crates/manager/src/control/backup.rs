//! Checks the settings of backups, takes their repository over, and serves the content of the recovery file.
//!
//! The key is independent of the repository's password, and no worker gets it.

use std::time::Duration;

use swarm_crypto::backup::generate_passphrase;
use swarm_proto::{field, v1};
use swarm_state::Snapshot;
use swarm_storage::transfer::restic::Root;
use swarm_types::fault::CopyFault;
use swarm_types::object::cluster::RepositoryState;
use swarm_types::spec::cluster::BackupConfig;
use swarm_types::spec::secret::SecretSpec;
use swarm_types::{Change, Cluster, Expect, Expected, IdSource, ObjectId, RequestId, Sensitive};
use tonic::Status;

use super::outcome::was_applied;
use super::read::cluster;
use super::{Control, invalid};
use crate::backup_repository::{backup_root, disown_repository, probe, root_of};
use crate::leader::cluster_backup::schedule;
use crate::leader::repository::refresh;

/// How long a take-over waits for the leader's first check of a new address.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Control {
    /// The request is part of the state, so it survives a change of the leader.
    pub(super) async fn count_backup_request(
        &self,
        request: RequestId,
    ) -> Result<v1::RequestBackupResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        if let Some(why) = schedule::refusal(&snapshot) {
            return Err(Status::failed_precondition(why));
        }
        let old = cluster(&snapshot)?;
        let next = Cluster { backup_requests: old.backup_requests + 1, ..old.clone() };
        let what = Expected::Decided(old.meta.decided_version);
        let expect = vec![Expect { object: ObjectId::Cluster(old.id), what }];
        let counted = self.change(request, expect, Change::SetCluster(Box::new(next))).await;
        let has_grown = cluster(&self.core.raft.snapshot())?.backup_requests > old.backup_requests;
        match counted {
            // The backup for a concurrent request also begins after this call, and serves both.
            Err(_) if has_grown => self.change_all(request, Vec::new(), Vec::new()).await?,
            counted => counted?,
        }
        Ok(v1::RequestBackupResponse {})
    }

    pub(super) async fn backup_key(&self) -> Result<v1::BackupKeyResponse, Status> {
        response(&self.view(false).await?.snapshot)
    }

    pub(super) async fn rotate_backup_key(
        &self,
        request: RequestId,
    ) -> Result<v1::BackupKeyResponse, Status> {
        let snapshot = self.view(false).await?.snapshot;
        if !was_applied(&snapshot, request)? {
            let old = cluster(&snapshot)?;
            stored_key(old)?;
            let mut next = old.clone();
            generate_key(&mut next);
            let what = Expected::Decided(old.meta.decided_version);
            let expect = vec![Expect { object: ObjectId::Cluster(old.id), what }];
            self.change(request, expect, Change::SetCluster(Box::new(next))).await?;
        }
        response(&self.core.raft.snapshot())
    }

    /// Serving the key proves nothing: the response may get lost, or the client's disk may be full.
    pub(super) async fn confirm_backup_key(
        &self,
        request: RequestId,
        saved: Option<v1::Sensitive>,
    ) -> Result<v1::ConfirmBackupKeyResponse, Status> {
        let saved: Sensitive = field::part(saved, "key").map_err(invalid)?;
        let snapshot = self.view(false).await?.snapshot;
        let old = cluster(&snapshot)?;
        if *stored_key(old)? != saved {
            return Err(Status::failed_precondition(
                "the backup key was replaced meanwhile: save the new one with `swarm backup-key`",
            ));
        }
        if old.backup_key_needs_export {
            let next = Cluster { backup_key_needs_export: false, ..old.clone() };
            let what = Expected::Decided(old.meta.decided_version);
            let expect = vec![Expect { object: ObjectId::Cluster(old.id), what }];
            self.change(request, expect, Change::SetCluster(Box::new(next))).await?;
        }
        Ok(v1::ConfirmBackupKeyResponse {})
    }

    pub(super) async fn take_over(&self) -> Result<v1::TakeOverRepositoryResponse, Status> {
        let old = tokio::time::timeout(CLAIM_TIMEOUT, self.examined_cluster()).await;
        let old = old.map_err(|_| {
            Status::failed_precondition("the backup repository does not answer: try again")
        })??;
        if old.repository.state == RepositoryState::Forced {
            // Managers that `--force-new-cluster` excluded may still write under this id.
            let what = Expected::Decided(old.meta.decided_version);
            let expect = vec![Expect { object: ObjectId::Cluster(old.id), what }];
            let mut next = old;
            disown_repository(&mut next);
            let request = IdSource::system().draw();
            self.change(request, expect, Change::SetCluster(Box::new(next))).await?;
        } else if old.repository.state == RepositoryState::Owned {
            // The claim would hide a deletion of the repository that the leader has not seen yet.
            self.refresh_repository().await?;
        }
        let root = backup_root(&self.core.raft.snapshot()).map_err(|it| refused(&it))?;
        root.claim().await.map_err(|error| Status::failed_precondition(error.to_string()))?;
        match self.refresh_repository().await? {
            RepositoryState::Owned => Ok(v1::TakeOverRepositoryResponse {}),
            _ => Err(Status::failed_precondition(
                "another cluster took the repository over meanwhile: try again",
            )),
        }
    }

    /// Waits while the leader may create the repository, because two `restic init` would break it.
    async fn examined_cluster(&self) -> Result<Cluster, Status> {
        loop {
            let found = cluster(&self.view(false).await?.snapshot)?.clone();
            if found.is_drill {
                return Err(Status::failed_precondition(
                    "a drill never takes the backup repository over",
                ));
            }
            if found.spec.backup.is_none() {
                return Err(refused(&CopyFault::NoRepository));
            }
            if found.repository.state != RepositoryState::Unclaimed {
                return Ok(found);
            }
            if let Some(fault) = &found.repository.fault {
                return Err(refused(fault));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Tries twice, because the leader may record the same result first.
    async fn refresh_repository(&self) -> Result<RepositoryState, Status> {
        match refresh(&self.core).await {
            Ok(state) => Ok(state),
            Err(_) => refresh(&self.core).await.map_err(Status::failed_precondition),
        }
    }
}

/// Tries new backup settings before they are stored.
pub(super) async fn check_settings(
    snapshot: &Snapshot,
    new: Option<&BackupConfig>,
) -> Result<(), Status> {
    let old = cluster(snapshot)?;
    if new == old.spec.backup.as_ref() {
        return Ok(());
    }
    let Some(new) = new else { return Ok(()) };
    probe(&root_of(snapshot, new).map_err(|it| invalid(it.with_advice()))?).await.map_err(invalid)
}

/// Generates the key and the owner's id at the first setup. `next` has the new spec.
pub(super) fn apply_settings(next: &mut Cluster, old: Option<&BackupConfig>) {
    if next.spec.backup.as_ref() != old {
        if next.backup_key.is_none() {
            generate_key(next);
        }
        next.backup_key_needs_export = true;
        next.repository.fault = None;
    }
    if next.spec.backup.as_ref().map(|it| &it.repository) != old.map(|it| &it.repository) {
        if next.repository_owner.is_empty() {
            disown_repository(next);
        }
        next.repository = RepositoryState::Unclaimed.into();
    }
}

fn generate_key(cluster: &mut Cluster) {
    cluster.backup_key = Some(generate_passphrase());
    cluster.backup_key_needs_export = true;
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
    probe(&root).await.map_err(invalid)
}

fn response(snapshot: &Snapshot) -> Result<v1::BackupKeyResponse, Status> {
    let cluster = cluster(snapshot)?;
    let config = cluster.spec.backup.as_ref();
    let secret =
        config.and_then(|it| snapshot.secret_by_name(&it.secret)).filter(|it| !it.internal);
    Ok(v1::BackupKeyResponse {
        key: Some(stored_key(cluster)?.into()),
        repository: config.map(|it| it.repository.clone()).unwrap_or_default(),
        env_file: secret.map(|it| (&it.spec.data).into()),
    })
}

fn stored_key(cluster: &Cluster) -> Result<&Sensitive, Status> {
    let key = cluster.backup_key.as_ref();
    key.ok_or_else(|| refused(&CopyFault::NoRepository))
}

fn refused(fault: &CopyFault) -> Status {
    Status::failed_precondition(fault.with_advice())
}
