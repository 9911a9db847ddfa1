//! Expected state of a cluster at rest, when nothing but nodes is missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_planner::{Scope, plan};
use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::spec::service::ServiceMode;
use swarm_types::{IdSource, Node, Service, Task, TaskState};

use crate::{Cluster, feasibility};

/// Each service has its places. In each one task is wanted, which runs or waits for room or
/// a volume, or the newest ended for good; and nothing is left of services that are gone, nor wanted
/// on nodes that are gone, down or drained, or that do not suit it.
pub(crate) fn check(cluster: &Cluster) {
    let view = cluster.view();
    view.services().for_each(|service| is_served(&view, service));
    for task in view.tasks() {
        assert!(view.service(&task.service().unwrap()).is_some(), "{task:?} is left");
        // A task of a node that is down is kept when no other node takes it.
        let stays =
            task.node.is_none() || feasibility::may_stay(&view, task) || is_away(&view, task);
        let stays = stays || feasibility::outlasts_replacements(&view, task);
        assert!(!task.wanted() || stays, "{task:?} is wanted in vain");
        assert!(task.wanted() || has_ended(&view, task), "{task:?} lingers");
    }
    for volume in view.volumes() {
        assert_eq!(volume.operation(), None, "the operation of {} does not end", volume.name());
    }
    if view.cluster().is_some_and(|cluster| cluster.spec.rebalance > 0) {
        let left = swarm_planner::moves(&view, 1);
        assert!(left.is_empty(), "the cluster is not even: {left:?}");
    }
    let mut ids = IdSource::seeded(0);
    let rest = plan(&view, Scope::All, &mut ids, cluster.now);
    assert!(rest.groups.is_empty(), "a full pass finds more to do: {rest:?}");
}

fn is_served(view: &Snapshot, service: &Service) {
    let mut slots: BTreeMap<_, &Arc<Task>> = BTreeMap::new();
    for task in view.tasks_of_service(&service.id) {
        let node = task.node.filter(|_| task.template.global);
        if node.is_some_and(|node| !feasibility::keeps(view, node)) {
            continue;
        }
        // An update that stopped withdraws its new task, and the older one stays.
        let held = slots.get(&(task.slot, node)).filter(|it| it.wanted());
        let is_second = held.is_some() && task.wanted();
        assert!(!is_second || waits_rightly(view, task), "{held:?} is wanted beside {task:?}");
        if held.is_none() {
            slots.insert((task.slot, node), task);
        }
    }
    // One that joined late may be paused: it gets nothing new.
    let paused = |node: &Node| node.spec.availability == Availability::Pause;
    let is_place = |node: &Arc<Node>| {
        let has_one = slots.contains_key(&(0, Some(node.id)));
        feasibility::keeps(view, node.id) && (has_one || !paused(node))
    };
    let places = match service.spec.mode {
        ServiceMode::Replicated { replicas } => usize::try_from(replicas).unwrap(),
        _ => view.nodes().filter(|node| is_place(node)).count(),
    };
    assert_eq!(slots.len(), places, "{slots:?}");
    let waits = |task: &Task| task.wanted() && waits_rightly(view, task);
    let any_waits = view.tasks_of_service(&service.id).any(|task| waits(task));
    for task in slots.into_values() {
        let runs = task.wanted() && task.status.state == TaskState::Running;
        let limited = task.spec().restart != Default::default();
        let ended = limited && !task.wanted() && has_ended(view, task);
        // No other task may follow it, so it may start when its node is back.
        let is_retained = limited && is_away(view, task);
        assert!(runs || waits(task) || ended || is_retained, "{task:?}");
        // An update waits with what waits, and a paused one for its user.
        let current = task.spec() == &service.spec.task || any_waits || service.is_paused();
        assert!(!task.wanted() || current, "{task:?} is not updated to {service:?}");
    }
    // A new task that no other may follow is waited for while its node is down.
    let mut tasks = view.tasks_of_service(&service.id);
    let is_held = tasks.any(|task| task.wanted() && is_away(view, task));
    assert!(any_waits || is_held || !service.is_updating(), "{service:?} is updated for ever");
}

fn has_ended(view: &Snapshot, task: &Task) -> bool {
    task.status.state.is_terminal() || is_away(view, task)
}

fn is_away(view: &Snapshot, task: &Task) -> bool {
    let node = task.node.and_then(|node| view.node(&node));
    node.is_some_and(|it| it.status.state == NodeState::Down)
}

pub(crate) fn waits_rightly(view: &Snapshot, task: &Task) -> bool {
    waits_for_room(view, task) || waits_for_volume(view, task) || waits_for_folder(view, task)
}

/// The task names a tie whose node cannot run it, or lacks the volume that the task names too.
fn waits_for_folder(view: &Snapshot, task: &Task) -> bool {
    let reason = task.status.error();
    let stack = task.template.service_annotations.stack();
    // A service without replicas has no tie yet. It keeps the tasks that share its folder together.
    let is_off = |it: &Service| it.spec.mode == ServiceMode::Replicated { replicas: 0 };
    let own = task.service().filter(|_| view.folder_users(stack).any(is_off));
    let siblings = own.iter().flat_map(|id| view.tasks_of_service(id)).filter(|it| it.may_run());
    let untied = siblings.filter_map(|it| view.node(&it.node?)).map(|it| Some(&**it));
    let mut nodes = view.folder_ties(stack).iter().map(|tie| view.tied_node(tie)).chain(untied);
    task.status.state == TaskState::Pending
        && reason.contains(" ties service ")
        && nodes.any(|node| {
            let Some(node) = node else { return true };
            let mut elsewhere = view.volumes().filter(|it| it.node != Some(node.id));
            !feasibility::takes(view, node, task)
                || elsewhere.any(|it| reason.contains(&format!("volume {} ", it.name())))
        })
}

fn waits_for_volume(view: &Snapshot, task: &Task) -> bool {
    task.status.state == TaskState::Pending
        && task.status.error().contains("volume")
        && !feasibility::has_volumes(view, task)
}

/// It says so, and it is so.
fn waits_for_room(view: &Snapshot, task: &Task) -> bool {
    let mut own = view.nodes().filter(|node| task.node.is_none_or(|own| own == node.id));
    let fits = own.any(|node| feasibility::takes(view, node, task));
    task.status.state == TaskState::Pending
        && matches!(task.status.fault, Some(TaskFault::NoSuitableNode { refused }) if !refused.is_empty())
        && !fits
}
