//! The problem of a proxy whose update has failed. It lasts through the further attempts.

use swarm_state::Snapshot;
use swarm_types::fault::{Fault, RolloutFault};
use swarm_types::problem::Problem;
use swarm_types::proxy::NAME;
use swarm_types::{ClusterTime, Service};

use super::wording::{in_words, update_warning};

/// A warning if `service` is the proxy and its last update has failed.
pub(super) fn failed_update(
    view: &Snapshot,
    service: &Service,
    now: ClusterTime,
) -> Option<Problem> {
    if view.proxy()?.id != service.id {
        return None;
    }
    let failed = crate::proxy::failed_update(view)?;
    // Prefer the task's own error to the rollout's note that a task has failed.
    let fault = match failed.cause {
        Some(RolloutFault::NewTaskFailed { cause: Some(cause), .. }) => cause.to_fault(),
        Some(cause) => cause.to_fault(),
        None => Fault::note("a new task failed"),
    };
    let was_rolled_back = service.spec != *failed.spec;
    let outcome = if was_rolled_back { " and was rolled back" } else { "" };
    let text =
        format!("the update of the proxy to {} failed{outcome}: {fault}", failed.spec.image());
    let advice = format!("see `swarm service ps {NAME}`");
    let mut problem = update_warning(service, &text, advice).with_fault(fault);
    if let Some(at) = failed.retry_at() {
        problem.advice = format!(
            "{}. The cluster tries again in {}; `swarm service update --force {NAME}` does so now",
            problem.advice,
            in_words(at.since(now))
        )
        .into();
    }
    Some(problem)
}
