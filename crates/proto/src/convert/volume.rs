//! Volumes and their copies.

use swarm_types::Volume;
use swarm_types::object::folder::{FolderTie, HostFolder};
use swarm_types::object::lease::VolumeLease;
use swarm_types::object::pool::{HistoryShortfall, PoolReport};
use swarm_types::object::space::{HolderKind, SpaceHolder};
use swarm_types::object::storage::Storage;
use swarm_types::object::volume::{
    CopyMark, CurrentCopy, ReportedVolume, RequiredCopy, TaskVolume, VolumeMount, VolumeScope,
};
use swarm_types::object::volume_folder::{FoundFolder, ReportedFolder, VolumeFolder};
use swarm_types::object::volume_image::{ImageGuard, ImageOrder, ImageRecord, Predecessor};

use crate::codec::{id, mirror, words};
use crate::v1::current_copy::{Copy as Wire, Recorded, Unrecorded};
use crate::{DecodeError, v1};

words! {
    VolumeScope { Single, PerNode }
    HolderKind { Volume, History, SetAside, Spare, Other }
}

mirror!(Volume {
    id: id,
    meta: need,
    annotations: need,
    declared: same,
    stack: same,
    former_stacks: same,
    scope: word,
    slot: same,
    anonymous_path: same,
    folder: maybe,
    node: maybe_id,
    removed_hostname: same,
    generation: same,
    copy: need,
    images: list,
    activity: filled,
});
mirror!(CopyMark { volume: id, generation: same, id: id, revision: same });
mirror!(RequiredCopy {
    volume: id,
    generation: same,
    copy: need,
    needs_pool: same,
    log: same,
    folder: maybe
});
mirror!(VolumeFolder { path: same, mount: same });
mirror!(FoundFolder { folder: need, is_in_project: same });
mirror!(ReportedFolder { mount: same, is_unmounted: same, emptied_under: maybe_id });
mirror!(PoolReport {
    size: same,
    used: same,
    room: same,
    is_full: same,
    is_tight: same,
    fault: maybe_fault,
    unavailable: same,
    histories: list,
    holders: list,
});
mirror!(SpaceHolder { kind: word, volume: same, snapshot: maybe_id, bytes: same });
mirror!(HistoryShortfall { volume: id, name: same, fault: maybe_fault, is_cut: same } as {
    oldest_ns = oldest: maybe_time,
});
mirror!(ReportedVolume {
    name: same,
    is_unmanaged: same,
    scope: maybe_word,
    mark: maybe,
    images: list,
    stack: same,
    has_container_writer: same,
    is_empty: same,
    log: same,
    log_damage: same,
    missing_log: same,
    busy_log: same,
    folder: maybe,
    is_pooled: same
} as { announced_pause_ns = announced_pause: span });
mirror!(VolumeMount { name: same, target: same });
mirror!(TaskVolume { mount: need, copy: maybe, image_guard: maybe, lease: maybe });
mirror!(VolumeLease { index: same } as { duration_ns = duration: span });
mirror!(ImageOrder { epoch: same, index: same });
mirror!(ImageRecord {
    service: same,
    writer: same,
    image: same,
    order: need,
    checkpoint: same,
    predecessors: list,
    targets: same,
    known_as: same,
});
mirror!(Predecessor { image: same, checkpoint: same });
mirror!(ImageGuard {
    service: same,
    image: same,
    order: need,
    is_shared: same,
    inherited: list,
    removed: same,
    targets: same,
    known_as: same,
});
mirror!(FolderTie {
    stack: same,
    service: same,
    node: id,
    hostname: same,
    folders: list,
    image: same,
    known_as: same
});
mirror!(Storage { volume: same, subpath: same, path: same, server: same });
mirror!(HostFolder { path: same, target: same, is_writable: same, is_device: same });

impl From<&CurrentCopy> for v1::CurrentCopy {
    fn from(it: &CurrentCopy) -> Self {
        let copy = match it {
            CurrentCopy::Initial => Wire::Initial(Unrecorded {}),
            CurrentCopy::Empty => Wire::Empty(Unrecorded {}),
            CurrentCopy::Adopted(name) => Wire::Adopted(name.clone()),
            CurrentCopy::Recorded { id, revision } => {
                Wire::Recorded(Recorded { id: id::enc(id), revision: *revision })
            }
        };
        Self { copy: Some(copy) }
    }
}

impl TryFrom<v1::CurrentCopy> for CurrentCopy {
    type Error = DecodeError;
    fn try_from(it: v1::CurrentCopy) -> Result<Self, DecodeError> {
        Ok(match it.copy.ok_or_else(|| DecodeError::missing("copy"))? {
            Wire::Initial(_) => Self::Initial,
            Wire::Empty(_) => Self::Empty,
            Wire::Adopted(name) => Self::Adopted(name),
            Wire::Recorded(it) => {
                Self::Recorded { id: id::dec(it.id, "id")?, revision: it.revision }
            }
        })
    }
}
