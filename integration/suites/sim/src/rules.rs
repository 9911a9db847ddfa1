//! Invariants after every entry, checked for the objects that the entry touched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_state::{Batch, Event, Snapshot};
use swarm_types::object::node::NodeState;
use swarm_types::object::service::UpdateState;
use swarm_types::object::volume_operation::OperationPhase;
use swarm_types::spec::service::{UpdateConfig, UpdateOrder};
use swarm_types::spec::task::{RestartCondition, TaskSpec};
use swarm_types::verdict::TaskVerdict;
use swarm_types::{
    ClusterTime, NodeId, Object, Reason, Service, ServiceId, Task, TaskId, TaskState,
};

use crate::{cluster, feasibility};

/// How long a task may take to end before another may start in its place.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The rules, and what they have to remember of the history.
#[derive(Debug)]
pub(crate) struct Rules {
    /// False in histories with a stack, whose deployments choose the spec that a rollback returns to.
    checks_targets: bool,
    /// The task settings with which an update of each service last completed, or its first ones.
    completed: BTreeMap<ServiceId, TaskSpec>,
    /// Tasks for which one that served had to stop, and whether that one had another spec.
    exchanged: BTreeMap<ServiceId, BTreeMap<TaskId, bool>>,
}

/// One entry: the state before and after it, what it changed, and the time.
pub(crate) struct Step<'a> {
    pub(crate) before: &'a Snapshot,
    pub(crate) after: &'a Snapshot,
    pub(crate) batch: &'a Batch,
    pub(crate) now: ClusterTime,
    /// The writer's clock.
    pub(crate) clock: ClusterTime,
}

impl Rules {
    pub(crate) const fn new(checks_targets: bool) -> Self {
        Self { checks_targets, completed: BTreeMap::new(), exchanged: BTreeMap::new() }
    }

    /// Checks one entry.
    ///
    /// # Panics
    ///
    /// When a rule is broken; that is what the simulator is for.
    pub(crate) fn check(&mut self, step: &Step<'_>) {
        let mut nodes = BTreeSet::new();
        let mut services = BTreeSet::new();
        for event in &step.batch.events {
            let task = match event {
                Event::Created(Object::Task(task)) => {
                    restarts_as_often_as_it_may(step.after, task);
                    rests_before_a_restart(step.before, task);
                    if task.is_move {
                        moves_with_care(step.after, task);
                    }
                    task
                }
                Event::Updated { old: Object::Task(old), new: Object::Task(new) } => {
                    grows(old, new);
                    verdict_is_true_and_final(step, old, new);
                    let stops = old.wanted() && new.desired == TaskState::Shutdown;
                    if stops && !gives_way_to_a_switch(step.before, old) {
                        self.leaves(step, old);
                    }
                    new
                }
                Event::Created(Object::Service(service)) => {
                    self.completed.insert(service.id, service.spec.task.clone());
                    continue;
                }
                Event::Updated { old: Object::Service(old), new: Object::Service(new) } => {
                    self.rolls_back_to_what_completed(step.before, old, new);
                    revisions_agree_with_spec(new);
                    continue;
                }
                Event::Removed(Object::Node(node)) => {
                    nodes.insert(node.id);
                    continue;
                }
                _ => continue,
            };
            fits_where_it_is_put(step, task);
            nodes.extend(task.node);
            services.extend(task.service());
            one_wanted(step.after, task);
            waits_for_its_turn(step, task);
        }
        nodes.iter().for_each(|node| nothing_given_twice(step.after, *node));
        services.iter().for_each(|service| self.check_parallelism(step.after, *service));
    }

