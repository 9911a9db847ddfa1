//! Applies the [isolation](swarm_types::isolation) of drills and forks to the cluster's state.
//!
//! The scheduler gives a task with a breach no node. Admission also refuses such a spec around a fork,
//! but only warns in a drill, which must keep the original's specs.

use swarm_state::Snapshot;
use swarm_types::Network;
use swarm_types::isolation::{Breach, Isolation, WayOut};
use swarm_types::notice::Notice;
use swarm_types::spec::Annotations;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{NetworkTarget, TaskSpec};
use swarm_types::volume_names::PLACEHOLDER;

use crate::facts::mounts::was_created_with_options;
use crate::facts::sidecars;

/// Whether a job's schedule starts runs.
pub(crate) fn runs_schedule(view: &Snapshot, service: &Annotations) -> bool {
    Isolation::of(service, view.is_drill()).is_none()
}

/// Why the service's task must not start; always `None` if it isn't isolated.
pub(crate) fn breach(view: &Snapshot, service: &Annotations, task: &TaskSpec) -> Option<Breach> {
    let isolation = Isolation::of(service, view.is_drill())?;
    // Only a container can reach anything.
    task.container()?;
    match way_out(view, task) {
        Some(way_out) => Some(isolation.forbids(way_out)),
        None => crossing(view, service, task),
    }
}

/// How the task could reach something outside the cluster: by its spec, a network or a volume.
fn way_out(view: &Snapshot, task: &TaskSpec) -> Option<WayOut> {
    if let Some(way_out) = WayOut::of_spec(task) {
        return Some(way_out);
    }
    if let Some(macvlan) = networks(view, task).find(|network| network.spec.is_macvlan()) {
        return Some(WayOut::Macvlan(macvlan.spec.annotations.name.clone()));
    }
    // A volume with driver options may be on an NFS server. A drill's cluster lacks the original nodes,
    // so it keeps the names of the volumes that had options there.
    let former_volumes =
        view.cluster().map_or(&[][..], |cluster| &cluster.former_unmanaged_volumes);
    for source in task.volume_sources() {
        let had_options = former_volumes.iter().any(|name| may_name(source, name));
        if had_options || was_created_with_options(view, source) {
            return Some(WayOut::Volume(source.to_owned()));
        }
    }
    None
}

/// An object by which a fork's service would reach another stack, or another service would reach a fork.
pub(crate) fn crossing(view: &Snapshot, service: &Annotations, task: &TaskSpec) -> Option<Breach> {
    // Ordinary stacks may share objects. That is a breach only if either stack is a fork.
    let crosses_to = |stack: &str| {
        stack != service.stack() && (service.fields.fork.is_some() || view.fork_of(stack).is_some())
    };
    let shared = |kind: &'static str, name: &str| {
        Isolation::Fork.forbids(WayOut::Shared { kind, name: name.to_owned() })
    };
    for network in networks(view, task) {
        if crosses_to(network.spec.annotations.stack()) {
            return Some(shared("network", &network.spec.annotations.name));
        }
    }
    if let Some(primary) = task.primary().and_then(|name| view.service_by_name(name))
        && crosses_to(primary.spec.annotations.stack())
    {
        return Some(shared("service", &primary.spec.annotations.name));
    }
    for source in task.volume_sources() {
        // A source such as `data-{{.Task.Slot}}` may name any volume that starts with `data-`.
        let prefix = source.split(PLACEHOLDER).next().unwrap_or_default();
        for volume in view.volumes_with_prefix(prefix) {
            // The volumes are sorted by name, so those that the source may name come first.
            if !may_name(source, volume.name()) {
                break;
            }
            if crosses_to(volume.stack.as_str()) {
                return Some(shared("volume", volume.name()));
            }
        }
    }
    None
}

/// The cluster's networks that the task joins.
fn networks<'a>(view: &'a Snapshot, task: &'a TaskSpec) -> impl Iterator<Item = &'a Network> {
    task.networks.iter().filter_map(|it| match &it.target {
        NetworkTarget::Network(id) => view.network(id).map(|network| &**network),
        NetworkTarget::Host | NetworkTarget::None => None,
    })
}

/// Whether the source of a mount is that volume, or has the same text before its first placeholder.
pub(crate) fn may_name(source: &str, volume: &str) -> bool {
    match source.split_once(PLACEHOLDER) {
        Some((prefix, _)) => !prefix.is_empty() && volume.starts_with(prefix),
        None => source == volume,
    }
}

/// The message for a service that a drill does not start. A sidecar cannot start without its primary.
pub(crate) fn skipped_in_drill(view: &Snapshot, spec: &ServiceSpec) -> Option<Notice> {
    if !view.is_drill() {
        return None;
    }
    let breach_of = |spec: &ServiceSpec| breach(view, &spec.annotations, &spec.task);
    let why = if let Some(own) = breach_of(spec) {
        own.to_string()
    } else {
        let primaries = sidecars::chain(view, spec);
        let skipped = primaries.iter().find(|primary| breach_of(&primary.spec).is_some())?;
        format!("a drill does not start its primary {}", skipped.spec.annotations.name)
    };
    Some(Notice::about(&spec.annotations.name, |name| {
        format!("service {name} is not started: {why}")
    }))
}
