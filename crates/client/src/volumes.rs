//! The named volumes of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::v1::volumes_client::VolumesClient;
use swarm_proto::{field, v1};
use swarm_types::defaults::ANONYMOUS_LABEL;
use swarm_types::object::volume::CopyMark;
use swarm_types::{NodeId, Timestamp};
use tonic::Code;

use crate::retry::{call, read};
use crate::transport::Transport;
use crate::{Client, ClientError};

/// How long a list of a node's volumes may take. The managers give up earlier.
pub(crate) const LIST_DEADLINE: Duration = Duration::from_secs(10);
/// How long the removal of a volume on any node may take. The managers give up earlier.
pub(crate) const REMOVE_DEADLINE: Duration = Duration::from_secs(130);

/// A named volume.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LocalVolume {
    /// Its name.
    pub name: String,
    /// Its driver.
    pub driver: String,
    /// Its directory on the node.
    pub mountpoint: String,
    /// Free key-value pairs.
    pub labels: BTreeMap<String, String>,
    /// Options of the driver.
    pub options: BTreeMap<String, String>,
    /// When it was created, on the node's clock.
    pub created_at: Timestamp,
    /// Number of containers that use it, running or not; 0 if they were not counted.
    pub containers: u32,
    /// How many of them belong to stopped tasks, which don't prevent a removal.
    pub stopped_tasks: u32,
    /// `None` if it has never been the copy of a `single` volume. Only lists have it.
    pub mark: Option<CopyMark>,
    /// Disk usage in bytes; `None` if it is unknown.
    pub size: Option<u64>,
    /// The lengths of its files in bytes; `None` if they are unknown.
    pub content_bytes: Option<u64>,
}

/// The outcome of a prune.
#[derive(Debug, Default)]
pub struct PrunedVolumes {
    /// Names of the removed volumes.
    pub removed: Vec<String>,
    /// The lengths of their files in bytes, as far as the node could measure them.
    pub freed_bytes: u64,
    /// Why the node has kept unused volumes, for the user.
    pub skipped: Vec<String>,
    /// What remains of the removed volumes, for the user.
    pub warnings: Vec<String>,
    /// Errors of the other removals.
    pub failed: Vec<ClientError>,
}

impl From<v1::LocalVolume> for LocalVolume {
    fn from(volume: v1::LocalVolume) -> Self {
        Self {
            name: volume.name,
            driver: volume.driver,
            mountpoint: volume.mountpoint,
            labels: volume.labels.into_iter().collect(),
            options: volume.options.into_iter().collect(),
            created_at: Timestamp(volume.created_at_ns),
            containers: volume.containers,
            stopped_tasks: volume.stopped_tasks,
            mark: volume.mark.and_then(|mark| mark.try_into().ok()),
            size: volume.size_bytes,
            content_bytes: volume.content_bytes,
        }
    }
}

impl Client {
    fn volume_store(&self) -> VolumesClient<Transport> {
        VolumesClient::new(self.channel.clone()).max_decoding_message_size(crate::MAX_ANSWER)
    }

