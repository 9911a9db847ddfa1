//! Starts, follows and cancels operations on volumes. The leader drives them, so they go on without
//! the client.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::history::RestoreSource;
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationOutcome, OperationProgress,
};
use swarm_types::{NodeId, OperationId, RequestId, VolumeId};
use tokio::time::Instant;

use crate::retry::{call, read};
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
    /// For a restore: a state of the volume; `None` for its newest backup.
    pub source: Option<RestoreSource>,
    /// For [`OperationKind::Expire`]: an id or an origin.
    pub snapshot: String,
    /// For [`OperationKind::RestoreAs`]: the name of the new volume.
    pub new_volume: String,
    /// For an import: the result of [`Client::import_volume`] on `node`.
    pub copy: String,
    /// Go on although a task on a node that is down may still write to the old copy.
    pub force: bool,
    /// For a restore: also restore the other volumes of the group, from the same backup.
    pub with_group: bool,
    /// Makes its start the operation that [`Client::plan_volume_operation`] has described. Without it, each
    /// call is a new request.
    pub request: Option<RequestId>,
}

impl VolumeOperation {
    /// A backup or a restore point of a whole stack.
    #[must_use]
    pub fn of_stack(kind: OperationKind, stack: &str) -> Self {
        Self { stack: stack.to_owned(), ..Self::new(kind, "") }
    }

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
            source: None,
            snapshot,
            new_volume,
            copy,
            force: false,
            with_group: false,
            request: None,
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

/// An operation that the managers would accept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlannedOperation {
    /// The id that it gets with the same [`VolumeOperation::request`].
    pub id: OperationId,
    /// The names of the known volumes that take part.
    pub volumes: Vec<String>,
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

/// The operation while it runs. A backup has the progress of all its nodes.
fn running(volumes: &[ClusterVolume], id: OperationId) -> Option<Operation> {
    let all = volumes.iter().flat_map(|it| it.volume.operations()).filter(|it| it.id == id);
    // A node that still works says more than one that waits for it.
    let mut operation = all.min_by_key(|it| it.reported.is_some())?.clone();
    if operation.kind == OperationKind::Backup {
        // All volumes of a node have the same report.
        let mut by_node = BTreeMap::new();
        for tracked in volumes {
            for part in tracked.volume.operations().filter(|it| it.id == id) {
                by_node.insert(tracked.volume.node, (part.progress, part.reported.is_some()));
            }
        }
        operation.progress = joint_progress(by_node.into_values());
    }
    Some(operation)
}

/// Adds up the last report of each node, given with whether that node is done. The total is unknown until each
/// node that still works has measured its volumes.
fn joint_progress(nodes: impl IntoIterator<Item = (OperationProgress, bool)>) -> OperationProgress {
    let mut joint = OperationProgress::default();
    let mut is_measured = true;
    for (progress, is_done) in nodes {
        joint.total_bytes = joint.total_bytes.saturating_add(progress.total_bytes);
        if is_done {
            joint.bytes = joint.bytes.saturating_add(progress.total_bytes);
        } else {
            joint.bytes = joint.bytes.saturating_add(progress.bytes);
            joint.rate = joint.rate.saturating_add(progress.rate);
            is_measured &= progress.total_bytes > 0;
        }
    }
    if !is_measured {
        joint.total_bytes = 0;
    }
    joint
}

/// The outcome with the warnings and the longest pause of all nodes.
fn joint_outcome(volumes: &[ClusterVolume], id: OperationId) -> Option<OperationOutcome> {
    let mut all = volumes.iter().filter_map(|it| outcome(it, id));
    let mut joint = all.next()?.clone();
    for other in all {
        joint.pause = joint.pause.max(other.pause);
        for warning in &other.warnings {
            if !joint.warnings.contains(warning) {
                joint.warnings.push(warning.clone());
            }
        }
    }
    Some(joint)
}

fn start_request(wanted: &VolumeOperation) -> v1::StartVolumeOperationRequest {
    v1::StartVolumeOperationRequest {
        request_id: wanted.request.map_or_else(request_id, field::put_id),
        volume: wanted.volume.clone(),
        stack: wanted.stack.clone(),
        kind: field::put_word(wanted.kind),
        node: wanted.node.map(field::put_id),
        source: wanted.source.as_ref().map(Into::into),
        snapshot: wanted.snapshot.clone(),
        new_volume: wanted.new_volume.clone(),
        copy: wanted.copy.clone(),
        force: wanted.force,
        with_group: wanted.with_group,
        dry_run: false,
    }
}

impl Client {
    /// Has the managers check an operation. Changes nothing.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] says why the operation cannot start.
    pub fn plan_volume_operation<'a>(
        &'a self,
        wanted: &'a VolumeOperation,
    ) -> BoxFuture<'a, Result<PlannedOperation, ClientError>> {
        Box::pin(async move {
            let request =
                v1::StartVolumeOperationRequest { dry_run: true, ..start_request(wanted) };
            let answer = read!(self.control().start_volume_operation(request))?;
            let id = field::id(&answer.operation, "operation");
            let id = id.map_err(|error| self.unreadable(error))?;
            Ok(PlannedOperation { id, volumes: answer.volumes, warnings: answer.warnings })
        })
    }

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
            let request = start_request(wanted);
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
        loop {
            let volumes = self.poll_volumes().await?;
            let Some(operation) = running(&volumes, id) else {
                let outcome = joint_outcome(&volumes, id);
                return Ok(outcome.map(|outcome| EndedOperation { outcome, volumes }));
            };
            progress(&operation);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The current [`Self::cluster_volumes`]. Waits through elections and restarts of the manager.
    ///
    /// # Errors
    ///
    /// As [`Self::cluster_volumes`], after 60 s without an answer.
    pub fn poll_volumes(&self) -> BoxFuture<'_, Result<Vec<ClusterVolume>, ClientError>> {
        Box::pin(async move {
            let started = Instant::now();
            loop {
                match self.cluster_volumes(Consistency::Linearizable).await {
                    Err(error) if error.may_pass() && started.elapsed() < NO_LEADER_TIMEOUT => {}
                    answer => return Ok(answer?.value),
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_total_covers_all_nodes_or_is_unknown() {
        let of =
            |bytes, total_bytes| OperationProgress { bytes, total_bytes, ..Default::default() };

        assert_eq!(joint_progress([(of(1, 4), false), (of(0, 0), false)]), of(1, 0));
        assert_eq!(joint_progress([(of(1, 4), false), (of(10, 48), false)]), of(11, 52));
        assert_eq!(joint_progress([(of(1, 4), true), (of(10, 48), false)]), of(14, 52));
        assert_eq!(joint_progress([(of(0, 0), true), (of(10, 48), false)]), of(10, 48));
    }
}
