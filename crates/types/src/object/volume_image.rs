//! Which images may start on a copy of a volume. See `docs/decisions/0019-image-guard.md`.
//!
//! A copy has an [`ImageRecord`] for each service that writes to it. The node applies the
//! [`ImageGuard`] of a task to these records. Managers only read the records that the node reports.

use crate::fault::TaskFault;

/// Maximum number of records of a copy.
pub const MAX_RECORDS: usize = 32;
/// Maximum number of predecessors in a record.
pub const MAX_IMAGES: usize = 8;
/// Maximum length of the name of a service or an image in a record, in bytes.
const MAX_NAME: usize = 1024;

/// The log entry in which a user chose an image. The default value sorts before all others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ImageOrder {
    /// Epoch of the cluster. A restored cluster repeats indexes, but has a higher epoch.
    pub epoch: u64,
    /// Index of the entry.
    pub index: u64,
}

/// The image with which a service last started on a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImageRecord {
    /// Name of the service.
    pub service: String,
    /// The service whose tasks update this record: `service`, or its successor after a rename.
    pub writer: String,
    /// Reference of the image.
    pub image: String,
    /// The latest order with which a task has started.
    pub order: ImageOrder,
    /// The state of the files before `image` first started. Only the node can compare it with the
    /// files. All files have changed since checkpoint 0.
    pub checkpoint: u64,
    /// Earlier images whose files had not changed when the node last looked, oldest first.
    pub predecessors: Vec<Predecessor>,
    /// The paths at which the service's last task mounted the volume; empty if they are unknown.
    pub targets: Vec<String>,
    /// The name by which this data knows the service, and from which its host names derive. It is the name
    /// of the service before any rename or fork; empty if it is unknown.
    pub known_as: String,
}

/// An image that another one has replaced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Predecessor {
    /// Its reference.
    pub image: String,
    /// The state in which it left the files.
    pub checkpoint: u64,
}

impl ImageRecord {
    /// True if a record from a node is within its bounds, and its names are safe to print.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let earlier = self.predecessors.iter().map(|it| &it.image);
        let mut names = earlier.chain([&self.service, &self.writer, &self.image, &self.known_as]);
        self.predecessors.len() <= MAX_IMAGES
            && names.all(|it| it.len() <= MAX_NAME && !it.chars().any(char::is_control))
    }

    /// True if the files have changed since `image` ran, and no user has ordered it since.
    #[must_use]
    pub fn refuses(&self, image: &str, order: ImageOrder) -> bool {
        self.supersedes(image, order)
            && !self.predecessors.iter().any(|it| is_same_image(&it.image, image))
    }

    fn supersedes(&self, image: &str, order: ImageOrder) -> bool {
        order < self.order && !is_same_image(&self.image, image)
    }

    /// Removes the predecessors since whose checkpoints the files have changed.
    pub fn drop_changed(&mut self, mut has_changed: impl FnMut(u64) -> bool) {
        let changed = self.predecessors.iter().take_while(|it| has_changed(it.checkpoint)).count();
        self.predecessors.drain(..changed);
    }

    /// Makes the files count as changed, because the checkpoints do not apply to them.
    pub fn forget_checkpoints(&mut self) {
        self.checkpoint = 0;
        self.predecessors = Vec::new();
    }

    /// The record for a copy that was made from another volume. It passes the host name on, but neither
    /// refuses nor selects an image, because the order may be an index in another cluster's log.
    #[must_use]
    pub fn for_other_volume(self) -> Self {
        let image = self.image.split('@').next().unwrap_or_default().to_owned();
        Self { service: self.service, image, known_as: self.known_as, ..Self::default() }
    }

    fn replace_image(&mut self, image: &str, checkpoint: u64) {
        let replaced = std::mem::replace(&mut self.image, image.to_owned());
        self.checkpoint = checkpoint;
        self.predecessors.retain(|it| !is_same_image(&it.image, image));
        self.predecessors.push(Predecessor { image: replaced, checkpoint });
        self.predecessors.sort_by_key(|it| it.checkpoint);
        self.predecessors.drain(..self.predecessors.len().saturating_sub(MAX_IMAGES));
    }
}

