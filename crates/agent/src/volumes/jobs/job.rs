//! A running job: its volumes, its progress, and its reports to the managers.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarm_proto::v1::report_volume_job_request::Report;
use swarm_proto::{field, v1};
use swarm_runtime::{Permit, Runtime};
use swarm_storage::transfer::{Progress, Usage};
use swarm_storage::volumes::StagingDir;
use swarm_types::fault::JobFault;
use swarm_types::object::volume::CopyMark;
use swarm_types::object::volume_job::{ImagePull, VolumeJob};
use swarm_types::object::volume_operation::{
    Operation, OperationKind, OperationPhase, OperationProgress,
};
use swarm_types::volume_policy::VolumePolicy;
use swarm_types::{OperationId, Volume};
use tokio::time::{Instant, sleep};
use tonic::Status;
use tracing::debug;

use crate::backoff::Backoff;
use crate::executor::image::fetch_image;
use crate::session_client::SessionClient;
use crate::volumes::local_snapshot::PauseRules;
use crate::volumes::{CopyFailure, NodeVolumes, answer};

/// Interval of the reports of progress for a waiting user. Each report is a write of the managers.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The same for an operation that the leader has started.
const SCHEDULED_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Of the reports that several nodes send at once, the managers accept only one. Tasks may be frozen
/// meanwhile, so the first retries follow quickly.
const QUICK_RETRY: Duration = Duration::from_millis(5);

/// A running job.
pub(super) struct Job {
    pub(super) node: NodeVolumes,
    /// The job as it was listed at its start.
    pub(super) spec: VolumeJob,
    /// The operation as recorded in the first volume.
    pub(super) operation: Operation,
    pub(super) copied: Progress,
    /// The next report, apart from the bytes and the rate.
    estimate: Mutex<OperationProgress>,
    permit: Mutex<Option<Permit>>,
}

impl Job {
    pub(super) fn new(node: NodeVolumes, spec: VolumeJob, operation: Operation) -> Self {
        Self {
            node,
            spec,
            operation,
            copied: Progress::default(),
            estimate: Mutex::default(),
            permit: Mutex::default(),
        }
    }

    pub(super) const fn runtime(&self) -> &Runtime {
        &self.node.runtime
    }

    /// Waits until a job that no user has asked for may work.
    pub(super) async fn acquire_permit(&self) {
        use OperationKind::{Convert, Failover, Snapshot, Standby};
        // Services are down during a failover and at the end of a conversion, a late round risks writes, and
        // a release waits for its restore point. So these must not wait for backups.
        let is_urgent = matches!(self.operation.kind, Failover | Convert | Standby | Snapshot);
        if !self.operation.is_scheduled || is_urgent || self.permit().is_some() {
            return;
        }
        let stack = self.spec.volumes.first().map_or("", |volume| &volume.stack);
        let permit = self.node.jobs.scheduled.acquire(stack).await;
        *self.permit() = Some(permit);
    }

    pub(super) fn release_permit(&self) {
        *self.permit() = None;
    }

