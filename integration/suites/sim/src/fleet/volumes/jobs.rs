//! A node's part of the operations on volumes, and its reports.

use std::collections::BTreeMap;

use swarm_planner::{JobReport, report_job};
use swarm_proto::v1;
use swarm_types::fault::{CopyFault, JobFault, OperationFault};
use swarm_types::object::volume_job::{ObsoleteCopy, VolumeJob};
use swarm_types::object::volume_operation::{OperationKind, OperationPhase, PhaseResult};
use swarm_types::timeline::Position;
use swarm_types::{Change, ClockReading, OperationId, Timestamp, Volume};

use super::Writes;
use super::points::Part;
use crate::Fleet;

/// The work that the managers have listed for a node. A restart of the daemon forgets it.
#[derive(Default)]
pub(crate) struct Jobs {
    listed: Vec<VolumeJob>,
    adopted: Vec<Volume>,
    moved: Vec<Volume>,
    obsolete: Vec<ObsoleteCopy>,
    stages: BTreeMap<OperationId, Stage>,
}

/// How far a job is.
#[derive(Clone, Default)]
pub(super) enum Stage {
    #[default]
    Starting,
    /// A move waits for the phase `Finishing`.
    Precopied,
    /// A restore point, or a backup on several nodes.
    Saving(Part),
    /// The receiver must report its new copies before this report is sent.
    Sent(JobReport),
    /// The report is repeated until the managers have committed it.
    Reporting(JobReport),
    Ended,
}

impl Jobs {
    /// Replaces the list. A job that it lacks is stopped.
    pub(crate) fn take(&mut self, list: v1::VolumeJobs) {
        let decode = |all: Vec<v1::Volume>| all.into_iter().map(|it| it.try_into().unwrap());
        self.listed = list.jobs.into_iter().map(|it| it.try_into().unwrap()).collect();
        self.adopted = decode(list.adopted).collect();
        self.moved = decode(list.moved).collect();
        self.obsolete = list.obsolete.into_iter().map(|it| it.try_into().unwrap()).collect();
        self.stages.retain(|id, _| self.listed.iter().any(|job| job.id == *id));
    }
}

impl Fleet {
    /// A node renames and removes copies, takes a step in some of its jobs, and reports its volumes.
    pub(crate) fn work_on_volumes(&mut self, agent: usize) {
        self.rename_copies(agent);
        self.remove_obsolete_copies(agent);
        for job in self.agents[agent].jobs.listed.clone() {
            if job.is_receiver || self.is_lost(2) {
                continue;
            }
            let stage = self.agents[agent].jobs.stages.remove(&job.id).unwrap_or_default();
            let next = self.advance(agent, &job, stage);
            let next = next.unwrap_or_else(|why| Stage::Reporting(JobReport::Failed(why)));
            self.agents[agent].jobs.stages.insert(job.id, next);
        }
        self.report_volumes(agent);
    }

    fn remove_obsolete_copies(&mut self, agent: usize) {
        let agent = &mut self.agents[agent];
        for ObsoleteCopy { name, copy, snapshot, keep_as } in &agent.jobs.obsolete {
            let found = agent.disk.copies.get(name).filter(|it| Some(it.mark.id) == *copy);
            if found.is_some_and(|it| snapshot.is_empty() || it.snapshot() == *snapshot)
                && !agent.uses(name)
            {
                let writes = agent.disk.copies.remove(name).unwrap().writes;
                let kept =
                    keep_as.as_ref().map(|it| ([it.id.to_string(), it.name.clone()], writes));
                agent.disk.history.extend(kept);
            }
        }
    }

    fn rename_copies(&mut self, agent: usize) {
        let agent = &mut self.agents[agent];
        for volume in &agent.jobs.moved {
            let name = volume.name();
            let mut sources = volume.activity.spare.moved();
            let id = agent.disk.copies.get(name).map(|copy| copy.mark.id);
            if sources.any(|(_, copy, _)| Some(copy) == id) && !agent.uses(name) {
                agent.disk.set_aside(name);
            }
        }
        for volume in &agent.jobs.adopted {
            agent.disk.provide_copy(
                volume.name(),
                &volume.required_copy().unwrap(),
                &mut self.cluster.ids,
            );
        }
    }

