//! Host folders. The first assignment ties a service to its node, and an assignment to another node is
//! refused, whatever a planner proposes.

use swarm_types::object::folder::{FolderTie, FolderUse, HostFolder};
use swarm_types::object::volume::{TaskVolume, VolumeMount};
use swarm_types::object::volume_folder::FOLDER_LEVEL;
use swarm_types::{Node, NodeId, Refusal, Task, TaskState, Volume};

use super::{Txn, Writer, invalid};
use crate::attributes::Attribute;

/// Maximum number of folders that a tie keeps from earlier specs.
const MAX_EARLIER: usize = 16;

impl Txn {
    /// Records the node of a task's folders. Returns [`Task::needs_folders`].
    pub(super) fn tie_folders(
        &mut self,
        task: &Task,
        node: NodeId,
        known_as: &str,
    ) -> Result<bool, Refusal> {
        let tables = &self.tables;
        if !HostFolder::is_in(&task.template) {
            return Ok(false);
        }
        let Some(service) = task.service().and_then(|id| tables.services.get(&id)) else {
            return Ok(false);
        };
        let is_here = |tie: &FolderTie| tables.tied_node(tie).is_some_and(|it| it.id == node);
        let own = self.own_tie(task);
        let user = FolderUse::of_template(&task.template, service.spec.mode);
        let Some(user) = user.filter(|it| self.may_be_tied(it)) else {
            // The task is free to leave, and the recorded node no longer has the newest data.
            if let Some(left) = own.filter(|it| !is_here(it)).cloned() {
                self.set_folder_tie(&FolderTie { folders: Vec::new(), ..left })?;
            }
            return Ok(false);
        };
        let own = own.filter(|it| user.is_held_by(it));
        if let Some(tie) = own.filter(|it| !is_here(it)) {
            return invalid(format!(
                "the folders of service {} are on node {}",
                tie.service, tie.node
            ));
        }
        // A service without a tie follows one of its stack that has a common folder on this node.
        let is_shared = |tie: &&FolderTie| is_here(tie) && user.shared(&tie.folders).is_some();
        let followed = own.or_else(|| tables.folder_ties(user.stack).iter().find(is_shared));
        let recorded = followed.map_or(node, |it| it.node);
        let mut tie = user.tie(recorded, &self.need::<Node>(node)?.description.hostname);
        if let Some(own) = own {
            // The folders that earlier specs wrote to are still on that node.
            let earlier = own
                .folders
                .iter()
                .filter(|folder| folder.is_writable && !user.folders.contains(folder));
            tie.folders.extend(earlier.take(MAX_EARLIER).cloned());
        }
        tie.known_as = own.map(|own| own.known_as.clone()).unwrap_or_default();
        if !known_as.is_empty() {
            for folder in user.folders.iter().filter(|folder| folder.is_writable) {
                tie.known_as.insert(folder.path.clone(), known_as.to_owned());
            }
        }
        tie.known_as.retain(|path, _| tie.folders.iter().any(|folder| folder.path == *path));
        let must_record = match own {
            Some(own) => *own != tie,
            None => user.needs_tie,
        };
        if must_record {
            self.set_folder_tie(&tie)?;
        }
        Ok(recorded != node)
    }

    /// The volumes that hold the host folders of a task on that node.
    pub(super) fn folder_volumes(&self, task: &Task, node: NodeId) -> Vec<TaskVolume> {
        let stack = task.template.service_annotations.stack();
        let mut volumes = Vec::new();
        for folder in HostFolder::all(task.spec()) {
            let Some(volume) = self.volume_at(node, &folder, stack) else { continue };
            let mount = VolumeMount::of_folder(volume.name().to_owned());
            let used =
                TaskVolume { mount, copy: volume.required_copy(), image_guard: None, lease: None };
            if !volumes.contains(&used) {
                volumes.push(used);
            }
        }
        volumes
    }

