//! Keeps one instant of a stack's volumes in their history.

use swarm_types::fault::{CopyFault, JobFault};
use swarm_types::history::{HistorySnapshot, SnapshotReason};
use swarm_types::object::volume_operation::{OperationPhase, PhaseResult};
use tracing::warn;

use super::barrier::{self, Taken};
use super::job::Job;
use crate::volumes::CopyFailure;

/// Takes the restore point. If that fails, it removes the snapshots that it has kept so far.
pub(super) async fn take(job: &Job) -> Result<PhaseResult, CopyFailure> {
    // A replayed request must neither replace nor discard the snapshots of the first one.
    for name in job.names() {
        if job.runtime().storage().find_in_history(&name, job.spec.id).await?.is_some() {
            return Err(JobFault::PointInterrupted.into());
        }
    }
    let result = keep(job).await;
    if result.is_err() {
        for volume in &job.spec.volumes {
            if let Err(error) =
                job.runtime().storage().discard_history(volume.id, job.spec.id).await
            {
                warn!(volume = volume.name(), %error, "cannot remove an incomplete restore point");
            }
        }
    }
    result
}

async fn keep(job: &Job) -> Result<PhaseResult, CopyFailure> {
    // Only a snapshot from before this phase is known to precede the release.
    if job.operation.phase == OperationPhase::Copying {
        return Err(JobFault::PointInterrupted.into());
    }
    let sources = job.sources().await?;
    if let Some(plain) = sources.iter().find(|it| !it.is_pooled) {
        return Err(CopyFault::NotPooled { volume: plain.name.clone() }.into());
    }
    let staging = job.staging_dir().await?;
    let Taken { mut snapshot, span, result } = barrier::take(job, &sources, &staging).await?;
    // A restore point doesn't delay the switch to another copy.
    job.sources().await?;
    for volume in &job.spec.volumes {
        let staged = snapshot.snapshots.remove(volume.name());
        let staged = staged.ok_or_else(|| CopyFailure::bug("a snapshot is missing"))?;
        let about = HistorySnapshot {
            id: job.spec.id,
            volume: volume.id,
            name: volume.name().to_owned(),
            stack: volume.stack.clone(),
            generation: volume.generation,
            reason: SnapshotReason::Release,
            taken_at: *span.start(),
            completed_at: *span.end(),
            revision: volume.operation().and_then(|it| it.data_revision),
        };
        staging.keep_as_history(staged, about).await?;
    }
    Ok(result)
}
