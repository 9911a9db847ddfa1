//! Gives volumes to the host folders that a node has found, and keeps tasks off a folder that lacks its data.

use std::path::Path;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::{TaskFault, VolumeFault};
use swarm_types::labels::Kind;
use swarm_types::object::folder::{FolderUse, HostFolder};
use swarm_types::object::volume::{CurrentCopy, VolumeMount};
use swarm_types::object::volume_folder::FoundFolder;
use swarm_types::spec::{Annotations, NAMESPACE_LABEL};
use swarm_types::volume_names::folder_volume_name;
use swarm_types::{Change, IdSource, Node, NodeId, Task, Template, Volume, VolumeId};

use super::folders::Home;
use super::locate::{locate, reports_current_copy};
use super::unusable;
use crate::data::policy::creation::blank_volume;
use crate::facts::mounts::users_of;
use crate::facts::node_names::hostname;
use crate::plan::bindings::use_of;

/// The changes that give a task the volumes of the folders that its node has `found`. Folders that the task
/// doesn't write, and those of a service that may run elsewhere, get none.
#[must_use]
pub fn record_folders(
    view: &Snapshot,
    task: &Task,
    found: &[FoundFolder],
    ids: &mut IdSource,
) -> Vec<Change> {
    let mut changes = Vec::new();
    let user = use_of(view, &task.template)
        .filter(|_| task.spec().container().is_some_and(|it| !it.attached));
    let Some((user, node)) = user.zip(task.node.and_then(|id| view.node(&id))) else {
        return changes;
    };
    let home = Home::of(view, &user);
    if home.as_ref().is_some_and(|it| !it.is(node.id)) {
        return changes;
    }
    let is_tied = view.folder_ties(user.stack).iter().any(|it| it.service == user.service);
    let is_data_path =
        |it: &HostFolder| task.image_metadata().is_some_and(|image| image.is_data_path(&it.target));
    let mut mounts = Vec::new();
    let mut paths = Vec::<&str>::new();
    // An outer folder comes before those that it holds.
    let mut folders = Vec::from_iter(user.folders.iter().filter(|it| it.is_writable));
    folders.sort_by_key(|it| &it.path);
    for folder in folders {
        let Some(found) = found.iter().find(|it| it.folder.path == folder.path) else { continue };
        let may_have_volume = if user.follows_data { is_data_path(folder) } else { is_tied };
        if !may_have_volume || paths.iter().any(|it| Path::new(&folder.path).starts_with(it)) {
            continue;
        }
        let volumes = view.folder_volumes(&folder.path, user.stack);
        let name = if let Some(volume) = volumes.iter().find(|it| it.node == Some(node.id)) {
            volume.name().to_owned()
        } else if has_inner_volume(view, node.id, folder, user.stack)
            || holds_repository(view, folder)
        {
            continue;
        } else if let Some(left) =
            volumes.iter().find(|it| is_left(view, it, folder, user.stack, node.id))
        {
            let name = left.name().to_owned();
            changes.push(Change::AdoptVolume {
                volume: left.id,
                node: node.id,
                name: name.clone(),
            });
            name
        } else {
            // Any other folder may be a library of terabytes, so it waits for an admin's schedule.
            let is_own = found.is_in_project || is_data_path(folder);
            let volume = new_volume(view, ids.draw(), &user, found, node.id, is_own);
            let name = volume.name().to_owned();
            changes.push(Change::CreateVolume(Box::new(volume)));
            name
        };
        paths.push(&folder.path);
        if !task.mounts_volume(&name) {
            mounts.push(VolumeMount::of_folder(name));
        }
    }
    if !is_tied && !paths.is_empty() {
        changes.push(Change::SetFolderTie(Box::new(user.tie(node.id, hostname(node)))));
    }
    if !mounts.is_empty() {
        changes.push(Change::AddTaskVolumes(task.id, mounts));
    }
    changes
}

/// Whether a folder inside this one has a volume of the stack. A restore could not replace both.
fn has_inner_volume(view: &Snapshot, node: NodeId, folder: &HostFolder, stack: &str) -> bool {
    let own = view.volumes_concerning(node).filter(|it| it.node == Some(node) && it.stack == stack);
    own.filter_map(|it| it.folder.as_ref()).any(|it| Path::new(&it.path).starts_with(&folder.path))
}

fn holds_repository(view: &Snapshot, folder: &HostFolder) -> bool {
    let backup = view.cluster().and_then(|it| it.spec.backup.as_ref());
    backup.is_some_and(|it| Path::new(&it.repository).starts_with(&folder.path))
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
    let is_here = |spec| Home::of_spec(view, spec).is_some_and(|home| home.is(node));
    volume.stack == stack
        && volume.folder.as_ref().is_some_and(|it| it.path == folder.path)
        && users_of(view, volume.name(), volume.slot).into_iter().all(|it| is_here(&it.spec))
}

fn new_volume(
    view: &Snapshot,
    id: VolumeId,
    user: &FolderUse<'_>,
    found: &FoundFolder,
    node: NodeId,
    is_own: bool,
) -> Volume {
    let first = folder_volume_name(user.stack, &found.folder.path);
    let mut name = first.clone();
    let mut number = 1;
    while view.volume_by_name(&name).is_some() {
        number += 1;
        name = format!("{first}.{number}");
    }
    let stack = if is_own { user.stack } else { "" };
    let labels = (!stack.is_empty()).then(|| (NAMESPACE_LABEL.to_owned(), stack.to_owned()));
    let annotations = Annotations::of(Kind::Volume, name.clone(), labels.into_iter().collect());
    Volume {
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
        let successor =
            home.and_then(|it| it.node).filter(|_| own_tie.map(|it| it.node) == volume.node);
        let fault = if is_home {
            locate(view, volume, |_| true).err()
        } else {
            successor.and_then(|node| not_restored(volume, node))
        };
        if let Some(fault) = fault {
            return Some(unusable(volume, &fault));
        }
    }
    None
}

/// The fault of a volume whose host the `successor` has replaced, while a backup could bring its data there. A
/// fresh checkout on that host has the folder, but empty.
fn not_restored(volume: &Volume, successor: &Node) -> Option<VolumeFault> {
    if !volume.copy.has_data() || reports_current_copy(successor, volume) {
        return None;
    }
    volume.activity.last_backup.as_ref()?;
    let name = volume.name();
    let host = hostname(successor);
    Some(VolumeFault::FolderLost {
        volume: name.to_owned(),
        node: host.to_owned(),
        reason: "this host has replaced the one that had it".to_owned(),
        remedy: Advice::of([
            Remedy::harmless(format!(
                "if its folder has the data, run `swarm volume adopt {name} {host}`"
            )),
            Remedy::losing(
                Loss::RecentWrites,
                format!("run `swarm volume restore --force --node {host} {name}`"),
                "loses the writes since its last backup",
            ),
        ]),
    })
}
