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
    let Some(last_completed) = earlier.iter().copied().rfind(|it| has_completed(it)) else {
        return Ok(None);
    };
    // The managers have already taken the stack back to that revision.
    if is_undone(last) {
        return Ok(Some(last_completed));
    }
    // Equal specs still differ in effect if a secret or config has got other data in between.
    let has_rotated_since = |revision: u64| {
        all.iter().any(|it| it.revision > revision && !it.versions.is_empty() && !is_undone(it))
    };
    let mut newest_wanted = u64::MAX;
    for candidate in earlier.iter().copied().rev().filter(|it| has_completed(it)) {
        if candidate.revision > newest_wanted {
            continue;
        }
        if has_rotated_since(candidate.revision) || !has_same_specs(candidate, last) {
            return Ok(Some(candidate));
        }
        // The releases that a user has undone must not return.
        if candidate.is_rollback {
            newest_wanted = candidate.target_revision;
        }
    }
    if has_completed(last) {
        return Err(NoTarget::AllIdentical { stack: last.stack().to_owned() });
    }
    // The last deployment hasn't completed, so it can be undone although its specs are the same.
    Ok(Some(last_completed))
}

fn has_completed(deployment: &Deployment) -> bool {
    deployment.status.state == DeploymentState::Completed
}

/// The revision that undoes a failed deployment; `None` if no earlier one has completed.
pub(crate) fn before_failure(view: &Snapshot, failed: &Deployment) -> Option<u64> {
    let mut all: Vec<&Deployment> =
        view.deployments_of(failed.stack()).map(AsRef::as_ref).collect();
    all.retain(|it| it.revision <= failed.revision);
    revision(&all).ok().flatten().map(|it| it.revision)
}

/// The revision whose data a user should restore to undo a failed release, which is usually the one before it.
/// When releases have failed in a row, an earlier one may already have damaged the data, and then it is the
/// revision before that. `None` unless `failed` is a failed release with a predecessor.
pub(crate) fn data_before_failure(view: &Snapshot, failed: &Deployment) -> Option<u64> {
    if !is_failed_release(failed) {
        return None;
    }
    let stack = failed.stack();
    let periods = view.volumes().filter(|it| it.stack == stack).filter_map(|it| it.history());
    // How long all volumes that keep snapshots do so; zero if none does.
    let shortest_history = periods.min().unwrap_or_default();
    let earlier = view.deployments_of(stack).filter(|it| it.revision < failed.revision);
    let mut first_damaging = failed.revision;
    for deployment in Vec::from_iter(earlier).into_iter().rev() {
        // The run of failed releases begins after this deployment.
        if !is_failed_release(deployment) {
            break;
        }
        // Its restore point has expired on at least one volume.
        if view.at().since(deployment.meta.created_at) >= shortest_history {
            break;
        }
        if may_have_damaged_data(view, deployment) {
            first_damaging = deployment.revision;
        }
    }
    // Revisions count from 1, so the first one has no predecessor.
    if first_damaging > 1 { Some(first_damaging - 1) } else { None }
}

/// Whether a deploy to an existing stack has failed, with or without a rollback afterwards.
pub(super) fn is_failed_release(deployment: &Deployment) -> bool {
    let has_failed = matches!(
        deployment.status.state,
        DeploymentState::RolledBack | DeploymentState::NotRolledBack | DeploymentState::Failed
    );
    has_failed && !deployment.is_rollback && !deployment.is_first
}

/// Whether a rollback from `later` to `earlier` would leave every service as it is.
fn has_same_specs(earlier: &Deployment, later: &Deployment) -> bool {
    let old_specs = specs(earlier);
    let new_specs = specs(later);
    if old_specs.len() != new_specs.len() {
        return false;
    }
    new_specs.iter().all(|(name, (entry, new))| {
        old_specs.get(name).is_some_and(|(_, old)| is_same(old, entry, new))
    })
}

/// The specs that a rollback restores. It leaves jobs as they are.
fn specs(deployment: &Deployment) -> BTreeMap<&str, (&DeployedService, &ServiceSpec)> {
    let mut specs = BTreeMap::new();
    for entry in deployment.services.iter().filter(|entry| !entry.is_one_shot(None)) {
        if let Some(spec) = &entry.spec {
            specs.insert(entry.name.as_str(), (entry, spec));
        }
    }
    specs
}

/// Whether two specs are equal apart from what a rollback would keep: forced restarts, registry logins, and
/// scaling and rotations by hand. The Git commit is ignored too, because two commits may build the same image.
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
