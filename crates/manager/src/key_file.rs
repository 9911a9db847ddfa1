//! Waits until the key file of each manager is encrypted with the cluster's unlock key.
//!
//! Users discard the previous unlock key when their command ends. A manager that stops before it has
//! rewritten its file would still need that key.

use std::time::Duration;

use swarm_crypto::Credentials;
use swarm_proto::v1;
use swarm_proto::v1::managers_client::ManagersClient;
use swarm_types::NodeId;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::Core;

/// How long a command waits for the key files.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The key file of this manager, which its node maintains.
#[derive(Debug)]
pub(crate) struct KeyFileStatus {
    /// The file has the unlock key of this log index, or a later one.
    pub(crate) index: watch::Sender<u64>,
    /// For asking the other managers.
    pub(crate) credentials: Credentials,
}

impl Core {
    /// See [`KeyFileStatus::index`]. It is 0 until the node has checked the file.
    pub(crate) fn key_file_index(&self) -> u64 {
        self.key_file.get().map_or(0, |it| *it.index.borrow())
    }

    /// Returns a warning for each manager that has not confirmed its key file in time.
    pub(crate) async fn wait_for_key_files(&self) -> Vec<String> {
        let state = &self.raft.snapshot();
        let (Some(own), Some(cluster)) = (self.key_file.get(), state.cluster()) else {
            return Vec::new();
        };
        let wanted = Some(cluster.meta.version);
        let waits = self.managers().into_iter().map(|(id, _)| async move {
            let confirmed = async {
                while self.key_file_index_of(id, &own.credentials).await < wanted {
                    sleep(POLL_INTERVAL).await;
                }
            };
            timeout(TIMEOUT, confirmed).await.err()?;
            tracing::warn!(node = %id, "a manager may still need the previous unlock key");
            let node = state.node(&id)?;
            Some(format!(
                "manager {} has not confirmed the change of the unlock key: keep any previous key until \
                 that manager is unlocked and reachable",
                node.reference(state.namesakes(node))
            ))
        });
        futures::future::join_all(waits).await.into_iter().flatten().collect()
    }

    /// Connects anew each time, because a new unlock key changes the managers' certificates.
    async fn key_file_index_of(&self, node: NodeId, credentials: &Credentials) -> Option<u64> {
        if node == self.node {
            return Some(self.key_file_index());
        }
        let mut client = ManagersClient::new(self.manager_channel(node, credentials)?.ok()?);
        let status = client.get_key_file_status(v1::GetKeyFileStatusRequest {}).await.ok()?;
        Some(status.get_ref().index)
    }
}
