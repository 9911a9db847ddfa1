//! The copies on a node, and the checks before a task starts on them.

use std::collections::BTreeMap;

use swarm_types::object::volume::{
    CopyMark, CurrentCopy, ReportedVolume, RequiredCopy, TaskVolume,
};
use swarm_types::object::volume_image::ImageRecord;
use swarm_types::{CopyId, IdSource, SessionId, Task, VolumeId};

use super::Writes;

/// The volumes of a node.
#[derive(Default)]
pub(crate) struct Disk {
    pub(super) copies: BTreeMap<String, LocalCopy>,
    /// Snapshots, by their id and the name of their volume.
    pub(super) history: BTreeMap<[String; 2], Writes>,
    /// The last report that the managers have committed.
    pub(super) reported: Option<(SessionId, Vec<ReportedVolume>)>,
    /// True once it has lost its copies.
    pub(super) was_wiped: bool,
}

#[derive(Debug)]
pub(super) struct LocalCopy {
    pub(super) mark: CopyMark,
    pub(super) writes: Writes,
    pub(super) is_pooled: bool,
    images: Vec<ImageRecord>,
}

impl LocalCopy {
    /// The id of a snapshot of it, which changes with each write.
    pub(super) fn snapshot(&self) -> String {
        format!("{}-{}", self.mark.id, self.writes.len())
    }

    fn checkpoint(&self) -> u64 {
        self.writes.len() as u64 + 1
    }
}

/// Whether a node has the copies of a task, from the best case to the worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Provided {
    Recorded,
    /// The task waits until the managers have recorded them.
    Unrecorded,
    /// The task is rejected.
    Missing,
}

impl Disk {
    pub(super) fn wipe(&mut self) {
        *self = Self { was_wiped: true, ..Self::default() };
    }

    pub(super) fn report(&self) -> Vec<ReportedVolume> {
        let report = |(name, copy): (&String, &LocalCopy)| ReportedVolume {
            name: name.clone(),
            mark: Some(copy.mark),
            images: copy.images.clone(),
            is_pooled: copy.is_pooled,
            ..ReportedVolume::default()
        };
        self.copies.iter().map(report).collect()
    }

    pub(super) fn is_reported(&self) -> bool {
        self.reported.as_ref().is_some_and(|(_, volumes)| *volumes == self.report())
    }

    /// The copy with that name, if it is the required one.
    pub(super) fn accepted(&self, name: &str, required: &RequiredCopy) -> Option<&LocalCopy> {
        self.copies.get(name).filter(|copy| required.accepts(&copy.mark))
    }

    /// Creates or adopts the copies of a task that the managers have not recorded.
    pub(crate) fn provide(&mut self, task: &Task, ids: &mut IdSource) -> Provided {
        let copies = task.volumes.iter().filter_map(|it| Some((&it.mount.name, it.copy.as_ref()?)));
        let provided = copies.map(|(name, required)| self.provide_copy(name, required, ids));
        provided.max().unwrap_or(Provided::Recorded)
    }

    pub(super) fn provide_copy(
        &mut self,
        name: &str,
        required: &RequiredCopy,
        ids: &mut IdSource,
    ) -> Provided {
        let is_pooled = match &required.copy {
            CurrentCopy::Adopted(source) => self.copies.get(source).is_some_and(|it| it.is_pooled),
            _ => required.needs_pool,
        };
        let writes = match (&required.copy, self.accepted(name, required)) {
            (CurrentCopy::Recorded { .. }, Some(_)) => return Provided::Recorded,
            (CurrentCopy::Recorded { .. }, None) => return Provided::Missing,
            (_, Some(_)) => return Provided::Unrecorded,
            (CurrentCopy::Adopted(source), None) => {
                self.copies.remove(source).map(|copy| copy.writes)
            }
            (CurrentCopy::Initial, None) => {
                Some(self.copies.remove(name).map(|copy| copy.writes).unwrap_or_default())
            }
            (CurrentCopy::Empty, None) => Some(Writes::new()),
        };
        let Some(writes) = writes else { return Provided::Missing };
        self.set_aside(name);
        let volume = required.volume;
        let generation = required.generation;
        let mark = CopyMark { volume, generation, id: ids.draw(), revision: 0 };
        self.copies
            .insert(name.to_owned(), LocalCopy { mark, writes, is_pooled, images: Vec::new() });
        Provided::Unrecorded
    }

    /// True if a copy refuses the image of the task.
    pub(crate) fn refuses_image(&mut self, task: &Task) -> bool {
        task.volumes.iter().any(|volume| {
            let Some(guard) = &volume.image_guard else { return false };
            let copy = self.copies.get_mut(&volume.mount.name).unwrap();
            let present = copy.checkpoint();
            guard.check(&mut copy.images, |checkpoint| checkpoint != present).is_some()
        })
    }

    /// As [`Self::refuses_image`], but records nothing.
    pub(crate) fn would_refuse_image(&self, task: &Task) -> bool {
        task.volumes.iter().any(|volume| {
            let both = volume.image_guard.as_ref().zip(self.copies.get(&volume.mount.name));
            both.is_some_and(|(guard, copy)| {
                guard.check(&mut copy.images.clone(), |it| it != copy.checkpoint()).is_some()
            })
        })
    }

    /// Looks for changes of the copies of a task that has crashed.
    pub(crate) fn compare_checkpoints(&mut self, copies: &[CopyId]) {
        for copy in self.copies.values_mut().filter(|it| copies.contains(&it.mark.id)) {
            let present = copy.checkpoint();
            copy.images.iter_mut().for_each(|record| record.drop_changed(|it| it != present));
        }
    }

    /// Raises the revisions of the copies of a task that starts, and returns their ids.
    pub(crate) fn mount(&mut self, task: &Task) -> Vec<CopyId> {
        let advance = |volume: &TaskVolume| {
            let copy = self.copies.get_mut(&volume.mount.name).unwrap();
            if let Some(guard) = &volume.image_guard {
                let checkpoint = copy.checkpoint();
                guard.record_start(&mut copy.images, checkpoint);
            }
            copy.mark.revision += 1;
            copy.mark.id
        };
        task.volumes.iter().map(advance).collect()
    }

    pub(super) fn set_aside(&mut self, name: &str) {
        if let Some(copy) = self.copies.remove(name) {
            self.copies.insert(format!("{name}.stale-{}", copy.mark.id), copy);
        }
    }

    /// Stores a complete copy that no task accepts. A job that starts again leaves it as it is.
    pub(super) fn publish(
        &mut self,
        name: &str,
        volume: VolumeId,
        id: CopyId,
        writes: Writes,
        is_pooled: bool,
    ) {
        let mark = CopyMark { volume, generation: 0, id, revision: 0 };
        self.copies.entry(name.to_owned()).or_insert(LocalCopy {
            mark,
            writes,
            is_pooled,
            images: Vec::new(),
        });
    }
}