    fn advance(
        &mut self,
        agent: usize,
        job: &VolumeJob,
        stage: Stage,
    ) -> Result<Stage, OperationFault> {
        use OperationKind::{Backup, Convert, Failover, Move, Restore, Standby};
        use OperationPhase::{Copying, Finishing};
        let operation = job.volumes[0].operation().unwrap();
        Ok(match (stage, operation.kind, operation.phase) {
            (Stage::Starting | Stage::Precopied, ..) if self.is_lost(40) => {
                return Err(CopyFault::NoSpace { needed: 1, free: 0 }.into());
            }
            (Stage::Starting, Move | Convert, Copying) => {
                self.sources(agent, job)?;
                done(Copying)
            }
            (Stage::Starting | Stage::Precopied, Move | Convert, Finishing) => {
                if job.volumes.iter().any(|volume| self.agents[agent].uses(volume.name())) {
                    return Err(JobFault::WriterStarted.into());
                }
                self.send(agent, job, Finishing)?
            }
            (Stage::Starting | Stage::Precopied, Move | Convert, _) => Stage::Precopied,
            (Stage::Starting, Standby, _) => self.send(agent, job, Copying)?,
            (Stage::Starting, OperationKind::Snapshot, phase) => Stage::Saving(Part::new(phase)),
            (Stage::Starting, Backup, phase) if !operation.nodes.is_empty() => {
                Stage::Saving(Part::new(phase))
            }
            (Stage::Saving(part), ..) => self.advance_point(agent, job, part)?,
            (Stage::Starting, Backup, _) => {
                let sources = job.volumes.iter().zip(self.sources(agent, job)?);
                let now = self.ledger.clock(agent);
                let repository = &mut self.ledger.repository;
                let ids =
                    sources.map(|(it, writes)| repository.save(it, job.id, writes, now)).collect();
                repository.rehearse_restore(&self.cluster.view());
                Stage::Reporting(saved(job, Copying, ids, now))
            }
            (Stage::Starting, Restore, _) => {
                let mut result = PhaseResult::of(Copying);
                for volume in &job.volumes {
                    let (writes, position) = self.read_source(agent, volume)?;
                    result.positions.extend(position);
                    let restore = volume.operation().unwrap().restore.as_ref().unwrap();
                    self.publish(agent, volume, writes, restore.needs_pool);
                }
                Stage::Reporting(JobReport::Done(result))
            }
            (Stage::Starting, Failover, _) => done(Copying),
            // Checks of repositories are due only after a week.
            (Stage::Starting, kind, _) => panic!("a {} is not simulated", kind.as_str()),
            (Stage::Sent(report), ..) => match self.receiver(agent, job) {
                Some(it) if self.agents[it].disk.is_reported() => Stage::Reporting(report),
                _ => Stage::Sent(report),
            },
            (Stage::Reporting(report), kind, _) => match report {
                _ if !self.report_job(agent, job.id, &report) => Stage::Reporting(report),
                JobReport::Done(it) if kind.has_last_pass() && it.phase == Copying => {
                    Stage::Precopied
                }
                _ => Stage::Ended,
            },
            (stage, ..) => stage,
        })
    }

    /// The content of each volume. Fails unless the node has the current copies.
    pub(super) fn sources(
        &self,
        agent: usize,
        job: &VolumeJob,
    ) -> Result<Vec<Writes>, OperationFault> {
        let read = |volume: &Volume| {
            let copy = self.agents[agent].disk.accepted(volume.name(), &volume.required_copy()?);
            copy.map(|copy| copy.writes.clone())
        };
        let gone = || JobFault::NotCurrent { volume: job.volumes[0].name().to_owned() }.into();
        job.volumes.iter().map(read).collect::<Option<_>>().ok_or_else(gone)
    }

    /// The peer of a job, while the managers grant it the transfer. A conversion stays on its node.
    fn receiver(&self, sender: usize, job: &VolumeJob) -> Option<usize> {
        if job.peer.is_none() {
            return Some(sender);
        }
        let sender = Some(self.agents[sender].node);
        let grants = |it: &VolumeJob| it.id == job.id && it.is_receiver && it.peer == sender;
        let mut agents = self.agents.iter();
        agents.position(|it| Some(it.node) == job.peer && it.jobs.listed.iter().any(grants))
    }