    /// A rollback returns to the last spec whose update completed.
    fn rolls_back_to_what_completed(&mut self, before: &Snapshot, old: &Service, new: &Service) {
        use UpdateState::{Completed, RollbackCompleted, RollbackStarted};
        let state = Service::update_state;
        let completes = matches!(state(new), Some(Completed | RollbackCompleted));
        let is_updated = old.meta.spec_version != new.meta.spec_version;
        if completes {
            self.completed.insert(new.id, new.spec.task.clone());
        } else if is_updated && state(old).is_none() {
            // There was nothing to exchange. An earlier update that failed may have had the same spec.
            let ran = before.tasks_of_service(&new.id).filter(|task| task.has_run());
            let newest = ran.max_by_key(|task| task.meta.spec_version);
            if newest.is_some_and(|task| task.spec() == &old.spec.task) {
                self.completed.insert(new.id, old.spec.task.clone());
            }
        }
        if self.checks_targets && state(new) == Some(RollbackStarted) {
            let completed = self.completed.get(&new.id);
            assert_eq!(Some(&new.spec.task), completed, "{new:?} does not return to it");
        }
    }

    /// A task that serves leaves only when another one of its place has an address, an image and a
    /// container, or when its node must not keep it. That also holds for global services.
    fn leaves(&mut self, step: &Step<'_>, old: &Task) {
        let Some(service) = old.service() else { return };
        let serves = old.status.state == TaskState::Running && !is_away(step.before, old);
        let mut wanted = same_place(step.after, old).filter(|it| it.wanted() && it.id != old.id);
        let stays = feasibility::may_stay(step.before, old);
        if !serves || step.before.service(&service).is_none() {
            return;
        }
        match wanted.next_back() {
            Some(new) if new.status.state >= TaskState::Ready => {
                // A task that only makes the cluster more even costs no serving one.
                let serves = new.status.state == TaskState::Running;
                assert!(!stays || !new.is_move || serves, "{old:?} leaves before {new:?} serves");
                if keeps_slot(step.before, old) && new.ran_at == ClusterTime::default() {
                    let exchanged = self.exchanged.entry(service).or_default();
                    let updates = old.spec() != new.spec();
                    if updates {
                        rests_between_exchanges(step, service, exchanged);
                    }
                    exchanged.insert(new.id, updates);
                }
            }
            // A task of a global service has no replacement on another node. Another task does not wait
            // for a replacement without a node, nor if its restart policy allows none.
            found => {
                assert!(!stays, "{old:?} leaves before {found:?} can serve");
                let is_placed = found.is_some_and(|new| new.status.state >= TaskState::Assigned);
                let follows_failure = found.is_some_and(|new| step.before.task(&new.id).is_none());
                let is_early = !old.template.global && (is_placed || follows_failure);
                assert!(!is_early, "{old:?} is drained before {found:?} is ready");
            }
        }
    }

    /// No more places are without a task that serves than the update allows.
    fn check_parallelism(&mut self, view: &Snapshot, id: ServiceId) {
        let (Some(service), Some(exchanged)) = (view.service(&id), self.exchanged.get_mut(&id))
        else {
            return;
        };
        let counts = |task: &Arc<Task>| !is_away(view, task) && keeps_slot(view, task);
        exchanged.retain(|task, _| view.task(task).is_some_and(counts));
        let spec = &service.spec;
        let limits = [&spec.update, &spec.rollback].map(|it| it.as_ref().map_or(1, parallelism));
        let most = limits.into_iter().max().unwrap_or(u64::MAX);
        // In-flight updates of an absent node return with it.
        let of_spec = |task: &Task| task.spec_version() == service.meta.spec_version;
        let tasks = exchanged.keys().filter_map(|task| view.task(task));
        let flying: Vec<_> = tasks.filter(|task| flies(task) && of_spec(task)).collect();
        let found = flying.len() as u64;
        assert!(found <= most, "at most {most} may be exchanged at once: {flying:#?}");
    }
}

/// The last revision has the service's spec, and no change drops its rollback target.
fn revisions_agree_with_spec(service: &Service) {
    let current = service.current_revision().unwrap();
    assert_eq!((&*current.spec, current.spec_version), (&service.spec, service.meta.spec_version));
    assert_eq!(service.rollback_target().is_some(), current.number > 1, "{service:?}");
}

