//! Starts, follows and cancels operations on volumes. The leader drives them, so they go on without
//! the client.

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::object::volume_operation::{Operation, OperationKind, OperationOutcome};
use swarm_types::{NodeId, OperationId, VolumeId};
use tokio::time::Instant;

use crate::retry::call;
use crate::services::request_id;
use crate::wait::{NO_LEADER_TIMEOUT, POLL_INTERVAL};
use crate::{Client, ClientError, ClusterVolume, Consistency};

/// A request for an operation on a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeOperation {
    /// A move, backup, restore, import or failover.
    pub kind: OperationKind,
    /// Name of the volume. A restore and an import create an unknown one.
    pub volume: String,
    /// The stack of a volume that the operation creates.
    pub stack: String,
    /// The node of the new copy. Without it, a move chooses one, and a restore takes the volume's.
    pub node: Option<NodeId>,
    /// For a restore: the id of the snapshot.
    pub snapshot: String,
    /// For [`OperationKind::RestoreAs`]: the name of the new volume.
    pub new_volume: String,
    /// For an import: the result of [`Client::import_volume`] on `node`.
    pub copy: String,
    /// Go on although a task on a node that is down may still write to the old copy.
    pub force: bool,
    /// For a restore: also restore the other volumes of the group, from the same backup.
    pub with_group: bool,
}

impl VolumeOperation {
    /// A request without options.
    #[must_use]
    pub fn new(kind: OperationKind, volume: &str) -> Self {
        let (snapshot, new_volume, copy) = Default::default();
        let volume = volume.to_owned();
        Self {
            kind,
            volume,
            stack: String::new(),
            node: None,
            snapshot,
            new_volume,
            copy,
            force: false,
            with_group: false,
        }
    }
}

/// An operation that the managers have accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StartedOperation {
    /// Its id.
    pub id: OperationId,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
}

/// An operation that has succeeded or failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndedOperation {
    /// How it ended.
    pub outcome: OperationOutcome,
    /// All volumes of the cluster after its end.
    pub volumes: Vec<ClusterVolume>,
}

impl EndedOperation {
    /// The volumes that took part, sorted by name.
    pub fn group(&self) -> impl Iterator<Item = &ClusterVolume> {
        self.volumes.iter().filter(|volume| outcome(volume, self.outcome.id).is_some())
    }
}

fn outcome(volume: &ClusterVolume, id: OperationId) -> Option<&OperationOutcome> {
    volume.volume.activity.outcomes.iter().find(|outcome| outcome.id == id)
}

impl Client {
    /// Starts an operation, and does not wait for it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] says why the operation cannot start.
    pub fn start_volume_operation<'a>(
        &'a self,
        wanted: &'a VolumeOperation,
    ) -> BoxFuture<'a, Result<StartedOperation, ClientError>> {
        Box::pin(async move {
            let request = v1::StartVolumeOperationRequest {
                request_id: request_id(),
                volume: wanted.volume.clone(),
                stack: wanted.stack.clone(),
                kind: field::put_word(wanted.kind),
                node: wanted.node.map(field::put_id),
                snapshot: wanted.snapshot.clone(),
                new_volume: wanted.new_volume.clone(),
                copy: wanted.copy.clone(),
                force: wanted.force,
                with_group: wanted.with_group,
            };
            let answer = call!(self.control().start_volume_operation(request))?;
            let id = field::id(&answer.operation, "operation");
            let id = id.map_err(|error| self.unreadable(error))?;
            Ok(StartedOperation { id, warnings: answer.warnings })
        })
    }

    /// Ends the operation of a volume and its group. Returns the warnings for the user.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the volume has no operation.
    pub fn cancel_volume_operation(
        &self,
        id: VolumeId,
    ) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let id = field::put_id(id);
            let request = v1::CancelVolumeOperationRequest { request_id: request_id(), id };
            Ok(call!(self.control().cancel_volume_operation(request))?.warnings)
        })
    }

    /// Waits until an operation has ended, and calls `progress` after each check. The leader ends an
    /// operation that has lost a node. Drop the future to stop waiting.
    ///
    /// Returns `None` if no volume has the operation or its outcome: the volume was removed, or a
    /// later operation has replaced the outcome.
    ///
    /// # Errors
    ///
    /// As [`Self::cluster_volumes`], after 60 s without an answer.
    pub async fn follow_volume_operation(
        &self,
        id: OperationId,
        mut progress: impl FnMut(&Operation),
    ) -> Result<Option<EndedOperation>, ClientError> {
        let mut last_answer = Instant::now();
        loop {
            match self.cluster_volumes(Consistency::Linearizable).await {
                Err(error) if error.may_pass() && last_answer.elapsed() < NO_LEADER_TIMEOUT => {}
                answer => {
                    let volumes = answer?.value;
                    let mut running = volumes.iter().filter_map(|it| it.volume.operation());
                    let Some(operation) = running.find(|operation| operation.id == id) else {
                        let outcome = volumes.iter().find_map(|it| outcome(it, id)).cloned();
                        return Ok(outcome.map(|outcome| EndedOperation { outcome, volumes }));
                    };
                    progress(operation);
                    last_answer = Instant::now();
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
