//! Moves a group of volumes: copies while the tasks run, and copies the rest after they have stopped.

use std::time::{Duration, Instant};

use futures::future::{BoxFuture, try_join_all};
use swarm_proto::v1::report_volume_job_request::Report;
use swarm_proto::v1::transfer_request::Prepare;
use swarm_proto::v1::transfer_request::open::Step;
use swarm_storage::transfer::{Baseline, Mirror, Writers};
use swarm_storage::volumes::StagingDir;
use swarm_types::fault::{CopyFault, JobFault};
use swarm_types::object::volume_operation::{OperationPhase, PhaseResult};
use tokio::time::{sleep, timeout};

use super::history::Budget;
use super::increments::Increments;
use super::job::Job;
use super::link::{Link, Target};
use crate::volumes::CopyFailure;

/// Maximum number of rounds before the tasks of a move stop.
const MAX_ROUNDS: usize = 4;
/// A round shorter than this is the last one before the tasks stop.
const SHORT_ROUND: Duration = Duration::from_secs(1);
/// Maximum number of retries of a move after a broken connection, such as a restart of the peer.
const MAX_RETRIES: usize = 6;
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long the receiver may take to sync the last pass of a move, while the service is stopped.
const LAST_SYNC_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a move sends a volume's history before its first copy, and again after it, while the tasks still run.
/// The rest stays on this node.
const HISTORY_TIME: Duration = Duration::from_secs(300);

pub(super) type Copied<'a> = BoxFuture<'a, Result<(), CopyFailure>>;

/// Makes the new copy of one volume. No method changes the source.
pub(super) trait Copier: Send {
    /// Copies while the writers run. The data is on the disk afterwards, so the stop does not wait for it.
    fn precopy<'a>(&'a mut self, writers: &'a Writers) -> Copied<'a>;
    /// Copies the rest. The writers have stopped.
    fn finish(&mut self) -> Copied<'_>;
    /// Makes the finished copy a durable volume of its node.
    fn publish(&mut self) -> Copied<'_>;
}

pub(super) type Copiers<'j> = Vec<Box<dyn Copier + 'j>>;

pub(super) async fn move_volumes(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let mut retries = 0;
    loop {
        let link = Link::open(job)?;
        match try_move(job, &link).await {
            Err(_) if link.is_broken() && retries < MAX_RETRIES => retries += 1,
            ended => return ended,
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn try_move(job: &Job, link: &Link) -> Result<PhaseResult, CopyFailure> {
    job.node.task_mounters(job.names()).await?;
    let sources = job.sources().await?;
    // Plain directories need no local space, so they can leave a full disk.
    let has_pooled = sources.iter().any(|it| it.is_pooled);
    let staging = if has_pooled { Some(job.staging_dir().await?) } else { None };
    let mut copiers = prepare_plain(job, link, &sources).await?;
    if let Some(staging) = &staging {
        copiers.extend(prepare_pooled(job, link, &sources, staging).await?);
    }
    run_phases(job, copiers).await
}

/// Takes the copies through the phases of the operation.
pub(super) async fn run_phases(
    job: &Job,
    mut copiers: Copiers<'_>,
) -> Result<PhaseResult, CopyFailure> {
    if job.phase() == Some(OperationPhase::Copying) {
        precopy(job, &mut copiers).await?;
        job.node.task_mounters(job.names()).await?;
        job.report(Report::Done((&PhaseResult::of(OperationPhase::Copying)).into())).await;
    }
    job.await_phase(OperationPhase::Finishing).await;
    let stopped = job.node.task_mounters(job.names()).await?;
    if let Some((id, _)) = stopped.running().next() {
        return Err(JobFault::WriterRuns { container: id.clone() }.into());
    }
    job.sources().await?;
    let finished: Vec<_> = copiers.iter_mut().map(|it| it.finish()).collect();
    try_join_all(finished).await?;
    stopped.check_no_start().await?;
    let published: Vec<_> = copiers.iter_mut().map(|it| it.publish()).collect();
    timeout(LAST_SYNC_TIMEOUT, try_join_all(published))
        .await
        .map_err(|_| CopyFault::PeerTimedOut { limit: LAST_SYNC_TIMEOUT })??;
    stopped.check_no_start().await?;
    Ok(PhaseResult::of(OperationPhase::Finishing))
}

/// Repeats the copy until a round is short, or no longer gets shorter.
async fn precopy(job: &Job, copiers: &mut Copiers<'_>) -> Result<(), CopyFailure> {
    let mut previous = Duration::MAX;
    for round in 0..MAX_ROUNDS {
        let writers = job.node.task_mounters(job.names()).await?.writers();
        let start = Instant::now();
        for copier in copiers.iter_mut() {
            copier.precopy(&writers).await?;
        }
        let elapsed = start.elapsed();
        if round > 0 {
            job.estimate().expected_pause = elapsed;
        }
        if writers.0.is_empty() || elapsed < SHORT_ROUND || elapsed > previous / 4 * 3 {
            break;
        }
        previous = elapsed;
    }
    Ok(())
}

/// Lets the receiver prepare each plain directory. Skips those that an earlier attempt has completed.
async fn prepare_plain<'j>(
    job: &'j Job,
    link: &Link,
    sources: &[swarm_storage::volumes::Volume],
) -> Result<Copiers<'j>, CopyFailure> {
    let plain: Vec<_> =
        job.spec.volumes.iter().zip(sources).filter(|(_, it)| !it.is_pooled).collect();
    let folders: Vec<_> = plain.iter().map(|(_, source)| source.mountpoint.clone()).collect();
    let usages = job.measure(&folders).await?;
    let mut bytes: u64 = usages.iter().map(|usage| usage.bytes).sum();
    let mut files: u64 = usages.iter().map(|usage| usage.files).sum();
    let mut copiers = Copiers::new();
    for ((volume, source), usage) in plain.into_iter().zip(usages) {
        let target = link.target(volume.id);
        let labels = source.labels.clone();
        let end = target.call(Step::Prepare(Prepare { bytes, files, labels })).await?;
        bytes -= usage.bytes;
        files -= usage.files;
        if end.is_complete {
            continue;
        }
        let mirror = Mirror::new(
            source.mountpoint.clone(),
            Box::new(target.clone()),
            if end.has_files { Baseline::Unknown } else { Baseline::Empty },
            volume.policy().rate_limit,
            job.copied.clone(),
        );
        copiers.push(Box::new(PlainMove { mirror, target }));
    }
    Ok(copiers)
}

/// The same for the pooled volumes.
async fn prepare_pooled<'j>(
    job: &'j Job,
    link: &Link,
    sources: &[swarm_storage::volumes::Volume],
    staging: &'j StagingDir,
) -> Result<Copiers<'j>, CopyFailure> {
    let mut copiers = Copiers::new();
    for (volume, source) in job.spec.volumes.iter().zip(sources) {
        let target = link.target(volume.id);
        if source.is_pooled
            && let Some(increments) = Increments::open(job, staging, target, source.clone()).await?
        {
            let rate_limit = volume.policy().rate_limit;
            copiers.push(Box::new(PooledMove { increments, rate_limit, history_since: None }));
        }
    }
    Ok(copiers)
}