    /// Copies one moment of the volumes to the peer.
    fn send(
        &mut self,
        agent: usize,
        job: &VolumeJob,
        phase: OperationPhase,
    ) -> Result<Stage, OperationFault> {
        let sources = self.sources(agent, job)?;
        let Some(receiver) = self.receiver(agent, job) else { return Ok(Stage::Starting) };
        let copies = job.volumes.iter().map(|it| &self.agents[agent].disk.copies[it.name()]);
        let (snapshots, pooled): (Vec<_>, Vec<_>) =
            copies.map(|it| (it.snapshot(), it.is_pooled)).unzip();
        let kind = job.volumes[0].operation().unwrap().kind;
        let report = saved(job, phase, snapshots.clone(), self.ledger.clock(agent));
        if kind == OperationKind::Standby {
            assert!(!pooled.contains(&false), "a round has a plain volume: {job:?}");
            let published = &self.agents[receiver].disk.copies;
            if published.contains_key(&job.volumes[0].operation().unwrap().copy) {
                return Err(JobFault::RoundInterrupted.into());
            }
            let is_idle = job.volumes.iter().zip(&snapshots).all(|(volume, snapshot)| {
                let standby = volume.activity.standby.as_ref();
                standby.is_some_and(|it| Some(it.node) == job.peer && it.snapshot == *snapshot)
            });
            if is_idle {
                return Ok(Stage::Reporting(report));
            }
        }
        for ((volume, writes), is_pooled) in job.volumes.iter().zip(sources).zip(pooled) {
            let is_pooled = if kind == OperationKind::Convert { !is_pooled } else { is_pooled };
            self.publish(receiver, volume, writes, is_pooled);
        }
        Ok(Stage::Sent(report))
    }

    fn publish(&mut self, agent: usize, volume: &Volume, writes: Writes, is_pooled: bool) {
        let name = &volume.operation().unwrap().copy;
        let disk = &mut self.agents[agent].disk;
        disk.publish(name, volume.id, self.cluster.ids.draw(), writes, is_pooled);
        self.ledger.note_published(name, &disk.copies[name].writes);
    }

    /// True once the managers have answered. They decide on a linearizable read.
    pub(super) fn report_job(&mut self, agent: usize, id: OperationId, report: &JobReport) -> bool {
        let Some((at, session)) = self.session(agent) else { return false };
        let node = self.agents[agent].node;
        let is_live = self.managers[at].session(node, session).is_some();
        if !is_live || !self.agents[agent].disk.is_reported() {
            return false;
        }
        let view = self.cluster.view();
        let now = self.cluster.now;
        let clock = ClockReading { now, ahead: Default::default() };
        let decision = report_job(&view, node, id, report, &mut self.cluster.ids, clock);
        let group = self.group_of(decision);
        (group.changes.is_empty() || self.propose(at, &group).is_ok()) && !self.is_lost(10)
    }

    fn report_volumes(&mut self, agent: usize) {
        let Some((at, session)) = self.session(agent) else { return };
        let node = self.agents[agent].node;
        let disk = &self.agents[agent].disk;
        let report = (session, disk.report());
        if disk.reported.as_ref() == Some(&report) || self.is_lost(3) {
            return;
        }
        // Reports stay in order: an unanswered one never overtakes the next.
        let is_earlier =
            |it: &Change| matches!(it, Change::ReportVolumes { node: of, .. } if *of == node);
        self.late.retain(|(_, group)| !group.changes.iter().any(is_earlier));
        let change = Change::ReportVolumes { node, session, volumes: report.1.clone(), pool: None };
        self.agents[agent].disk.reported = self.change(at, change).ok().map(|()| report);
    }
}

fn done(phase: OperationPhase) -> Stage {
    Stage::Reporting(JobReport::Done(PhaseResult::of(phase)))
}

/// The report on snapshots of the job's volumes, which were taken at that time of their node.
pub(super) fn saved(
    job: &VolumeJob,
    phase: OperationPhase,
    snapshots: Vec<String>,
    time: Timestamp,
) -> JobReport {
    let positions: Vec<Position> = job.volumes.iter().map(|it| it.position_at(time)).collect();
    JobReport::Done(PhaseResult { snapshots, positions, ..PhaseResult::of(phase) })
}
