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
use targets::{Impact, affected, frozen, targets};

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
        let named = absent.iter().take(MAX_NAMED);
        let mut causes = Vec::from_iter(named.map(|it| format!("{name}.{} {}", it.slot, it.why)));
        causes.extend((targets > 1).then(|| format!("this interrupts {targets} at once")));
        // No wait helps a disruption that exceeds the budget on its own.
        let longest = if targets > max { None } else { absent.iter().map(|it| it.outlook).max() };
        Self {
            text: format!(
                "service {name} allows {max} of its {count} members to be unavailable, and {}",
                causes.join(", and ")
            ),
            outlook: longest.unwrap_or(Outlook::Lasting),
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
    let mut by_service = BTreeMap::<ServiceId, (&Service, BTreeSet<u64>, Impact)>::new();
    for target in targets(view, changes) {
        let first = (target.service, BTreeSet::new(), target.impact);
        let (_, slots, impact) = by_service.entry(target.service.id).or_insert(first);
        slots.insert(target.slot);
        *impact = target.impact.max(*impact);
    }
    let mut expect = Vec::new();
    for (service, slots, impact) in by_service.into_values() {
        let members = Members::of(view, service, now);
        let mut absent = members.absent();
        absent.retain(|it| !slots.contains(&it.slot));
        let needed = slots.len() as u64;
        let is_allowed = match impact {
            _ if absent.len() as u64 + needed <= service.spec.max_unavailable() => true,
            // Members that are not healthy may be replaced beyond the budget, but only one at a time.
            Impact::Repair => {
                absent.retain(|it| members.is_being_replaced(it.slot));
                absent.is_empty()
            }
            // Members that also share a volume can only be saved together.
            Impact::Freeze => absent.is_empty(),
            Impact::Stop => false,
        };
        if !is_allowed {
            return Err(OverBudget::new(service, &absent, needed));
        }
        expect.extend(members.unchanged());
    }
    Ok(expect)
}

/// The orders that stop the members on a node. A drain commits them with the node's spec, so an accepted drain
/// has taken its part of the budget.
#[must_use]
pub fn drain_members(view: &Snapshot, node: NodeId) -> Vec<Change> {
    // Sidecars follow their primary.
    let tasks = view.tasks_on_node(&node).filter(|task| task.primary.is_none());
    let orders = tasks.map(|task| stop_order(task, Reason::Drained));
    orders.filter(|order| !targets(view, std::slice::from_ref(order)).is_empty()).collect()
}

/// The most tasks of a service that the budgets let stop together; `None` without a budget.
pub(crate) fn max_parallelism(view: &Snapshot, service: &Service) -> Option<u64> {
    affected(view, service).into_iter().map(|it| it.spec.max_unavailable()).min()
}

/// The slots in which a member of the service or of a sidecar has a fault.
pub(crate) fn broken_slots(view: &Snapshot, service: &Service, now: ClusterTime) -> BTreeSet<u64> {
    let absent =
        affected(view, service).into_iter().flat_map(|it| Members::of(view, it, now).absent());
    absent.filter(|it| it.outlook == Outlook::Lasting).map(|it| it.slot).collect()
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
    let range = service.spec.max_unavailable()..service.spec.member_count();
    range.contains(&(absent.len() as u64)).then(|| OverBudget::new(service, &absent, 1))
}

pub(crate) const fn stop_order(task: &Task, reason: Reason) -> Change {
    Change::SetDesired { task: task.id, desired: TaskState::Shutdown, reason }
}
