//! Removes the fork of a rehearsal.
//!
//! The services go first, and with them the deployments. Nodes then delete the copies of the volumes, which
//! [`obsolete_copies`](crate::obsolete_copies) lists for them. All other objects go in the last write: until
//! then the volumes keep the name a fork's, so no user's stack can take it.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::rehearsal::{Phase, Rehearsal};
use swarm_types::{Change, ClusterTime, Expect, Volume};

use crate::data::cancel_operation;

/// How long a node may take to report a copy that it completed just as its restore was cancelled.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// The next changes, none while the cleanup waits for a node. Adds their conditions to `expect`.
pub(super) fn step(
    view: &Snapshot,
    rehearsal: &Rehearsal,
    now: ClusterTime,
    expect: &mut Vec<Expect>,
) -> Vec<Change> {
    let fork = rehearsal.fork();
    let version = rehearsal.version.saturating_add(1);
    let ended = Rehearsal { phase: Phase::Ended, version, ..rehearsal.clone() };
    let end = Change::SetRehearsal(Box::new(ended));
    // A fork without volumes frees its name with its last service, and an ordinary stack may have taken it.
    let is_taken = match view.fork_of(&fork) {
        Some(other) => other.source != rehearsal.stack,
        None => view.services_in(&fork).next().is_some(),
    };
    if is_taken {
        return vec![end];
    }
    let services = Vec::from_iter(view.services_in(&fork).map(|it| Change::RemoveService(it.id)));
    if !services.is_empty() {
        return services;
    }
    // One cancellation ends the operation of a whole group.
    if let Some(cancelled) =
        volumes(view, &fork).find_map(|volume| cancel_operation(view, volume, now).ok())
    {
        expect.extend(cancelled.expect);
        return cancelled.changes;
    }
    let mut tasks = view.tasks().filter(|task| task.template.service_annotations.stack() == fork);
    if tasks.any(|task| task.may_run()) || volumes(view, &fork).any(|it| has_copy(view, it, now)) {
        return Vec::new();
    }
    let networks = view.networks().filter(|network| network.spec.annotations.stack() == fork);
    let mut changes = Vec::from_iter(networks.map(|network| Change::RemoveNetwork(network.id)));
    let secrets = view.secrets().filter(|secret| secret.spec.annotations.stack() == fork);
    let configs = view.configs().filter(|config| config.spec.annotations.stack() == fork);
    let mut removals = Vec::from_iter(secrets.map(|secret| Change::RemoveSecret(secret.id)));
    removals.extend(configs.map(|config| Change::RemoveConfig(config.id)));
    // An admin may have given a secret or config to a service outside the fork, and it stays then.
    removals.retain(|removal| view.after(std::slice::from_ref(removal)).is_ok());
    changes.extend(removals);
    changes.extend(volumes(view, &fork).map(|volume| Change::RemoveVolume(volume.id)));
    changes.push(end);
    // Tasks hold their addresses until they are reaped.
    if view.after(&changes).is_ok() { changes } else { Vec::new() }
}

/// The volumes of a fork.
pub(super) fn volumes<'v>(
    view: &'v Snapshot,
    fork: &str,
) -> impl Iterator<Item = &'v Volume> + use<'v> {
    let own = view
        .volumes_with_prefix(fork)
        .filter(|volume| volume.stack == fork && volume.annotations.fields.fork.is_some());
    let own: Vec<&Volume> = own.map(AsRef::as_ref).collect();
    own.into_iter()
}

/// Whether a node has, or may have, a copy of the volume.
fn has_copy(view: &Snapshot, volume: &Volume, now: ClusterTime) -> bool {
    // A node that is down may have made a copy that it hasn't reported. A removed node never reports one.
    if volume.node.is_some_and(|node| view.node(&node).is_some() && view.is_down(node)) {
        return true;
    }
    let restore = volume.activity.outcome(OperationKind::Restore);
    if restore.is_some_and(|it| it.fault.is_some() && now < it.ended_at.after(REPORT_DELAY)) {
        return true;
    }
    view.nodes().flat_map(|node| &node.volumes).any(|copy| volume.has_copy(copy))
}