    /// Creates a volume. If a volume with that name and driver exists, returns it. An empty name is
    /// replaced by a random one.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the name or an option is invalid.
    pub fn create_volume<'a>(
        &'a self,
        wanted: &'a LocalVolume,
    ) -> BoxFuture<'a, Result<LocalVolume, ClientError>> {
        Box::pin(async move {
            let request = v1::CreateLocalVolumeRequest {
                name: wanted.name.clone(),
                driver: wanted.driver.clone(),
                labels: wanted.labels.clone().into_iter().collect(),
                options: wanted.options.clone().into_iter().collect(),
            };
            let mut store = self.volume_store();
            // The call is not repeated: without a name, a second call would create a second volume.
            let answer = self.call_once(store.create(request), crate::CALL_DEADLINE).await?;
            Ok(answer.volume.unwrap_or_default().into())
        })
    }

    /// All volumes by name.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn volumes(&self) -> BoxFuture<'_, Result<Vec<LocalVolume>, ClientError>> {
        Box::pin(async move {
            let answer = read!(self.volume_store().list(v1::ListLocalVolumesRequest {}))?;
            Ok(answer.volumes.into_iter().map(LocalVolume::from).collect())
        })
    }

    /// Removes a volume with its content, and returns warnings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the volume is in use or does not exist.
    pub fn remove_volume<'a>(
        &'a self,
        name: &'a str,
        missing: Missing,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let force = missing == Missing::Ignore;
            let request =
                v1::RemoveLocalVolumeRequest { name: name.to_owned(), force, prune: false };
            Ok(call!(self.volume_store().remove(request))?.warnings)
        })
    }

    /// Removes the selected volumes that no container uses and that the cluster does not need.
    /// Without `all`, removes only anonymous volumes.
    ///
    /// # Errors
    ///
    /// As [`Self::volumes`].
    pub async fn prune_volumes(
        &self,
        all: bool,
        is_selected: impl Fn(&LocalVolume) -> bool,
    ) -> Result<PrunedVolumes, ClientError> {
        let mut pruned = PrunedVolumes::default();
        let mut with_named = all;
        for volume in self.measured_volumes().await? {
            let is_named = !volume.labels.contains_key(ANONYMOUS_LABEL);
            // An anonymous volume goes with its task, and until then may have a database's only data.
            let giving_way = if is_named { volume.stopped_tasks } else { 0 };
            // As in Docker: the options of such a volume may be the only record of where its data is.
            let is_needed = volume.containers > giving_way || !volume.options.is_empty();
            if is_needed || (is_named && !with_named) || !is_selected(&volume) {
                continue;
            }
            let name = volume.name;
            let request =
                v1::RemoveLocalVolumeRequest { name: name.clone(), force: false, prune: true };
            match call!(self.volume_store().remove(request)) {
                Ok(answer) => {
                    pruned.warnings.extend(answer.warnings);
                    pruned.removed.push(name);
                    pruned.freed_bytes =
                        pruned.freed_bytes.saturating_add(volume.content_bytes.unwrap_or_default());
                }
                Err(error) if error.is_missing() => {}
                Err(error) if error.is_in_the_way() => pruned.skipped.push(error.to_string()),
                // No manager answers. Each further named volume would wait for the same timeout.
                Err(ClientError::Refused(why)) if is_named && why.code() == Code::Unavailable => {
                    with_named = false;
                    pruned.skipped.push(why.message().to_owned());
                }
                Err(error) => pruned.failed.push(error),
            }
        }
        Ok(pruned)
    }

    /// The volumes of any node, by name.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is down or does not answer within 3 s, and from a worker
    /// for any other node.
    pub fn volumes_of(
        &self,
        node: NodeId,
        sizes: Sizes,
    ) -> BoxFuture<'_, Result<Vec<LocalVolume>, ClientError>> {
        Box::pin(self.list_volumes_of(field::put_id(node), sizes))
    }

    /// As [`Self::volumes`], with the sizes that the node can measure in 1.5 s.
    ///
    /// # Errors
    ///
    /// As [`Self::volumes`].
    pub fn measured_volumes(&self) -> BoxFuture<'_, Result<Vec<LocalVolume>, ClientError>> {
        Box::pin(self.list_volumes_of(Vec::new(), Sizes::Measure))
    }

    async fn list_volumes_of(
        &self,
        node: Vec<u8>,
        sizes: Sizes,
    ) -> Result<Vec<LocalVolume>, ClientError> {
        let request = v1::ListNodeVolumesRequest { node, sizes: sizes == Sizes::Measure };
        let mut tasks = self.task_service();
        let answer = self.read_once(tasks.list_volumes(request), LIST_DEADLINE).await?;
        Ok(answer.volumes.into_iter().map(LocalVolume::from).collect())
    }

    /// Removes a volume of any node with its content.
    ///
    /// # Errors
    ///
    /// As [`Self::remove_volume`], and [`ClientError::Refused`] if the node is down.
    pub fn remove_volume_of<'a>(
        &'a self,
        node: NodeId,
        name: &'a str,
        missing: Missing,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let node = field::put_id(node);
            let force = missing == Missing::Ignore;
            let request = v1::RemoveNodeVolumeRequest {
                node,
                name: name.to_owned(),
                force,
                ..Default::default()
            };
            let mut tasks = self.task_service();
            self.call_once(tasks.remove_volume(request), REMOVE_DEADLINE)
                .await
                .map(|it| it.warnings)
        })
    }

    /// Repeats a removal that was refused with the code `Unconfirmed`, after the user has confirmed it. Without
    /// `node`, removes the volume of the asked node.
    ///
    /// # Errors
    ///
    /// As [`Self::remove_volume_of`].
    pub fn remove_last_copy<'a>(
        &'a self,
        node: Option<NodeId>,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = v1::RemoveNodeVolumeRequest {
                node: node.map(field::put_id).unwrap_or_default(),
                name: name.to_owned(),
                is_confirmed: true,
                ..Default::default()
            };
            let mut tasks = self.task_service();
            Ok(self.call_once(tasks.remove_volume(request), REMOVE_DEADLINE).await?.warnings)
        })
    }
}

/// Whether a node measures the disk usage of its volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sizes {
    /// The node measures for up to 1.5 s.
    Measure,
    /// The sizes stay unknown.
    Skip,
}

/// How to treat the removal of an object that does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Missing {
    /// Return an error.
    Refuse,
    /// Return `Ok`.
    Ignore,
}
