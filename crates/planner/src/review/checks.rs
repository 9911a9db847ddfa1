//! Refuses specs that would wait for a rehearsal's check, or order its run. Neither could ever happen.

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceSpec;

use super::refusal::SpecConflict;

/// Checks a changed spec. `view` is the state after the change.
pub(super) fn review(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    new: &ServiceSpec,
) -> Result<(), SpecConflict> {
    let name = &new.annotations.name;
    let awaited = new.depends_on.iter().map(|dependency| dependency.service.as_str());
    for other in awaited.chain(new.task.primary()) {
        if view.service_by_name(other).is_some_and(|service| service.spec.is_check()) {
            let check = other.to_owned();
            return Err(SpecConflict::AwaitsCheck { service: name.clone(), check });
        }
    }
    if !new.is_check() {
        return Ok(());
    }
    if let Some(follower) = view.followers(name).next() {
        let service = follower.spec.annotations.name.clone();
        return Err(SpecConflict::AwaitsCheck { service, check: name.clone() });
    }
    // `swarm service run` and `service update --force` raise this number.
    if old.is_some_and(|old| old.is_check() && old.task.force_update < new.task.force_update) {
        return Err(SpecConflict::RunsCheck);
    }
    Ok(())
}
