//! The part of the nodes: tasks that write to their copies, and jobs that copy these writes.
//! Each marked copy is in a pool, unless a test or a conversion changes that.

use std::collections::{BTreeMap, BTreeSet};

use swarm_planner::{JobReport, adopted_copies, obsolete_copies, report_job, volume_jobs};
use swarm_types::fault::Fault;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{CopyMark, CurrentCopy, ReportedVolume, RequiredCopy};
use swarm_types::object::volume_job::VolumeJob;
use swarm_types::object::volume_operation::{OperationKind, OperationPhase, PhaseResult};
use swarm_types::timeline::Position;
use swarm_types::{CopyId, NodeId, OperationId, Task, TaskState, Timestamp, Volume, VolumeId};

use super::{Rig, plain};

/// The contents of copies and backups. A write is a unique number.
#[derive(Default)]
pub(super) struct Files {
    copies: BTreeMap<CopyId, Vec<u64>>,
    /// The newest backup of each volume, by name.
    backups: BTreeMap<String, Vec<u64>>,
    /// The positions of those backups, by the id of their volume.
    positions: BTreeMap<VolumeId, Position>,
    /// The writes that the current copy of each volume must have.
    acknowledged: BTreeMap<VolumeId, Vec<u64>>,
    /// Copies that moves have made. With any other new copy, the user gives up writes.
    moved: BTreeSet<CopyId>,
    last_write: u64,
    /// Every report that a job has made, also if it was never sent.
    reports: Vec<(NodeId, OperationId, JobReport)>,
}

impl Rig {
    fn is_ready(&self, node: NodeId) -> bool {
        self.world.view().node(&node).is_some_and(|it| it.status.state == NodeState::Ready)
    }

    fn mark(&self, node: NodeId, name: &str) -> Option<CopyMark> {
        self.disks.get(&node)?.get(name)?.mark
    }

    /// The writes in the copy with that name on a node.
    pub(super) fn writes(&self, node: NodeId, name: &str) -> Vec<u64> {
        let writes = self.mark(node, name).and_then(|mark| self.files.copies.get(&mark.id));
        writes.cloned().unwrap_or_default()
    }

    /// The id of a snapshot of that copy, which changes with each write.
    fn snapshot(&self, node: NodeId, name: &str) -> String {
        format!("{:?}/{}", self.mark(node, name).map(|it| it.id), self.writes(node, name).len())
    }

    /// Fails unless the current copy of a volume has all acknowledged writes.
    #[track_caller]
    pub(super) fn check_writes(&self, name: &str) {
        let view = self.world.view();
        let volume = view.volume_by_name(name).expect("the managers track it");
        let found = volume.node.map(|node| self.writes(node, name)).unwrap_or_default();
        let expected = self.files.acknowledged.get(&volume.id).cloned().unwrap_or_default();
        assert_eq!(found, expected, "{volume:?}");
    }

    /// Takes one step of a task, as its agent would. Returns false if there is none.
    pub(super) fn step(&mut self, task: &Task) -> bool {
        let Some(node) = task.node.filter(|node| self.is_ready(*node)) else { return false };
        let goal = match task.desired {
            TaskState::Complete => TaskState::Running,
            desired => desired.min(TaskState::Shutdown),
        };
        if !task.may_run() || task.status.state >= goal {
            return false;
        }
        if goal < TaskState::Shutdown {
            let before = self.disks[&node].clone();
            let is_ready = self.provide(node, task);
            let is_changed = before != self.disks[&node];
            self.report(node);
            match is_ready {
                None => return is_changed,
                Some(true) => {}
                Some(false) => {
                    self.world.report(task.id, TaskState::Rejected);
                    return true;
                }
            }
        }
        if goal == TaskState::Running {
            if self.awaits_writer(task) {
                return false;
            }
            self.check_start(node, task);
        }
        if goal == TaskState::Running || task.status.state == TaskState::Running {
            self.write_as(task);
        }
        self.world.report(task.id, goal);
        true
    }

    /// The planner waits for a slow predecessor only until a timeout. The node waits for its end.
    fn awaits_writer(&self, task: &Task) -> bool {
        let view = self.world.view();
        let mut others = task.volumes.iter().flat_map(|it| view.tasks_mounting(&it.mount.name));
        others
            .any(|it| it.node == task.node && !it.wanted() && it.status.state == TaskState::Running)
    }

    fn check_start(&mut self, node: NodeId, task: &Task) {
        let view = self.world.view();
        for volume in &task.volumes {
            let name = &volume.mount.name;
            self.starts.entry(name.clone()).or_default().insert(node);
            if volume.copy.is_none() {
                continue;
            }
            assert_eq!(view.volume_by_name(name).and_then(|it| it.node), Some(node), "{task:?}");
            self.check_writes(name);
            let is_writer =
                task.spec().container().is_some_and(|it| it.mounts.iter().all(|it| !it.read_only));
            for other in
                view.tasks_mounting(name).filter(|it| it.status.state == TaskState::Running)
            {
                let place = |it: &Task| (it.service(), it.slot, it.node);
                assert!(
                    !is_writer || place(other) != place(task),
                    "{} has two writers",
                    task.name()
                );
            }
        }
    }

