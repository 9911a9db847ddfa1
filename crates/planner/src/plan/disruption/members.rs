//! Says which members of a service are unavailable, and why. Health counts here; readiness does not.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::object::service::RunState;
use swarm_types::object::volume_operation::{Operation, OperationKind};
use swarm_types::spec::node::Availability;
use swarm_types::{
    ClusterTime, Expect, Expected, Node, NodeId, ObjectId, Reason, Service, Task, TaskState, Volume,
};

use crate::MAX_CHANGES;
use crate::facts::node_names::hostname;
use crate::facts::sidecars;
use crate::facts::slots::granted::{self, Drain};
use crate::facts::slots::is_proven;
use crate::facts::timing::report_due;

/// A member that takes longer to start is reported, and no longer delays other members' repair.
const START_PERIOD: Duration = Duration::from_secs(60);

/// How long an absence will probably take.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Outlook {
    /// Until a task has started.
    Brief,
    /// Until a backup or a standby round has ended.
    Copying,
    /// Until a fault is fixed.
    Lasting,
}

/// An unavailable member.
pub(super) struct Absence {
    pub(super) slot: u64,
    pub(super) node: Option<NodeId>,
    pub(super) outlook: Outlook,
    /// The words that follow the name of the member.
    pub(super) why: String,
}

/// The tasks of a service by slot, oldest first.
pub(super) struct Members<'v> {
    view: &'v Snapshot,
    service: &'v Service,
    now: ClusterTime,
    slots: BTreeMap<u64, Vec<&'v Task>>,
}

impl<'v> Members<'v> {
    /// The members of the service, including those that have no task yet.
    pub(super) fn of(view: &'v Snapshot, service: &'v Service, now: ClusterTime) -> Self {
        let mut slots = BTreeMap::<u64, Vec<&'v Task>>::new();
        for task in view.tasks_of_service(&service.id).filter(|it| it.desired < TaskState::Remove) {
            slots.entry(task.slot).or_default().push(task);
        }
        // The new slots of a scale-up have no task yet. A plan fills at most `MAX_CHANGES` of them.
        let count = service.spec.member_count();
        // The new slots of a scale-up have no task yet, and count as unavailable. A plan fills at most
        // `MAX_CHANGES` of them, so no more are listed.
        for number in (1..=count).take(slots.len() + MAX_CHANGES) {
            if slots.len() as u64 >= count {
                break;
            }
            slots.entry(number).or_default();
        }
        Self { view, service, now, slots }
    }

    /// The unavailable members, ordered by slot.
    pub(super) fn absent(&self) -> Vec<Absence> {
        self.slots.iter().filter_map(|(slot, tasks)| self.absence(*slot, tasks)).collect()
    }

    /// Why the member with these tasks is unavailable; `None` if it is available.
    fn absence(&self, slot: u64, tasks: &[&Task]) -> Option<Absence> {
        let healthy = tasks.iter().find(|task| runs(self.view, task) && task.status.is_healthy());
        // The member is where its healthy task runs, or else where it last had a task.
        let last_node = || tasks.iter().rev().find_map(|task| task.node);
        let node = healthy.and_then(|task| task.node).or_else(last_node);
        if let Some(why) = node.and_then(|id| self.node_fault(id)) {
            return Some(Absence { slot, node, outlook: Outlook::Lasting, why });
        }
        let (outlook, why) = match healthy {
            // A healthy task that nothing casts doubt on makes the member available.
            Some(task) => self.doubt(task)?,
            None => self.outage(tasks, node.and_then(|id| self.view.node(&id)).map(AsRef::as_ref)),
        };
        Some(Absence { slot, node, outlook, why })
    }

    /// Why a member on this node is unavailable, as the words after its name; `None` if the node is fine.
    fn node_fault(&self, id: NodeId) -> Option<String> {
        let Some(node) = self.view.node(&id) else { return Some("has lost its node".to_owned()) };
        let state = if node.status.state == NodeState::Down {
            "which is down"
        } else if node.status.host_stops {
            "whose host shuts down"
        } else if node.status.state == NodeState::Disconnected {
            "whose daemon is stopped"
        } else {
            return None;
        };
        Some(format!("is on {}, {state}", hostname(node)))
    }

