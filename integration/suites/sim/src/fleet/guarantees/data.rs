//! G1: no data is left behind in silence. G2: no second writer, and no older image on newer files.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::{Batch, Event, Snapshot};
use swarm_types::object::volume::{VolumeScope, has_compose_rules};
use swarm_types::spec::mount::MountKind::{Bind, Volume};
use swarm_types::{NodeId, Object, ServiceId, Task, TaskId};

use super::{Command, Guarantees, Intent, describe, image, mounted, replicas};
use crate::fleet::agent::{Agent, Container};
use crate::fleet::volumes::Ledger;

#[derive(Default)]
pub(super) struct History {
    started: BTreeMap<TaskId, Task>,
    /// A volume and two services that a file or a warning has let share it. For replicas, the names are equal:
    /// only the warning of Docker's API excuses them.
    declared: BTreeSet<[String; 3]>,
    /// The services of the file that was deployed last.
    defined: BTreeSet<String>,
    /// Services that have had several replicas.
    scaled: BTreeSet<String>,
    /// Services that were rolled back since their last deploy.
    returned: BTreeSet<String>,
    /// The index of the last entry in which a user has asked for an image of a service.
    ordered: BTreeMap<(ServiceId, String), u64>,
    /// The name of the failure if an image starts on newer files after an automatic rollback to it.
    rollbacks: BTreeMap<(ServiceId, String), &'static str>,
    /// The node with the host folder of each service.
    folders: BTreeMap<ServiceId, NodeId>,
}

impl History {
    /// Follows an entry of the managers. They change specs only to roll back.
    pub(super) fn note_rollbacks(&mut self, batch: &Batch) {
        let of_stack = |it: &Event| matches!(it, Event::Updated { new: Object::Deployment(_), .. });
        for event in &batch.events {
            let new = match event {
                Event::Updated { old: Object::Service(old), new: Object::Service(new) }
                    if old.spec != new.spec =>
                {
                    new
                }
                Event::Created(Object::Service(new)) => new,
                _ => continue,
            };
            let name = if batch.events.iter().any(of_stack) {
                "older-image-after-failed-deployment"
            } else {
                "older-image-after-failed-update"
            };
            self.rollbacks.insert((new.id, new.spec.image().to_owned()), name);
            self.returned.insert(new.spec.annotations.name.clone());
        }
    }
}

impl Guarantees {
    pub(super) fn accept_mounts(&mut self, before: &Snapshot, after: &Snapshot, command: &Command) {
        if let Intent::Deploy { release, .. } = &command.intent {
            self.data.defined = release.keys().cloned().collect();
            self.data.returned.retain(|name| !release.contains_key(name));
            for (name, own) in release {
                let Some(volume) = &own.volume else { continue };
                let sharing = release.iter().filter(|(_, it)| it.volume == own.volume);
                let sharing = sharing.filter(|(it, _)| *it != name);
                self.data
                    .declared
                    .extend(sharing.map(|(it, _)| [volume, name, it].map(String::clone)));
            }
        }
        for one in after.services() {
            let Some(volume) = mounted(&one.spec.task, Volume) else { continue };
            if command.warns_of(&format!("volume {volume} gets a second writer")) {
                let sharing =
                    after.services().filter(|it| mounted(&it.spec.task, Volume) == Some(volume));
                for other in sharing.filter(|it| it.id != one.id || replicas(it) > 1) {
                    let [one, other] = [one, other].map(|it| it.spec.annotations.name.clone());
                    self.data.declared.insert([volume.to_owned(), one, other]);
                }
            }
        }
        for new in after.services() {
            let old = before.service(&new.id);
            let name = &new.spec.annotations.name;
            if old.is_none_or(|old| old.spec.image() != new.spec.image()) {
                self.data.ordered.insert((new.id, new.spec.image().to_owned()), after.applied());
            }
            if replicas(new) > 1 {
                self.data.scaled.insert(name.clone());
            }
            let left = old.and_then(|old| mounted(&old.spec.task, Volume));
            if mounted(&new.spec.task, Volume).is_none_or(|it| Some(it) == left) {
                continue;
            }
            if !matches!(command.intent, Intent::Deploy { .. }) {
                self.data.returned.insert(name.clone());
            } else if let Some(volume) = left.and_then(|it| after.volume_by_name(it))
                && volume.copy.has_data()
                && after.services().all(|it| mounted(&it.spec.task, Volume) != left)
                && !command.warns_of(volume.name())
            {
                self.fail("renamed-volume-left-behind", &(name, left));
            }
        }
    }

