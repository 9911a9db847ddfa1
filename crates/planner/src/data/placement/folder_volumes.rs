//! Gives volumes to the host folders that a node has found, and keeps tasks off a folder that lacks its data.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::{OperationFault, TaskFault, VolumeFault};
use swarm_types::labels::Kind;
use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::{CurrentCopy, has_compose_rules};
use swarm_types::object::volume_folder::{FOLDER_LEVEL, FoundFolder, VolumeFolder};
use swarm_types::object::volume_image::ImageRecord;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::service::ServiceMode;
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::volume_names::folder_volume_name;
use swarm_types::{Change, IdSource, Node, NodeId, Service, Task, Template, Volume, VolumeId};

use super::folders::{Home, check_move};
use super::group::VolumeGroup;
use super::locate::{is_readable, locate, reports_current_copy};
use super::unusable;
use crate::data::policy::creation::blank_volume;
use crate::data::policy::{backups, folders};
use crate::facts::mounts::users_of;
use crate::facts::node_names::{hostname, node_name};
use crate::plan::bindings::use_of;

/// The changes that give volumes to the folders that the node of a task has `found`. Folders that the task
/// doesn't write get none, nor do those of a service that also runs elsewhere.
#[must_use]
pub fn record_folders(
    view: &Snapshot,
    task: &Task,
    found: &[FoundFolder],
    ids: &mut IdSource,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let node = task.node.and_then(|id| view.node(&id));
    let Some((service, node)) = task.service().and_then(|id| view.service(&id)).zip(node) else {
        return changes;
    };
    // The job of `swarm run --like` only visits the folders of its service.
    if task.spec().container().is_none_or(|it| it.attached) {
        return changes;
    }
    let user = use_of(view, &task.template);
    if user.as_ref().and_then(|it| Home::of(view, it)).is_some_and(|it| !it.is(node.id)) {
        return changes;
    }
    let annotations = &task.template.service_annotations;
    let stack = annotations.stack();
    let is_tied = view.folder_ties(stack).iter().any(|it| it.service == annotations.name);
    let is_only_here = !has_compose_rules(annotations) && runs_only_on(view, service, node.id);
    let mut paths = Vec::<String>::new();
    let mut needs_tie = false;
    // An outer folder comes before those that it holds.
    let mut folders = Vec::from_iter(HostFolder::all(task.spec()).filter(|it| it.is_writable));
    folders.sort_by(|left, right| left.path.cmp(&right.path));
    for folder in folders {
        let Some(found) = found.iter().find(|it| it.folder.path == folder.path) else { continue };
        let is_data_path = task.image_metadata().is_some_and(|it| it.is_data_path(&folder.target));
        let pins = user.as_ref().is_some_and(|user| {
            user.folders.contains(&folder) && if user.follows_data { is_data_path } else { is_tied }
        });
        // Under Docker's rules, the other folders of a project are saved too, but keep no task from leaving.
        if !(pins || is_only_here && found.is_in_project) {
            continue;
        }
        let volumes = view.folder_volumes(&folder.path, stack);
        let has_volume = volumes.iter().any(|it| it.node == Some(node.id))
            || paths.iter().any(|it| Path::new(&folder.path).starts_with(it));
        if !has_volume {
            if has_inner_volume(view, node.id, &folder, stack)
                || holds_repository(view, &folder.path)
            {
                continue;
            }
            let left = volumes.iter().find(|it| is_left(view, it, &folder, stack, node.id));
            changes.push(if let Some(left) = left {
                Change::AdoptVolume { volume: left.id, node: node.id, name: left.name().to_owned() }
            } else {
                // Any other folder may be a library of terabytes, so it waits for an admin's schedule.
                let is_own = found.is_in_project || is_data_path;
                let mut volume = new_volume(view, ids.draw(), stack, found, node.id, is_own);
                if is_data_path && !annotations.fields.shares_folder(&folder.target) {
                    volume.images.push(first_image(service, task));
                }
                Change::CreateVolume(Box::new(volume))
            });
        }
        needs_tie |= pins && !is_tied;
        paths.push(folder.path);
    }
    if needs_tie && let Some(user) = user {
        changes.push(Change::SetFolderTie(Box::new(user.tie(node.id, hostname(node)))));
    }
    changes
}

/// Whether the service is a replicated one whose tasks are all on that node.
fn runs_only_on(view: &Snapshot, service: &Service, node: NodeId) -> bool {
    let mut wanted = view.tasks_of_service(&service.id).filter(|it| it.wanted() && it.may_run());
    matches!(service.spec.mode, ServiceMode::Replicated { .. })
        && wanted.all(|task| task.node.is_none_or(|it| it == node))
}

