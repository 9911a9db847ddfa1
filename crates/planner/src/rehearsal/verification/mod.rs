//! The verification of a stack's backups: a rehearsal on the newest ones, restored from the repository.
//!
//! [`schedule`] says when one is due, and [`backups`] what it restores. The rest is an ordinary rehearsal.

pub(crate) mod backups;
pub(crate) mod schedule;

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::object::volume::VolumeScope;
use swarm_types::rehearsal::{Rehearsal, Trigger};
use swarm_types::schedule::ScheduleSpec;
use swarm_types::{Volume, VolumeId};

use crate::data::policy::backups::schedule as backup_schedule;
use crate::facts::mounts::users_of;

/// The backups of one stack, and what is known about them.
#[derive(Clone, Debug)]
pub struct Verification<'v> {
    /// The stack's name.
    pub stack: &'v str,
    /// Its `single` volumes that a service mounts, sorted by name.
    volumes: Vec<&'v Volume>,
    /// When each of them is saved, if it is.
    schedules: BTreeMap<VolumeId, ScheduleSpec>,
    /// The latest rehearsal of these volumes' backups.
    pub rehearsal: Option<&'v Rehearsal>,
}

impl<'v> Verification<'v> {
    fn new(view: &'v Snapshot, stack: &'v str, mut volumes: Vec<&'v Volume>) -> Self {
        // The backups of an unused volume only get older, and no service would look at them.
        volumes.retain(|volume| {
            volume.scope == VolumeScope::Single
                && !users_of(view, volume.name(), volume.slot).is_empty()
        });
        let rehearsal = view.rehearsal(stack, Trigger::Backup);
        let rehearsal = rehearsal.filter(|last| volumes.iter().any(|volume| last.verifies(volume)));
        let schedules =
            volumes.iter().filter_map(|it| Some((it.id, backup_schedule(view, it)?))).collect();
        Self { stack, volumes, schedules, rehearsal }
    }

    /// The verification of one stack, which may have no volumes.
    pub(super) fn of(view: &'v Snapshot, stack: &'v str) -> Self {
        let volumes = view.volumes_with_prefix("").filter(|volume| volume.stack == stack);
        Self::new(view, stack, volumes.map(AsRef::as_ref).collect())
    }

    /// Whether a volume has the label `swarm.backup.verify`.
    pub(crate) fn is_scheduled(&self) -> bool {
        self.volumes.iter().any(|volume| volume.policy().verify.is_some())
    }
}

/// The stacks whose backups have been rehearsed, or have a schedule for that, sorted by name.
#[must_use]
pub fn verifications(view: &Snapshot) -> Vec<Verification<'_>> {
    let mut by_stack = BTreeMap::<&str, Vec<&Volume>>::new();
    for volume in view.volumes_with_prefix("").filter(|volume| !volume.stack.is_empty()) {
        by_stack.entry(&volume.stack).or_default().push(volume);
    }
    let mut all = Vec::new();
    for (stack, volumes) in by_stack {
        // Most stacks have neither, which saves the search for their volumes' services.
        let has_label = volumes.iter().any(|volume| volume.policy().verify.is_some());
        if has_label || view.rehearsal(stack, Trigger::Backup).is_some() {
            all.push(Verification::new(view, stack, volumes));
        }
    }
    all.retain(|verification| verification.is_scheduled() || verification.rehearsal.is_some());
    all
}