struct PlainMove {
    mirror: Mirror,
    target: Target,
}

impl Copier for PlainMove {
    fn precopy<'a>(&'a mut self, writers: &'a Writers) -> Copied<'a> {
        Box::pin(async move {
            self.mirror.precopy(writers).await?;
            Ok(self.target.call(Step::Complete(false)).await.map(drop)?)
        })
    }

    fn finish(&mut self) -> Copied<'_> {
        Box::pin(async move { Ok(self.mirror.finish(&Writers::default()).await?) })
    }

    fn publish(&mut self) -> Copied<'_> {
        Box::pin(async move { Ok(self.target.call(Step::Complete(true)).await.map(drop)?) })
    }
}

struct PooledMove<'j> {
    increments: Increments<'j>,
    rate_limit: Option<u64>,
    history_since: Option<tokio::time::Instant>,
}

impl PooledMove<'_> {
    const fn budget(&self, started: tokio::time::Instant) -> Budget {
        let rate_limit = self.rate_limit;
        Budget { started, time: HISTORY_TIME, rate_limit, backfill_rate: rate_limit }
    }
}

impl Copier for PooledMove<'_> {
    fn precopy<'a>(&'a mut self, _: &'a Writers) -> Copied<'a> {
        Box::pin(async move {
            let rate_limit = self.rate_limit;
            if self.increments.common.is_none() {
                // A node that once had the volume may still have part of its history. A copy that didn't build
                // on that would share no block with it.
                let budget = self.budget(tokio::time::Instant::now());
                self.increments.send_history(budget).await;
                self.increments.send_current(rate_limit).await?;
            }
            let started = *self.history_since.get_or_insert_with(tokio::time::Instant::now);
            let budget = self.budget(started);
            self.increments.send_history(budget).await;
            self.increments.send_current(rate_limit).await
        })
    }

    fn finish(&mut self) -> Copied<'_> {
        Box::pin(async move {
            // A restarted receiver has lost the earlier passes. The services must not wait for a full copy.
            self.increments.common.as_ref().ok_or(JobFault::RoundInterrupted)?;
            self.increments.send_current(None).await
        })
    }

    fn publish(&mut self) -> Copied<'_> {
        Box::pin(self.increments.publish())
    }
}
