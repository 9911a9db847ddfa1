//! Operations on volumes. These rules hold whatever a planner proposes: the last pass of a move begins
//! only after all tasks on the current copy have ended, and no task is assigned until the move ends.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::fault::OperationFault;
use swarm_types::object::spare_copy::SpareCopies;
use swarm_types::object::volume::VolumeScope;
use swarm_types::object::volume_operation::{
    OperationKind, OperationOutcome, OperationPhase, OperationProgress, OrphanedWriter,
    ReleasePoint, VolumeActivity,
};
use swarm_types::spec::Annotations;
use swarm_types::timeline::POSITION_LEVEL;
use swarm_types::volume_policy::Retention;
use swarm_types::{Node, NodeId, OperationId, Refusal, Task, Volume, VolumeId};

use super::{Txn, Writer, invalid};

/// Number of records of old copies that stay although no node reports the copy. A removed host may join
/// again.
const RECENT_OLD_COPIES: usize = 8;
/// Number of earlier rewinds that stay beside them, because they tell which backups are abandoned. Each
/// write of the volume repeats them in the log.
const MAX_REWINDS: usize = 250;

/// Says that the releases up to that log entry need no restore point.
pub(super) const fn no_point_until(index: u64) -> ReleasePoint {
    ReleasePoint { first: index, last: index, warning: None }
}

impl Txn {
    pub(super) fn declare_volume(
        &mut self,
        id: VolumeId,
        stack: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let mut volume = Volume::clone(self.need::<Volume>(id)?);
        volume.declared.clone_from(labels);
        if volume.stack != stack {
            let former = std::mem::replace(&mut volume.stack, stack.to_owned());
            volume.former_stacks.retain(|it| it != stack);
            volume.former_stacks.push(former);
            // Those revisions are the former stack's, and this one has others with the same numbers.
            for old in &mut volume.activity.old_copies {
                old.revision = None;
            }
        }
        self.update(volume, Writer::Planner)?;
        Ok(())
    }

    /// The spec version stays, because it marks a user's choice of a copy.
    pub(super) fn set_volume_labels(
        &mut self,
        id: VolumeId,
        labels: &Annotations,
    ) -> Result<(), Refusal> {
        let mut volume = Volume::clone(self.need::<Volume>(id)?);
        let was_shared = volume.policy().is_shared;
        let needed_pool = volume.needs_pool();
        let old_retention = volume.policy().retention;
        let is_by_admin = self.author.is_some() && self.deployer.is_none();
        let history = labels.fields.policy.history;
        if history != volume.policy().history {
            // Also for the scope `per-node`, which takes no snapshots but still has the earlier ones.
            let in_force = volume.policy().history.max(volume.activity.min_history);
            // Only an admin can shorten the history. For all others, the longer period stays in force.
            let is_shortened = in_force > history;
            volume.activity.min_history =
                if is_shortened && !is_by_admin { in_force } else { None };
        }
        if history.is_some() && volume.history().is_none() {
            // Earlier releases have started, so it is too late for their restore points.
            volume.activity.release_point = Some(no_point_until(self.index.saturating_sub(1)));
        }
        volume.annotations.copy_labels(labels);
        if needed_pool != volume.needs_pool() {
            // Docker's clients and `service update` can't ask the admin about the stop.
            volume.activity.leaves_pool = needed_pool && is_by_admin && !self.is_unplanned;
        }
        // This is how a user retries after fixing the cause.
        volume.activity.forget_failures();
        let changes_guards = volume.policy().is_shared != was_shared;
        if changes_guards {
            volume.images.clear();
        }
        self.update(volume.clone(), Writer::Planner)?;
        self.update_leases(&volume)?;
        if is_by_admin && volume.policy().retention != old_retention {
            self.reset_min_retention(&volume)?;
        }
        if !changes_guards {
            return Ok(());
        }
        let tasks = self.tables.tasks_mounting(volume.name());
        let services: BTreeSet<_> = tasks.filter_map(|task| task.service()).collect();
        services.into_iter().try_for_each(|service| self.renew_image_guards(service))
    }