    fn permit(&self) -> MutexGuard<'_, Option<Permit>> {
        self.permit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.spec.volumes.iter().map(|volume| volume.name().to_owned()).collect()
    }

    pub(super) async fn staging_dir(&self) -> Result<StagingDir, CopyFailure> {
        Ok(self.runtime().storage().staging_dir(self.spec.id.to_string()).await?)
    }

    /// The local volumes. Fails unless each one is the current copy, so no older data is ever sent.
    pub(super) async fn sources(&self) -> Result<Vec<swarm_storage::volumes::Volume>, CopyFailure> {
        let mut sources = Vec::new();
        for volume in &self.spec.volumes {
            let name = volume.name();
            let copy = self.runtime().storage().reported_volume(name).await?.unwrap_or_default();
            // The backup of a database's emptied folder would become its newest one.
            let is_lost = copy.folder.is_some_and(|it| it.loss(|_| true).is_some());
            self.runtime().storage().check_copyable(name).await?;
            let marks = copy.mark.zip(volume.required_copy());
            let is_current = !is_lost && marks.is_some_and(|(mark, it)| it.accepts(&mark));
            match self.runtime().storage().volume(name).await? {
                Some(source) if is_current => sources.push(source),
                _ => return Err(JobFault::NotCurrent { volume: name.to_owned() }.into()),
            }
        }
        Ok(sources)
    }

    /// Measures the folders, and takes their sum as the total of the progress.
    pub(super) async fn measure(&self, folders: &[PathBuf]) -> Result<Vec<Usage>, CopyFailure> {
        let mut usages = Vec::new();
        for folder in folders {
            usages.push(swarm_storage::transfer::usage(folder).await?);
        }
        self.estimate().total_bytes = usages.iter().map(|usage| usage.bytes).sum();
        Ok(usages)
    }

    /// The policies of a volume's own group. Its labels must not apply to the job's other groups.
    pub(super) fn group_policies(&self, volume: &Volume) -> Vec<VolumePolicy> {
        let group = |it: &Volume| it.operation().map(|operation| operation.group);
        self.spec.volumes.iter().filter(|it| group(it) == group(volume)).map(policy).collect()
    }

    /// The shortest limit that a group's labels set applies to all its volumes.
    pub(super) fn pause_rules(&self) -> PauseRules<'_> {
        let labeled = self.spec.volumes.iter().filter_map(|volume| {
            // A fork's restore freezes the writers of its source, whose labels only the managers know.
            if let Some(restore) = volume.operation().and_then(|it| it.restore.as_ref()) {
                return Some((restore.source.volume.clone(), restore.max_pause?));
            }
            let limits = self.group_policies(volume).into_iter().filter_map(|it| it.max_pause);
            Some((volume.name().to_owned(), limits.min()?))
        });
        let is_repeat = self.operation.kind == OperationKind::Snapshot
            && self.spec.volumes.iter().any(|it| it.repeats_restore_point());
        PauseRules { labeled: labeled.collect(), node: Some(&self.node), is_repeat }
    }

    pub(super) fn estimate(&self) -> MutexGuard<'_, OperationProgress> {
        self.estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The phase in which the managers list the job now.
    pub(super) fn phase(&self) -> Option<OperationPhase> {
        let list = self.node.jobs.list.borrow();
        Some(list.as_ref()?.job(self.spec.id)?.volumes.first()?.operation()?.phase)
    }

    /// Waits until the managers list the job in that phase. The job is stopped if they end it.
    pub(super) async fn await_phase(&self, phase: OperationPhase) {
        let mut list = self.node.jobs.list.subscribe();
        while self.phase() != Some(phase) {
            // `self` has the sender, so this returns only after a change.
            let _ = list.changed().await;
        }
    }

    pub(super) async fn report_progress(&self) -> Infallible {
        let interval = if self.operation.is_scheduled {
            SCHEDULED_PROGRESS_INTERVAL
        } else {
            PROGRESS_INTERVAL
        };
        let mut last = OperationProgress::default();
        let mut last_bytes = 0;
        let mut last_at = Instant::now();
        loop {
            sleep(interval).await;
            let bytes = self.copied.bytes();
            let estimate = *self.estimate();
            let millis = u64::try_from(last_at.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
            let rate = bytes.saturating_sub(last_bytes).saturating_mul(1000) / millis;
            last_bytes = bytes;
            last_at = Instant::now();
            let progress =
                OperationProgress { bytes: bytes.min(estimate.total_bytes), rate, ..estimate };
            if progress != last && self.send(Report::Progress((&progress).into())).await.is_ok() {
                last = progress;
            }
        }
    }

    /// Repeats a report until the managers have committed it.
    pub(super) async fn report(&self, report: Report) {
        let mut backoff = Backoff::default();
        let mut quick = std::iter::repeat_n(QUICK_RETRY, 2 * self.operation.nodes.len());
        while let Err(status) = self.send(report.clone()).await {
            debug!(%status, "the report of a volume job is sent again");
            sleep(quick.next().unwrap_or_else(|| backoff.next())).await;
        }
    }

    async fn send(&self, report: Report) -> Result<(), Status> {
        let makes_no_copy =
            matches!(self.operation.kind, OperationKind::Backup | OperationKind::Snapshot);
        let is_at_barrier =
            matches!(self.phase(), Some(OperationPhase::Preparing | OperationPhase::Freezing));
        if matches!(report, Report::Done(_)) && !makes_no_copy && !is_at_barrier {
            // The managers accept only a copy that they know.
            self.node.report().await?;
        }
        let SessionClient { mut client, id: session_id, epoch } = self.node.session()?;
        let operation = field::put_id(self.spec.id);
        let report = Some(report);
        let request = v1::ReportVolumeJobRequest { session_id, epoch, operation, report };
        answer(client.report_volume_job(request)).await.map(drop)
    }
}

pub(super) fn policy(volume: &Volume) -> VolumePolicy {
    volume.policy().clone()
}

/// The name of the copy that the volume's operation makes.
pub(super) fn copy_name(volume: &Volume) -> &str {
    volume.operation().map_or("", |operation| &operation.copy)
}

/// True if an earlier attempt of the operation has completed its copy on this node.
pub(super) async fn is_published(
    runtime: &Runtime,
    volume: &Volume,
    operation: OperationId,
) -> Result<bool, CopyFailure> {
    let copy = runtime.storage().reported_volume(copy_name(volume)).await?;
    Ok(copy.is_some_and(|it| it.mark == Some(new_mark(volume, operation))))
}

/// The mark of the copy that an operation makes. No task accepts the generation 0, and the id shows
/// which operation made the copy.
pub(super) fn new_mark(volume: &Volume, operation: OperationId) -> CopyMark {
    let id = swarm_types::FreshId::fresh(*operation.bytes());
    CopyMark { volume: volume.id, generation: 0, id, revision: 0 }
}

/// Pulls the images that the node lacks, so that the tasks can start as soon as they arrive.
pub(super) async fn pull_images(
    node: &NodeVolumes,
    images: &[ImagePull],
) -> Result<(), CopyFailure> {
    for ImagePull { image, registry_auth, owner } in images {
        let runtime = node.runtime.for_owner(owner);
        fetch_image(&runtime, Some(&node.jobs.peer_images), image, registry_auth).await?;
    }
    Ok(())
}
