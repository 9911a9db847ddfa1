//! Settings of the cluster, its root certificate, and the key that unlocks managers.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::v1;
use swarm_proto::{DecodeError, field};
use swarm_types::object::cluster::RestorePoint;
use swarm_types::object::node::TlsInfo;
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::{ClusterId, Meta, Sensitive};

use crate::recovery_file::RecoveryFile;
use crate::retry::{call, read};
use crate::services::request_id;
use crate::{Client, ClientError, Consistency};

/// How long unlocking may take, including the start of the manager.
const UNLOCK_DEADLINE: Duration = Duration::from_secs(60);
/// How long a take-over may take, which runs restic several times.
const TAKE_OVER_DEADLINE: Duration = Duration::from_secs(180);

/// A cluster without its secrets.
#[derive(Clone, PartialEq, Debug)]
pub struct ClusterSettings {
    /// The cluster's id, which is also the organization in its certificates.
    pub id: ClusterId,
    /// Versions and times. An update contains the `spec_version` on which it is based.
    pub meta: Meta,
    /// The settings, without any key.
    pub spec: ClusterSpec,
    /// The last restore of the cluster. Only admins see it.
    pub restored: Option<RestorePoint>,
    /// PEM of the root certificate.
    pub root_cert: String,
    /// The root certificate for nodes to trust, and the issuer of their certificates. During a
    /// rotation, the issuer is the next root.
    pub tls: TlsInfo,
    /// Whether the root certificate is being replaced.
    pub root_rotation_in_progress: bool,
    /// Address pools for the subnets of networks, as `ADDRESS/PREFIX`.
    pub address_pools: Vec<String>,
    /// Prefix length of a network's subnet.
    pub subnet_size: u32,
    /// UDP port of the traffic between containers of different nodes.
    pub data_path_port: u32,
    /// The cluster's own backups; `None` without a backup repository.
    pub backup: Option<v1::ClusterBackupView>,
}

impl Client {
    /// The cluster's settings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader.
    pub fn cluster(&self) -> BoxFuture<'_, Result<ClusterSettings, ClientError>> {
        Box::pin(async move { self.cluster_as(Consistency::Linearizable).await })
    }

    /// As [`Self::cluster`]. With a stale answer, it also works without a leader.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is not a manager.
    pub fn cluster_as(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<ClusterSettings, ClientError>> {
        Box::pin(async move {
            let request = v1::GetClusterRequest { stale: consistency == Consistency::Stale };
            let answer = read!(self.control().get_cluster(request))?;
            let cluster = answer.cluster.unwrap_or_default();
            read(cluster).map_err(|error| self.unreadable(error))
        })
    }

    /// Replaces the settings, unless they have changed since `cluster` was read. Returns warnings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the settings are invalid or have changed.
    pub fn update_cluster<'a>(
        &'a self,
        cluster: &'a ClusterSettings,
        spec: &'a ClusterSpec,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = v1::UpdateClusterRequest {
                request_id: request_id(),
                spec_version: cluster.meta.spec_version,
                spec: Some(spec.into()),
            };
            Ok(call!(self.control().update_cluster(request))?.warnings)
        })
    }

    /// The key that unlocks a manager after a restart; empty without autolock. It comes with a warning if no
    /// quorum has confirmed it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] for a remote user without a leader.
    pub fn unlock_key(&self) -> BoxFuture<'_, Result<(Sensitive, Vec<String>), ClientError>> {
        Box::pin(async move {
            let answer = read!(self.control().get_unlock_key(v1::GetUnlockKeyRequest::default()))?;
            let key = field::part(answer.key, "key").map_err(|error| self.unreadable(error))?;
            Ok((key, answer.warnings))
        })
    }

    /// Waits until no manager would need an earlier unlock key after a restart. Returns warnings if that is
    /// not confirmed. Show a new key to the user before this call.
    pub fn wait_for_key_files(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let request = v1::GetUnlockKeyRequest { wait_for_managers: true };
            match read!(self.control().get_unlock_key(request)) {
                Ok(answer) => answer.warnings,
                Err(error) => vec![format!(
                    "keep any previous unlock key, because the managers have not confirmed the change: {error}"
                )],
            }
        })
    }

    /// Replaces the unlock key.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without autolock.
    pub fn rotate_unlock_key(&self) -> BoxFuture<'_, Result<Sensitive, ClientError>> {
        Box::pin(async move {
            let request = v1::RotateUnlockKeyRequest { request_id: request_id() };
            let answer = call!(self.control().rotate_unlock_key(request))?;
            field::part(answer.key, "key").map_err(|error| self.unreadable(error))
        })
    }

    /// Makes the leader save the cluster in the repository. [`ClusterSettings::backup`] has the result.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the cluster has no repository that it may write to.
    pub fn request_backup(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::RequestBackupRequest { request_id: request_id() };
            call!(self.control().request_backup(request))?;
            Ok(())
        })
    }

    /// What a restore from the repository needs.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the cluster never had a backup repository.
    pub fn backup_key(&self) -> BoxFuture<'_, Result<RecoveryFile, ClientError>> {
        Box::pin(async move {
            let answer = read!(self.control().get_backup_key(v1::GetBackupKeyRequest {}))?;
            RecoveryFile::try_from(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// Replaces the backup key.
    ///
    /// # Errors
    ///
    /// As [`Self::backup_key`].
    pub fn rotate_backup_key(&self) -> BoxFuture<'_, Result<RecoveryFile, ClientError>> {
        Box::pin(async move {
            let request = v1::RotateBackupKeyRequest { request_id: request_id() };
            let answer = call!(self.control().rotate_backup_key(request))?;
            RecoveryFile::try_from(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// Tells the cluster that `key` is saved outside of it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the cluster has another backup key by now.
    pub fn confirm_backup_key(&self, key: &Sensitive) -> BoxFuture<'_, Result<(), ClientError>> {
        let key = Some(key.into());
        Box::pin(async move {
            let request = v1::ConfirmBackupKeyRequest { request_id: request_id(), key };
            call!(self.control().confirm_backup_key(request))?;
            Ok(())
        })
    }

    /// Makes the cluster the owner of its backup repository. The former owner stops saving there.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] in a drill, or if the manager cannot write to the repository.
    pub fn take_over_repository(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = self.request(v1::TakeOverRepositoryRequest { request_id: request_id() });
            let mut control = self.control();
            self.call_once(control.take_over_repository(request), TAKE_OVER_DEADLINE).await?;
            Ok(())
        })
    }

    /// Unlocks the manager behind the socket. Returns once it has started.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the manager is not locked, or if the key is wrong.
    pub fn unlock<'a>(&'a self, key: &'a Sensitive) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::UnlockRequest { key: Some(key.into()) };
            let mut local = self.local();
            self.call_once(local.unlock(request), UNLOCK_DEADLINE).await?;
            Ok(())
        })
    }
}

fn read(cluster: v1::ClusterView) -> Result<ClusterSettings, DecodeError> {
    Ok(ClusterSettings {
        id: field::id(&cluster.id, "id")?,
        meta: field::part(Some(cluster.meta.unwrap_or_default()), "meta")?,
        spec: field::part(cluster.spec, "spec")?,
        restored: cluster.restored.map(RestorePoint::try_from).transpose()?,
        root_cert: cluster.root_cert,
        tls: field::part(Some(cluster.tls.unwrap_or_default()), "tls")?,
        root_rotation_in_progress: cluster.root_rotation_in_progress,
        address_pools: cluster.address_pools,
        subnet_size: cluster.subnet_size,
        data_path_port: cluster.data_path_port,
        backup: cluster.backup,
    })
}
