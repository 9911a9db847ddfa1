//! The services that the compose files of a stack define, and so allow to write to the same data.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::spec::stack::StackSpec;

/// The names of the services that the files define, in any profile.
pub(super) fn of_files(stack: &StackSpec) -> BTreeSet<String> {
    let active = stack.services.iter().map(|it| &it.spec.annotations.name);
    active.chain(&stack.inactive_services).cloned().collect()
}

/// The names of the services that the files of a stored revision defined.
pub(super) fn of_revision(view: &Snapshot, stack: &str, revision: u64) -> BTreeSet<String> {
    let found = view.deployments_of(stack).filter(|it| it.revision == revision);
    found
        .flat_map(|it| &it.services)
        .filter(|it| it.is_declared)
        .map(|it| it.name.clone())
        .collect()
}
