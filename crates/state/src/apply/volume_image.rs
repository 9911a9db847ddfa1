//! Records which images users order, and gives each task the guards for its volumes.

use swarm_types::object::folder::HostFolder;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_image::{ImageGuard, ImageOrder, ImageRecord};
use swarm_types::{Refusal, Service, ServiceId, Task, TaskState, Volume};

use super::{Txn, Writer};
use crate::claims::{Claim, NameOf};

impl Txn {
    /// Resumes a paused update, just as ordering a different image does.
    pub(super) fn order_present_image(&mut self, id: ServiceId) -> Result<(), Refusal> {
        let old = self.need::<Service>(id)?;
        let mut service = Service::clone(old);
        if let Some(current) = service.revisions.last_mut() {
            if self.author.is_some() {
                current.image_order = self.next_order(old);
            }
            if old.is_paused() {
                current.rollout = current.number;
                current.update = None;
            }
        }
        self.update(service, Writer::Planner)?;
        self.renew_image_guards(id)
    }

    /// The present log entry, unless a copy has a later order, as from a snapshot that a restored
    /// cluster has saved. A user's order must outrank that too.
    pub(super) fn next_order(&self, service: &Service) -> ImageOrder {
        let tasks = self.tables.tasks.at_rows(self.tables.in_slots(service.id, 0, u64::MAX));
        let mounts = tasks.flat_map(|it| &it.volumes);
        let volumes = mounts.filter_map(|it| self.tables.volume_by_name(&it.mount.name));
        let recorded = volumes.flat_map(|it| &it.images).map(|it| it.order);
        let known = recorded.chain(service.revisions.iter().map(|it| it.image_order));
        let later = known.map(|it| ImageOrder { index: it.index.saturating_add(1), ..it });
        let epoch = self.tables.cluster.as_ref().map_or(0, |it| it.epoch);
        later.fold(ImageOrder { epoch, index: self.index }, ImageOrder::max)
    }

    /// Updates the guards of the service's tasks that have not started.
    pub(super) fn renew_image_guards(&mut self, service: ServiceId) -> Result<(), Refusal> {
        let tasks = self.tables.tasks.at_rows(self.tables.in_slots(service, 0, u64::MAX));
        let waiting = tasks.filter(|it| {
            !it.volumes.is_empty() && it.wanted() && it.status.state < TaskState::Running
        });
        let waiting: Vec<Task> = waiting.map(|it| Task::clone(it)).collect();
        for mut task in waiting {
            let before = task.volumes.clone();
            self.set_image_guards(&mut task);
            if task.volumes != before {
                self.update(task, Writer::Planner)?;
            }
        }
        Ok(())
    }

    pub(super) fn set_image_guards(&self, task: &mut Task) {
        let mounts = task.volumes.iter().map(|it| &it.mount);
        let guards = Vec::from_iter(mounts.map(|it| self.image_guard(task, &it.name, &it.target)));
        for (volume, guard) in task.volumes.iter_mut().zip(guards) {
            volume.image_guard = guard;
        }
    }

    fn image_guard(&self, task: &Task, volume: &str, target: &str) -> Option<ImageGuard> {
        let volume = self.tables.volume_by_name(volume)?;
        let service = self.tables.services.get(&task.service()?)?;
        // A user starts an attached command by hand, and it replaces no image. Its node only needs to
        // know that the volume is shared.
        let container =
            task.spec().container().filter(|it| !it.attached || volume.policy().is_shared)?;
        let is_read_only = container.mounts.iter().any(|it| it.target == target && it.read_only);
        let targets = guarded_targets(task, volume);
        if is_read_only || targets.is_empty() || volume.scope != VolumeScope::Single {
            return None;
        }
        let mut inherited = volume.images.clone();
        inherited.iter_mut().for_each(ImageRecord::forget_checkpoints);
        let is_removed =
            |name: &String| self.tables.claims.get(&Claim::name(NameOf::Service, name)).is_none();
        // The task may have its container already, so a renewed guard keeps the name.
        let earlier = task.volumes.iter().find_map(|it| it.image_guard.as_ref());
        Some(ImageGuard {
            known_as: earlier.map(|it| it.known_as.clone()).unwrap_or_default(),
            targets,
            service: service.spec.annotations.name.clone(),
            image: container.image.clone(),
            order: service.order_of(&container.image),
            is_shared: volume.policy().is_shared,
            removed: inherited.iter().map(|it| it.writer.clone()).filter(is_removed).collect(),
            inherited,
        })
    }
}

/// The paths at which the task mounts the volume. A host folder counts only where the image keeps its data, so that a
/// folder of uploads or logs prevents no rollback.
fn guarded_targets(task: &Task, volume: &Volume) -> Vec<String> {
    if volume.folder.is_none() {
        let mounts = task.volumes.iter().map(|it| &it.mount).filter(|it| it.name == volume.name());
        return mounts.map(|it| it.target.clone()).collect();
    }
    let service = &task.template.service_annotations;
    // The managers may not have read the image.
    let is_data_path = |target: &str| match task.image_metadata() {
        Some(image) => image.is_data_path(target),
        None => volume.images.iter().any(|it| it.writer == service.name),
    };
    let is_guarded = |it: &HostFolder| {
        it.is_writable
            && volume.holds(&it.path, service.stack())
            && is_data_path(&it.target)
            && !service.fields.shares_folder(&it.target)
    };
    HostFolder::all(task.spec()).filter(is_guarded).map(|it| it.target).collect()
}
