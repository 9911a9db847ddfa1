//! Says which volumes are in their node's pool, and which need a conversion into it or out of it.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::volume::{CurrentCopy, ReportedVolume, VolumeScope};
use swarm_types::{Volume, VolumeId};

use crate::data::placement::group::{VolumeGroup, tasks_of};

/// Where a node keeps the files of a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Storage {
    Plain,
    Pool,
}

/// The current copy as its node reports it.
pub(crate) fn reported<'v>(view: &'v Snapshot, volume: &Volume) -> Option<&'v ReportedVolume> {
    let name = match &volume.copy {
        CurrentCopy::Adopted(name) => name,
        CurrentCopy::Recorded { .. } => volume.name(),
        CurrentCopy::Initial | CurrentCopy::Empty => return None,
    };
    view.node(&volume.node?)?.volume(name)
}

/// Where the current copy is; `None` if its node does not report it.
pub(crate) fn storage(view: &Snapshot, volume: &Volume) -> Option<Storage> {
    reported(view, volume).map(|it| if it.is_pooled { Storage::Pool } else { Storage::Plain })
}

/// True if the current copy is known to be in a pool.
pub(crate) fn is_pooled(view: &Snapshot, volume: &Volume) -> bool {
    storage(view, volume) == Some(Storage::Pool)
}

/// True if the current copy is known to have a damaged log, and so can have no snapshot.
pub(crate) fn has_damaged_log(view: &Snapshot, volume: &Volume) -> bool {
    reported(view, volume).is_some_and(|copy| copy.log_damage.is_some())
}

/// True if the current copy is known to have no files.
pub(crate) fn is_empty(view: &Snapshot, volume: &Volume) -> bool {
    reported(view, volume).is_some_and(|it| it.is_empty)
}

/// True if the current copy is a database's host folder whose disk is there, but whose files are gone.
pub(crate) fn is_emptied(view: &Snapshot, volume: &Volume) -> bool {
    let folder = reported(view, volume).and_then(|it| it.folder.as_ref());
    matches!(volume.copy, CurrentCopy::Recorded { .. })
        && folder.is_some_and(|it| it.emptied_under.is_some() && !it.is_unmounted)
}

/// True if the current copy is known to be a plain directory.
fn is_plain(view: &Snapshot, volume: &Volume) -> bool {
    storage(view, volume) == Some(Storage::Plain)
}

/// True if the volume may be the reason for a conversion of its group.
pub(crate) fn chooses_storage(volume: &Volume) -> bool {
    volume.needs_pool() || volume.activity.leaves_pool
}

impl<'v> VolumeGroup<'v> {
    /// The shortest interval of its standby labels; `None` without such a label.
    pub(crate) fn standby_interval(&self) -> Option<Duration> {
        self.volumes.iter().filter_map(|it| it.policy().standby).min()
    }

    /// True if one of its volumes has a standby label or history.
    pub(crate) fn needs_pool(&self) -> bool {
        self.volumes.iter().any(|it| it.needs_pool())
    }

    /// Where the group's volumes belong; `None` if each one stays where it is.
    pub(crate) fn wanted_storage(&self, view: &Snapshot) -> Option<Storage> {
        if self.needs_pool() {
            return Some(Storage::Pool);
        }
        // An admin has removed the last label that needed the pool. The flag stays set after the conversion,
        // but a plain volume doesn't count: no admin has asked to convert a volume that joins the group later.
        let is_leaving = |it: &&Volume| it.activity.leaves_pool && !is_plain(view, it);
        self.volumes.iter().any(is_leaving).then_some(Storage::Plain)
    }

    /// The volumes that its next conversion copies.
    pub(crate) fn to_convert(&self, view: &Snapshot) -> Vec<&'v Volume> {
        match self.wanted_storage(view) {
            // Data that no service changes needs no snapshots.
            Some(Storage::Pool) if !self.services.is_empty() => self.unconverted(view),
            Some(Storage::Plain) => {
                self.volumes.iter().copied().filter(|it| is_pooled(view, it)).collect()
            }
            Some(Storage::Pool) | None => Vec::new(),
        }
    }

    /// The volumes that need a conversion before the group's next snapshot.
    pub(crate) fn unconverted(&self, view: &Snapshot) -> Vec<&'v Volume> {
        if !self.needs_pool() {
            return Vec::new();
        }
        self.volumes.iter().copied().filter(|it| is_plain(view, it)).collect()
    }
}

