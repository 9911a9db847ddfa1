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
use crate::facts::size_limits;
use crate::volumes::VolumeDecision;
use crate::volumes::creation::blank_volume;
use crate::volumes::operations::restore::{RestoreRequest, start_restore};

/// Checks that `stack` can become a fork, and returns the names of its copied volumes.
pub(super) fn check(
    view: &Snapshot,
    stack: &str,
    request: &ForkRequest,
) -> Result<Vec<String>, String> {
    let source = request.fork.source.as_str();
    if source == stack {
        return Err(format!(
            "a fork of stack {source} needs another name, as in `swarm up -p rescue`"
        ));
    }
    if let Some(fork) = view.fork_of(source) {
        return Err(format!("stack {source} is a fork itself: use --data-from {}", fork.source));
    }
    if let Some(object) = first_object(view, stack) {
        let advice = match view.fork_of(stack) {
            Some(_) => {
                "to update this fork, leave out --data-from; for new data, choose another name"
            }
            None => "choose another name",
        };
        return Err(format!("--data-from needs a new stack, but {stack} has {object}: {advice}"));
    }
    size_limits::check_count("", request.states.len())
        .map_err(|it| format!("the volume list{it}"))?;
    if request.states.is_empty() {
        return Err(format!("stack {source:.255} has no saved data to copy"));
    }
    let names = Names { fork: stack, source };
    let mut copies = Vec::new();
    for state in &request.states {
        let name = names.in_fork(&state.volume);
        let is_taken = copies.contains(&name)
            || view.volume_by_name(&name).is_some()
            || view.nodes_reporting(&name).next().is_some();
        if is_taken || !is_volume_name(&name) {
            return Err(format!(
                "cannot copy volume {:.255}: the name {name:.255} is taken or invalid",
                state.volume
            ));
        }
        copies.push(name);
    }
    Ok(copies)
}

/// A service would have run without isolation, and other stacks may use a volume or a network.
fn first_object(view: &Snapshot, stack: &str) -> Option<String> {
    let services =
        view.services_in(stack).map(|it| format!("service {}", it.spec.annotations.name));
    let volumes = view.volumes().filter(|it| it.stack == stack);
    let networks = view.networks().map(|it| &it.spec.annotations).filter(|it| it.stack() == stack);
    services
        .chain(volumes.map(|it| format!("volume {}", it.name())))
        .chain(networks.map(|it| format!("network {}", it.name)))
        .next()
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
) -> Result<VolumeDecision, String> {
    let mut copies = Vec::new();
    for state in &request.states {
        let volume = new_volume(view, ids.draw(), stack, request, &state.volume);
        copies.push((volume, state.clone()));
    }
    let restore = RestoreRequest {
        id: ids.draw(),
        owner: request.fork.source.clone(),
        force: false,
        by_deployer: !caller.is_admin(),
        stack: None,
    };
    start_restore(view, &restore, &copies, now)
}

/// The `original` may have been removed since its snapshot.
fn new_volume(
    view: &Snapshot,
    id: VolumeId,
    stack: &str,
    request: &ForkRequest,
    original: &str,
) -> Volume {
    let name = Names { fork: stack, source: &request.fork.source }.in_fork(original);
    let original = view.volume_by_name(original);
    let mut labels = BTreeMap::new();
    request.fork.mark(&mut labels);
    if original.is_some_and(|it| it.policy().is_shared) {
        labels.insert(SHARED_LABEL.to_owned(), true.to_string());
    }
    Volume {
        slot: original.map_or(1, |it| it.slot),
        anonymous_path: original.map(|it| it.anonymous_path.clone()).unwrap_or_default(),
        ..blank_volume(id, Annotations::of(Kind::Volume, name, labels), stack)
    }
}
