//! The disruption budget: how many members of a service may be disrupted voluntarily.
//!
//! [`check_disruption`] judges a group of changes by its effect: the tasks that it stops or freezes. The plan
//! builder calls it for each group of the leader, and the control API for each command that stops a task. An
//! admitted group expects that the other members have not changed, so only one of two racing groups is applied.
//! An update's parallelism is not enough: it counts neither a host that is down, nor drains and backups.

mod members;
mod targets;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::disruption::BUDGET_EXCEEDED;
use swarm_types::fault::OperationFault;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::{
    Change, ClusterTime, Expect, NodeId, Reason, Service, ServiceId, Task, TaskState, Volume,
};

pub(crate) use members::{Outlook, runs};

use members::{Absence, Members};
use targets::{Impact, Target, affected, frozen, targets};

/// Retry interval for work that waits for the budget. Changes of health mark no object for the planner.
pub(crate) const RETRY: Duration = Duration::from_secs(1);
/// Maximum number of members that a message names.
const MAX_NAMED: usize = 3;

/// Why a disruption must wait.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OverBudget {
    text: String,
    /// The longest of the absences.
    pub(crate) outlook: Outlook,
    /// The nodes of the unavailable members.
    pub(crate) nodes: Vec<NodeId>,
}

impl OverBudget {
    /// `targets` is the number of members that the disruption needs.
    fn new(service: &Service, absent: &[Absence], targets: u64) -> Self {
        let spec = &service.spec;
        let name = &service.spec.annotations.name;
        let max = spec.max_unavailable();
        let count = spec.member_count();
        let mut causes = Vec::new();
        for absence in absent.iter().take(MAX_NAMED) {
            causes.push(format!("{name}.{} {}", absence.slot, absence.why));
        }
        if targets > 1 {
            causes.push(format!("this interrupts {targets} at once"));
        }
        // The wait lasts as long as the longest absence.
        let outlook = match absent.iter().map(|absence| absence.outlook).max() {
            Some(longest) if targets <= max => longest,
            // No wait helps a disruption that exceeds the budget on its own.
            _ => Outlook::Lasting,
        };
        Self {
            text: format!(
                "service {name} allows {max} of its {count} members to be unavailable, and {}",
                causes.join(", and ")
            ),
            outlook,
            nodes: absent.iter().filter_map(|it| it.node).collect(),
        }
    }

    /// The error for a user. `remedy` says how to force the request.
    #[must_use]
    pub fn refusal(&self, remedy: &str) -> String {
        self.fault(remedy).with_advice()
    }

    /// [`Self::refusal`] as the fault of a volume operation.
    pub(crate) fn fault(&self, remedy: &str) -> OperationFault {
        let wait = if self.outlook == Outlook::Lasting { "" } else { "try again shortly, or " };
        let remedy = format!("{wait}to risk an outage of the service, {remedy}").into();
        OperationFault::OverBudget { budget: self.text.clone(), remedy }
    }

    /// The warning for a user who has forced the request.
    #[must_use]
    pub fn warning(&self) -> String {
        format!("{BUDGET_EXCEEDED} by --force: {self}")
    }

    /// The status of work that waits.
    pub(crate) fn status(&self) -> String {
        format!("waiting for the disruption budget: {self}")
    }
}

impl fmt::Display for OverBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Returns the conditions under which the changes stay within all budgets; none if they interrupt no member.
///
/// # Errors
///
/// Too many members of a service would be unavailable.
pub fn check_disruption(
    view: &Snapshot,
    changes: &[Change],
    now: ClusterTime,
) -> Result<Vec<Expect>, OverBudget> {
    check_targets(view, targets(view, changes), now)
}

/// Refuses a fork's copy of these volumes if it would refuse their backup at one instant. `group_size` also counts
/// the host folders that are copied with them.
pub(crate) fn check_fork_copy(
    view: &Snapshot,
    volumes: &[&Volume],
    group_size: usize,
    now: ClusterTime,
) -> Result<(), OverBudget> {
    let mut targets = Vec::new();
    for volume in volumes {
        if !members::is_atomic(view, volume, group_size) {
            targets.extend(frozen(view, volume));
        }
    }
    check_targets(view, targets, now).map(drop)
}

fn check_targets<'v>(
    view: &'v Snapshot,
    targets: Vec<Target<'v>>,
    now: ClusterTime,
) -> Result<Vec<Expect>, OverBudget> {
    let mut by_service = BTreeMap::<ServiceId, Disruption<'_>>::new();
    for Target { service, slot, impact } in targets {
        let empty = Disruption { service, slots: BTreeSet::new(), impact };
        let disruption = by_service.entry(service.id).or_insert(empty);
        disruption.slots.insert(slot);
        disruption.impact = disruption.impact.max(impact);
    }
    let mut expect = Vec::new();
    for disruption in by_service.into_values() {
        let members = Members::of(view, disruption.service, now);
        disruption.check(&members)?;
        expect.extend(members.unchanged());
    }
    Ok(expect)
}

