//! The volumes of a simulated node. A counter stands in for each volume's files. The rules about
//! which image may start on them are the product's own ([`ImageGuard`]).

use std::collections::BTreeMap;

use swarm_types::IdSource;
use swarm_types::fault::TaskFault;
use swarm_types::object::volume::{CopyMark, ReportedVolume, RequiredCopy};
use swarm_types::object::volume_image::{ImageGuard, ImageRecord};

/// Volumes by name.
#[derive(Default)]
pub(super) struct Disk(BTreeMap<String, Volume>);

struct Volume {
    mark: Option<CopyMark>,
    is_pooled: bool,
    images: Vec<ImageRecord>,
    /// Grows with each write, and serves as the checkpoint of the files. Never 0, which means
    /// "no checkpoint".
    version: u64,
}

impl Disk {
    /// Creates a volume if it is missing, and marks it as the `required` copy.
    pub(super) fn provide(&mut self, name: &str, required: Option<&RequiredCopy>) {
        let is_pooled = required.is_some_and(|it| it.needs_pool);
        let empty = Volume { mark: None, is_pooled, images: Vec::new(), version: 1 };
        let volume = self.0.entry(name.to_owned()).or_insert(empty);
        if let Some(required) = required
            && !volume.mark.is_some_and(|mark| required.accepts(&mark))
        {
            volume.mark = Some(CopyMark {
                volume: required.volume,
                generation: required.generation,
                id: IdSource::system().draw(),
                revision: 0,
            });
        }
    }

    /// Returns why the guarded image must not start on the volume.
    pub(super) fn refusal(&mut self, name: &str, guard: &ImageGuard) -> Option<TaskFault> {
        let Volume { images, version, .. } = self.volume(name);
        let newer = guard.check(images, |checkpoint| checkpoint != *version)?;
        Some(guard.refusal(name, &newer))
    }

    pub(super) fn record_start(&mut self, name: &str, guard: &ImageGuard) {
        let volume = self.volume(name);
        guard.record_start(&mut volume.images, volume.version);
    }

    pub(super) fn write(&mut self, name: &str) {
        self.volume(name).version += 1;
    }

    /// Notes which of the service's earlier images can no longer start, as a node does after a crash.
    pub(super) fn compare_checkpoints(&mut self, name: &str, service: &str) {
        let Volume { images, version, .. } = self.volume(name);
        for record in images.iter_mut().filter(|record| record.writer == service) {
            record.drop_changed(|checkpoint| checkpoint != *version);
        }
    }

    pub(super) fn report(&self) -> Vec<ReportedVolume> {
        let reported = self.0.iter().map(|(name, volume)| ReportedVolume {
            name: name.clone(),
            mark: volume.mark,
            is_pooled: volume.is_pooled,
            images: volume.images.clone(),
            ..ReportedVolume::default()
        });
        reported.collect()
    }

    fn volume(&mut self, name: &str) -> &mut Volume {
        self.0.get_mut(name).expect("a task's volumes are provided when it is prepared")
    }
}
