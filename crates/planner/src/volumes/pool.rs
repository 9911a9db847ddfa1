//! Says which volumes are in their node's pool, and which still need their conversion.

use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::notice::Notice;
use swarm_types::object::volume::{CurrentCopy, ReportedVolume, VolumeScope};

use super::group::VolumeGroup;

/// The current copy as its node reports it.
fn reported<'v>(view: &'v Snapshot, volume: &Volume) -> Option<&'v ReportedVolume> {
    let name = match &volume.copy {
        CurrentCopy::Adopted(name) => name,
        CurrentCopy::Recorded { .. } => volume.name(),
        CurrentCopy::Initial | CurrentCopy::Empty => return None,
    };
    view.node(&volume.node?)?.volume(name)
}

/// True if the current copy is known to be in a pool.
pub(crate) fn is_pooled(view: &Snapshot, volume: &Volume) -> bool {
    reported(view, volume).is_some_and(|it| it.is_pooled)
}

/// True if the current copy is known to be a plain directory.
pub(crate) fn is_plain(view: &Snapshot, volume: &Volume) -> bool {
    reported(view, volume).is_some_and(|it| !it.is_pooled)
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

    /// The volumes that need a conversion before the group's next snapshot.
    pub(crate) fn unconverted(&self, view: &Snapshot) -> Vec<&'v Volume> {
        let needs_pool = self.needs_pool();
        self.volumes.iter().copied().filter(|it| needs_pool && is_plain(view, it)).collect()
    }
}

/// Announces the conversion of a volume whose group now needs the pool; `None` if it has no plain data.
pub(super) fn announcement(view: &Snapshot, name: &str) -> Option<Notice> {
    let mut copies = view.nodes_reporting(name).filter_map(|node| node.volume(name));
    let has_plain_data = match view.volume_by_name(name) {
        Some(volume)
            if volume.copy != CurrentCopy::Initial || volume.scope == VolumeScope::PerNode =>
        {
            is_plain(view, volume)
        }
        _ => copies.any(|it| !it.is_pooled),
    };
    has_plain_data.then(|| {
        Notice::about(name, |name| {
            format!(
                "snapshots need volume {name} in its node's pool: Swarm copies it there while its \
             services run, and then stops them once for a short time"
            )
        })
    })
}
