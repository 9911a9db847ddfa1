//! Runs one job: selects the work for its kind of operation, and reports the end.

use futures::future::{BoxFuture, ready};
use swarm_proto::field;
use swarm_proto::v1::report_volume_job_request::Report;
use swarm_types::Volume;
use swarm_types::object::volume_job::VolumeJob;
use swarm_types::object::volume_operation::{OperationKind, OperationPhase, PhaseResult};
use swarm_types::rehearsal::fork_name;
use tracing::{debug, info, warn};

use super::job::{Job, pull_images};
use super::{backup, conversion, live_copy, moves, restore, restore_point, standby};
use crate::volumes::{CopyFailure, NodeVolumes};

/// Runs a job, and returns when the managers know its end.
pub(super) async fn run(node: NodeVolumes, spec: VolumeJob) {
    let Some(operation) = spec.volumes.first().and_then(Volume::operation).cloned() else { return };
    // After a restart, the managers may have this node's last result, and only wait for other nodes.
    if operation.phase == OperationPhase::Copying && operation.reported.is_some() {
        return;
    }
    let job = Job::new(node, spec, operation);
    let id = job.spec.id;
    let kind = job.operation.kind.as_str();
    let volumes = job.names().join(", ");
    job.acquire_permit().await;
    debug!(%id, kind, volumes, "a volume job starts");
    let work = async {
        tokio::select! {
            ended = job.work() => ended,
            never = job.report_progress() => match never {},
        }
    };
    let ended = fail_on_panic(work).await;
    job.release_permit();
    match ended {
        Ok(result) => {
            // An idle round every few seconds would flood the log.
            if job.operation.kind != OperationKind::Standby {
                info!(%id, kind, volumes, "a volume job has succeeded");
            }
            job.report(Report::Done((&result).into())).await;
        }
        Err(failure) => {
            warn!(%id, kind, volumes, error = %failure, "a volume job has failed");
            // No history is given up for a new fork or a rehearsal.
            if !job.operation.copies_live_data() && !job.spec.volumes.iter().any(is_rehearsed) {
                failure.want_space(job.runtime()).await;
            }
            job.report(Report::Failed(field::put_fault(&failure.0))).await;
        }
    }
}

/// Whether the volume belongs to the fork of a rehearsal.
fn is_rehearsed(volume: &Volume) -> bool {
    let fork = volume.annotations.fields.fork.as_ref();
    fork.is_some_and(|fork| volume.stack == fork_name(&fork.source))
}

/// The managers wait for the end of a job without a limit, so a panic must be reported too.
async fn fail_on_panic<T>(
    work: impl Future<Output = Result<T, CopyFailure>>,
) -> Result<T, CopyFailure> {
    let caught = swarm_supervisor::catch("volume job", work).await;
    caught.unwrap_or_else(|text| Err(CopyFailure::bug(&format!("the job panicked: {text}"))))
}

impl Job {
    fn work(&self) -> BoxFuture<'_, Result<PhaseResult, CopyFailure>> {
        match self.operation.kind {
            OperationKind::Move => Box::pin(moves::move_volumes(self)),
            OperationKind::Convert => Box::pin(conversion::convert(self)),
            OperationKind::Standby => Box::pin(standby::run_round(self)),
            OperationKind::Backup => Box::pin(backup::back_up(self)),
            OperationKind::Restore if self.operation.copies_live_data() => {
                Box::pin(live_copy::copy(self))
            }
            OperationKind::Restore | OperationKind::RestoreAs => Box::pin(restore::restore(self)),
            OperationKind::Snapshot => Box::pin(restore_point::take(self)),
            OperationKind::Check => Box::pin(backup::check(self)),
            OperationKind::Expire => Box::pin(backup::expire(self)),
            OperationKind::Failover => Box::pin(self.prepare_failover()),
            // One that was stored ends, and leaves its copy alone.
            OperationKind::Cleanup => Box::pin(ready(Ok(PhaseResult::of(OperationPhase::Copying)))),
            OperationKind::Import => {
                Box::pin(ready(Err(CopyFailure::bug("a node has no job in an import"))))
            }
        }
    }

    /// A standby copy cannot take the name of an old copy that a plain container mounts.
    async fn prepare_failover(&self) -> Result<PhaseResult, CopyFailure> {
        // A pool that is read-only, or whose file was deleted, still shows its copies.
        if let Some(fault) = self.runtime().storage().pool_report().and_then(|it| it.fault) {
            return Err(fault.into());
        }
        pull_images(&self.node, &self.spec.images).await?;
        self.node.task_mounters(self.names()).await?;
        Ok(PhaseResult::of(OperationPhase::Copying))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_of_a_job_is_a_failure_with_its_message() {
        type Work = fn(u8) -> Result<(), CopyFailure>;
        let cases: [(Work, &str); 2] =
            [(|_| panic!("fixed"), "fixed"), (|number| panic!("number {number}"), "number 1")];
        for (work, message) in cases {
            let failure = fail_on_panic(async { work(1) }).await.unwrap_err().to_string();

            assert!(failure.contains(&format!("the job panicked: {message};")), "{failure}");
        }
    }
}