/// The rules that also hold while users change the policies of services and restart tasks.
pub(crate) fn check_placement(step: &Step<'_>) {
    for event in &step.batch.events {
        if let Event::Updated { old: Object::Task(old), new: Object::Task(new) } = event {
            grows(old, new);
            verdict_is_true_and_final(step, old, new);
            fits_where_it_is_put(step, new);
            one_wanted(step.after, new);
            new.node.into_iter().for_each(|node| nothing_given_twice(step.after, node));
        }
    }
}

/// False for a global task on a node that must no longer run the service.
fn keeps_slot(view: &Snapshot, task: &Task) -> bool {
    !task.template.global || feasibility::may_stay(view, task)
}

fn parallelism(config: &UpdateConfig) -> u64 {
    if config.parallelism == 0 { u64::MAX } else { config.parallelism }
}

fn flies(task: &Task) -> bool {
    task.wanted() && task.ran_at == ClusterTime::default() && !task.status.state.is_terminal()
}

/// An update goes on when what it exchanged last has run for its delay. Who writes by a clock that
/// was put back cannot tell.
fn rests_between_exchanges(step: &Step<'_>, id: ServiceId, exchanged: &BTreeMap<TaskId, bool>) {
    let service = step.before.service(&id).filter(|_| step.clock >= step.now);
    let Some(service) = service else { return };
    let state = service.update_state();
    let rolls_back = state == Some(UpdateState::RollbackStarted);
    let config = if rolls_back { &service.spec.rollback } else { &service.spec.update };
    let Some(config) = config else { return };
    let rests = |task: &Arc<Task>| {
        let of_spec = task.spec_version() == service.meta.spec_version;
        let ran = task.ran_at != ClusterTime::default();
        // One that is not wanted may run late, on a node that was away.
        of_spec && ran && task.wanted() && step.now.since(task.ran_at) < config.delay
    };
    let updated = exchanged.iter().filter(|(_, updates)| **updates);
    let resting: Vec<_> =
        updated.filter_map(|(it, _)| step.before.task(it)).filter(|it| rests(it)).collect();
    assert!((resting.len() as u64) < parallelism(config), "no delay after {resting:#?}");
}

/// A task that is assigned now may be where it is.
fn fits_where_it_is_put(step: &Step<'_>, task: &Task) {
    let assigned = |view: &Snapshot| {
        view.task(&task.id).is_some_and(|it| it.status.state >= TaskState::Assigned)
    };
    let Some(node) = task.node.and_then(|node| step.after.node(&node)) else { return };
    if !assigned(step.before) && task.status.state == TaskState::Assigned {
        assert!(feasibility::takes(step.after, node, task), "{task:?} does not fit on {node:?}");
    }
}

/// Tasks of one spec follow each other in a place as often as the spec allows.
fn restarts_as_often_as_it_may(view: &Snapshot, task: &Task) {
    let policy = &task.spec().restart;
    // A replica that was scaled away and then added again is a new one.
    let alike = same_place(view, task).filter(|it| {
        it.spec_version() == task.spec_version() && it.desired_reason != Some(Reason::ScaledDown)
    });
    // A stopped task uses no attempt. But without restarts, no task follows one that has run.
    let is_single = policy.condition == RestartCondition::None;
    let tried = |it: &&Arc<Task>| {
        it.id == task.id
            || it.ended_by_itself()
            || is_single && (it.wanted() || it.ran_at != ClusterTime::default())
    };
    let restarts = alike.filter(tried).count().saturating_sub(1) as u64;
    let most = match policy.condition {
        RestartCondition::None => 0,
        _ if policy.max_attempts == 0 || !policy.window.is_zero() => u64::MAX,
        _ => policy.max_attempts,
    };
    assert!(restarts <= most, "{task:?} is restart {restarts} of {most}");
}

