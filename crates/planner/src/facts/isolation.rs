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
    task.container()?;
    let former = view.cluster().map_or(&[][..], |it| &it.former_unmanaged_volumes);
    let volume = task.volume_sources().find(|source| {
        former.iter().any(|name| may_name(source, name)) || was_created_with_options(view, source)
    });
    let macvlan = networks(view, task).find(|it| it.spec.is_macvlan());
    let way_out = WayOut::of_spec(task)
        .or_else(|| macvlan.map(|it| WayOut::Macvlan(it.spec.annotations.name.clone())))
        .or_else(|| volume.map(|it| WayOut::Volume(it.to_owned())));
    way_out.map(|it| isolation.forbids(it)).or_else(|| crossing(view, service, task))
}

/// An object by which a fork's service would reach another stack, or another service would reach a fork.
pub(crate) fn crossing(view: &Snapshot, service: &Annotations, task: &TaskSpec) -> Option<Breach> {
    let networks = networks(view, task).map(|it| ("network", &it.spec.annotations));
    let primary = task.primary().and_then(|name| view.service_by_name(name));
    let joined = networks.chain(primary.map(|it| ("service", &it.spec.annotations)));
    let joined = joined.map(|(kind, it)| (kind, it.name.as_str(), it.stack()));
    let volumes = task.volume_sources().flat_map(|source| {
        let prefix = source.split(PLACEHOLDER).next().unwrap_or_default();
        view.volumes_with_prefix(prefix).take_while(move |it| may_name(source, it.name()))
    });
    let mut used = joined.chain(volumes.map(|it| ("volume", it.name(), it.stack.as_str())));
    let (kind, name, _) = used.find(|(_, _, owner)| {
        *owner != service.stack()
            && (service.fields.fork.is_some() || view.fork_of(owner).is_some())
    })?;
    Some(Isolation::Fork.forbids(WayOut::Shared { kind, name: name.to_owned() }))
}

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
    let breach_of = |it: &ServiceSpec| breach(view, &it.annotations, &it.task);
    let why = breach_of(spec).map(|it| it.to_string()).or_else(|| {
        let mut primaries = sidecars::chain(view, spec).into_iter();
        let primary = primaries.find(|it| breach_of(&it.spec).is_some())?;
        Some(format!("a drill does not start its primary {}", primary.spec.annotations.name))
    })?;
    Some(Notice::about(&spec.annotations.name, |name| {
        format!("service {name} is not started: {why}")
    }))
}