    /// Why a task that was last reported healthy does not count; `None` if it does.
    fn doubt(&self, task: &Task) -> Option<(Outlook, String)> {
        let view = self.view;
        let now = self.now;
        for volume in volumes_of(view, task) {
            for operation in volume.operations() {
                if freezes(view, volume, operation.kind, group_size(view, operation)) {
                    let kind = operation.kind.as_str();
                    let why = format!("may be frozen for the {kind} of volume {}", volume.name());
                    return Some((Outlook::Copying, why));
                }
            }
            if is_frozen_for_fork(view, volume) {
                let why = format!("may be frozen for a fork's copy of volume {}", volume.name());
                return Some((Outlook::Copying, why));
            }
        }
        // The node is silent or has only just returned, so the last report may be outdated.
        let node = task.node.and_then(|id| view.node(&id));
        let is_connected = node.is_some_and(|it| it.status.state == NodeState::Ready);
        if !is_connected || report_due(view, task, now).is_some() {
            return Some((Outlook::Brief, "awaits a report of its node".to_owned()));
        }
        // Without a health check, a new task counts only after its monitor period.
        if !is_proven(task) {
            return Some((Outlook::Brief, "has only just started".to_owned()));
        }
        None
    }

    /// Why a slot has no healthy task.
    fn outage(&self, tasks: &[&Task], node: Option<&Node>) -> (Outlook, String) {
        if let Some(node) = node.filter(|it| it.spec.availability == Availability::Drain) {
            return (Outlook::Lasting, format!("is on {}, which is drained", hostname(node)));
        }
        if tasks.iter().any(|task| runs(self.view, task) && task.status.unhealthy) {
            return (Outlook::Lasting, "is unhealthy".to_owned());
        }
        // The last task to end has failed, and no successor has become healthy since.
        let last_ended = tasks.iter().rfind(|task| task.status.state.is_terminal());
        if last_ended.is_some_and(|task| task.has_failed()) {
            return (Outlook::Lasting, "has failed".to_owned());
        }
        if Drain::current(self.view, tasks.iter().copied(), self.now).is_some() {
            return (Outlook::Brief, "is draining".to_owned());
        }
        // Nothing has happened in the slot for longer than a start may take.
        let changed_at = tasks.iter().map(|task| task.meta.updated_at).max();
        let start_time = granted::start_time(&self.service.spec);
        if changed_at.is_some_and(|at| self.is_past_start(at.after(start_time))) {
            return (Outlook::Lasting, "has no healthy task".to_owned());
        }
        (Outlook::Brief, "is starting".to_owned())
    }

    /// True from the order to stop a member until its next process has started. Waiting for health would
    /// deadlock: a member of a database without a quorum is healthy only after the next one has the fix too.
    pub(super) fn is_being_replaced(&self, slot: u64) -> bool {
        let tasks = self.slots.get(&slot).map_or(&[][..], Vec::as_slice);
        let had_process = |task: &Task| {
            let has_exited = task.status.state.is_terminal() && task.may_have_started();
            task.status.has_process() || has_exited
        };
        let Some(last) = tasks.iter().rfind(|task| had_process(task)) else { return false };
        // Only an update, a restart or a newer task in the slot makes this a replacement. A crash
        // doesn't.
        let was_ordered_to_stop = matches!(
            last.desired_reason,
            Some(Reason::Updated | Reason::Restarted | Reason::Superseded)
        );
        if !was_ordered_to_stop {
            return false;
        }
        // The successor cannot start before the node is back.
        if last.node.is_none_or(|node| self.node_fault(node).is_some()) {
            return false;
        }
        // The old process is still stopping, or has exited so recently that the next one may be starting.
        last.may_run() || !self.is_past_start(last.status.applied_at)
    }

