//! Chooses what a fork copies of its source's current data, and announces the freeze.
//!
//! Nothing is copied before the deploy is written. The fork's restore then takes one instant of all volumes and
//! host folders, as a backup does, so a refused fork and a dry run cost the source nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::history::{RestoreSource, SourceKind};
use swarm_types::object::folder::{HostFolder, is_socket};
use swarm_types::object::volume::VolumeScope;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::text::format_duration;
use swarm_types::volume_names::{PLACEHOLDER, derived_prefix};
use swarm_types::volume_policy::{DEFAULT_MAX_PAUSE, PLAIN_MAX_PAUSE};
use swarm_types::{ClusterTime, NodeId, Service, Volume};

use super::names::Names;
use crate::data::copies::pool::{is_pooled, reported};
use crate::data::images::automatic::{Ephemeral, WHY_EPHEMERAL};
use crate::data::operations::restore::{current_source, max_pause};
use crate::data::placement::folders::Home;
use crate::facts::isolation::may_name;
use crate::plan::disruption::check_fork_copy;

/// The names of the source's volumes and the paths of its host folders that a fork can copy.
pub(crate) fn originals(view: &Snapshot, source: &str) -> Vec<String> {
    let volumes = volumes(view, source).into_iter().map(|volume| volume.name().to_owned());
    volumes.chain(folders(view, source).into_keys()).collect()
}

/// The data to copy, and the warnings for the plan. `view` already has the fork's services.
///
/// A snapshot of a pooled volume costs nothing, so the fork gets one for a later deploy even if it doesn't mount
/// the volume yet. Anything else takes disk space and lengthens the freeze.
pub(crate) fn choose(
    view: &Snapshot,
    names: Names<'_>,
) -> Result<(Vec<RestoreSource>, Vec<String>), OperationFault> {
    let is_needed = |original: &str| is_mounted(view, names.fork, &names.of_copy(view, original));
    let mut sources = Vec::new();
    let mut left_out = Vec::new();
    for volume in volumes(view, names.source) {
        match current_source(view, volume) {
            found if is_needed(volume.name()) => sources.push(found?),
            Ok(found) if is_pooled(view, volume) => sources.push(found),
            _ => left_out.push(volume.name()),
        }
    }
    for (path, node) in folders(view, names.source) {
        if is_needed(&path) {
            sources.push(RestoreSource {
                volume: path,
                kind: SourceKind::Folder,
                id: String::new(),
                node: Some(node),
                taken_at: None,
            });
        }
    }
    let mut warnings = Vec::from_iter(freeze_warning(view, names.source, &sources));
    for service in view.services_in(names.source).filter(|service| service.spec.has_members()) {
        let copied = sources.iter().filter(|source| may_mount(service, &source.volume));
        if copied.count() > 1 {
            let name = &service.spec.annotations.name;
            warnings.push(format!(
                "the members of service {name} are frozen together, as for a stack backup, so none \
                 of them answers meanwhile"
            ));
        }
    }
    if sources.iter().any(|source| source.node != sources[0].node) {
        warnings.push(
            "the data is on several nodes: if one is late for the freeze, their copies differ slightly \
             in time, and `swarm volume inspect` says so"
                .to_owned(),
        );
    }
    if !left_out.is_empty() {
        warnings.push(format!(
            "the fork gets no copy of {}, which none of its services mounts",
            left_out.join(", ")
        ));
    }
    for data in Ephemeral::in_stack(view, names.source) {
        warnings.push(format!("{data} is not copied: {WHY_EPHEMERAL}"));
    }
    Ok((sources, warnings))
}

/// Refuses to freeze members for the `sources` while their disruption budget would refuse a stack backup.
pub(super) fn check_budget(
    view: &Snapshot,
    sources: &[RestoreSource],
    now: ClusterTime,
) -> Result<(), OperationFault> {
    let mut volumes: Vec<&Volume> = Vec::new();
    for source in sources {
        if let Some(volume) = view.volume_by_name(&source.volume) {
            volumes.push(volume);
        }
    }
    check_fork_copy(view, &volumes, sources.len(), now).map_err(|over| {
        let remedy = "try again when all members are available".to_owned().into();
        OperationFault::OverBudget { budget: over.to_string(), remedy }
    })
}

