//! Says why the disruption budget holds an update back.

use swarm_state::Snapshot;
use swarm_types::{ClusterTime, Reason, Service};

use super::desired::replaced_tasks;
use crate::plan::disruption::{
    Outlook, OverBudget, broken_slots, check_disruption, max_parallelism, runs, stop_order,
};

/// Why the disruption budget lets the update of a service stop none of its running tasks. `None` if it can
/// stop one, or only waits until a member (a replica with its own volume) has started.
pub(crate) fn blocked_update(
    view: &Snapshot,
    service: &Service,
    now: ClusterTime,
) -> Option<OverBudget> {
    if !service.is_updating() {
        return None;
    }
    // A service without a budget is never blocked.
    max_parallelism(view, service)?;
    let broken = broken_slots(view, service, now);
    let outdated = replaced_tasks(view, service);
    let running = outdated.iter().filter_map(|id| view.task(id)).filter(|it| runs(view, it));
    // Find the task that the update would stop next. It begins with the unhealthy ones, and among equals with
    // those in broken slots.
    let next =
        running.min_by_key(|task| (task.status.is_healthy(), !broken.contains(&task.slot)))?;
    let over = check_disruption(view, &[stop_order(next, Reason::Updated)], now).err()?;
    // A brief wait is for a member that is starting, which is part of every update.
    (over.outlook > Outlook::Brief).then_some(over)
}