    /// Lets each running task write, also on a node that the managers cannot reach.
    pub(super) fn write(&mut self) {
        let view = self.world.view();
        let running = view.tasks().filter(|it| it.status.state == TaskState::Running);
        running.for_each(|task| self.write_as(task));
    }

    fn write_as(&mut self, task: &Task) {
        let view = self.world.view();
        for required in task.volumes.iter().filter_map(|it| it.copy.as_ref()) {
            let CurrentCopy::Recorded { id, .. } = required.copy else { continue };
            self.files.last_write += 1;
            let write = self.files.last_write;
            self.files.copies.entry(id).or_default().push(write);
            if view.volume(&required.volume).is_some_and(|it| it.generation == required.generation)
            {
                self.files.acknowledged.entry(required.volume).or_default().push(write);
            }
        }
    }

    /// Whether the node has the copies of a task; `None` until the managers have recorded them.
    fn provide(&mut self, node: NodeId, task: &Task) -> Option<bool> {
        let mut is_recorded = true;
        for volume in &task.volumes {
            let name = &volume.mount.name;
            let Some(required) = &volume.copy else {
                let disk = self.disks.entry(node).or_default();
                disk.entry(name.clone()).or_insert_with(|| plain(name));
                continue;
            };
            if !self.provide_copy(node, name, required) {
                return Some(false);
            }
            is_recorded &= matches!(required.copy, CurrentCopy::Recorded { .. });
        }
        is_recorded.then_some(true)
    }

    /// Creates or adopts a copy, and keeps the former one. Returns false if the node lacks the data.
    fn provide_copy(&mut self, node: NodeId, name: &str, required: &RequiredCopy) -> bool {
        if self.mark(node, name).is_some_and(|mark| required.accepts(&mark)) {
            return true;
        }
        let volume = required.volume;
        let generation = required.generation;
        let id = self.ids.draw();
        let disk = self.disks.entry(node).or_default();
        let is_pooled = match &required.copy {
            CurrentCopy::Adopted(source) => {
                disk.get(source).is_none_or(|it| it.is_pooled || it.mark.is_none())
            }
            _ => true,
        };
        let source = match &required.copy {
            CurrentCopy::Recorded { .. } => return false,
            CurrentCopy::Adopted(source) if !disk.contains_key(source) => return false,
            CurrentCopy::Adopted(source) => disk.remove(source).and_then(|it| it.mark),
            CurrentCopy::Initial | CurrentCopy::Empty => None,
        };
        let mark = Some(CopyMark { volume, generation, id, revision: 1 });
        let former =
            disk.insert(name.to_owned(), ReportedVolume { mark, is_pooled, ..plain(name) });
        if let Some(former) = former.filter(|_| source.is_some()) {
            let name = format!("{name}.stale-{generation}");
            disk.insert(name.clone(), ReportedVolume { name, ..former });
        }
        let writes = source.and_then(|it| self.files.copies.remove(&it.id)).unwrap_or_default();
        if generation > 1 && source.is_none_or(|it| !self.files.moved.contains(&it.id))
            || generation == 1 && source.is_some()
        {
            self.files.acknowledged.insert(volume, writes.clone());
        }
        self.files.copies.insert(id, writes);
        true
    }

    /// Lets each node that is up adopt its copies and do one phase of its jobs. Returns false if no
    /// node has work.
    pub(super) fn work(&mut self) -> bool {
        let before = self.world.view().applied();
        for node in self.nodes.clone() {
            if !self.is_ready(node) {
                continue;
            }
            for volume in adopted_copies(&self.world.view(), node) {
                self.provide_copy(node, volume.name(), &volume.required_copy().expect("single"));
                self.report(node);
            }
            for copy in obsolete_copies(&self.world.view(), node) {
                if copy.snapshot.is_empty() || copy.snapshot == self.snapshot(node, &copy.name) {
                    self.edit_disk(self.number(node), |disk| _ = disk.remove(&copy.name));
                }
            }
            for job in volume_jobs(&self.world.view(), node) {
                if let Some(report) = self.perform(node, &job) {
                    self.send(node, job.id, &report);
                }
            }
        }
        self.world.view().applied() > before
    }