/// The path of a bind whose files a volume could hold; `None` for other mounts, system paths and sockets.
pub(super) fn bound_folder(mount: &Mount) -> Option<String> {
    if mount.kind != MountKind::Bind || mount.source.contains(PLACEHOLDER) {
        return None;
    }
    let path = HostFolder::of(mount)?.path;
    (!is_socket(&path)).then_some(path)
}

/// The stack's volumes that have one copy with data, sorted by name. Host folders are copied by their paths.
fn volumes<'v>(view: &'v Snapshot, stack: &str) -> Vec<&'v Volume> {
    let mut volumes: Vec<&Volume> = view.volumes().map(AsRef::as_ref).collect();
    volumes.retain(|volume| {
        let has_one_copy = volume.scope == VolumeScope::Single && volume.copy.has_data();
        volume.stack == stack && has_one_copy && volume.folder.is_none()
    });
    volumes.sort_by(|left, right| left.name().cmp(right.name()));
    volumes
}

/// The outermost host folders to which the stack writes, each with its node. A path that the stack uses on several
/// nodes has other files on each, so it is left out.
fn folders(view: &Snapshot, stack: &str) -> BTreeMap<String, NodeId> {
    let mut binds = Vec::new();
    let mut written = BTreeSet::new();
    for service in view.services_in(stack) {
        for mount in service.spec.task.container().into_iter().flat_map(|it| &it.mounts) {
            let Some(path) = bound_folder(mount) else { continue };
            if !mount.read_only {
                written.insert(path.clone());
            }
            binds.push((path, service));
        }
    }
    let mut folders = BTreeMap::new();
    for folder in &written {
        // Its files are part of the outer folder's copy.
        if written.iter().any(|outer| outer != folder && Path::new(folder).starts_with(outer)) {
            continue;
        }
        let users = binds.iter().filter(|(path, _)| Path::new(path).starts_with(folder));
        let nodes = BTreeSet::from_iter(users.flat_map(|(_, service)| nodes_of(view, service)));
        if let (Some(node), 1) = (nodes.first(), nodes.len()) {
            folders.insert(folder.clone(), *node);
        }
    }
    folders
}

/// The nodes whose host folders the service uses.
fn nodes_of(view: &Snapshot, service: &Service) -> Vec<NodeId> {
    let home = Home::of_spec(view, &service.spec).and_then(|home| home.node).map(|node| node.id);
    let tasks = view.tasks_of_service(&service.id).filter(|task| task.wanted());
    tasks.filter_map(|task| task.node).chain(home).collect()
}

/// Whether a service of the fork may mount the volume, which doesn't exist yet.
fn is_mounted(view: &Snapshot, fork: &str, volume: &str) -> bool {
    view.services_in(fork).any(|service| may_mount(service, volume))
}

/// Whether a task of the service, in any slot, may mount the volume of that name.
pub(crate) fn may_mount(service: &Service, volume: &str) -> bool {
    // An anonymous volume is named after its service.
    volume.starts_with(&derived_prefix(&service.spec.annotations.name))
        || service.spec.task.volume_sources().any(|source| may_name(source, volume))
}

/// Says what is copied, and how long the source's tasks may be frozen for it; `None` for a single pooled volume
/// with its log in the pool, which one snapshot copies.
fn freeze_warning(view: &Snapshot, stack: &str, sources: &[RestoreSource]) -> Option<String> {
    let is_in_pool = |source: &RestoreSource| {
        view.volume_by_name(&source.volume).is_some_and(|volume| is_pooled(view, volume))
    };
    let has_split_log = |source: &RestoreSource| {
        let copy = view.volume_by_name(&source.volume).and_then(|volume| reported(view, volume));
        copy.is_some_and(|copy| copy.log.is_some())
    };
    if matches!(sources, [only] if is_in_pool(only) && !has_split_log(only)) {
        return None;
    }
    let limit_of = |source: &RestoreSource| -> Duration {
        let default = if is_in_pool(source) { DEFAULT_MAX_PAUSE } else { PLAIN_MAX_PAUSE };
        max_pause(view, source).unwrap_or(default)
    };
    let limit = format_duration(sources.iter().map(limit_of).max()?);
    let copied = Vec::from_iter(sources.iter().map(|source| source.volume.as_str())).join(", ");
    Some(format!("copying {copied} freezes their tasks in stack {stack} for at most {limit}"))
}
