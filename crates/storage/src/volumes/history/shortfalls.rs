//! The incomplete histories that the node reports with its pool. Each change is a write of the managers,
//! so the list ignores small ones.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use swarm_types::fault::OperationFault;
use swarm_types::history::HistorySnapshot;
use swarm_types::history::SnapshotReason::Periodic;
use swarm_types::object::pool::HistoryShortfall;
use swarm_types::{Timestamp, VolumeId};

use super::HistorySettings;
use super::folder::Folder;
use crate::volumes::{Error, Volumes};

/// The reported start of a history follows once it is off by this fraction of its age.
const REPORT_STEPS: u32 = 10;

/// An entry for each active history, also for the complete ones.
#[derive(Debug, Default)]
pub(crate) struct Shortfalls(Mutex<BTreeMap<VolumeId, HistoryShortfall>>);

impl Shortfalls {
    pub(crate) fn list(&self) -> Vec<HistoryShortfall> {
        self.lock().values().filter(|it| it.is_cut || it.fault.is_some()).cloned().collect()
    }

    /// Records what is on the disk, and keeps the fault.
    pub(super) fn set_reach(
        &self,
        volume: VolumeId,
        found: Option<HistoryShortfall>,
        now: Timestamp,
    ) {
        let mut all = self.lock();
        let Some(found) = found else {
            all.retain(|id, it| *id != volume || it.fault.is_some());
            return;
        };
        let known = all.entry(volume).or_insert_with(|| found.clone());
        let is_close = known.oldest.zip(found.oldest).is_some_and(|(old, new)| {
            old.since(new).max(new.since(old)) <= now.since(new) / REPORT_STEPS
        });
        known.is_cut = found.is_cut;
        if !is_close {
            known.oldest = found.oldest;
        }
    }

    pub(super) fn set_fault(&self, settings: &HistorySettings, fault: Option<OperationFault>) {
        let mut all = self.lock();
        if !settings.is_active {
            all.remove(&settings.volume);
            return;
        }
        let known = all.entry(settings.volume).or_insert_with(|| complete(settings));
        // The figures in a fault differ with each attempt.
        let code = |fault: &Option<OperationFault>| fault.as_ref().map(|it| it.to_fault().code);
        if code(&known.fault) != code(&fault) {
            known.fault = fault;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<VolumeId, HistoryShortfall>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Volumes {
    /// Records why a volume gets no periodic snapshots, or that it does. Inactive settings end its reports.
    pub fn set_history_fault(&self, settings: &HistorySettings, fault: Option<OperationFault>) {
        self.state.shortfalls.set_fault(settings, fault);
    }
}

/// How far back an active history reaches. Of the snapshots before a cut, only the periodic ones count.
pub(super) fn shortfall(folder: &Folder) -> Result<Option<HistoryShortfall>, Error> {
    let Some(settings) = folder.settings()?.filter(|it| it.is_active) else { return Ok(None) };
    let cut_at = folder.cut_at()?;
    let counts = |it: &HistorySnapshot| it.reason == Periodic || Some(it.taken_at) > cut_at;
    let oldest = folder.list()?.into_iter().find(counts).map(|it| it.taken_at);
    Ok(Some(HistoryShortfall { is_cut: cut_at.is_some(), oldest, ..complete(&settings) }))
}

fn complete(settings: &HistorySettings) -> HistoryShortfall {
    let name = settings.name.clone();
    HistoryShortfall { volume: settings.volume, name, fault: None, is_cut: false, oldest: None }
}