    /// Checks the containers of a node that have just started, before their first write.
    pub(crate) fn check_starts(&mut self, view: &Snapshot, agent: &Agent, ledger: &Ledger) {
        let running = || agent.containers.values().filter(|it| it.runs());
        for Container { task, copies, .. } in running() {
            if self.data.started.contains_key(&task.id) {
                continue;
            }
            self.data.started.insert(task.id, task.clone());
            self.check_folder(view, task, agent.node);
            for copy in copies {
                for other in running().filter(|it| it.task.id != task.id && it.copies == *copies) {
                    self.check_writers(view, [task, &other.task]);
                }
                self.check_image(view, task, ledger.writers(&agent.disk, *copy));
            }
        }
    }

    /// `stack deploy` keeps Docker's failover for host folders.
    fn check_folder(&mut self, view: &Snapshot, task: &Task, node: NodeId) {
        let id = task.service().unwrap();
        let is_tied = mounted(task.spec(), Bind).is_some()
            && has_compose_rules(&task.template.service_annotations)
            && view.service(&id).is_some_and(|it| replicas(it) == 1);
        if !is_tied {
            self.data.folders.remove(&id);
        } else if self.data.folders.insert(id, node).is_some_and(|last| last != node) {
            self.fail("host-folder-left-behind", &task.name());
        }
    }

    fn check_writers(&mut self, view: &Snapshot, tasks: [&Task; 2]) {
        let volume = mounted(tasks[0].spec(), Volume);
        let names = tasks.map(|it| it.template.service_annotations.name.as_str());
        if self.data.declared.contains(&[volume.unwrap(), names[0], names[1]].map(str::to_owned)) {
            return;
        }
        let scope = view.volume_by_name(volume.unwrap()).map(|it| it.scope);
        if names[0] == names[1] && scope == Some(VolumeScope::PerNode) {
            return;
        }
        let is_outdated = |task: &&Task| {
            let service = view.service(&task.service().unwrap());
            service.is_none_or(|it| mounted(&it.spec.task, Volume) != volume || replicas(it) == 0)
        };
        let name = if tasks[0].service() == tasks[1].service() {
            if self.data.scaled.contains(names[0]) {
                "second-writer-by-scale"
            } else {
                "second-writer"
            }
        } else if tasks.iter().any(is_outdated) {
            "second-writer-during-handover"
        } else if names.iter().any(|it| self.data.returned.contains(*it)) {
            "second-writer-by-rollback"
        } else if names.iter().any(|it| !self.data.defined.contains(*it)) {
            "second-writer-left-over"
        } else {
            "second-writer"
        };
        self.fail(name, &tasks.map(Task::name));
    }

    /// `writers` are the authors of the writes in the task's copy, newest first. Replicas that share a
    /// volume run two images during each update, so only the task's own slot counts.
    fn check_image(&mut self, view: &Snapshot, task: &Task, writers: impl Iterator<Item = TaskId>) {
        let mut writers = writers.map(|id| &self.data.started[&id]);
        let last = writers.find(|it| (it.service(), it.slot) == (task.service(), task.slot));
        let Some(newer) = last.filter(|it| image(it.spec()) > image(task.spec())) else { return };
        let key = (task.service().unwrap(), image(task.spec()).to_owned());
        if self.data.ordered.get(&key).is_none_or(|index| *index < newer.spec_version()) {
            let is_paused = view.service(&key.0).is_some_and(|it| it.is_paused());
            let otherwise = if is_paused { "older-image-in-paused-update" } else { "older-image" };
            let name = self.data.rollbacks.get(&key).copied().unwrap_or(otherwise);
            self.fail(name, &(&key.1, view.service(&key.0).map(|it| describe(view, it))));
        }
    }
}
