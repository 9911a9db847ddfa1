//! Operations on volumes. These rules hold whatever a planner proposes: the last pass of a move begins
//! only after all tasks on the current copy have ended, and no task is assigned until the move ends.

use std::collections::BTreeMap;

use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_operation::{OperationPhase, OperationProgress, VolumeActivity};
use swarm_types::{OperationId, Refusal, Volume, VolumeId};

use super::{Txn, Writer, invalid};

impl Txn {
    /// The spec version stays, because it marks a user's choice of a copy.
    pub(super) fn set_volume_labels(
        &mut self,
        id: VolumeId,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let mut volume = Volume::clone(self.need::<Volume>(id)?);
        volume.annotations.labels.clone_from(labels);
        self.update(volume, Writer::Planner)
    }

    pub(super) fn set_volume_activity(
        &mut self,
        id: VolumeId,
        activity: &VolumeActivity,
    ) -> Result<(), Refusal> {
        let volume =
            Volume { activity: activity.clone(), ..Volume::clone(self.need::<Volume>(id)?) };
        let (name, phase) = (volume.name(), volume.operation().map(|it| it.phase));
        if phase.is_some() && volume.scope == VolumeScope::PerNode {
            return invalid(format!("volume {name} has a copy on each node"));
        }
        let is_last_pass = phase == Some(OperationPhase::Finishing);
        if is_last_pass && let Some(task) = self.tables.tasks_of_volume(&volume).next() {
            return invalid(format!("task {} may still write to volume {name}", task.name()));
        }
        self.update(volume, Writer::Planner)
    }

    pub(super) fn report_volume_progress(
        &mut self,
        id: VolumeId,
        operation: OperationId,
        progress: OperationProgress,
    ) -> Result<(), Refusal> {
        let mut volume = Volume::clone(self.need::<Volume>(id)?);
        let running = volume.activity.operation.as_mut().filter(|it| it.id == operation);
        let Some(running) = running else { return Ok(()) };
        running.progress = progress;
        self.update(volume, Writer::Report)
    }

    /// A restored state may be older than the copies, so it must neither continue an operation nor
    /// delete the source of a move.
    pub(super) fn forget_volume_operations(&mut self) -> Result<(), Refusal> {
        let volumes = self.tables.volumes.into_iter().map(|(_, volume)| Volume::clone(volume));
        let affected = |it: &Volume| it.operation().is_some() || !it.activity.moved_from.is_empty();
        for mut volume in volumes.filter(affected).collect::<Vec<_>>() {
            (volume.activity.operation, volume.activity.moved_from) = (None, Vec::new());
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }
}