/// What a group of changes does to the members of one service.
struct Disruption<'v> {
    service: &'v Service,
    /// The slots of the interrupted members.
    slots: BTreeSet<u64>,
    /// The worst impact on any of them.
    impact: Impact,
}

impl Disruption<'_> {
    /// Refuses if too many of the service's other members are unavailable.
    fn check(&self, members: &Members<'_>) -> Result<(), OverBudget> {
        let mut absent = members.absent();
        // An interrupted member counts once, even if it is already unavailable.
        absent.retain(|absence| !self.slots.contains(&absence.slot));
        let interrupted = self.slots.len() as u64;
        if absent.len() as u64 + interrupted <= self.service.spec.max_unavailable() {
            return Ok(());
        }
        let may_exceed_budget = match self.impact {
            // Members that are not healthy may be replaced beyond the budget, but only one at a time.
            Impact::Repair => {
                absent.retain(|absence| members.is_being_replaced(absence.slot));
                absent.is_empty()
            }
            // Members that share a volume can only be frozen together for its copy. That may exceed the
            // budget, provided that all other members are available.
            Impact::Freeze => absent.is_empty(),
            Impact::Stop => false,
        };
        if may_exceed_budget {
            return Ok(());
        }
        Err(OverBudget::new(self.service, &absent, interrupted))
    }
}

/// The orders that stop the members on a node. A drain commits them with the node's spec, so an accepted drain
/// has taken its part of the budget.
#[must_use]
pub fn drain_members(view: &Snapshot, node: NodeId) -> Vec<Change> {
    let mut orders = Vec::new();
    for task in view.tasks_on_node(&node) {
        // Sidecars follow their primary.
        if task.primary.is_some() {
            continue;
        }
        let order = stop_order(task, Reason::Drained);
        // Tasks without a budget need no order here: the planner stops them once the node is drained.
        let interrupts_member = !targets(view, std::slice::from_ref(&order)).is_empty();
        if interrupts_member {
            orders.push(order);
        }
    }
    orders
}

/// The most tasks of a service that the budgets let stop together; `None` without a budget.
pub(crate) fn max_parallelism(view: &Snapshot, service: &Service) -> Option<u64> {
    affected(view, service).into_iter().map(|it| it.spec.max_unavailable()).min()
}

/// The slots in which a member of the service or of a sidecar has a fault.
pub(crate) fn broken_slots(view: &Snapshot, service: &Service, now: ClusterTime) -> BTreeSet<u64> {
    let mut slots = BTreeSet::new();
    for budgeted in affected(view, service) {
        for absence in Members::of(view, budgeted, now).absent() {
            if absence.outlook == Outlook::Lasting {
                slots.insert(absence.slot);
            }
        }
    }
    slots
}

/// The service whose missing members keep a backup or a standby round of the volume from starting.
pub(crate) fn blocked_copy<'v>(
    view: &'v Snapshot,
    volume: &Volume,
    kind: OperationKind,
    group_size: usize,
    now: ClusterTime,
) -> Option<(&'v Service, OverBudget)> {
    let targets = frozen(view, volume);
    if targets.is_empty() || !members::freezes(view, volume, kind, group_size) {
        return None;
    }
    targets
        .into_iter()
        .find_map(|target| Some((target.service, exhausted(view, target.service, now)?)))
}

/// Why no further member may be interrupted until a fault is fixed; `None` if one may.
pub(crate) fn exhausted(
    view: &Snapshot,
    service: &Service,
    now: ClusterTime,
) -> Option<OverBudget> {
    if !members::has_budget(service) {
        return None;
    }
    let mut absent = Members::of(view, service, now).absent();
    absent.retain(|it| it.outlook == Outlook::Lasting);
    let broken = absent.len() as u64;
    // The budget has room for one more.
    if broken < service.spec.max_unavailable() {
        return None;
    }
    // No member is left to interrupt.
    if broken >= service.spec.member_count() {
        return None;
    }
    // Explain why one more member may not be interrupted.
    Some(OverBudget::new(service, &absent, 1))
}

/// The change that orders the task to shut down.
pub(crate) const fn stop_order(task: &Task, reason: Reason) -> Change {
    Change::SetDesired { task: task.id, desired: TaskState::Shutdown, reason }
}