/// The volumes whose conversion is due or running.
#[must_use]
pub fn pending_conversions(view: &Snapshot) -> BTreeMap<VolumeId, &Volume> {
    let mut pending = BTreeMap::new();
    if view.is_drill() {
        return pending;
    }
    for volume in view.volumes().filter(|volume| chooses_storage(volume)) {
        for member in VolumeGroup::of(view, volume).to_convert(view) {
            pending.insert(member.id, member);
        }
    }
    pending
}

/// Announces each volume that has to leave its pool in `after`, but not in `before`.
#[must_use]
pub fn departures(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let known = pending_conversions(before);
    let pending = pending_conversions(after).into_values();
    let leaving = pending.filter(|it| is_pooled(after, it) && !known.contains_key(&it.id));
    let notices = leaving.map(|volume| {
        Notice::about(volume.name(), |name| {
            format!(
                "volume {name} leaves its node's pool: Swarm copies it to a plain directory, which needs \
                 room on that disk, and then stops its services once for a short time"
            )
        })
    });
    Notices::from_iter(notices).lines()
}

/// True if the log is not where the label wants it, and a task on the volume is from before that label.
#[must_use]
pub fn log_awaits_stop(view: &Snapshot, volume: &Volume) -> bool {
    let wanted = &volume.policy().log;
    if !reported(view, volume).is_some_and(|copy| copy.is_pooled && copy.log != *wanted) {
        return false;
    }
    let tasks = tasks_of(view, std::iter::once(volume));
    let mounts = tasks.iter().filter(|task| task.wanted()).flat_map(|task| &task.volumes);
    let mut copies = mounts.filter_map(|mount| mount.copy.as_ref());
    copies.any(|copy| copy.volume == volume.id && copy.log != *wanted)
}

/// Announces each volume whose log label differs in `after`.
pub(crate) fn log_changes(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let mut lines = Vec::new();
    for volume in after.volumes() {
        let old = before.volume_by_name(volume.name());
        if old.and_then(|old| old.policy().log.as_ref()) != volume.policy().log.as_ref() {
            lines.push(log_change(volume));
        }
    }
    lines
}

/// Announces a change of the volume's log label.
pub(crate) fn log_change(volume: &Volume) -> String {
    let name = volume.name();
    if volume.copy.has_data() {
        format!(
            "the log of volume {name} moves: Swarm stops its running services once for a short time"
        )
    } else {
        first_split(name)
    }
}

/// Announces the log label of a volume without data. Its program must first initialize it undisturbed.
pub(crate) fn first_split(name: &str) -> String {
    format!(
        "the log of volume {name} leaves the pool at the next start after its task has been healthy"
    )
}

/// Announces the conversion of a volume whose group now needs the pool; `None` if it has no plain data.
pub(crate) fn announcement(view: &Snapshot, name: &str) -> Option<Notice> {
    if !has_plain_data(view, name) {
        return None;
    }
    Some(Notice::about(name, |name| {
        format!(
            "snapshots need volume {name} in its node's pool: Swarm copies it there while its \
             services run, and then stops them once for a short time"
        )
    }))
}

/// Whether the data of the volume of that name is in a plain directory.
fn has_plain_data(view: &Snapshot, name: &str) -> bool {
    // The record already says which copy counts, or the volume is `per-node` and has no current copy.
    if let Some(volume) = view.volume_by_name(name)
        && (volume.copy != CurrentCopy::Initial || volume.scope == VolumeScope::PerNode)
    {
        return is_plain(view, volume);
    }
    // No task has used the volume yet, so any existing copy may become the current one.
    let mut copies = view.nodes_reporting(name).filter_map(|node| node.volume(name));
    copies.any(|copy| !copy.is_pooled)
}
