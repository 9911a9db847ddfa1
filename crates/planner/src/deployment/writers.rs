//! Finds a second writer that no compose file declares, as after the rename of a database's service.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::image::ImageRef;
use swarm_types::object::deployment::{DeployAction, Deployment};
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceSpec;

use super::health::Health;
use crate::volumes::mounts::{Mounter, concurrency, is_unmanaged};

/// Maximum number of slots whose volumes are compared.
const MAX_SLOTS: u64 = 64;

/// The data of the `running` service to which `new` would begin to write, such as `volume pg`. `old` is
/// the state of `new` before.
pub(super) fn added_writer(
    view: &Snapshot,
    running: &Service,
    old: Option<&Service>,
    new: &Service,
) -> Option<String> {
    let known = old.map(|old| shared_data(view, running, old)).unwrap_or_default();
    let added = shared_data(view, running, new).into_iter().find(|it| !known.contains(it));
    added.filter(|_| !has_ended(view, running))
}

/// The specs of the services that a deployment prunes, and whose data its `new` service takes over.
pub(super) fn predecessors<'a>(
    view: &'a Snapshot,
    deployment: &'a Deployment,
    new: &'a Service,
) -> impl Iterator<Item = &'a ServiceSpec> {
    let pruned = deployment.services.iter().filter(|it| it.action == DeployAction::Remove);
    let specs = pruned.filter_map(|it| it.before.as_ref());
    specs.filter(|&it| !shared_data(view, &Service::new(new.id, it.clone()), new).is_empty())
}

/// Whether the service starts no further task by itself, as a migration that has completed.
fn has_ended(view: &Snapshot, service: &Service) -> bool {
    let health = Health::of(view, service);
    let ended = health.ready().max(health.exhausted().count() as u64);
    !service.spec.is_scheduled()
        && ended >= health.desired
        && view.tasks_of_service(&service.id).all(|it| it.status.state.is_terminal())
}

fn shared_data(view: &Snapshot, one: &Service, other: &Service) -> BTreeSet<String> {
    let volumes = &single_volumes(view, one) & &single_volumes(view, other);
    let mut shared: BTreeSet<_> = volumes.iter().map(|name| format!("volume {name}")).collect();
    // Unrelated services often share a path of the host, so only the same image counts there.
    if is_same_program(one, other)
        && concurrency(&one.spec) == Some(1)
        && concurrency(&other.spec) != Some(0)
    {
        shared.extend(&untracked(one) & &untracked(other));
    }
    shared
}

/// Both images have one repository, or both are builds, which are named after their service.
fn is_same_program(one: &Service, other: &Service) -> bool {
    let repository =
        |it: &Service| it.spec.image().parse().ok().map(|it: ImageRef| it.repository());
    let is_built = |it: &Service| {
        let name = it.spec.annotations.name.to_lowercase().replace('_', "-");
        repository(it).is_some_and(|it| it.replace('_', "-").ends_with(&name))
    };
    repository(one) == repository(other) || (is_built(one) && is_built(other))
}

/// Sockets, devices and the time zone are often mounted without `:ro`, and hold no data.
fn is_system_path(path: &str) -> bool {
    let system = ["/dev", "/proc", "/sys", "/etc/localtime", "/etc/timezone"];
    path.ends_with(".sock") || system.iter().any(|it| Path::new(path).starts_with(it))
}

/// The `single` volumes to which the service writes, including those that no task has created yet.
fn single_volumes(view: &Snapshot, service: &Service) -> BTreeSet<String> {
    let slots = 1..=concurrency(&service.spec).unwrap_or(0).min(MAX_SLOTS);
    let mounts = slots.flat_map(|slot| Mounter::of_service(service).in_slot(view, slot));
    let is_single =
        |name: &String| view.volume_by_name(name).is_none_or(|it| it.scope == VolumeScope::Single);
    mounts.filter(|it| !it.read_only).map(|it| it.name).filter(is_single).collect()
}

/// The paths of the host, and the volumes with options, to which the service writes.
fn untracked(service: &Service) -> BTreeSet<String> {
    let mounts = service.spec.task.container().into_iter().flat_map(|it| &it.mounts);
    let is_fixed = |it: &&Mount| !it.source.is_empty() && !it.source.contains("{{");
    let describe = |it: &Mount| match it.kind {
        MountKind::Bind if !is_system_path(&it.source) => {
            Some(Path::new(&it.source).components().collect::<PathBuf>().display().to_string())
        }
        MountKind::Volume if is_unmanaged(it) => Some(format!("volume {}", it.source)),
        _ => None,
    };
    mounts.filter(|it| !it.read_only).filter(is_fixed).filter_map(describe).collect()
}