/// A replacement of a task that ended by itself waits for the restart delay.
fn rests_before_a_restart(before: &Snapshot, task: &Task) {
    let Some(old) = task.replaces.and_then(|id| before.task(&id)) else { return };
    let by_itself = old.wanted() && old.ended_by_itself();
    let alike = old.spec_version() == task.spec_version();
    if by_itself && alike && feasibility::may_stay(before, old) {
        assert_eq!(task.desired, TaskState::Ready, "{task:?} follows {old:?} at once");
    }
}

/// Only few tasks move at the same time, and none during an update or with a port of its host.
fn moves_with_care(view: &Snapshot, task: &Task) {
    let service = task.service().and_then(|service| view.service(&service)).unwrap();
    assert!(!service.is_updating() && !service.is_paused(), "{task:?} moves during an update");
    assert!(task.template.endpoint.ports.is_empty(), "{task:?} leaves its port");
    let is_live = |it: &&Arc<Task>| it.wanted() && !it.status.state.is_terminal();
    // A move ends with its old task. Later, the new one may itself be replaced.
    let moves = |it: &&Arc<Task>| {
        let old = it.replaces.and_then(|old| view.task(&old));
        it.is_move && is_live(it) && old.as_ref().is_some_and(is_live)
    };
    let moving = view.tasks().filter(moves).count();
    assert!(moving <= cluster::MOVES_AT_ONCE as usize, "{moving} tasks move at the same time");
}

/// True while an operation stops the tasks of one of its volumes.
fn gives_way_to_a_switch(view: &Snapshot, task: &Task) -> bool {
    let volumes = task.volumes.iter().filter_map(|it| view.volume_by_name(&it.mount.name));
    volumes.filter_map(|it| it.operation()).any(|it| it.phase == OperationPhase::Stopping)
}

/// Desired and observed state of a task never decrease.
fn grows(old: &Task, new: &Task) {
    assert!(old.desired <= new.desired, "{old:?} to {new:?}");
    assert!(old.status.state <= new.status.state, "{old:?} to {new:?}");
}

/// A verdict agrees with what the task's node has reported, comes with the task's end, and never changes.
fn verdict_is_true_and_final(step: &Step<'_>, old: &Task, new: &Task) {
    if !old.verdict.is_pending() {
        return assert_eq!(old.verdict, new.verdict, "the verdict of {new:?} has changed");
    }
    let service = |view: &Snapshot| view.service(&new.service()?).cloned();
    let services = [step.before, step.after].map(service);
    let specs = services.iter().flatten().map(|it| &it.spec);
    let configs = specs.flat_map(|it| [&it.update, &it.rollback]);
    let monitor =
        configs.map(|it| it.clone().unwrap_or_default().monitor).min().unwrap_or_default();
    let is_true = match new.verdict {
        TaskVerdict::Pending => {
            !new.ended_by_itself() || old.ended_by_itself() || services.iter().any(Option::is_none)
        }
        TaskVerdict::Healthy { at } => {
            let has_served = |it: &Task| it.status.is_healthy() && at.since(it.ran_at) >= monitor;
            new.status.state == TaskState::Complete || has_served(old) || has_served(new)
        }
        TaskVerdict::Failed { .. } => new.ended_by_itself() || old.fails_probe(),
    };
    let is_past = new.verdict.at().is_none_or(|at| at <= step.after.at());
    assert!(is_true && is_past, "wrong verdict: {old:?} to {new:?}");
}

/// Whether the node of a task is down or gone.
fn is_away(view: &Snapshot, task: &Task) -> bool {
    let node = task.node.and_then(|node| view.node(&node));
    node.is_none_or(|node| node.status.state == NodeState::Down)
}