    /// Gives the volume of a host folder to the tasks that its node already has, so that a restore stops them too.
    pub(super) fn give_to_tasks(&mut self, volume: &Volume) -> Result<(), Refusal> {
        let (Some(node), Some(_)) = (volume.node, &volume.folder) else { return Ok(()) };
        let tasks = self.tables.tasks.at_rows(self.tables.on_node(node, None));
        let tasks =
            tasks.filter(|it| it.may_run() && it.wanted() && !it.mounts_volume(volume.name()));
        let tasks = tasks.filter(|it| it.status.state >= TaskState::Assigned);
        for mut task in Vec::from_iter(tasks.map(|it| Task::clone(it))) {
            let mut own = self.folder_volumes(&task, node).into_iter();
            let Some(used) = own.find(|it| it.mount.name == volume.name()) else { continue };
            task.volumes.push(used);
            self.update(task, Writer::Planner)?;
        }
        Ok(())
    }

    fn volume_at(&self, node: NodeId, folder: &HostFolder, stack: &str) -> Option<&Volume> {
        self.tables.folder_volumes(&folder.path, stack).into_iter().find(|it| it.node == Some(node))
    }

    /// The volume of a folder has come from `old` to `new`. Each service follows once all of its folders are there.
    pub(super) fn follow_folders(
        &mut self,
        volume: &Volume,
        old: NodeId,
        new: NodeId,
    ) -> Result<(), Refusal> {
        let hostname = self.need::<Node>(new)?.description.hostname.clone();
        let mut ties = self.tables.side.folder_ties.to_vec();
        ties.retain(|tie| {
            let mut services = self.tables.services_having(Attribute::FoldersIn(tie.stack.clone()));
            let service = services.find(|it| it.spec.annotations.name == tie.service);
            // The tie also lists the folders of earlier specs.
            let present = service.and_then(|it| FolderUse::of_spec(&it.spec)).map(|it| it.folders);
            let folders = present.as_ref().unwrap_or(&tie.folders);
            tie.node == old
                && folders.iter().any(|it| volume.holds(&it.path, &tie.stack))
                && folders.iter().all(|it| self.volume_at(new, it, &tie.stack).is_some())
        });
        ties.into_iter().try_for_each(|tie| {
            self.set_folder_tie(&FolderTie { node: new, hostname: hostname.clone(), ..tie })
        })
    }

    /// A task has found its folders on the successor of the recorded node, so the tie passes to that node.
    pub(super) fn confirm_folders(&mut self, task: &Task, node: NodeId) -> Result<(), Refusal> {
        let is_here = |tie: &&FolderTie| self.tables.tied_node(tie).is_some_and(|it| it.id == node);
        let Some(tie) = self.own_tie(task).filter(is_here).cloned() else { return Ok(()) };
        self.set_folder_tie(&FolderTie { node, ..tie })
    }

    /// Also drops the ties of removed services whose folders the new tie has, as after a rename.
    pub(super) fn set_folder_tie(&mut self, new: &FolderTie) -> Result<(), Refusal> {
        let is_replaced = |old: &&FolderTie| {
            let mut present = self.tables.services_having(Attribute::FoldersIn(new.stack.clone()));
            old.service == new.service
                || old.node == new.node
                    && old.folders.iter().all(|it| new.folders.contains(it))
                    && present.all(|it| {
                        it.spec.annotations.name != old.service
                            || !FolderUse::of_spec(&it.spec).is_some_and(|it| self.may_be_tied(&it))
                    })
        };
        let replaced: Vec<FolderTie> =
            self.tables.folder_ties(&new.stack).iter().filter(is_replaced).cloned().collect();
        self.tables.edit_side(|side| {
            let all = &mut side.folder_ties;
            all.retain(|it| !replaced.contains(it));
            all.extend((!new.folders.is_empty()).then(|| new.clone()));
            all.sort_by(|a, b| (&a.stack, &a.service).cmp(&(&b.stack, &b.service)));
        });
        Ok(())
    }

    /// Managers of earlier levels tie no service that has Docker's rules.
    const fn may_be_tied(&self, user: &FolderUse<'_>) -> bool {
        !user.follows_data || self.level >= FOLDER_LEVEL
    }

    fn own_tie(&self, task: &Task) -> Option<&FolderTie> {
        let service = &task.template.service_annotations;
        self.tables.folder_ties(service.stack()).iter().find(|it| it.service == service.name)
    }
}