/// The record of a task that has started without a guard, because its folder had no volume yet.
fn first_image(service: &Service, task: &Task) -> ImageRecord {
    let name = &service.spec.annotations.name;
    let image = task.spec().container().map(|it| it.image.clone()).unwrap_or_default();
    let order = service.order_of(&image);
    ImageRecord { service: name.clone(), writer: name.clone(), image, order, ..Default::default() }
}

/// Whether the volume is a host folder that ties no service to its node.
pub(crate) fn pins_nothing(view: &Snapshot, volume: &Volume) -> bool {
    let is_tied = |service: &&Service| Home::of_spec(view, &service.spec).is_some();
    volume.folder.is_some() && !users_of(view, volume.name(), volume.slot).iter().any(is_tied)
}

/// Checks that the volume may get a new copy on that node, if it is a host folder.
///
/// # Errors
///
/// The node's version knows no such volumes, another volume has the path there, or the path has the repository.
pub fn check_folder_node(
    view: &Snapshot,
    volume: &Volume,
    node: NodeId,
) -> Result<(), OperationFault> {
    let Some(VolumeFolder { path, .. }) = &volume.folder else { return Ok(()) };
    let mut others = view.folder_volumes(path, &volume.stack).into_iter();
    let reason = if view.node(&node).is_some_and(|it| it.description.level < FOLDER_LEVEL) {
        "upgrade that node first".to_owned()
    } else if let Some(other) = others.find(|it| it.id != volume.id && it.node == Some(node)) {
        format!("{path} belongs to volume {} there", other.name())
    } else if holds_repository(view, path) {
        format!("{path} contains the backup repository")
    } else {
        return Ok(());
    };
    Err(unfit(view, volume, node, reason))
}

/// Checks a request that replaces the copies of a group of host folders, and that may take them to another node.
pub(crate) fn check_request(
    view: &Snapshot,
    volume: &Volume,
    group: &VolumeGroup<'_>,
    kind: OperationKind,
    node: NodeId,
) -> Result<(), OperationFault> {
    let Some(folder) = &volume.folder else { return Ok(()) };
    if volume.node == Some(node) {
        return Ok(());
    }
    // That node has unpacked the archive among its volumes, which may be on another file system.
    if kind == OperationKind::Import {
        let name = volume.name();
        let reason = format!(
            "unpack the archive at {} there, and run `swarm volume adopt {name} NODE`",
            folder.path
        );
        return Err(unfit(view, volume, node, reason));
    }
    // Only tasks that have the volume are stopped for the switch. This one would go on with the old folder.
    let is_on_path = |task: &&Arc<Task>| {
        task.may_run()
            && HostFolder::all(task.spec()).any(|it| Path::new(&it.path).starts_with(&folder.path))
    };
    if let Some(task) = view.tasks_on_node(&node).find(is_on_path) {
        let reason = format!("task {} uses {} there: stop it first", task.name(), folder.path);
        return Err(unfit(view, volume, node, reason));
    }
    // A service that cannot follow would go on with the old folder.
    if is_readable(view, volume) { check_move(view, group, node) } else { Ok(()) }
}

fn unfit(view: &Snapshot, volume: &Volume, node: NodeId, reason: String) -> OperationFault {
    OperationFault::FolderUnfit {
        volume: volume.name().to_owned(),
        node: node_name(view, node),
        reason,
    }
}

/// Whether a folder inside this one has a volume of the stack. A restore could not replace both.
fn has_inner_volume(view: &Snapshot, node: NodeId, folder: &HostFolder, stack: &str) -> bool {
    let own = view.volumes_concerning(node).filter(|it| it.node == Some(node) && it.stack == stack);
    own.filter_map(|it| it.folder.as_ref()).any(|it| Path::new(&it.path).starts_with(&folder.path))
}

fn holds_repository(view: &Snapshot, path: &str) -> bool {
    let backup = view.cluster().and_then(|it| it.spec.backup.as_ref());
    backup.is_some_and(|it| Path::new(&it.repository).starts_with(path))
}

/// Whether all services of the volume have come to `node` without it: after `--move-without-data`, or because that
/// host has replaced the volume's. Members of etcd keep one path on different hosts, each with its own volume.
fn is_left(
    view: &Snapshot,
    volume: &Volume,
    folder: &HostFolder,
    stack: &str,
    node: NodeId,
) -> bool {
    let is_here = |user: &Service| match Home::of_spec(view, &user.spec) {
        Some(home) => home.is(node),
        None => view.tasks_mounting(volume.name()).all(|it| it.service() != Some(user.id)),
    };
    volume.stack == stack
        && volume.folder.as_ref().is_some_and(|it| it.path == folder.path)
        && users_of(view, volume.name(), volume.slot).into_iter().all(is_here)
}