/// The facts from which a node decides whether a task may write to a copy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ImageGuard {
    /// Name of the task's service.
    pub service: String,
    /// The task's image.
    pub image: String,
    /// When a user last chose that image for the service.
    pub order: ImageOrder,
    /// The volume holds plain files, so any image may start, and the copy keeps no records.
    pub is_shared: bool,
    /// The records of the managers, for a copy that lacks them, as after a move. They have no checkpoints.
    pub inherited: Vec<ImageRecord>,
    /// The writers in these records that no longer exist.
    pub removed: Vec<String>,
    /// The paths at which the task mounts the volume.
    pub targets: Vec<String>,
    /// For [`ImageRecord::known_as`].
    pub known_as: String,
}

impl ImageGuard {
    /// Returns the newer image for which the task must not start, and updates the `records` of the
    /// copy. It calls `has_changed` only if the task returns to a predecessor without a user's order.
    pub fn check(
        &self,
        records: &mut Vec<ImageRecord>,
        has_changed: impl FnMut(u64) -> bool,
    ) -> Option<String> {
        if self.is_shared {
            records.clear();
        } else {
            inherit(records, &self.inherited);
        }
        let own = records.iter_mut().find(|it| it.service == self.service)?;
        if own.supersedes(&self.image, self.order) {
            own.drop_changed(has_changed);
        }
        own.refuses(&self.image, self.order).then(|| own.image.clone())
    }

    /// True if [`Self::record_start`] uses its checkpoint.
    #[must_use]
    pub fn needs_checkpoint(&self, records: &[ImageRecord]) -> bool {
        let own = records.iter().find(|it| it.service == self.service);
        !self.is_shared && own.is_none_or(|it| !is_same_image(&it.image, &self.image))
    }

    /// Records the start of a task that has passed [`Self::check`].
    pub fn record_start(&self, records: &mut Vec<ImageRecord>, checkpoint: u64) {
        if self.is_shared {
            return;
        }
        if records.iter().all(|it| it.service != self.service) {
            self.add_record(records, checkpoint);
        }
        // A migration of this release may have written with the same image before.
        let same = records.iter().filter(|it| is_same_image(&it.image, &self.image));
        let starts: Vec<_> = same.map(|it| (it.order, it.checkpoint)).collect();
        let is_own =
            |it: &&mut ImageRecord| it.service == self.service || it.writer == self.service;
        for record in records.iter_mut().filter(is_own) {
            if !is_same_image(&record.image, &self.image) {
                let earlier = starts.iter().filter(|(order, _)| *order > record.order);
                let first = earlier.map(|(_, it)| *it).fold(checkpoint, u64::min);
                record.replace_image(&self.image, first);
            }
            if record.service == self.service {
                record.targets.clone_from(&self.targets);
                record.known_as.clone_from(&self.known_as);
            }
            record.writer.clone_from(&self.service);
            record.order = record.order.max(self.order);
        }
    }

    /// A service that is new on the copy may be a removed one under another name.
    fn add_record(&self, records: &mut Vec<ImageRecord>, checkpoint: u64) {
        if records.len() >= MAX_RECORDS {
            let is_gone =
                |it: &ImageRecord| it.writer != it.service || self.removed.contains(&it.writer);
            let oldest = records.iter().position(is_gone).unwrap_or(0);
            records.remove(oldest);
        }
        for record in records.iter_mut().filter(|it| self.removed.contains(&it.writer)) {
            record.writer.clone_from(&self.service);
        }
        let service = self.service.clone();
        let image = self.image.clone();
        records.push(ImageRecord { service, image, checkpoint, ..ImageRecord::default() });
    }

    /// Why the task waits. `newer` is the result of [`Self::check`].
    #[must_use]
    pub fn refusal(&self, volume: &str, newer: &str) -> TaskFault {
        TaskFault::OlderImage {
            volume: volume.to_owned(),
            service: self.service.clone(),
            image: self.image.clone(),
            newer: newer.to_owned(),
        }
    }
}

