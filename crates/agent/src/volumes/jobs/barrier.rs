//! Takes this node's snapshots at the same instant as the other nodes of an operation.
//!
//! No task thaws until the managers say that all nodes have frozen theirs. If the pause limit ends the freeze
//! first, the snapshots are still consistent on this node, and the result has a warning.

use std::ops::RangeInclusive;

use futures::FutureExt;
use swarm_proto::v1::report_volume_job_request::Report;
use swarm_storage::volumes::{StagingDir, Volume};
use swarm_types::Timestamp;
use swarm_types::fault::OperationWarning;
use swarm_types::object::volume_operation::OperationPhase::{self, Copying, Freezing, Preparing};
use swarm_types::object::volume_operation::PhaseResult;

use super::job::Job;
use crate::volumes::CopyFailure;
use crate::volumes::local_snapshot::LocalSnapshot;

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
    let runtime = job.runtime();
    let rules = job.pause_rules();
    let barrier = |phase| pass(job, phase).boxed();
    let (snapshot, is_in_time) = if job.operation.phase == Preparing {
        (LocalSnapshot::take_with_others(runtime, volumes, staging, rules, &barrier).await?, true)
    } else {
        // With other nodes, this job was restarted, and they may have relied on its first attempt.
        let snapshot = LocalSnapshot::take(runtime, volumes, staging, rules).await?;
        (snapshot, job.operation.nodes.is_empty())
    };
    let is_one_instant = is_in_time && snapshot.is_one_instant;
    let now = Timestamp::now();
    let span = now.before(snapshot.taken_at.elapsed())..=now;
    pass(job, Freezing).await;
    let mut result =
        PhaseResult { pauses: snapshot.pauses_of(&job.names()), ..PhaseResult::of(Copying) };
    if !is_one_instant && !volumes.is_empty() {
        result.warnings.push(OperationWarning::NotOneInstant { volumes: job.names() });
    }
    Ok(Taken { snapshot, span, result })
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
    job.report(Report::Done((&PhaseResult::of(phase)).into())).await;
    while !is_over() {
        // `job` has the sender, so this returns only after a change.
        let _ = list.changed().await;
    }
}
