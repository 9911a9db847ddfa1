//! A node's agent: obeys what it may, runs containers, and tells what became of them.

use std::collections::{BTreeMap, BTreeSet};

use swarm_agent::pure::{AppliedIndex, Assignment, AssignmentStream, Extent, RejectedAssignment};
use swarm_proto::v1::AssignmentsMessage;
use swarm_proto::v1::assignments_message::Kind;
use swarm_types::object::task::Interruption;
use swarm_types::{CopyId, IdSource, NodeId, SessionId, Task, TaskId, TaskState};

use super::volumes::{Disk, Jobs, Provided};
use crate::dice::Dice;

/// Steps after which an image that ends in `late` crashes: 8 s, more than the monitor period.
const LATE_CRASH: u64 = 16;

/// A node.
pub(crate) struct Agent {
    pub(crate) node: NodeId,
    /// False while the machine is off.
    pub(crate) up: bool,
    /// True while it reaches no manager.
    pub(crate) cut: bool,
    pub(crate) session: Option<Session>,
    pub(crate) obeyed: AppliedIndex,
    pub(crate) containers: BTreeMap<TaskId, Container>,
    pub(crate) disk: Disk,
    pub(crate) jobs: Jobs,
    /// Stopped and removed tasks, which must never start again.
    ended: BTreeSet<TaskId>,
}

/// A session as its node sees it.
pub(crate) struct Session {
    /// Which of the managers carries it.
    pub(crate) at: usize,
    pub(crate) id: SessionId,
    orders: AssignmentStream,
}

/// A task on a node.
#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) task: Task,
    /// How far it is.
    pub(crate) state: TaskState,
    /// Why it has ended without an order.
    pub(crate) interruption: Option<Interruption>,
    /// True once a manager acknowledged that.
    pub(crate) is_reported: bool,
    /// The copies on which it has started.
    pub(crate) copies: Vec<CopyId>,
    /// True once the managers gave it up: it goes when it has ended.
    removed: bool,
    /// Steps since its start.
    age: u64,
}

impl Container {
    /// True while its processes run.
    pub(crate) fn runs(&self) -> bool {
        self.state >= TaskState::Starting && !self.state.is_terminal()
    }

    fn reach(&mut self, state: TaskState) {
        if self.state < state && !self.state.is_terminal() {
            self.state = state;
            self.is_reported = false;
        }
    }

    /// Takes the next step if its volumes allow that. Stopping tasks still write to the `busy` ones.
    fn advance(&mut self, next: TaskState, disk: &mut Disk, busy: &[String], ids: &mut IdSource) {
        if self.state >= TaskState::Starting || self.state >= next {
            return self.reach(next);
        }
        match disk.provide(&self.task, ids) {
            Provided::Missing => self.reach(TaskState::Rejected),
            Provided::Unrecorded => {}
            Provided::Recorded if disk.refuses_image(&self.task) => {}
            Provided::Recorded if next < TaskState::Starting => self.reach(next),
            Provided::Recorded if busy.iter().any(|name| self.task.mounts_volume(name)) => {}
            Provided::Recorded => {
                self.copies = disk.mount(&self.task);
                self.reach(next);
            }
        }
    }

    fn crashes(&self) -> bool {
        let image = self.task.spec().container().map_or("", |it| &it.image);
        self.runs()
            && (image.ends_with("crash") || image.ends_with("late") && self.age > LATE_CRASH)
    }

    fn is_done(&self) -> bool {
        self.state.is_terminal() || self.state < TaskState::Starting
    }

    fn stops(&self) -> bool {
        self.removed || self.task.desired > TaskState::Running
    }
}

