//! Which deployments the managers store: the last few, and those that snapshots may belong to.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::{ClusterTime, Deployment};

use super::REVISION_LIMIT;

/// Maximum number of a stack's deployments that only its history keeps.
const MAX_FOR_HISTORY: usize = 100;
/// A revision's last restore point is taken shortly after the next revision was written.
const MARGIN: Duration = Duration::from_secs(60);

/// The longest history period of a stack's volumes.
pub(super) fn history_period(view: &Snapshot, stack: &str) -> Option<Duration> {
    view.volumes().filter(|it| it.stack == stack).filter_map(|it| it.history()).max()
}

/// The deployments that were the stack's newest within its history period, oldest first.
#[must_use]
pub fn revisions_in_history<'v>(
    view: &'v Snapshot,
    stack: &str,
    now: ClusterTime,
) -> Vec<&'v Deployment> {
    let Some(period) = history_period(view, stack) else { return Vec::new() };
    let mut all: Vec<&Deployment> = view.deployments_of(stack).map(AsRef::as_ref).collect();
    let is_before_period =
        |deployment: &Deployment| deployment.meta.created_at.after(period).after(MARGIN) < now;
    // The last deployment before the period was still the newest when the period began.
    let first = all.iter().copied().rposition(is_before_period).unwrap_or(0);
    all.split_off(first)
}

/// The deployments to remove when a new one is added. The newest completed one stays as a rollback target, and
/// so do those that volume snapshots may belong to. If those are too many, the oldest stay, so that a flood of
/// deploys can't push out the revisions from before it.
pub(super) fn expired<'v>(
    view: &'v Snapshot,
    stack: &str,
    now: ClusterTime,
) -> Vec<&'v Deployment> {
    let all: Vec<&Deployment> = view.deployments_of(stack).map(AsRef::as_ref).collect();
    let mut protected = revisions_in_history(view, stack, now);
    protected.truncate(MAX_FOR_HISTORY);
    let last_completed =
        all.iter().copied().rfind(|it| it.status.state == DeploymentState::Completed);
    protected.extend(last_completed);
    // The new deployment counts toward the limit too.
    let surplus = (all.len() + 1).saturating_sub(REVISION_LIMIT);
    let is_protected = |deployment: &Deployment| protected.iter().any(|it| it.id == deployment.id);
    all.into_iter().take(surplus).filter(|old| !is_protected(old)).collect()
}