    /// Whether a member has had its [`START_PERIOD`] since that time.
    fn is_past_start(&self, since: ClusterTime) -> bool {
        self.now.since(since) >= START_PERIOD
    }

    /// Expects that no running member is stopped, frozen or reported in another state.
    pub(super) fn unchanged(&self) -> Vec<Expect> {
        let same_version = |task: &Task| Expect {
            object: ObjectId::Task(task.id),
            what: Expected::Version(task.meta.version),
        };
        let mut expect = Vec::new();
        for task in self.slots.values().flatten().filter(|task| runs(self.view, task)) {
            // A sidecar stops with its primary.
            if let Some(primary) = task.primary.and_then(|id| self.view.task(&id)) {
                expect.push(same_version(primary));
            }
            expect.push(same_version(task));
            // A new operation on a volume may freeze the task.
            for volume in volumes_of(self.view, task) {
                let what = Expected::Decided(volume.meta.decided_version);
                expect.push(Expect { object: ObjectId::Volume(volume.id), what });
            }
        }
        expect
    }
}

/// Whether a budget protects the service: it has members, and is neither stopped nor being removed.
pub(super) fn has_budget(service: &Service) -> bool {
    service.removal.is_none()
        && service.run_state == RunState::Started
        && service.spec.has_members()
}

/// True if the task has a process, which is neither lost nor about to end.
pub(crate) fn runs(view: &Snapshot, task: &Task) -> bool {
    task.wanted()
        && task.status.has_process()
        && !view.is_lost(task)
        // A sidecar ends with the task that it has joined.
        && task.primary.is_none_or(|id| view.task(&id).is_some_and(|it| sidecars::is_live(it)))
}

/// Whether an operation that copies `group_size` volumes together must freeze the tasks that mount
/// `volume`, to get a consistent copy.
pub(super) fn freezes(
    view: &Snapshot,
    volume: &Volume,
    kind: OperationKind,
    group_size: usize,
) -> bool {
    // A backup policy with a `path` saves only that folder, and freezes nothing.
    let copies_whole_volume = match kind {
        OperationKind::Standby => true,
        OperationKind::Backup => volume.policy().path.is_none(),
        _ => false,
    };
    copies_whole_volume && !is_atomic(view, volume, group_size)
}

/// Whether a copy needs no freeze. The snapshot of a pooled volume is atomic, but only for that one volume.
pub(super) fn is_atomic(view: &Snapshot, volume: &Volume, group_size: usize) -> bool {
    let copy = volume.node.and_then(|id| view.node(&id)?.volume(volume.name()));
    group_size == 1 && copy.is_some_and(|copy| copy.is_pooled)
}

/// Whether a fork's copy of the volume may freeze its tasks. That operation is recorded in the fork's volume.
fn is_frozen_for_fork(view: &Snapshot, volume: &Volume) -> bool {
    let Some(node) = volume.node else { return false };
    view.volumes_concerning(node).filter_map(|copy| copy.operation()).any(|operation| {
        let Some(restore) = &operation.restore else { return false };
        restore.source.kind.is_live()
            && restore.source.volume == volume.name()
            && !is_atomic(view, volume, group_size(view, operation))
    })
}

/// The number of volumes in a running operation. Each other node that takes part counts as one volume,
/// which is enough for [`freezes`]: it only asks whether there are several.
fn group_size(view: &Snapshot, operation: &Operation) -> usize {
    let on_node = view.volumes_concerning(operation.node).flat_map(|volume| volume.operations());
    let local_volumes = on_node.filter(|other| other.id == operation.id).count();
    let other_nodes = operation.nodes.len().saturating_sub(1);
    local_volumes + other_nodes
}

/// The tracked volumes that the task mounts.
pub(super) fn volumes_of<'v>(
    view: &'v Snapshot,
    task: &'v Task,
) -> impl Iterator<Item = &'v Volume> {
    task.volumes.iter().filter_map(|it| view.volume_by_name(&it.mount.name)).map(AsRef::as_ref)
}