    /// Applies an admin's new retention to the volume, and to those of its group in the last backup.
    fn reset_min_retention(&mut self, labeled: &Volume) -> Result<(), Refusal> {
        let backup = |it: &Volume| {
            Some((it.activity.outcome(OperationKind::Backup)?.id, it.activity.backup_group))
        };
        let neighbors = labeled.node.into_iter().flat_map(|it| self.tables.volumes_concerning(it));
        let mut volumes: Vec<Volume> = neighbors.map(|it| Volume::clone(it)).collect();
        volumes.retain(|it| {
            it.id != labeled.id && backup(it).is_some() && backup(it) == backup(labeled)
        });
        volumes.push(Volume::clone(self.need::<Volume>(labeled.id)?));
        for mut volume in volumes {
            let policies = [labeled.policy().clone(), volume.policy().clone()];
            volume.activity.min_retention = Some(Retention::of_group(&policies));
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }

    pub(super) fn set_volume_activity(
        &mut self,
        id: VolumeId,
        activity: &VolumeActivity,
    ) -> Result<(), Refusal> {
        let old = self.need::<Volume>(id)?;
        let mut activity = activity.clone();
        let handled = |it: &VolumeActivity| it.release_point.as_ref().map(|point| point.last);
        if handled(&activity) < handled(&old.activity) {
            // A switch earlier in this group has made a newer record.
            activity.release_point.clone_from(&old.activity.release_point);
        }
        if activity.old_copies != old.activity.old_copies {
            self.forget_removed_copies(id, &mut activity);
        }
        let volume = Volume { activity, ..Volume::clone(old) };
        let name = volume.name();
        let phase = volume.operation().map(|it| it.phase);
        if phase.is_some() && volume.scope == VolumeScope::PerNode {
            return invalid(format!("volume {name} has a copy on each node"));
        }
        let is_last_pass = phase == Some(OperationPhase::Finishing);
        if is_last_pass && let Some(task) = self.tables.tasks_of_volume(&volume).next() {
            return invalid(format!("task {} may still write to volume {name}", task.name()));
        }
        self.resume_after_restore(&volume)?;
        self.update(volume, Writer::Planner)
    }

    /// Drops the records of old copies that no node has, unless they tell of a rewind.
    pub(super) fn forget_removed_copies(&self, id: VolumeId, activity: &mut VolumeActivity) {
        let records = &mut activity.old_copies;
        let recent = records.split_off(records.len().saturating_sub(RECENT_OLD_COPIES));
        let kept_rewinds = if self.level >= POSITION_LEVEL { MAX_REWINDS } else { 0 };
        let rewinds = records.iter().rev().filter(|old| old.is_rewind()).take(kept_rewinds);
        let rewinds = BTreeSet::from_iter(rewinds.map(|old| old.generation));
        records.retain(|old| {
            if rewinds.contains(&old.generation) {
                return true;
            }
            let mut copies = self.tables.nodes.into_iter().flat_map(|(_, node)| &node.volumes);
            copies.any(|it| {
                it.mark.is_some_and(|mark| mark.volume == id && old.describes(&it.name, &mark))
            })
        });
        records.extend(recent);
    }

    pub(super) fn report_volume_progress(
        &mut self,
        id: VolumeId,
        operation: OperationId,
        progress: OperationProgress,
    ) -> Result<(), Refusal> {
        let mut volume = Volume::clone(self.need::<Volume>(id)?);
        let kind = volume.operations().find(|it| it.id == operation).map(|it| it.kind);
        let Some(kind) = kind else { return Ok(()) };
        volume.activity.running_mut(kind).iter_mut().for_each(|it| it.progress = progress);
        self.update(volume, Writer::Report)
    }

    /// Records in the volumes of a task that it is orphaned, and so may still write to their current copies.
    pub(super) fn record_orphaned_writer(&mut self, task: &Task) -> Result<(), Refusal> {
        let lease_ends_at = task.enforced_lease().map(|it| self.at.after(it));
        let writer = OrphanedWriter {
            service: task.template.service_annotations.name.clone(),
            lease_ends_at,
        };
        let writes_longer = |other: &OrphanedWriter| {
            other.lease_ends_at.is_some_and(|other| lease_ends_at.is_none_or(|own| own > other))
        };
        for copy in task.volumes.iter().filter_map(|it| it.copy.as_ref()) {
            let volume = self.tables.volumes.get(&copy.volume).filter(|volume| {
                let is_current = volume.generation == copy.generation && volume.node == task.node;
                is_current
                    && volume.copy.has_data()
                    && volume.activity.orphaned_writer.as_ref().is_none_or(writes_longer)
            });
            let Some(mut volume) = volume.map(|it| Volume::clone(it)) else { continue };
            volume.activity.orphaned_writer = Some(writer.clone());
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }

    /// A node that is connected again stops the tasks that the managers no longer assign to it.
    pub(super) fn forget_orphaned_writers(&mut self, node: NodeId) -> Result<(), Refusal> {
        let volumes = self.tables.volumes_concerning(node);
        let affected =
            volumes.filter(|it| it.node == Some(node) && it.activity.orphaned_writer.is_some());
        for mut volume in affected.map(|it| Volume::clone(it)).collect::<Vec<_>>() {
            volume.activity.orphaned_writer = None;
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }

    /// After `--force-new-cluster` the state may be older than the copies, as after a restore. So
    /// volumes wait until each node has reported or is removed.
    pub(super) fn await_volume_reports(&mut self) -> Result<(), Refusal> {
        let nodes = self.tables.nodes.into_iter().map(|(_, node)| Node::clone(node));
        for node in nodes.collect::<Vec<_>>() {
            self.update(Node { unreported_since: self.index, ..node }, Writer::Report)?;
        }
        self.forget_volume_operations()
    }

    /// No restore finds the backups in a former repository, so they must not count.
    pub(super) fn forget_backups(&mut self) -> Result<(), Refusal> {
        let volumes = self.tables.volumes.into_iter().map(|(_, volume)| volume);
        let saved = volumes.filter(|it| {
            it.activity.last_backup.is_some() || !it.activity.damaged_snapshot.is_empty()
        });
        for mut volume in saved.map(|it| Volume::clone(it)).collect::<Vec<_>>() {
            volume.activity.last_backup = None;
            volume.activity.damaged_snapshot.clear();
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }

    /// Failures that advise a take-over are obsolete after it, and must not delay the next backup.
    pub(super) fn forget_refused_backups(&mut self) -> Result<(), Refusal> {
        let is_obsolete = |it: &OperationOutcome| matches!(&it.fault, Some(OperationFault::Copy(fault)) if fault.needs_take_over());
        let volumes = self.tables.volumes.into_iter().map(|(_, volume)| volume);
        let refused = volumes.filter(|it| it.activity.outcomes.iter().any(is_obsolete));
        for mut volume in refused.map(|it| Volume::clone(it)).collect::<Vec<_>>() {
            volume.activity.outcomes.retain(|it| !is_obsolete(it));
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }

    /// A restored state may be older than the copies, so it must neither continue an operation nor
    /// delete a copy.
    pub(super) fn forget_volume_operations(&mut self) -> Result<(), Refusal> {
        let volumes = self.tables.volumes.into_iter().map(|(_, volume)| Volume::clone(volume));
        let affected = |it: &Volume| it.operation().is_some() || !it.activity.spare.is_empty();
        for mut volume in volumes.filter(affected).collect::<Vec<_>>() {
            volume.activity.operation = None;
            self.resume_after_restore(&volume)?;
            volume.activity.spare = SpareCopies::default();
            volume.activity.standby_round = None;
            volume.activity.snapshot = None;
            self.update(volume, Writer::Planner)?;
        }
        Ok(())
    }
}
