//! Services whose disruption budget is used up, or whose members depend on one node.

use swarm_state::Snapshot;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{Node, Service, Volume};

use super::nodes;
use super::observations::Observations;
use super::wording::{service_fault, service_key};
use crate::data::placement::folders::check_move;
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::members::members_by_node;
use crate::facts::node_names::node_name;
use crate::fit::services::best_node_for;
use crate::plan::disruption::{blocked_copy, exhausted};

/// The warnings about the members of all services.
pub(super) fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    let used_up = view.services().filter_map(|service| used_up_budget(view, observed, service));
    used_up.chain(view.services().filter_map(|service| crowded(view, service))).collect()
}

/// A warning if the service cannot spare another member.
fn used_up_budget(view: &Snapshot, observed: &Observations, service: &Service) -> Option<Problem> {
    let over = exhausted(view, service, observed.now)?;
    let name = &service.spec.annotations.name;
    let text = format!("{over}: updates, drains, moves and backups of the other members wait");
    let fault = service_fault(service, ProblemKind::DisruptionBudget, &text);
    let node_cause = over.nodes.iter().find_map(|node| nodes::cause(view, *node));
    Some(Problem {
        key: key(name),
        severity: Severity::Warning,
        advice: format!("bring the member back or replace it; see `swarm service ps {name}`")
            .into(),
        // Without a lost node, blame the problem of the service's tasks. `causes` drops the key if there is none.
        cause: node_cause.or_else(|| Some(fault.key.clone())),
        ..fault
    })
}

/// A warning if a node has more members than the service can spare, and a node without a member could take one.
fn crowded(view: &Snapshot, service: &Service) -> Option<Problem> {
    let homes = members_by_node(view, service);
    let count = service.spec.member_count();
    // One member on a node is never too many, even if the service can spare none.
    let spare = count.saturating_sub(service.spec.min_serving_tasks()).max(1);
    let (node, members) = homes.iter().find(|(_, members)| members.len() as u64 > spare)?;
    let tasks = |slot: u64| view.tasks_in_slot(&service.id, slot).filter(|it| it.wanted());
    let runs = |slot: u64| tasks(slot).any(|it| it.status.is_healthy() && !view.is_lost(it));
    // A missing member comes first: the budget may refuse the move.
    if !homes.values().flatten().all(|&(slot, _)| runs(slot)) {
        return None;
    }
    let is_ready = |slot: u64| tasks(slot).any(|it| it.passes_readiness());
    // Suggest moving a member that takes no connections, so that a database's primary stays. Among those, take the
    // highest slot.
    let &(_, volume) = members.iter().max_by_key(|&&(slot, _)| {
        let is_standing_by = !is_ready(slot);
        (is_standing_by, slot)
    })?;
    let group = VolumeGroup::whole(view, volume);
    // Members that share a volume can only move together.
    if group.services.iter().any(|(user, slots)| user.id == service.id && *slots > 1) {
        return None;
    }
    let can_take_member = |node: &Node| {
        // Only a node without a member is suggested.
        if homes.contains_key(&node.id) {
            return false;
        }
        // A node without a peer address cannot receive the data.
        node.peer_addr().is_some() && check_move(view, &group, node.id).is_ok()
    };
    let target = view.node(&best_node_for(view, &group.services, can_take_member)?)?;
    let host = target.reference(view.namesakes(target));
    let text = format!(
        "service {} stops if {} is lost: that node has {} of its {count} members",
        service.spec.annotations.name,
        node_name(view, *node),
        members.len()
    );
    let fault = service_fault(service, ProblemKind::DisruptionBudget, &text);
    Some(Problem {
        key: format!("{}/spread", fault.key),
        severity: Severity::Warning,
        advice: format!("run `swarm volume move {} {host}`", volume.name()).into(),
        ..fault
    })
}

/// Key of the problem that the service's budget is used up.
fn key(service: &str) -> String {
    format!("{}/budget", service_key(service))
}

/// Names the budget as the cause of a backup or a standby copy that is only late. Returns other problems as
/// they are.
pub(super) fn explain_delay(
    view: &Snapshot,
    observed: &Observations,
    volume: &Volume,
    problem: Problem,
) -> Problem {
    let name = volume.name();
    let activity = &volume.activity;
    let (kind, extra_advice) = match problem.kind {
        ProblemKind::Backup => {
            (OperationKind::Backup, format!(", or run `swarm volume backup --force {name}`"))
        }
        ProblemKind::Standby => (OperationKind::Standby, String::new()),
        _ => return problem,
    };
    let is_damaged = !activity.damaged_snapshot.is_empty();
    let has_failed = [kind, OperationKind::Check, OperationKind::Convert]
        .into_iter()
        .any(|operation| activity.outcome(operation).is_some_and(|last| last.fault.is_some()));
    // The copy is not merely late, or the problem already has a cause.
    if is_damaged || has_failed || problem.cause.is_some() {
        return problem;
    }
    let group_size = VolumeGroup::of(view, volume).volumes.len();
    let Some((service, over)) = blocked_copy(view, volume, kind, group_size, observed.now) else {
        return problem;
    };
    Problem {
        text: format!("{}; {}", problem.text, over.status()),
        advice: format!("bring the member back or replace it{extra_advice}").into(),
        cause: Some(key(&service.spec.annotations.name)),
        ..problem
    }
}
