//! Chooses the revision to which `swarm stack rollback` returns by default.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::Deployment;
use swarm_types::object::deployment::{DeployedService, DeploymentState};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::TaskRuntime;

use super::is_undone;
use super::refusal::NoTarget;
use super::restore::may_have_damaged_data;

/// The newest completed revision whose specs differ from the last of `all`, which are sorted by revision.
/// After an automatic rollback, it is the revision to which the stack has already returned. `None` if no
/// earlier revision has completed.
///
/// # Errors
///
/// Refuses if all completed revisions have the present specs.
pub(super) fn revision<'v>(all: &[&'v Deployment]) -> Result<Option<&'v Deployment>, NoTarget> {
    let Some((last, earlier)) = all.split_last() else { return Ok(None) };
    let has_completed = |it: &Deployment| it.status.state == DeploymentState::Completed;
    let has_rotated_since = |revision: u64| {
        all.iter().any(|it| it.revision > revision && !it.versions.is_empty() && !is_undone(it))
    };
    let mut completed = earlier.iter().rev().copied().filter(|it| has_completed(it));
    let Some(newest) = completed.clone().next() else { return Ok(None) };
    if is_undone(last) {
        return Ok(Some(newest));
    }
    let differs = |earlier: &&Deployment| {
        has_rotated_since(earlier.revision) || !has_same_specs(earlier, last)
    };
    if let Some(other) = completed.find(differs) {
        return Ok(Some(other));
    }
    if has_completed(last) {
        return Err(NoTarget::AllIdentical { stack: last.stack().to_owned() });
    }
    Ok(Some(newest))
}

/// The revision that undoes a failed deployment; `None` if no earlier one has completed.
pub(crate) fn before_failure(view: &Snapshot, failed: &Deployment) -> Option<u64> {
    let mut all: Vec<&Deployment> =
        view.deployments_of(failed.stack()).map(AsRef::as_ref).collect();
    all.retain(|it| it.revision <= failed.revision);
    revision(&all).ok().flatten().map(|it| it.revision)
}

/// The revision whose restore point undoes a failed release. When releases have failed in a row, the first one
/// may already have damaged the data. `None` unless `failed` is a failed release with a predecessor.
pub(crate) fn data_before_failure(view: &Snapshot, failed: &Deployment) -> Option<u64> {
    if !is_failed_release(failed) {
        return None;
    }
    let stack = failed.stack();
    let periods = view.volumes().filter(|it| it.stack == stack).filter_map(|it| it.history());
    let period = periods.min().unwrap_or_default();
    let earlier = view.deployments_of(stack).filter(|it| it.revision < failed.revision);
    let mut first = failed.revision;
    for deployment in Vec::from_iter(earlier).into_iter().rev() {
        let has_point = view.at().since(deployment.meta.created_at) < period;
        if !is_failed_release(deployment) || !has_point {
            break;
        }
        if may_have_damaged_data(view, deployment) {
            first = deployment.revision;
        }
    }
    first.checked_sub(1).filter(|it| *it > 0)
}

pub(super) fn is_failed_release(deployment: &Deployment) -> bool {
    let has_failed = matches!(
        deployment.status.state,
        DeploymentState::RolledBack | DeploymentState::NotRolledBack | DeploymentState::Failed
    );
    has_failed && !deployment.is_rollback && !deployment.is_first
}

fn has_same_specs(earlier: &Deployment, later: &Deployment) -> bool {
    let earlier = specs(earlier);
    let later = specs(later);
    earlier.keys().eq(later.keys())
        && earlier
            .values()
            .zip(later.values())
            .all(|((_, old), (entry, new))| is_same(old, entry, new))
}

/// The specs that a rollback restores. It leaves jobs as they are.
fn specs(deployment: &Deployment) -> BTreeMap<&str, (&DeployedService, &ServiceSpec)> {
    let entries = deployment.services.iter().filter(|it| !it.is_one_shot(None));
    entries.filter_map(|it| Some((it.name.as_str(), (it, it.spec.as_ref()?)))).collect()
}

/// Ignores what a rollback would keep: restarts, logins, scaling and rotations by hand. Also ignores a
/// commit that has given the same image.
fn is_same(old: &ServiceSpec, entry: &DeployedService, new: &ServiceSpec) -> bool {
    let mut old = old.clone();
    if entry.keeps_scale {
        old.keep_scale(new);
    }
    old.set_build_commit(new.annotations.fields.commit.clone());
    if let (TaskRuntime::Container(old), Some(new)) = (&mut old.task.runtime, new.task.container())
    {
        old.pull.clone_from(&new.pull);
    }
    old.with_restarts_and_rotations(new) == *new
}
