//! Sends a node its work on volumes, and handles `ReportVolumeJob`.

use std::time::Duration;

use swarm_planner::{
    JobReport, adopted_copies, announced_pauses, history_policies, moved_copies, obsolete_copies,
    report_job, volume_jobs,
};
use swarm_proto::v1::report_volume_job_request::Report;
use swarm_proto::{field, v1};
use swarm_state::{Event, Snapshot};
use swarm_types::fault::{Fault, OperationWarning};
use swarm_types::object::volume_job::VolumeJob;
use swarm_types::object::volume_operation::{OperationPhase, PhaseResult};
use swarm_types::{IdSource, NodeId, Object, OperationId, Volume};
use tonic::Status;

use super::reported_text::{clean_fault, clean_faults, clean_name};
use super::{Dispatcher, check_epoch};
use crate::backup_repository::volume_repository;
use crate::errors::invalid;
use crate::leader::cluster_backup::first_backup;

/// All work of a node on volumes.
pub(super) fn of_node(snapshot: &Snapshot, node: NodeId) -> v1::VolumeJobs {
    let with_repositories = |job: VolumeJob| {
        let names = job.volumes.iter().filter_map(repository_name);
        let repositories = names.map(|name| volume_repository(snapshot, name));
        v1::VolumeJob::from(&match repositories.collect() {
            Ok(repositories) => VolumeJob { repositories, ..job },
            // The node fails the job with this reason.
            Err(fault) => VolumeJob { repository_fault: Some(fault), ..job },
        })
    };
    v1::VolumeJobs {
        jobs: volume_jobs(snapshot, node).into_iter().map(with_repositories).collect(),
        adopted: adopted_copies(snapshot, node).iter().map(Into::into).collect(),
        histories: history_policies(snapshot, node).iter().map(Into::into).collect(),
        obsolete: obsolete_copies(snapshot, node).iter().map(Into::into).collect(),
        moved: moved_copies(snapshot, node).iter().map(Into::into).collect(),
        pauses: announced_pauses(snapshot).iter().map(Into::into).collect(),
    }
}

/// True if a node begins or ends a pause, which concerns all nodes.
pub(super) fn changes_pauses(event: &Event) -> bool {
    fn pauses(object: Option<&Object>) -> Vec<(&str, Duration)> {
        let Some(Object::Node(node)) = object else { return Vec::new() };
        let paused = node.volumes.iter().filter(|it| !it.announced_pause.is_zero());
        paused.map(|it| (it.name.as_str(), it.announced_pause)).collect()
    }
    pauses(event.before()) != pauses(event.after())
}

/// The name of the volume whose repository the operation uses, if any.
fn repository_name(volume: &Volume) -> Option<&str> {
    let operation = volume.operation()?;
    let restored = operation.backup_source().map(|it| it.volume.as_str());
    restored.or_else(|| operation.kind.writes_repository().then(|| volume.name()))
}

impl Dispatcher {
    pub(super) async fn record_job(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::ReportVolumeJobRequest,
    ) -> Result<v1::ReportVolumeJobResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        self.live(node, &request.session_id)?;
        let id: OperationId = field::id(&request.operation, "operation").map_err(invalid)?;
        let mut report = decode(request.report.ok_or_else(|| invalid("a report is missing"))?)?;
        let snapshot = match report {
            JobReport::Progress(_) => snapshot.clone(),
            // The node has just reported its new copies, and its job may be newer than this replica.
            JobReport::Done(_) | JobReport::Failed(_) => self.current().await?,
        };
        if let JobReport::Done(result) = &mut report
            && result.phase == OperationPhase::Copying
        {
            first_backup::confirm(&snapshot, node, id, result)?;
        }
        let ids = &mut IdSource::system();
        let clock = self.core.raft.clock();
        let decision = report_job(&snapshot, node, id, &report, ids, clock);
        if !decision.changes.is_empty() {
            // A refusal means that the state has changed since it was read, so the node must repeat.
            let retry = |status: Status| Status::unavailable(status.message());
            self.commit(node, 1, decision.expect, decision.changes).await.map_err(retry)?;
        }
        Ok(v1::ReportVolumeJobResponse {})
    }
}

fn decode(report: Report) -> Result<JobReport, Status> {
    Ok(match report {
        Report::Progress(progress) => JobReport::Progress(progress.try_into().map_err(invalid)?),
        Report::Done(result) => {
            let mut result: PhaseResult = result.try_into().map_err(invalid)?;
            clean_faults::<OperationWarning>(&mut result.warnings);
            result.snapshots.iter_mut().for_each(clean_name);
            JobReport::Done(result)
        }
        Report::Failed(fault) => JobReport::Failed(clean_fault(Fault::from(fault))),
    })
}