impl Agent {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            up: true,
            cut: false,
            session: None,
            obeyed: AppliedIndex::default(),
            containers: BTreeMap::new(),
            disk: Disk::default(),
            jobs: Jobs::default(),
            ended: BTreeSet::new(),
        }
    }

    /// Takes a session. What it told in an earlier one it tells again.
    pub(crate) fn begin(&mut self, at: usize, id: SessionId) {
        self.session = Some(Session { at, id, orders: AssignmentStream::default() });
        self.containers.values_mut().for_each(|it| it.is_reported = false);
    }

    /// The machine loses power: nothing runs any more, what was obeyed is kept.
    pub(crate) fn power_off(&mut self) {
        self.up = false;
        self.session = None;
        self.jobs = Jobs::default();
        let running = self.containers.values_mut().filter(|it| it.runs());
        for container in running {
            container.interruption = Some(Interruption::Lost);
            container.reach(TaskState::Shutdown);
        }
    }

    /// The managers removed the node: everything ends here.
    pub(crate) fn clear(&mut self) {
        self.containers.values_mut().for_each(|it| it.removed = true);
    }

    /// Obeys a message, or says why not.
    pub(crate) fn apply_assignments(
        &mut self,
        mut message: AssignmentsMessage,
    ) -> Result<(), RejectedAssignment> {
        let Some(session) = &mut self.session else { return Ok(()) };
        let before = self.obeyed;
        let is_complete = message.kind() == Kind::Complete;
        let jobs = message.volume_jobs.take().or_else(|| is_complete.then(Default::default));
        let assignment = session.orders.read(message, &mut self.obeyed)?;
        assert!(before <= self.obeyed, "{:?} after {before:?} is obeyed", self.obeyed);
        self.take(assignment);
        jobs.into_iter().for_each(|jobs| self.jobs.take(jobs));
        Ok(())
    }

    /// The stream of assignments begins anew.
    pub(crate) fn reopened(&mut self) {
        self.session.iter_mut().for_each(|session| session.orders = AssignmentStream::default());
    }

    fn take(&mut self, assignment: Assignment) {
        let Assignment { extent, tasks, unreadable, removed, .. } = assignment;
        assert!(unreadable.is_empty(), "{unreadable:?}");
        if extent != Extent::Changes {
            let named: BTreeSet<_> = tasks.iter().map(|task| task.id).collect();
            self.containers.values_mut().for_each(|it| it.removed |= !named.contains(&it.task.id));
        }
        for id in removed {
            self.ended.insert(id);
            self.containers.get_mut(&id).into_iter().for_each(|it| it.removed = true);
        }
        for task in tasks {
            let id = task.id;
            let state = task.status.state;
            let wanted = task.wanted();
            assert!(!wanted || !self.ended.contains(&id), "an old order is obeyed: {task:?}");
            if !wanted {
                self.ended.insert(id);
            }
            let fresh = || Container {
                task: task.clone(),
                state,
                is_reported: true,
                copies: Vec::new(),
                removed: false,
                age: 0,
                interruption: None,
            };
            let container = self.containers.entry(id).or_insert_with(fresh);
            container.task = task;
            container.removed = false;
        }
        let removed = self.containers.values().filter(|it| it.removed).map(|it| it.task.id);
        self.ended.extend(removed);
    }

    /// Time passes for its containers. With `failing`, some end by themselves.
    pub(crate) fn run(&mut self, dice: &mut Dice, ids: &mut IdSource, failing: bool) {
        use TaskState::{Complete, Failed, Ready, Rejected, Running, Shutdown, Starting};
        let stopping = self.containers.values().filter(|it| it.runs() && it.stops());
        let busy: Vec<String> =
            stopping.flat_map(|it| &it.task.volumes).map(|it| it.mount.name.clone()).collect();
        for container in self.containers.values_mut() {
            container.age += u64::from(container.runs());
            if container.stops() {
                // A stop signal takes a while to be followed.
                if container.state < Starting || dice.roll(3) == 0 {
                    container.reach(Shutdown);
                }
            } else if container.crashes() {
                self.disk.compare_checkpoints(&container.copies);
                container.reach(Failed);
            } else if failing && dice.roll(100) == 0 {
                let ends = if container.runs() { [Complete, Failed] } else { [Rejected, Failed] };
                container.reach(dice.pick(&ends).unwrap());
            } else if dice.roll(2) == 0 {
                let next = if container.state < Ready { Ready } else { Starting };
                let next = if container.state >= Starting { Running } else { next };
                container.advance(next.min(container.task.desired), &mut self.disk, &busy, ids);
            }
        }
        self.containers.retain(|_, it| !(it.removed && it.is_done()));
    }

    /// True while a running container mounts the volume.
    pub(crate) fn uses(&self, volume: &str) -> bool {
        self.containers.values().any(|it| it.runs() && it.task.mounts_volume(volume))
    }

    /// States that no manager has acknowledged.
    pub(crate) fn untold(&self) -> Vec<(TaskId, TaskState)> {
        let untold = self.containers.values().filter(|it| !it.is_reported);
        untold.map(|it| (it.task.id, it.state)).collect()
    }

    /// A manager acknowledged a report.
    pub(crate) fn acknowledge(&mut self, task: TaskId, state: TaskState) {
        let is_reported = self.containers.get_mut(&task).filter(|it| it.state == state);
        is_reported.into_iter().for_each(|it| it.is_reported = true);
    }
}
