//! The snapshots that one node keeps as the history of volumes.

use futures::future::BoxFuture;
use swarm_proto::v1::list_volume_history_request::Subject;
use swarm_proto::{field, v1};
use swarm_types::history::HistorySnapshot;
use swarm_types::{NodeId, OperationId};

use crate::volumes::{LIST_DEADLINE, REMOVE_DEADLINE};
use crate::{Client, ClientError, Missing};

/// Whose history is listed. It may have been removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HistoryOf<'a> {
    /// All volumes that have had this name.
    Volume(&'a str),
    /// All volumes of this stack.
    Stack(&'a str),
    /// All volumes.
    All,
}

impl Client {
    /// The snapshots that a node keeps, oldest first. A deployer gets only those of its stacks.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is down or does not answer.
    pub fn volume_history<'a>(
        &'a self,
        node: NodeId,
        of: HistoryOf<'a>,
    ) -> BoxFuture<'a, Result<Vec<HistorySnapshot>, ClientError>> {
        Box::pin(async move {
            let subject = match of {
                HistoryOf::Volume(name) => Some(Subject::Volume(name.to_owned())),
                HistoryOf::Stack(name) => Some(Subject::Stack(name.to_owned())),
                HistoryOf::All => None,
            };
            let request = v1::ListVolumeHistoryRequest { node: field::put_id(node), subject };
            let mut tasks = self.task_service();
            let answer = self.read_once(tasks.list_volume_history(request), LIST_DEADLINE).await?;
            let decode = |it: v1::HistorySnapshot| {
                HistorySnapshot::try_from(it).map_err(|error| self.unreadable(error))
            };
            answer.snapshots.into_iter().map(decode).collect()
        })
    }

    /// Permanently deletes one snapshot of a volume on a node, or all without `id`. Returns their number.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is down, or if the caller is not an admin.
    pub fn purge_history<'a>(
        &'a self,
        node: NodeId,
        volume: &'a str,
        id: Option<OperationId>,
    ) -> BoxFuture<'a, Result<u64, ClientError>> {
        Box::pin(async move {
            let request = v1::PurgeHistoryRequest {
                node: field::put_id(node),
                volume: volume.to_owned(),
                id: id.map(field::put_id),
            };
            let mut tasks = self.task_service();
            Ok(self.call_once(tasks.purge_history(request), REMOVE_DEADLINE).await?.count)
        })
    }

    /// As [`Self::remove_volume_of`], but takes no last snapshot, so it needs no space. Without `node`,
    /// removes the volume of the asked node. The earlier history stays.
    ///
    /// # Errors
    ///
    /// Also [`ClientError::Refused`] if the caller is not an admin, or if the managers have a question and
    /// `is_confirmed` is false.
    pub fn purge_volume_of<'a>(
        &'a self,
        node: Option<NodeId>,
        name: &'a str,
        missing: Missing,
        is_confirmed: bool,
    ) -> BoxFuture<'a, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = v1::RemoveNodeVolumeRequest {
                node: node.map(field::put_id).unwrap_or_default(),
                name: name.to_owned(),
                force: missing == Missing::Ignore,
                purge: true,
                is_confirmed,
            };
            let mut tasks = self.task_service();
            Ok(self.call_once(tasks.remove_volume(request), REMOVE_DEADLINE).await?.warnings)
        })
    }
}
