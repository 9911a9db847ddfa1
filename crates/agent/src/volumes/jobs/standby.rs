//! A standby round: sends one moment of a group of pooled volumes to its standby node.

use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use swarm_types::Timestamp;
use swarm_types::fault::{CopyFault, JobFault};
use swarm_types::object::volume_operation::{OperationPhase, PhaseResult};

use super::history::Budget;
use super::increments::Increments;
use super::job::Job;
use super::link::Link;
use crate::volumes::CopyFailure;
use crate::volumes::local_snapshot::LocalSnapshot;

/// The rate of a full copy without `swarm.volume.rate-limit`, in bytes per second. It leaves more than half
/// of a gigabit link to the applications.
const FULL_COPY_RATE: u64 = 50 << 20;
/// The bounds of the time that a round spends on history.
const MIN_HISTORY_TIME: Duration = Duration::from_secs(1);
const MAX_HISTORY_TIME: Duration = Duration::from_secs(600);
/// Age at which even an unchanged volume gets a new snapshot, long before the old one expires.
const MAX_IDLE: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn run_round(job: &Job) -> Result<PhaseResult, CopyFailure> {
    let link = Link::open(job)?;
    let staging = job.staging_dir().await?;
    let sources = job.sources().await?;
    let mut transfers = Vec::new();
    for (volume, source) in job.spec.volumes.iter().zip(&sources) {
        if !source.is_pooled {
            return Err(CopyFault::NotPooled { volume: source.name.clone() }.into());
        }
        let opened = Increments::open(job, &staging, link.target(volume.id), source.clone());
        transfers.push(opened.await?.ok_or(JobFault::RoundInterrupted)?);
    }
    send_history(job, &mut transfers).await;
    let checked_at = Instant::now();
    if is_idle(job, &transfers).await? {
        return Ok(result(job, &transfers, checked_at));
    }
    let _permit = if transfers.iter().any(|it| it.common.is_none()) {
        let stack = job.spec.volumes.first().map_or("", |volume| &volume.stack);
        Some(job.node.jobs.first_copies.acquire(stack).await)
    } else {
        None
    };
    let mut taken =
        LocalSnapshot::take(job.runtime(), &sources, &staging, job.pause_rules()).await?;
    for (volume, transfer) in job.spec.volumes.iter().zip(&mut transfers) {
        let snapshot = taken.snapshots.remove(volume.name());
        let snapshot = snapshot.ok_or_else(|| CopyFailure::bug("a snapshot is missing"))?;
        let default_rate = transfer.common.is_none().then_some(FULL_COPY_RATE);
        transfer.send(snapshot, volume.policy().rate_limit.or(default_rate)).await?;
    }
    try_join_all(transfers.iter().map(Increments::publish)).await?;
    let pauses = taken.pauses_of(&job.names());
    Ok(PhaseResult { pauses, ..result(job, &transfers, taken.taken_at) })
}

/// History gets a quarter of the interval, or of the margin that an automatic failover leaves. The round's
/// own snapshot is taken afterwards, so the new standby copy is no older for it.
async fn send_history(job: &Job, transfers: &mut [Increments<'_>]) {
    let volumes = &job.spec.volumes;
    let interval = volumes.iter().filter_map(|it| it.policy().standby).min().unwrap_or_default();
    let max_loss = volumes.iter().filter_map(|it| it.policy().auto_failover).min();
    let margin = max_loss.map_or(interval, |it| it.saturating_sub(interval).min(interval));
    let time = (margin / 4).clamp(MIN_HISTORY_TIME, MAX_HISTORY_TIME);
    let started = tokio::time::Instant::now();
    let mut sends = Vec::new();
    for (volume, transfer) in job.spec.volumes.iter().zip(transfers) {
        let rate_limit = volume.policy().rate_limit;
        let backfill_rate = rate_limit.or(Some(FULL_COPY_RATE));
        sends.push(transfer.send_history(Budget { started, time, rate_limit, backfill_rate }));
    }
    // Together, so that the receiver gets the same moments of the whole group.
    join_all(sends).await;
}

/// True if the receiver has the recorded standby copies, and they still equal their volumes.
async fn is_idle(job: &Job, transfers: &[Increments<'_>]) -> Result<bool, CopyFailure> {
    for (volume, transfer) in job.spec.volumes.iter().zip(transfers) {
        let Some(common) = &transfer.common else { return Ok(false) };
        let standby = volume.activity.standby.as_ref().filter(|it| Some(it.node) == job.spec.peer);
        let is_current = standby.is_some_and(|it| it.snapshot == common.id.as_str())
            && common.created_at.elapsed().is_ok_and(|age| age < MAX_IDLE)
            && job.runtime().storage().is_unchanged_since(volume.name(), common.id).await?;
        if !is_current {
            return Ok(false);
        }
    }
    Ok(true)
}

fn result(job: &Job, transfers: &[Increments<'_>], taken_at: Instant) -> PhaseResult {
    let sent = transfers.iter().filter_map(|it| it.common.as_ref());
    let snapshots = sent.map(|it| it.id.to_string()).collect();
    let age = taken_at.elapsed();
    let time = Timestamp::now().before(age);
    let positions = job.spec.volumes.iter().map(|it| it.position_at(time)).collect();
    PhaseResult { age, snapshots, positions, ..PhaseResult::of(OperationPhase::Copying) }
}
