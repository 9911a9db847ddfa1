//! Refuses fixed addresses that the tasks of a service could not get, or could not keep.

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::spec::service::ServiceSpec;

use super::refusal::SpecConflict;

/// Checks the fixed addresses of `new`. `view` has the new specs of all services of the request, so a
/// service can take the address that another one gives up.
pub(super) fn check(
    view: &Snapshot,
    old: Option<&ServiceSpec>,
    new: &Service,
) -> Result<(), SpecConflict> {
    for (network_id, address) in new.spec.task.fixed_addresses() {
        let Some(network) = view.network(&network_id) else { continue };
        let name = &network.spec.annotations.name;
        if network.spec.is_macvlan() && !new.spec.has_one_task() {
            return Err(SpecConflict::MacvlanReplicas { address, network: name.to_owned() });
        }
        let asks = |spec: &ServiceSpec| {
            spec.task.fixed_addresses().any(|fixed| fixed == (network_id, address))
        };
        // The service has the address already.
        if old.is_some_and(asks) {
            continue;
        }
        // Another service's spec has the same address. Even if its task holds the address now, this service
        // could take it while that task is being replaced.
        if let Some(other) = view.services().find(|it| it.id != new.id && asks(&it.spec)) {
            // The message names the other service only within the same stack.
            let is_same_stack = other.spec.annotations.stack() == new.spec.annotations.stack();
            let holder = is_same_stack.then(|| other.spec.annotations.name.clone());
            return Err(SpecConflict::AddressTaken { address, network: name.clone(), holder });
        }
    }
    Ok(())
}
