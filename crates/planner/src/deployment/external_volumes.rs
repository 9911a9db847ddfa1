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
use crate::facts::mounts::{Mounter, concurrency};
use crate::volumes::members::slot_numbers;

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

fn first_missing(view: &Snapshot, spec: &ServiceSpec, external: &[String]) -> Option<String> {
    let id = view.service_by_name(&spec.annotations.name).map_or(ServiceId::MIN, |it| it.id);
    let mounter = Mounter::of_spec(id, spec);
    let mounts = mounter.volume_mounts().filter(|it| external.contains(&it.source));
    let targets = BTreeSet::from_iter(mounts.map(|it| &it.target));
    if targets.is_empty() {
        return None;
    }
    let slots =
        concurrency(spec).map_or_else(|| vec![0], |it| slot_numbers(view, id, spec, it.max(1)));
    let volumes = slots.into_iter().flat_map(|slot| mounter.of_spec_in(slot));
    volumes.filter(|it| targets.contains(&it.target)).map(|it| it.name).find(|name| {
        view.volume_by_name(name).is_none() && view.nodes_reporting(name).next().is_none()
    })
}

/// The existing volume that the user probably means. A deployer only learns the names of its own stack.
fn suggestion(view: &Snapshot, wanted: &str, stack: &str, caller: &Caller) -> Option<String> {
    let tracked = view.volumes().filter(|it| caller.is_admin() || it.stack == stack);
    let mut names = BTreeSet::from_iter(tracked.map(|it| it.name()));
    if caller.is_admin() {
        let reported = view.nodes().flat_map(|node| &node.volumes);
        names.extend(reported.map(|it| it.name.as_str()));
    }
    // Compose puts the project's name before a volume that isn't external, and users forget that prefix.
    let prefixed = || {
        let is_prefixed =
            |name: &str| name.strip_suffix(wanted).is_some_and(|prefix| prefix.ends_with('_'));
        let candidates = names.iter().filter(|it| is_prefixed(it));
        candidates.min_by_key(|it| !has_stack_prefix(it, stack)).map(|it| (*it).to_owned())
    };
    nearest_name(wanted, names.iter()).or_else(prefixed)
}
