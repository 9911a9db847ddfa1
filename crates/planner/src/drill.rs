//! Finds the services that a drill does not start. The scheduler gives their tasks no node.

use swarm_state::Snapshot;
use swarm_types::drill::Breach;
use swarm_types::notice::Notice;
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{NetworkTarget, TaskSpec};

use crate::mounts::was_created_with_options;
use crate::sidecars;

/// Why the task must not start; always `None` outside of a drill.
pub(crate) fn breach(view: &Snapshot, task: &TaskSpec) -> Option<Breach> {
    let cluster = view.cluster().filter(|cluster| cluster.is_drill)?;
    let mounts = task.container()?.mounts.iter().filter(|it| it.kind == MountKind::Volume);
    let volume = mounts.map(|mount| &mount.source).find(|source| {
        cluster.former_unmanaged_volumes.iter().any(|name| may_name(source, name))
            || was_created_with_options(view, source)
    });
    let macvlan = task.networks.iter().find_map(|it| match &it.target {
        NetworkTarget::Network(id) => view.network(id).filter(|it| it.spec.is_macvlan()),
        NetworkTarget::Host | NetworkTarget::None => None,
    });
    Breach::of_spec(task)
        .or_else(|| macvlan.map(|it| Breach::Macvlan(it.spec.annotations.name.clone())))
        .or_else(|| volume.cloned().map(Breach::Volume))
}

/// Whether the source of a mount is that volume, or has the same text before its first placeholder.
fn may_name(source: &str, volume: &str) -> bool {
    match source.split_once("{{") {
        Some((prefix, _)) => !prefix.is_empty() && volume.starts_with(prefix),
        None => source == volume,
    }
}

/// The message for a service that does not start. A sidecar cannot start without its primary.
pub(crate) fn skipped(view: &Snapshot, spec: &ServiceSpec) -> Option<Notice> {
    if !view.is_drill() {
        return None;
    }
    let why = breach(view, &spec.task).map(|it| it.to_string()).or_else(|| {
        let mut primaries = sidecars::chain(view, spec).into_iter();
        let primary = primaries.find(|it| breach(view, &it.spec.task).is_some())?;
        Some(format!("a drill does not start its primary {}", primary.spec.annotations.name))
    })?;
    Some(Notice::about(&spec.annotations.name, |name| {
        format!("service {name} is not started: {why}")
    }))
}
