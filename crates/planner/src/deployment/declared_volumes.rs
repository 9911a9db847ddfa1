//! The lines of a deploy's plan for the volumes that get other labels, or join the stack.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::deployment::{DataEffect, DataEffectKind, DeployAction, PlannedObject};
use swarm_types::object::volume::SCOPE_LABEL;
use swarm_types::spec::NAMESPACE_LABEL;
use swarm_types::{Role, Volume};

use super::DeployPlan;
use crate::facts::mounts::users_of;

/// Adds the volumes whose declaration differs between `view` and `after`.
pub(super) fn add_to(plan: &mut DeployPlan, view: &Snapshot, after: &Snapshot) {
    let mut volumes = Vec::from_iter(view.volumes());
    volumes.sort_by(|left, right| left.name().cmp(right.name()));
    for old in volumes {
        let Some(new) = after.volume(&old.id) else { continue };
        if old.declared == new.declared && old.stack == new.stack {
            continue;
        }
        plan.objects.push(PlannedObject {
            changed_labels: changed_labels(old, new),
            ..PlannedObject::new("volume", new.name(), DeployAction::Update)
        });
        if old.stack != new.stack {
            plan.data_effects.push(adoption(after, old, new));
        }
    }
}

/// The keys of the labels that differ. The values are left out, because a pre-backup command may contain a
/// password.
fn changed_labels(old: &Volume, new: &Volume) -> Vec<String> {
    let before = &old.annotations.labels;
    let after = &new.annotations.labels;
    let mut keys = BTreeSet::from_iter(before.keys().chain(after.keys()).map(String::as_str));
    // The namespace label names the stack, and `adoption` reports a change of stack.
    keys.retain(|key| *key != NAMESPACE_LABEL && before.get(*key) != after.get(*key));
    // The user sets the scope with a label, but the volume stores it in a field.
    if old.scope != new.scope {
        keys.insert(SCOPE_LABEL);
    }
    keys.into_iter().map(str::to_owned).collect()
}

/// The effect of a volume that joins a stack: where it comes from, and who gains access to it.
fn adoption(after: &Snapshot, old: &Volume, new: &Volume) -> DataEffect {
    let name = new.name();
    let had_no_stack = old.stack.is_empty();
    let (kind, mut data) = if had_no_stack {
        (DataEffectKind::Adopted, format!("volume {name}"))
    } else {
        (DataEffectKind::Taken, format!("volume {name} from stack {}", old.stack))
    };
    let deployers = new_deployers(after, &old.stack, &new.stack);
    if !deployers.is_empty() {
        data = format!("{data} (gives access to {})", deployers.join(", "));
    }
    let mounter = users_of(after, name, new.slot)
        .into_iter()
        .find(|service| service.spec.annotations.stack() == new.stack);
    let service = mounter.map(|service| service.spec.annotations.name.clone()).unwrap_or_default();
    DataEffect { kind, service, data }
}

/// The users who deploy stack `to`, but not stack `from`. No grant covers a volume without a stack.
fn new_deployers(view: &Snapshot, from: &str, to: &str) -> Vec<String> {
    let mut names = Vec::new();
    for user in view.users().filter(|it| it.rights.role == Role::Deployer) {
        let had_access = !from.is_empty() && user.rights.stacks.contains(from);
        if user.rights.stacks.contains(to) && !had_access {
            names.push(format!("user {}", user.annotations.name));
        }
    }
    names.sort();
    names
}