/// Tasks of the place of a task: of its slot, or of its node for global services.
pub(crate) fn same_place<'a>(
    view: &'a Snapshot,
    task: &'a Task,
) -> impl DoubleEndedIterator<Item = &'a Arc<Task>> {
    let in_slot = |service| view.tasks_in_slot(&service, task.slot).collect::<Vec<_>>();
    let mut tasks = task.service().map(in_slot).unwrap_or_default();
    tasks.retain(|it| !task.template.global || it.node == task.node);
    tasks.into_iter()
}

/// True when tasks of the service may run beside those they take over from.
fn starts_first(view: &Snapshot, service: Option<ServiceId>) -> bool {
    let starts = |service: &Arc<Service>| {
        let configs = [&service.spec.update, &service.spec.rollback];
        let order = |config: &Option<UpdateConfig>| config.as_ref().map(|config| config.order);
        configs.into_iter().any(|config| order(config) == Some(UpdateOrder::StartFirst))
    };
    service.and_then(|service| view.service(&service)).is_none_or(starts)
}

/// One task is wanted per place, and beside it at most one that takes over from it.
fn one_wanted(view: &Snapshot, task: &Task) {
    // The ended tasks of a job's earlier runs keep their desired state.
    let is_history = |it: &Task| it.job_iteration.is_some() && it.status.state.is_terminal();
    let wanted: Vec<_> =
        same_place(view, task).filter(|it| it.wanted() && !is_history(it)).collect();
    assert!(wanted.len() <= 2, "these are wanted in one place: {wanted:?}");
}

/// No task was let start while one before it in the place may run on a node that is neither down
/// nor gone, unless that one was waited for long enough.
fn waits_for_its_turn(step: &Step<'_>, task: &Task) {
    let starts =
        |view: &Snapshot| view.task(&task.id).is_some_and(|it| it.desired == TaskState::Running);
    if !starts(step.after) || starts(step.before) {
        return;
    }
    let earlier = same_place(step.after, task).take_while(|it| it.id != task.id);
    for other in earlier.filter(|it| it.may_run()) {
        if other.wanted() {
            let may = task.is_move || starts_first(step.after, task.service());
            assert!(may, "{task:?} runs beside {other:?}");
            continue;
        }
        let node = other.node.and_then(|node| step.after.node(&node));
        // A predecessor on a lost node is not waited for.
        let lost = node.is_some_and(|node| node.status.state == NodeState::Down);
        let waited = step.now.since(other.meta.updated_at) >= STOP_TIMEOUT;
        assert!(lost || waited, "{task:?} does not wait for {other:?}");
    }
}

/// No port, no byte, no CPU and no unit of a node is given twice; of one that was removed, none at
/// all.
fn nothing_given_twice(view: &Snapshot, id: NodeId) {
    let Some(node) = view.node(&id) else {
        let left = view.tasks_on_node(&id).find(|task| !task.status.state.is_terminal());
        assert!(left.is_none(), "{left:?} is on node {id}, which was removed");
        return;
    };
    let tasks: Vec<&Arc<Task>> = view.tasks_on_node(&id).filter(|it| it.may_run()).collect();
    let mut ports = BTreeSet::new();
    let mut units = BTreeSet::new();
    for task in tasks.iter().filter(|task| !feasibility::waits(task)) {
        for port in feasibility::ports(task) {
            assert!(ports.insert(port), "port {port:?} of {id} is given twice");
        }
        for unit in &task.generic {
            assert!(units.insert(unit), "a unit of {id} is given twice");
        }
    }
    let all = || tasks.iter().map(AsRef::as_ref);
    let bytes = feasibility::needed(all(), |it| it.spec().resources.reservations.memory_bytes);
    let cpus = feasibility::needed(all(), |it| it.spec().resources.reservations.nano_cpus);
    assert!(bytes <= node.description.memory_bytes, "{bytes} bytes of {id} are reserved");
    assert!(cpus <= node.description.nano_cpus, "{cpus} nano-CPUs of {id} are reserved");
    assert!(units.iter().all(|unit| node.description.generic.contains(unit)));
}
