//! A node's part of a restore point or of a backup on several nodes, and what these promise.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use swarm_planner::{JobReport, OperationRequest, start_operation};
use swarm_types::fault::{JobFault, OperationFault};
use swarm_types::labels::Kind;
use swarm_types::object::volume_job::VolumeJob;
use swarm_types::object::volume_operation::OperationPhase::{self, Copying, Freezing, Preparing};
use swarm_types::object::volume_operation::{OperationKind, PhaseResult};
use swarm_types::spec::Annotations;
use swarm_types::volume_policy::HISTORY_LABEL;
use swarm_types::{Change, OperationId, Task, Timestamp, Volume};

use super::Writes;
use super::jobs::{Stage, saved};
use crate::Fleet;

/// The steps in which each node of an operation had its tasks frozen.
#[derive(Default)]
pub(super) struct Freezes(BTreeMap<OperationId, Vec<RangeInclusive<u64>>>);

/// How far a node is.
#[derive(Clone)]
pub(super) struct Part {
    /// The phase in which the job started. Any but the first means that the daemon has restarted.
    began_in: OperationPhase,
    reported: Option<OperationPhase>,
    taken: Option<Taken>,
}

#[derive(Clone)]
struct Taken {
    step: u64,
    time: Timestamp,
    writes: Vec<Writes>,
    /// A task of the release was already running.
    is_late: bool,
}

impl Part {
    pub(super) const fn new(began_in: OperationPhase) -> Self {
        Self { began_in, reported: None, taken: None }
    }
}

impl Fleet {
    /// Gives all volumes history.
    pub(crate) fn label_history(&mut self) {
        let view = self.cluster.view();
        for volume in view.volumes() {
            let mut labels = volume.annotations.labels.clone();
            labels.insert(HISTORY_LABEL.to_owned(), "1h".to_owned());
            let labels = Annotations::of(Kind::Volume, String::new(), labels);
            self.ask(Change::SetVolumeLabels(volume.id, labels));
        }
    }

    /// Starts a backup of a stack.
    pub(crate) fn back_up_stack(&mut self, stack: &str) -> Result<(), String> {
        let mut request = OperationRequest::new(self.cluster.ids.draw(), OperationKind::Backup, "");
        stack.clone_into(&mut request.stack);
        let view = self.cluster.view();
        let decision = start_operation(&view, &request, &mut self.cluster.ids, self.cluster.now)
            .map_err(|refusal| refusal.to_string())?;
        self.ask_for(Ok(decision));
        Ok(())
    }

    pub(super) fn advance_point(
        &mut self,
        agent: usize,
        job: &VolumeJob,
        mut part: Part,
    ) -> Result<Stage, OperationFault> {
        let operation = job.volumes[0].operation().unwrap();
        let phase = operation.phase;
        let is_backup = operation.kind == OperationKind::Backup;
        if part.began_in == Copying && !is_backup {
            return Err(JobFault::PointInterrupted.into());
        }
        if phase != Preparing && part.taken.is_none() {
            assert!(
                phase == Freezing || part.began_in != Preparing,
                "{job:?} has not waited for its node"
            );
            let is_late = job.volumes.iter().any(|it| self.has_release_started(it));
            let time = self.ledger.clock(agent);
            part.taken =
                Some(Taken { step: self.ticks, time, writes: self.sources(agent, job)?, is_late });
        }
        if phase != Copying {
            if part.reported != Some(phase)
                && self.report_job(agent, job.id, &JobReport::Done(PhaseResult::of(phase)))
            {
                part.reported = Some(phase);
            }
            return Ok(Stage::Saving(part));
        }
        let Taken { step, time, writes, is_late } = part.taken.unwrap();
        assert!(
            is_backup || !operation.is_scheduled || !is_late,
            "the release has not waited for {job:?}"
        );
        if part.began_in == Preparing {
            let others = self.ledger.freezes.0.entry(job.id).or_default();
            assert!(
                others.iter().all(|it| *it.end() >= step),
                "{job:?} is not one instant: {others:?}"
            );
            others.push(step..=self.ticks);
        }
        let copies = job.volumes.iter().zip(writes).filter(|_| is_backup);
        let ids = copies.map(|(it, writes)| self.ledger.repository.save(it, job.id, writes, time));
        Ok(Stage::Reporting(saved(job, Copying, ids.collect(), time)))
    }

    fn has_release_started(&self, volume: &Volume) -> bool {
        let Some(point) = &volume.activity.release_point else { return false };
        let view = self.cluster.view();
        // A release may return to the spec that still runs. A restart then gets its number, but changes nothing.
        let is_restart = |task: &Task| {
            let former = task.replaces.and_then(|id| view.task(&id));
            former.is_some_and(|it| {
                it.spec_version() < point.first && it.template.spec == task.template.spec
            })
        };
        let mut containers = self.agents.iter().flat_map(|it| it.containers.values());
        containers
            .any(|it| it.runs() && it.task.spec_version() == point.first && !is_restart(&it.task))
    }
}
