//! Creates a fork's volumes, with the restore that fills them.

use std::collections::BTreeMap;

use swarm_access::Caller;
use swarm_state::Snapshot;
use swarm_types::fork::ForkRequest;
use swarm_types::labels::Kind;
use swarm_types::object::volume::is_volume_name;
use swarm_types::spec::Annotations;
use swarm_types::volume_policy::SHARED_LABEL;
use swarm_types::{ClusterTime, IdSource, Volume, VolumeId};

use super::names::Names;
use super::refusal::ForkRefusal;
use crate::facts::size_limits;
use crate::volumes::VolumeDecision;
use crate::volumes::creation::blank_volume;
use crate::volumes::operations::refusal::OperationRefusal;
use crate::volumes::operations::restore::{RestoreRequest, start_restore};

/// Checks that `stack` can become a fork, and returns the names of its copied volumes.
pub(super) fn check(
    view: &Snapshot,
    stack: &str,
    request: &ForkRequest,
) -> Result<Vec<String>, ForkRefusal> {
    let source = request.fork.source.as_str();
    if source == stack {
        return Err(ForkRefusal::SameName { origin: source.to_owned() });
    }
    if let Some(fork) = view.fork_of(source) {
        return Err(ForkRefusal::ForkOfFork {
            stack: source.to_owned(),
            origin: fork.source.to_owned(),
        });
    }
    if let Some(object) = first_object(view, stack) {
        return Err(ForkRefusal::NotNew {
            stack: stack.to_owned(),
            object,
            is_fork: view.fork_of(stack).is_some(),
        });
    }
    size_limits::check_count("", request.states.len()).map_err(ForkRefusal::TooManyVolumes)?;
    if request.states.is_empty() {
        return Err(ForkRefusal::NoData { origin: source.to_owned() });
    }
    let names = Names { fork: stack, source };
    let mut copies = Vec::new();
    for state in &request.states {
        let name = names.in_fork(&state.volume);
        // Another copy of this fork, a volume of the cluster or a local volume on a node may have the name.
        let is_taken = copies.contains(&name)
            || view.volume_by_name(&name).is_some()
            || view.nodes_reporting(&name).next().is_some();
        if is_taken || !is_volume_name(&name) {
            return Err(ForkRefusal::CopyName { volume: state.volume.to_owned(), name });
        }
        copies.push(name);
    }
    Ok(copies)
}

/// The kind and name of a service, volume or network of the stack; `None` if it has none. A fork must start empty:
/// an existing service would have run without isolation, and other stacks may use an existing volume or network.
fn first_object(view: &Snapshot, stack: &str) -> Option<String> {
    if let Some(service) = view.services_in(stack).next() {
        return Some(format!("service {}", service.spec.annotations.name));
    }
    if let Some(volume) = view.volumes().find(|volume| volume.stack == stack) {
        return Some(format!("volume {}", volume.name()));
    }
    let network = view.networks().find(|network| network.spec.annotations.stack() == stack)?;
    Some(format!("network {}", network.spec.annotations.name))
}

/// Starts the copies. `view` already has the fork's services.
///
/// Volumes that no service mounts yet are copied too, so that a later deploy finds data of the same time.
pub(crate) fn start(
    view: &Snapshot,
    stack: &str,
    request: &ForkRequest,
    caller: &Caller,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    let mut copies = Vec::new();
    for state in &request.states {
        let volume = new_volume(view, ids.draw(), stack, request, &state.volume);
        copies.push((volume, state.clone()));
    }
    let restore = RestoreRequest {
        id: ids.draw(),
        // The snapshots belong to the source stack, not to the fork.
        owner: request.fork.source.clone(),
        force: false,
        by_deployer: !caller.is_admin(),
        stack: None,
    };
    start_restore(view, &restore, &copies, now)
}

/// The fork's volume for the copy of the volume `original_name`.
fn new_volume(
    view: &Snapshot,
    id: VolumeId,
    stack: &str,
    request: &ForkRequest,
    original_name: &str,
) -> Volume {
    let name = Names { fork: stack, source: &request.fork.source }.in_fork(original_name);
    // The original may have been removed since its snapshot. The copy then gets the defaults.
    let original = view.volume_by_name(original_name);
    let mut labels = BTreeMap::new();
    request.fork.mark(&mut labels);
    if original.is_some_and(|it| it.policy().is_shared) {
        labels.insert(SHARED_LABEL.to_owned(), true.to_string());
    }
    Volume {
        // Slots are counted from 1.
        slot: original.map_or(1, |it| it.slot),
        anonymous_path: original.map(|it| it.anonymous_path.clone()).unwrap_or_default(),
        ..blank_volume(id, Annotations::of(Kind::Volume, name, labels), stack)
    }
}
