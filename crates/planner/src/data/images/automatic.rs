//! The data that a service keeps outside its named volumes: at a `VOLUME` of its image, or in an anonymous mount.
//!
//! Under Compose's rules, each such path gets an automatic volume. Besides the labels of its service, it has that
//! service's protection: history, standby copies and backups cover its group anyway, and [`accepted_loss`]
//! adds the automatic failover. Under Docker's rules only
//! [some paths](Mounter::unmounted_data) get one. The rest is [`Ephemeral`], and can only be named.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::{Change, ObjectId, Reason, Service, Task, Volume};

use crate::data::copies::pool::is_empty;
use crate::data::placement::add_automatic;
use crate::facts::mounts::{Mounter, concurrency, is_anonymous, users_of};
use crate::plan::builder::PlanBuilder;

/// The first level whose nodes turn the anonymous volume of a running task into an automatic one.
const ADOPTION_LEVEL: u32 = 3;

/// Why no backup or snapshot has [`Ephemeral`] data.
pub(crate) const WHY_EPHEMERAL: &str = "it has no named volume, and is deleted with its task";

/// Whether Swarm made the volume for a path without a named one.
pub(crate) fn is_automatic(volume: &Volume) -> bool {
    !volume.anonymous_path.is_empty()
}

/// The period of writes that an automatic failover of the volume may lose; `None` if it accepts no failover.
///
/// An automatic volume without the label takes the smallest value among its services' other volumes. It needs
/// no lease of its own, because those volumes give one to the same tasks.
pub(crate) fn accepted_loss(view: &Snapshot, volume: &Volume) -> Option<Duration> {
    if let Some(own) = volume.policy().auto_failover {
        return Some(own);
    }
    if !is_automatic(volume) {
        return None;
    }
    let users = users_of(view, volume.name(), volume.slot).into_iter();
    let mounts = users.flat_map(|user| Mounter::of_service(user).in_slot(view, volume.slot));
    mounts.filter_map(|mount| view.volume_by_name(&mount.name)?.policy().auto_failover).min()
}

/// Gives running tasks the automatic volumes that they lack, because no manager could read their image, or an
/// earlier version started them. Their nodes keep the files in place. Returns true if it changes a task.
pub(crate) fn adopt(builder: &mut PlanBuilder<'_>, tasks: &[Arc<Task>]) -> bool {
    let view = builder.view;
    let mut has_changed = false;
    for task in tasks.iter().filter(|it| it.wanted() && it.status.has_process()) {
        let (Some(mounter), Some(image)) =
            (Mounter::of_template(&task.template), task.image_metadata())
        else {
            continue;
        };
        let mut paths = mounter.unmounted_data(view, image);
        // A volume that has data, as from a restore, replaces the task's files at its next start.
        paths.retain(|path| {
            let name = mounter.anonymous(path, task.slot).name;
            task.volumes.iter().all(|it| it.mount.name != name)
                && view.volume_by_name(&name).is_none_or(|it| {
                    it.copy == CurrentCopy::Initial && it.blocking_operation().is_none()
                })
        });
        let node = task.node.and_then(|id| view.node(&id));
        let can_adopt = node.is_some_and(|it| it.description.level >= ADOPTION_LEVEL);
        if paths.is_empty() || !can_adopt || is_scaling_down(view, tasks) {
            continue;
        }
        let paths = Vec::from_iter(paths.into_iter().map(str::to_owned));
        if let Ok(changes) = add_automatic(view, task, &mounter, &paths, builder.ids())
            && matches!(changes.last(), Some(Change::AddTaskVolumes(..)))
        {
            let about = ObjectId::Task(task.id);
            has_changed |=
                builder.decide(Reason::VolumeMounted, about, Vec::new(), changes).is_some();
        }
    }
    has_changed
}