fn new_volume(
    view: &Snapshot,
    id: VolumeId,
    stack: &str,
    found: &FoundFolder,
    node: NodeId,
    is_own: bool,
) -> Volume {
    let first = folder_volume_name(stack, &found.folder.path);
    let mut name = first.clone();
    let mut number = 1;
    while view.volume_by_name(&name).is_some() {
        number += 1;
        name = format!("{first}.{number}");
    }
    let writers = view.services_in(stack).map(|it| &it.spec).filter(|spec| {
        HostFolder::all(&spec.task).any(|it| it.is_writable && it.path == found.folder.path)
    });
    let declared = BTreeMap::from_iter(writers.flat_map(|it| folders::labels(&it.annotations)));
    let stack = if is_own { stack } else { "" };
    let mut labels = declared.clone();
    labels.extend((!stack.is_empty()).then(|| (NAMESPACE_LABEL.to_owned(), stack.to_owned())));
    let annotations = Annotations::of(Kind::Volume, name.clone(), labels);
    Volume {
        declared,
        folder: Some(found.folder.clone()),
        node: Some(node),
        copy: CurrentCopy::Adopted(name),
        ..blank_volume(id, annotations, stack)
    }
}

/// Why a task of the template must wait for the volume of one of its folders; `None` if it need not.
pub(super) fn obstacle(
    view: &Snapshot,
    template: &Template,
    home: Option<&Home<'_>>,
) -> Option<TaskFault> {
    let service = &template.service_annotations;
    let own_tie = view.folder_ties(service.stack()).iter().find(|it| it.service == service.name);
    let folders = HostFolder::all(&template.spec);
    for volume in folders.flat_map(|it| view.folder_volumes(&it.path, service.stack())) {
        let is_at_home = |node: NodeId| home.is_some_and(|it| it.is(node));
        let is_home = volume.node.is_some_and(is_at_home);
        if let Some(operation) = volume.blocking_operation()
            && (home.is_none() || is_home || is_at_home(operation.node))
        {
            let operation = operation.kind.as_str().to_owned();
            return Some(TaskFault::AwaitsVolumeOperation {
                volume: volume.name().to_owned(),
                operation,
            });
        }
        let fault = if is_home || home.is_none() && awaits_cluster_restore(view, volume) {
            locate(view, volume, |_| true).err()
        } else if own_tie.map(|it| it.node) == volume.node {
            // The tie has passed to a host with the same name.
            home.and_then(|it| not_restored(view, volume, it.node?))
        } else {
            None
        };
        if let Some(fault) = fault {
            return Some(unusable(volume, &fault));
        }
    }
    None
}

/// Whether the folder was on a host that a restored cluster has lost, and a backup can bring it back. Even a task that
/// is free to leave must not start without it.
fn awaits_cluster_restore(view: &Snapshot, volume: &Volume) -> bool {
    let Some((cluster, point)) = view.cluster().and_then(|it| Some((it, it.restored.as_ref()?)))
    else {
        return false;
    };
    let is_lost = match volume.node.and_then(|id| view.node(&id)) {
        Some(node) => cluster.is_former_node(node),
        None => volume.meta.spec_version <= point.index,
    };
    is_lost && (volume.activity.last_backup.is_some() || backups::schedule(view, volume).is_some())
}

/// The fault of a volume whose host the `successor` has replaced, while a backup could bring its data there. A
/// fresh checkout on that host has the folder, but empty.
fn not_restored(view: &Snapshot, volume: &Volume, successor: &Node) -> Option<VolumeFault> {
    if !volume.copy.has_data() || reports_current_copy(successor, volume) {
        return None;
    }
    // A restored state may be older than the folder's first backup.
    if volume.activity.last_backup.is_none()
        && view.cluster().is_none_or(|it| it.restored.is_none())
    {
        return None;
    }
    let name = volume.name();
    let host = hostname(successor);
    Some(VolumeFault::FolderLost {
        volume: name.to_owned(),
        node: host.to_owned(),
        reason: "this host has replaced the one that had it".to_owned(),
        remedy: Advice::of([
            Remedy::harmless(format!(
                "if its folder has the data, run `swarm volume adopt --force {name} {host}`"
            )),
            Remedy::losing(
                Loss::RecentWrites,
                format!("run `swarm volume restore --force --node {host} {name}`"),
                "loses the writes since its last backup",
            ),
        ]),
    })
}
