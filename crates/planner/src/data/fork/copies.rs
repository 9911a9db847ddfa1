//! Creates a fork's volumes, with the restore that fills them.

use std::collections::BTreeMap;

use swarm_access::Caller;
use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::fork::ForkRequest;
use swarm_types::labels::Kind;
use swarm_types::object::volume::{CurrentCopy, is_volume_name};
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::Annotations;
use swarm_types::volume_policy::SHARED_LABEL;
use swarm_types::{ClusterTime, IdSource, Service, Volume, VolumeId};

use super::current;
use super::names::Names;
use super::refusal::ForkRefusal;
use crate::data::VolumeDecision;
use crate::data::operations::refusal::OperationRefusal;
use crate::data::operations::restore::{RestoreRequest, start_restore};
use crate::data::policy::creation::blank_volume;
use crate::facts::mounts::Mounter;
use crate::facts::size_limits;

/// Checks that `stack` can become a fork, and returns the names of the copies that it can get.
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
    if request.states.iter().any(|state| state.kind.is_live() || state.volume.starts_with('/')) {
        return Err(ForkRefusal::LiveState);
    }
    let originals = if request.wants_current_data() {
        current::originals(view, source)
    } else {
        Vec::from_iter(request.states.iter().map(|state| state.volume.clone()))
    };
    size_limits::check_count("", originals.len()).map_err(ForkRefusal::TooManyVolumes)?;
    // A stack without data can be forked too, but a mistyped name must not give an empty fork.
    if originals.is_empty() && view.services_in(source).next().is_none() {
        return Err(ForkRefusal::NoData { origin: source.to_owned() });
    }
    let names = Names { fork: stack, source };
    let mut copies = Vec::new();
    for original in originals {
        let name = names.of_copy(view, &original);
        // Another copy of this fork, a volume of the cluster or a local volume on a node may have the name.
        let is_taken = copies.contains(&name)
            || view.volume_by_name(&name).is_some()
            || view.nodes_reporting(&name).next().is_some();
        if is_taken || !is_volume_name(&name) {
            return Err(ForkRefusal::CopyName { volume: original, name });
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
    // Its cleanup removes every fork of that name, also after the last object is gone.
    if view.rehearsal_on(stack).is_some() {
        return Some("a rehearsal that is being removed".to_owned());
    }
    if let Some(volume) = view.volumes().find(|volume| volume.stack == stack) {
        return Some(format!("volume {}", volume.name()));
    }
    let network = view.networks().find(|network| network.spec.annotations.stack() == stack)?;
    Some(format!("network {}", network.spec.annotations.name))
}

/// Starts the copies. `view` already has the fork's services.
///
/// Saved states that no service mounts yet are copied too, so that a later deploy finds data of the same time.
pub(crate) fn start(
    view: &Snapshot,
    stack: &str,
    request: &ForkRequest,
    caller: &Caller,
    ids: &mut IdSource,
    now: ClusterTime,
) -> Result<VolumeDecision, OperationRefusal> {
    let (states, warnings) = if request.wants_current_data() {
        let names = Names { fork: stack, source: &request.fork.source };
        let (sources, warnings) = current::choose(view, names)?;
        current::check_budget(view, &sources, now)?;
        (sources, warnings)
    } else {
        (request.states.clone(), Vec::new())
    };
    let mut copies = Vec::new();
    for state in states {
        let volume = new_volume(view, ids.draw(), stack, request, &state.volume);
        copies.push((volume, state));
    }
    let restore = RestoreRequest {
        id: ids.draw(),
        // The snapshots belong to the source stack, not to the fork.
        owner: request.fork.source.clone(),
        force: false,
        by_deployer: !caller.is_admin(),
        stack: None,
    };
    let mut decision = start_restore(view, &restore, &copies, now)?;
    decision.warnings.extend(warnings);
    Ok(decision)
}

/// The fork's volume for the copy of the volume or host folder `original_name`.
fn new_volume(
    view: &Snapshot,
    id: VolumeId,
    stack: &str,
    request: &ForkRequest,
    original_name: &str,
) -> Volume {
    let name = Names { fork: stack, source: &request.fork.source }.of_copy(view, original_name);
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

/// Whether the service mounts a volume whose copy is still being made.
pub(crate) fn is_awaited_by(view: &Snapshot, service: &Service) -> bool {
    unfilled(view, service).iter().any(|volume| volume.operation().is_some())
}

/// Why a volume of the service got no copy; `None` if none has failed. The service can then never start.
pub(crate) fn failure(view: &Snapshot, service: &Service) -> Option<RolloutFault> {
    let mut idle =
        unfilled(view, service).into_iter().filter(|volume| volume.operation().is_none());
    let cause =
        idle.find_map(|volume| volume.activity.outcome(OperationKind::Restore)?.fault.clone())?;
    let stack = service.spec.annotations.stack().to_owned();
    Some(RolloutFault::ForkCopyFailed { stack, cause: Box::new(cause) })
}

/// The volumes that a fork's service mounts, and that should have a copy but have none yet.
fn unfilled<'v>(view: &'v Snapshot, service: &Service) -> Vec<&'v Volume> {
    let annotations = &service.spec.annotations;
    let mut volumes: Vec<&Volume> = Vec::new();
    if annotations.fields.fork.is_none() {
        return volumes;
    }
    let mounter = Mounter::of_service(service);
    for volume in view.volumes_with_prefix(annotations.stack()) {
        let lacks_copy = volume.annotations.is_fork_copy() && volume.copy == CurrentCopy::Initial;
        if lacks_copy && mounter.has_volume(view, volume.name(), volume.slot) {
            volumes.push(volume);
        }
    }
    volumes
}