/// Merges the managers' records into the `records` of a copy. The later order wins: a standby copy can be
/// older than the managers' state, and a restored state can be older than the copy.
///
/// A copy that has names keeps them, because its files were written under those.
pub fn inherit(records: &mut Vec<ImageRecord>, known: &[ImageRecord]) {
    let has_names = records.iter().any(|it| !it.known_as.is_empty());
    for mut known in known.iter().cloned() {
        known.forget_checkpoints();
        let own = records.iter_mut().find(|it| it.service == known.service);
        if has_names {
            known.known_as = own.as_ref().map(|it| it.known_as.clone()).unwrap_or_default();
        }
        if let Some(own) = own {
            // An automatic rollback keeps the order. A copy without a checkpoint has not seen it.
            let has_missed =
                own.order == known.order && own.checkpoint == 0 && own.image != known.image;
            if own.order < known.order || has_missed {
                *own = known;
            }
        } else if records.len() < MAX_RECORDS {
            records.push(known);
        }
    }
}

/// True if the references are equal, or have the same digest.
#[must_use]
pub fn is_same_image(one: &str, other: &str) -> bool {
    one.rsplit('@').next() == other.rsplit('@').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs steps such as `db a 1`, in which service `db` starts image `a` with order 1. Returns
    /// whether the last start is allowed.
    fn starts(script: &str) -> bool {
        let mut records = Vec::<ImageRecord>::new();
        let mut guard = ImageGuard::default();
        let mut files = 1;
        let mut is_allowed = true;
        let mut standby = Vec::new();
        for step in script.split(", ") {
            assert!(is_allowed, "{script}: before {step}");
            match step.split(' ').collect::<Vec<_>>()[..] {
                ["write"] => files += 1,
                ["share"] => guard.is_shared = true,
                ["remove", service] => guard.removed.push(service.to_owned()),
                ["standby"] => inherit(&mut standby, &records),
                ["move"] => guard.inherited = std::mem::replace(&mut records, standby.clone()),
                ["restore"] => guard.inherited.clear(),
                [service, image, order] => {
                    guard.service = service.to_owned();
                    guard.image = image.to_owned();
                    guard.order.index = order.parse().unwrap();
                    is_allowed = guard.check(&mut records, |it| it != files).is_none();
                    guard.record_start(&mut records, files);
                }
                _ => panic!("{step}"),
            }
        }
        is_allowed
    }

    #[test]
    fn restored_copy_keeps_its_names_and_a_copy_without_records_inherits_them() {
        let record = |service: &str, known_as: &str, index| ImageRecord {
            service: service.into(),
            known_as: known_as.into(),
            order: ImageOrder { epoch: 1, index },
            ..ImageRecord::default()
        };
        let managers = [record("mq", "new", 9), record("broker", "other", 9)];
        let mut restored = vec![record("mq", "old", 1)];
        let mut imported = Vec::new();

        inherit(&mut restored, &managers);
        inherit(&mut imported, &managers);

        assert_eq!(restored, [record("mq", "old", 9), record("broker", "", 9)]);
        assert_eq!(imported, managers);
    }

    #[test]
    fn predecessor_starts_only_on_unchanged_files_or_by_order() {
        for (script, is_allowed) in [
            ("db a 1, write, db b 2, db a 1", true),
            ("db a 1, db b 2, write, db a 1", false),
            ("db a 1, db b 2, write, db b 2, db a 1", false),
            ("db a 1, db b 2, write, db a 3", true),
            ("db a 1, db b 2, write, share, db a 1", true),
            ("db a 1, db b 2, db c 3, db a 1", true),
            ("db a 1, db b 2, write, db c 3, db a 1", false),
            ("db a 1, db b 2, write, db c 3, db b 2", true),
            ("db a 1, db b 2, db a 1, write, db a 1, db b 2", true),
            ("db a@x 1, db a@y 2, write, db a@x 1", false),
            ("db a@x 1, db b@x 2, write, db a@x 1", true),
            ("db a 1, db b 2, move, db b 2, db a 1", false),
            ("db a 1, move, db b 2, db a 1", true),
            ("db a 1, standby, db b 2, write, move, db a 1", false),
            ("db a 1, db b 2, standby, db a 1, move, db a 1", true),
            ("db a 1, db b 2, write, standby, move, restore, db a 1", false),
            ("db a 1, cron b 2, write, db a 1", true),
            ("db a 1, remove db, pg b 2, db a 1", true),
            ("db a 1, remove db, pg b 2, write, db a 1", false),
            ("db a 1, remove db, pg a 2, pg b 3, write, db a 1", false),
            ("app a 1, migrate b 2, write, app b 2, app a 1", false),
        ] {
            assert_eq!(starts(script), is_allowed, "{script}");
        }
    }
}