    /// Does the present phase of a job, and returns its report; `None` while the job waits.
    pub(super) fn perform(&mut self, node: NodeId, job: &VolumeJob) -> Option<JobReport> {
        use OperationKind::{Backup, Convert, Move, Restore, RestoreAs, Standby};
        let operation = job.volumes[0].operation().expect("it has one");
        let kind = operation.kind;
        let phase = operation.phase;
        let target = operation.node;
        if job.is_receiver || phase == OperationPhase::Stopping || !self.is_ready(node) {
            return None;
        }
        let is_granted =
            |it: &VolumeJob| it.id == job.id && it.is_receiver && it.peer == Some(node);
        assert_eq!(
            volume_jobs(&self.world.view(), target).iter().any(is_granted),
            kind.is_transfer()
        );
        let mut report = done(phase, job.volumes.len());
        if let (Standby, JobReport::Done(result)) = (kind, &mut report) {
            result.snapshots =
                job.volumes.iter().map(|it| self.snapshot(node, it.name())).collect();
        }
        let is_idle = job.volumes.iter().all(|volume| {
            let standby = volume.activity.standby.as_ref().filter(|it| it.node == target);
            standby.is_some_and(|it| it.snapshot == self.snapshot(node, volume.name()))
        });
        for volume in &job.volumes {
            let name = volume.name();
            let copy = &volume.operation().expect("it has one").copy;
            let writes = self.writes(node, name);
            if let JobReport::Done(result) = &mut report {
                result.positions.extend(self.position(kind, volume));
            }
            match kind {
                Move | Convert if phase == OperationPhase::Copying => {}
                Standby if is_idle => {}
                Move | Convert | Standby => {
                    let id = self.publish(target, copy, volume.id, writes);
                    self.files.moved.extend(kind.has_last_pass().then_some(id));
                    let was_pooled = self.disks[&node].get(name).is_none_or(|it| it.is_pooled);
                    let is_pooled = if kind == Convert { !was_pooled } else { was_pooled };
                    self.edit_disk(self.number(target), |disk| {
                        disk.get_mut(copy).expect("it is published").is_pooled = is_pooled;
                    });
                }
                Backup => _ = self.files.backups.insert(name.to_owned(), writes),
                Restore | RestoreAs => match self.files.backups.get(name).cloned() {
                    Some(writes) => _ = self.publish(target, copy, volume.id, writes),
                    None => report = failed("no snapshot"),
                },
                _ => {}
            }
        }
        self.files.reports.push((node, job.id, report.clone()));
        Some(report)
    }

    /// The state that a job saves or reads. Each write takes a nanosecond of the nodes' clocks.
    fn position(&mut self, kind: OperationKind, volume: &Volume) -> Option<Position> {
        let now =
            volume.position_at(Timestamp(self.world.now.0 + self.files.last_write.cast_signed()));
        if kind == OperationKind::Backup {
            self.files.positions.insert(volume.id, now);
        }
        if kind == OperationKind::Standby {
            Some(now)
        } else {
            self.files.positions.get(&volume.id).copied()
        }
    }

    /// Makes a complete copy that no task accepts. A job that starts again leaves it as it is.
    pub(super) fn publish(
        &mut self,
        node: NodeId,
        name: &str,
        volume: VolumeId,
        writes: Vec<u64>,
    ) -> CopyId {
        if let Some(mark) = self.mark(node, name) {
            return mark.id;
        }
        let id = self.ids.draw();
        let mark = Some(CopyMark { volume, generation: 0, id, revision: 0 });
        self.files.copies.insert(id, writes);
        let copy = ReportedVolume { mark, is_pooled: true, ..plain(name) };
        self.edit_disk(self.number(node), |disk| _ = disk.insert(name.to_owned(), copy));
        id
    }

    /// Gives the repository a backup that the managers do not know.
    pub(super) fn store_backup(&mut self, name: &str, writes: &[u64]) {
        self.files.backups.insert(name.to_owned(), writes.to_vec());
    }

    pub(super) fn send(&mut self, node: NodeId, id: OperationId, report: &JobReport) {
        let view = self.world.view();
        let decision = report_job(&view, node, id, report, &mut self.ids, self.world.clock());
        self.commit(decision);
    }

    /// Sends one of the latest reports, perhaps for the second time.
    pub(super) fn repeat_report(&mut self, number: usize) {
        if let Some((node, id, report)) = self.files.reports.iter().rev().nth(number % 3).cloned() {
            self.send(node, id, &report);
        }
    }
}

/// The success of a phase, with that many snapshots.
pub(super) fn done(phase: OperationPhase, snapshots: usize) -> JobReport {
    let snapshots = (0..snapshots).map(|it| format!("snapshot-{it}")).collect();
    JobReport::Done(PhaseResult { snapshots, ..PhaseResult::of(phase) })
}

/// A failure that the managers treat in no special way, as from a newer node.
pub(super) fn failed(text: &str) -> JobReport {
    JobReport::Failed(Fault { text: text.to_owned(), ..Fault::default() }.into())
}
