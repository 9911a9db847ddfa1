//! Takes this node's snapshots at the same instant as the other nodes of an operation.
//!
//! The tasks stay frozen until the managers say that all nodes have their snapshots. If the pause limit ends
//! the freeze first, the snapshots are still consistent on this node, and the result has a warning.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use swarm_proto::v1::report_volume_job_request::Report;
use swarm_runtime::{StagingDir, Volume};
use swarm_transfer::{FreezeGate, Turn};
use swarm_types::Timestamp;
use swarm_types::fault::OperationWarning;
use swarm_types::object::volume_operation::OperationPhase::{self, Copying, Freezing, Preparing};
use swarm_types::object::volume_operation::PhaseResult;
use tokio::time::timeout_at;

use super::job::{Job, done};
use crate::volumes::CopyFailure;
use crate::volumes::mounters::{LocalSnapshot, Mounters};

/// This node's part of one instant.
pub(super) struct Taken {
    pub(super) snapshot: LocalSnapshot,
    /// The instant lies within this span of the wall clock.
    pub(super) span: RangeInclusive<Timestamp>,
    /// The job's result so far.
    pub(super) result: PhaseResult,
}

/// Saves the volumes in the staging folder, and returns when the operation is in the phase `Copying`.
pub(super) async fn take(
    job: &Job,
    volumes: &[Volume],
    staging: &StagingDir,
) -> Result<Taken, CopyFailure> {
    let (snapshot, is_one_instant) = if job.operation.phase == Preparing {
        take_with_others(job, volumes, staging).await?
    } else {
        // With other nodes, this job was restarted, and they may have relied on its first attempt.
        let snapshot = LocalSnapshot::take(job.runtime(), volumes, staging, job.max_pause());
        (snapshot.await?, job.operation.nodes.is_empty())
    };
    let now = Timestamp::now();
    let span = now.before(snapshot.taken_at.elapsed())..=now;
    pass(job, Freezing).await;
    let mut result = PhaseResult { pause: snapshot.pause, ..done(Copying) };
    if !is_one_instant && !volumes.is_empty() {
        result.warnings.push(OperationWarning::NotOneInstant { volumes: job.names() });
    }
    Ok(Taken { snapshot, span, result })
}

/// Also returns whether the tasks were still frozen when the last node had its snapshots.
async fn take_with_others(
    job: &Job,
    volumes: &[Volume],
    staging: &StagingDir,
) -> Result<(LocalSnapshot, bool), CopyFailure> {
    let names = Vec::from_iter(volumes.iter().map(|it| it.name.clone()));
    let mut attempts = 0;
    loop {
        let mounters = Mounters::of(job.runtime(), names.clone()).await?;
        let barrier = Barrier {
            job,
            mounters: &mounters,
            is_valid: AtomicBool::new(false),
            has_held: AtomicBool::new(false),
        };
        let taken =
            LocalSnapshot::in_freeze(&mounters, &barrier, volumes, staging, job.max_pause()).await;
        if barrier.is_valid.into_inner() || !mounters.needs_retry(&mut attempts).await? {
            let has_held = barrier.has_held.into_inner();
            return Ok((taken?, has_held && mounters.check_no_start().await.is_ok()));
        }
    }
}

/// Reports the end of a phase, and waits until all nodes have. Does nothing if the phase is over.
async fn pass(job: &Job, phase: OperationPhase) {
    let mut list = job.node.jobs.list.subscribe();
    let is_over = || job.phase().is_some_and(|it| it != phase);
    if is_over() {
        return;
    }
    // The other nodes may be waiting for permits that are held by jobs which wait for this node.
    job.release_permit();
    job.report(Report::Done((&done(phase)).into())).await;
    while !is_over() {
        // `job` has the sender, so this returns only after a change.
        let _ = list.changed().await;
    }
}

/// Begins and ends one freeze together with the other nodes.
struct Barrier<'a> {
    job: &'a Job,
    mounters: &'a Mounters,
    /// No container had started when the snapshots were complete, so the managers may know of them.
    is_valid: AtomicBool,
    has_held: AtomicBool,
}

impl FreezeGate for Barrier<'_> {
    fn turn(&self, limit: Duration) -> BoxFuture<'_, Turn> {
        Box::pin(async move {
            pass(self.job, Preparing).await;
            self.mounters.turn(limit).await
        })
    }

    fn hold(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        let wait = async move {
            if self.mounters.check_no_start().await.is_ok() {
                self.is_valid.store(true, Ordering::Relaxed);
                pass(self.job, Freezing).await;
                // The watchdog thaws on time, even if this daemon stalls.
                self.has_held.store(Instant::now() < deadline, Ordering::Relaxed);
            }
        };
        Box::pin(async move { _ = timeout_at(deadline.into(), wait).await })
    }
}