/// Whether some of a service's `tasks` are about to go. They don't count as its only replica.
fn is_scaling_down(view: &Snapshot, tasks: &[Arc<Task>]) -> bool {
    let service = tasks.first().and_then(|task| view.service(&task.service()?));
    let slots = BTreeSet::from_iter(tasks.iter().filter(|it| it.wanted()).map(|it| it.slot));
    service.is_none_or(|it| concurrency(&it.spec).is_some_and(|count| slots.len() as u64 > count))
}

/// A path whose data is deleted with each task.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Ephemeral {
    pub(crate) service: String,
    pub(crate) path: String,
}

impl Ephemeral {
    /// The ephemeral data of these services. Jobs are left out, because their data is only scratch space.
    pub(crate) fn of<'v>(
        view: &'v Snapshot,
        services: impl IntoIterator<Item = &'v Service>,
    ) -> BTreeSet<Self> {
        let mut all = BTreeSet::new();
        for service in services.into_iter().filter(|it| !it.spec.mode.is_job()) {
            let mounter = Mounter::of_service(service);
            let anonymous = mounter.volume_mounts().filter(|it| is_anonymous(it) && !it.read_only);
            let mut paths = mounter.image_paths(view);
            paths.extend(anonymous.map(|it| it.target.as_str()));
            if paths.is_empty() {
                continue;
            }
            // The tasks of a global service have slot 0.
            let first_slot = if mounter.is_global { 0 } else { 1 };
            // A path that gets a tracked volume keeps its data.
            let tracked = mounter.planned_in(view, first_slot);
            // Unless its task runs without that volume, as on a node that cannot adopt it.
            let running = view
                .tasks_of_service(&service.id)
                .filter(|it| it.wanted() && it.status.has_process());
            let lacking = BTreeSet::from_iter(running.flat_map(|task| task.ephemeral_paths()));
            paths.retain(|path| {
                lacking.contains(path) || tracked.iter().all(|it| it.target != *path)
            });
            let name = &service.spec.annotations.name;
            all.extend(paths.into_iter().map(|it| Self { service: name.clone(), path: it.into() }));
        }
        all
    }

    /// The ephemeral data of a stack's services.
    pub(crate) fn in_stack(view: &Snapshot, stack: &str) -> BTreeSet<Self> {
        Self::of(view, view.services_in(stack))
    }

    /// The warning of a backup.
    pub(crate) fn not_saved(&self) -> String {
        format!("{self} is not saved: {WHY_EPHEMERAL}")
    }

    /// The copy comes first, because the new mount replaces the task.
    pub(crate) fn advice(&self) -> String {
        let Self { service, path } = self;
        format!(
            "copy the files out with `swarm cp {service}:{path} .`, then mount a named volume at {path} \
             and import them; for a cache, mount a tmpfs there"
        )
    }
}

impl fmt::Display for Ephemeral {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the data in {} of service {}", self.path, self.service)
    }
}

/// A warning for each path at which a writer of the volume keeps data that an export of the volume lacks.
#[must_use]
pub fn export_warnings(view: &Snapshot, volume: &Volume) -> Vec<String> {
    let name = volume.name();
    let mut warnings = Vec::new();
    for service in users_of(view, name, volume.slot) {
        let annotations = &service.spec.annotations;
        // A user who can see this volume isn't necessarily allowed to see another stack's services.
        if !volume.stack.is_empty() && annotations.stack() != volume.stack {
            continue;
        }
        let mounts = Mounter::of_service(service).in_slot(view, volume.slot);
        let is_writer = mounts.iter().any(|mount| mount.name == name && !mount.read_only);
        if !is_writer {
            continue;
        }
        // The service's automatic volumes need an export of their own, unless they are empty.
        for other in mounts.iter().filter(|it| it.is_anonymous && it.name != name) {
            if view.volume_by_name(&other.name).is_some_and(|it| !is_empty(view, it)) {
                warnings.push(format!(
                    "the data in {} of service {} is not in this volume: also run `swarm volume export {}`",
                    other.target, annotations.name, other.name
                ));
            }
        }
        for data in Ephemeral::of(view, [service]) {
            warnings.push(format!("{data} is not in this volume: {WHY_EPHEMERAL}"));
        }
    }
    warnings
}
