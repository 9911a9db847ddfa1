//! The data that a service keeps outside its named volumes: at a `VOLUME` of its image, or in an anonymous mount.
//!
//! Under Compose's rules, each such path gets an automatic volume. No file can label it, so it has its
//! service's protection: history, standby copies and backups cover its group anyway, and [`accepted_loss`]
//! adds the automatic failover. Under Docker's rules the data is [`Ephemeral`], and can only be named.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::{Service, Volume};

use crate::data::copies::pool::is_empty;
use crate::facts::mounts::{Mounter, is_anonymous, users_of};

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
            paths.retain(|path| !tracked.iter().any(|mount| mount.target == *path));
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
