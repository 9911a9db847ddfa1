//! Checks that the volumes which a compose file calls `external` exist. A node would create a missing one
//! empty, so a mistyped name would start a database without its data.

use std::collections::BTreeSet;

use swarm_access::Caller;
use swarm_state::Snapshot;
use swarm_types::ServiceId;
use swarm_types::names::has_stack_prefix;
use swarm_types::notice::{Notice, Notices};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::StackSpec;
use swarm_types::text::nearest_name;

use super::DeployError;
use super::refusal::{DeployConflict, did_you_mean};
use crate::data::placement::members::slot_numbers;
use crate::facts::mounts::{Mounter, concurrency};

/// Refuses a missing volume under Compose's rules. Docker's `stack deploy` creates it, so under those rules
/// it gets a warning. A node that is down counts with its last report.
pub(crate) fn check(
    view: &Snapshot,
    stack: &StackSpec,
    caller: &Caller,
) -> Result<Notices, DeployError> {
    let mut warnings = Notices::default();
    for spec in stack.services.iter().map(|it| &it.spec) {
        let Some(name) = first_missing(view, spec, &stack.external_volumes) else { continue };
        let similar = suggestion(view, &name, &stack.name, caller);
        if spec.annotations.fields.compose_volumes {
            let reason = DeployConflict::NoExternalVolume {
                volume: name,
                may_create: caller.is_admin(),
                similar,
            };
            return Err(DeployError::conflict(
                format!("service {}", spec.annotations.name),
                reason,
            ));
        }
        let hint = did_you_mean(similar.as_deref());
        warnings.push(Notice::about(&name, |name| {
            format!("external volume {name} doesn't exist on any node, so it starts empty{hint}")
        }));
    }
    Ok(warnings)
}

/// The first `external` volume that the spec mounts, and that neither the managers nor a node know.
fn first_missing(view: &Snapshot, spec: &ServiceSpec, external: &[String]) -> Option<String> {
    // A new service has no id yet.
    let id = view.service_by_name(&spec.annotations.name).map_or(ServiceId::MIN, |it| it.id);
    let mounter = Mounter::of_spec(id, spec);
    let external_mounts = mounter.volume_mounts().filter(|mount| external.contains(&mount.source));
    let external_targets = BTreeSet::from_iter(external_mounts.map(|mount| &mount.target));
    if external_targets.is_empty() {
        return None;
    }
    let slots = match concurrency(spec) {
        // A service with 0 replicas is checked as if it had one.
        Some(count) => slot_numbers(view, id, spec, count.max(1)),
        // The tasks of a global service all have slot 0.
        None => vec![0],
    };
    let is_missing = |name: &str| {
        view.volume_by_name(name).is_none() && view.nodes_reporting(name).next().is_none()
    };
    for slot in slots {
        for volume in mounter.of_spec_in(slot) {
            if external_targets.contains(&volume.target) && is_missing(&volume.name) {
                return Some(volume.name);
            }
        }
    }
    None
}

/// The existing volume that the user probably means. A deployer only learns the names of its own stack.
fn suggestion(view: &Snapshot, wanted: &str, stack: &str, caller: &Caller) -> Option<String> {
    let tracked = view.volumes().filter(|it| caller.is_admin() || it.stack == stack);
    let mut names = BTreeSet::from_iter(tracked.map(|it| it.name()));
    if caller.is_admin() {
        let reported = view.nodes().flat_map(|node| &node.volumes);
        names.extend(reported.map(|it| it.name.as_str()));
    }
    if let Some(similar) = nearest_name(wanted, names.iter()) {
        return Some(similar);
    }
    // Compose puts the project's name before a volume that isn't external, and users forget that prefix.
    names.retain(|name| name.strip_suffix(wanted).is_some_and(|prefix| prefix.ends_with('_')));
    let in_own_stack = names.iter().find(|name| has_stack_prefix(name, stack));
    in_own_stack.or(names.first()).map(|name| (*name).to_owned())
}
