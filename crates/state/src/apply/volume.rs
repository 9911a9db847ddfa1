//! Volumes. These rules hold whatever a planner proposes: a task is assigned only to the node that
//! has the data of its `single` volumes, and only that node's report records a copy.

use std::sync::Arc;

use swarm_types::history::StackRevision;
use swarm_types::object::lease::VolumeLease;
use swarm_types::object::pool::PoolReport;
use swarm_types::object::volume::{
    CurrentCopy, ReportedVolume, TaskVolume, VolumeMount, VolumeScope,
};
use swarm_types::object::volume_image::inherit;
use swarm_types::object::volume_operation::{OperationKind, VolumeActivity};
use swarm_types::timeline::{POSITION_LEVEL, Position};
use swarm_types::volume_names::{SLOT, anonymous_name};
use swarm_types::{Node, NodeId, ObjectId, Refusal, SessionId, Task, TaskId, Volume, VolumeId};

use super::volume_operation::no_point_until;
use super::{Txn, Writer, invalid};

impl Txn {
    /// Binds the volumes of a task to its node, and returns the copies that the task must find.
    pub(super) fn bind_volumes(
        &mut self,
        node: NodeId,
        mounts: &[VolumeMount],
    ) -> Result<Vec<TaskVolume>, Refusal> {
        let bind = |mount: &VolumeMount| {
            let volume = self.bind_volume(node, &mount.name)?;
            let lease =
                self.volume_lease(&volume).map(|duration| VolumeLease { duration, index: 0 });
            let copy = volume.required_copy();
            Ok(TaskVolume { mount: mount.clone(), copy, image_guard: None, lease })
        };
        mounts.iter().map(bind).collect()
    }

    /// A restore or an import creates a volume before a task names it, and does not know its slot.
    pub(super) fn correct_slots(&mut self, task: &Task) -> Result<(), Refusal> {
        let mounts = task.spec().container().into_iter().flat_map(|it| &it.mounts);
        for mount in mounts.filter(|it| task.slot > 1 && it.source.contains(SLOT)) {
            let name = mount.source.replace(SLOT, &task.slot.to_string());
            let volume = self.tables.volume_by_name(&name).filter(|it| it.slot == 1);
            if let Some(volume) = volume.map(|it| Volume::clone(it)) {
                self.update(Volume { slot: task.slot, ..volume }, Writer::Planner)?;
            }
        }
        Ok(())
    }

    fn bind_volume(&mut self, node: NodeId, name: &str) -> Result<Volume, Refusal> {
        let Some(volume) = self.tables.volume_by_name(name) else {
            return invalid(format!("volume {name} does not exist"));
        };
        if let Some(operation) = volume.blocking_operation() {
            return invalid(format!("volume {name} waits for its {}", operation.kind.as_str()));
        }
        let mut volume = Volume::clone(volume);
        match self.tables.volume_node(&volume) {
            _ if volume.scope == VolumeScope::PerNode => return Ok(volume),
            Some(bound) if bound == node => return Ok(volume),
            Some(bound) => return invalid(format!("volume {name} is on node {bound}")),
            None => {}
        }
        let is_present = self.need::<Node>(node)?.volume(name).is_some();
        if volume.copy == CurrentCopy::Initial && is_present {
            volume.copy = CurrentCopy::Adopted(name.to_owned());
        }
        volume.node = Some(node);
        self.update(volume.clone(), Writer::Planner)?;
        // The node may have reported the copy for an earlier task, and does not report it again.
        self.record_copy(volume.id)?;
        Ok(Volume::clone(self.need::<Volume>(volume.id)?))
    }

    /// Adds the volumes that the image of an assigned task declares.
    pub(super) fn add_task_volumes(
        &mut self,
        id: TaskId,
        mounts: &[VolumeMount],
    ) -> Result<(), Refusal> {
        let task = Arc::clone(self.task(id)?);
        let node = match task.node {
            Some(node) if task.may_run() && task.wanted() => node,
            _ => return invalid(format!("task {id} is not about to run on a node")),
        };
        let is_new = |mount: &&VolumeMount| task.volumes.iter().all(|it| it.mount != **mount);
        let new: Vec<VolumeMount> = mounts.iter().filter(is_new).cloned().collect();
        for mount in &new {
            self.record_anonymous_path(&task, mount)?;
        }
        let added = self.bind_volumes(node, &new)?;
        let mut task = Task::clone(self.need::<Task>(id)?);
        task.volumes.extend(added);
        self.set_image_guards(&mut task);
        self.set_data_hostname(&mut task);
        self.update(task, Writer::Planner)
    }

    /// A restore or an import creates a volume without knowing that it is an anonymous one. Without its path and
    /// slot, it would be in no group, and so in no backup.
    fn record_anonymous_path(&mut self, task: &Task, mount: &VolumeMount) -> Result<(), Refusal> {
        let service = &task.template.service_annotations.name;
        let Some(volume) = self.tables.volume_by_name(&mount.name) else { return Ok(()) };
        let is_anonymous = mount.name == anonymous_name(service, task.slot, &mount.target);
        if !is_anonymous || !volume.anonymous_path.is_empty() {
            return Ok(());
        }
        let anonymous_path = mount.target.clone();
        let volume = Volume { anonymous_path, slot: task.slot, ..Volume::clone(volume) };
        self.update(volume, Writer::Planner)
    }

    pub(super) fn report_volumes(
        &mut self,
        id: NodeId,
        session: SessionId,
        volumes: &[ReportedVolume],
        pool: Option<&PoolReport>,
    ) -> Result<(), Refusal> {
        let node = self.need::<Node>(id)?;
        if node.session.as_ref().map(|present| present.id) != Some(session) {
            return Err(Refusal::Superseded(session));
        }
        if !volumes.is_sorted_by(|left, right| left.name < right.name) {
            return invalid("reported volumes must be sorted by name, each name once");
        }
        if node.volumes != volumes || node.pool.as_ref() != pool || node.unreported_since != 0 {
            let node = Node {
                volumes: volumes.to_vec(),
                pool: pool.cloned(),
                unreported_since: 0,
                ..(**node).clone()
            };
            self.update(node, Writer::Report)?;
        }
        self.forget_orphaned_writers(id)?;
        for mark in volumes.iter().filter_map(|it| it.mark) {
            if self.tables.volumes.get(&mark.volume).is_some_and(|it| it.node == Some(id)) {
                self.record_copy(mark.volume)?;
            }
        }
        Ok(())
    }

    /// Records the copy that the volume's node reports, if it is the current one.
    fn record_copy(&mut self, id: VolumeId) -> Result<(), Refusal> {
        let volume = self.need::<Volume>(id)?;
        let node = volume.node.and_then(|node| self.tables.nodes.get(&node));
        let reported = node.and_then(|node| node.volume(volume.name()));
        let mark = reported.and_then(|it| it.mark);
        let is_current = |mark: &_| volume.required_copy().is_some_and(|it| it.accepts(mark));
        let Some(mark) = mark.filter(is_current) else { return Ok(()) };
        let copy = CurrentCopy::Recorded { id: mark.id, revision: mark.revision };
        let guarded = if volume.policy().is_shared { None } else { reported };
        let mut images = guarded.map(|it| it.images.clone()).unwrap_or_default();
        inherit(&mut images, &volume.images);
        let mut folder = volume.folder.clone();
        if let Some((folder, found)) =
            folder.as_mut().zip(reported.and_then(|it| it.folder.as_ref()))
        {
            folder.mount.clone_from(&found.mount);
        }
        if copy == volume.copy && images == volume.images && folder == volume.folder {
            return Ok(());
        }
        let is_first = !matches!(volume.copy, CurrentCopy::Recorded { .. });
        let volume = Volume { copy, images, folder, ..(**volume).clone() };
        if !is_first {
            return self.update(volume, Writer::Report);
        }
        self.update_required_copies(&volume, &volume)?;
        self.update(volume.clone(), Writer::Report)?;
        self.renew_data_hostnames(&volume)
    }

    /// Updates the tasks that require the `old` copy to require the `new` copy.
    fn update_required_copies(&mut self, old: &Volume, new: &Volume) -> Result<(), Refusal> {
        let tasks: Vec<Task> = self.tables.tasks_of_volume(old).map(|it| (**it).clone()).collect();
        for mut task in tasks {
            let mounts = task.volumes.iter_mut().filter(|it| it.mount.name == new.name());
            mounts.for_each(|it| it.copy = new.required_copy());
            self.update(task, Writer::Planner)?;
        }
        Ok(())
    }

    pub(super) fn set_volume_scope(
        &mut self,
        id: VolumeId,
        scope: VolumeScope,
        node: Option<NodeId>,
    ) -> Result<(), Refusal> {
        if self.need::<Volume>(id)?.scope == scope {
            return Ok(());
        }
        self.end_routine(id)?;
        let old = Arc::clone(self.need::<Volume>(id)?);
        if old.folder.is_some() {
            return invalid(format!("volume {} is a host folder, which has one copy", old.name()));
        }
        let node = if scope == VolumeScope::Single { node } else { None };
        let copy = node.map_or(CurrentCopy::Initial, |_| CurrentCopy::Adopted(old.name().into()));
        let volume = Volume { scope, ..self.next_generation(&old, node, copy)? };
        self.update_required_copies(&old, &volume)?;
        self.update(volume, Writer::User)
    }

    /// Makes another copy the current one. The tasks on all other copies must have orders to stop.
    pub(super) fn replace_copy(
        &mut self,
        id: VolumeId,
        node: Option<NodeId>,
        copy: CurrentCopy,
    ) -> Result<(), Refusal> {
        self.end_routine(id)?;
        let old = self.need::<Volume>(id)?;
        if old.scope != VolumeScope::Single {
            return invalid(format!("volume {} has a copy on each node", old.name()));
        }
        let is_in_place = matches!(&copy, CurrentCopy::Adopted(name) if name == old.name());
        let must_stop = |task: &&Arc<Task>| task.wanted() && !(is_in_place && task.node == node);
        if let Some(task) = self.tables.tasks_mounting(old.name()).find(must_stop) {
            return Err(in_use(id, task));
        }
        // A host folder is known by its node and its path, also while it is empty.
        let folder_node =
            old.node.filter(|it| old.folder.is_some() && self.tables.nodes.get(it).is_some());
        let moves = old.node.zip(node).filter(|(from, to)| old.folder.is_some() && from != to);
        let volume = self.next_generation(old, node.or(folder_node), copy)?;
        if is_in_place {
            self.update_required_copies(&volume, &volume)?;
            self.update_leases(&volume)?;
        }
        self.update(volume.clone(), Writer::User)?;
        self.give_to_tasks(&volume)?;
        moves.map_or(Ok(()), |(from, to)| self.follow_folders(&volume, from, to))
    }

    /// The generation also exceeds those that nodes report, because a state that was restored from
    /// a backup can be older than the copies.
    fn next_generation(
        &self,
        old: &Volume,
        node: Option<NodeId>,
        copy: CurrentCopy,
    ) -> Result<Volume, Refusal> {
        old.busy_reason().map_or(Ok(()), invalid)?;
        if let Some(node) = node {
            self.need::<Node>(node)?;
        }
        let reported = self.tables.nodes.into_iter().flat_map(|(_, node)| &node.volumes);
        let marks = reported.filter_map(|it| it.mark).filter(|mark| old.is_older_than(mark));
        let highest = marks.map(|mark| mark.generation).fold(old.generation, u64::max);
        let generation = highest.saturating_add(1);
        let command = match copy {
            CurrentCopy::Empty => "reset",
            CurrentCopy::Initial => "a change of scope",
            CurrentCopy::Adopted(_) | CurrentCopy::Recorded { .. } => "adopt",
        };
        let mut activity = old.activity.clone();
        activity.leave_generation(old.generation, command, self.at);
        if let Some(left) = activity.old_copy_mut(old.generation) {
            let newest = self.tables.deployments_of(&old.stack).last();
            left.revision =
                newest.map(|it| StackRevision { deployment: it.id, number: it.revision });
            // An operation has recorded its own source.
            if left.cause.is_none() {
                left.continued_from = self.earlier_state(old, node, &copy);
            }
        }
        if old.history().is_some() {
            // A restore's own deployment needs no restore point. Any other switch leaves a release waiting.
            let cause = activity.old_copy_mut(old.generation).and_then(|it| it.cause);
            if cause == Some(OperationKind::Restore) {
                activity.release_point = Some(no_point_until(self.index));
            }
            activity.release_point.get_or_insert(no_point_until(old.meta.spec_version));
        }
        self.forget_removed_copies(old.id, &mut activity);
        activity.forget_failures();
        let lineage =
            if self.has_same_data(old, node, &copy) { old.activity.lineage } else { generation };
        // These copies have the data of the old generation, which may now be their only trace.
        let (standby, spare, orphaned_writer) = Default::default();
        let activity = VolumeActivity { lineage, standby, spare, orphaned_writer, ..activity };
        let removed_hostname = String::new();
        let images = if copy.has_data() { old.images.clone() } else { Vec::new() };
        Ok(Volume { node, copy, images, generation, removed_hostname, activity, ..old.clone() })
    }

    /// The state that the copy has, if it is the volume's standby copy or that of an earlier generation.
    fn earlier_state(
        &self,
        old: &Volume,
        node: Option<NodeId>,
        copy: &CurrentCopy,
    ) -> Option<Position> {
        let CurrentCopy::Adopted(name) = copy else { return None };
        let node = node.filter(|_| self.level >= POSITION_LEVEL)?;
        let standby = old.activity.standby.as_ref();
        if let Some(standby) = standby.filter(|it| it.node == node && it.name == *name) {
            return standby.position;
        }
        let mark = self.tables.nodes.get(&node)?.volume(name)?.mark?;
        let is_earlier = mark.volume == old.id && (1..old.generation).contains(&mark.generation);
        is_earlier.then(|| Position::end_of(old.id, mark.generation))
    }

    /// True if the copy stems from the volume's present lineage. The copies that moves, standby rounds
    /// and restores make have generation 0.
    fn has_same_data(&self, old: &Volume, node: Option<NodeId>, copy: &CurrentCopy) -> bool {
        let CurrentCopy::Adopted(name) = copy else { return false };
        let reported = node.and_then(|node| self.tables.nodes.get(&node)?.volume(name));
        // A database starts anew in its emptied folder, and the earlier backups must not expire.
        let kept =
            reported.filter(|it| it.folder.as_ref().is_none_or(|it| it.emptied_under.is_none()));
        let mark = kept.and_then(|it| it.mark);
        let lineage = old.activity.lineage..=old.generation;
        mark.is_some_and(|it| {
            it.volume == old.id && (it.generation == 0 || lineage.contains(&it.generation))
        })
    }

    pub(super) fn remove_volume(&mut self, id: VolumeId) -> Result<(), Refusal> {
        self.end_routine(id)?;
        let volume = self.need::<Volume>(id)?;
        volume.busy_reason().map_or(Ok(()), invalid)?;
        if let Some(task) = self.tables.tasks_mounting(volume.name()).find(|task| task.wanted()) {
            return Err(in_use(id, task));
        }
        self.remove::<Volume>(id)
    }

    /// The volumes of a removed node stay bound to it, so that their tasks wait.
    pub(super) fn mark_volumes_lost(
        &mut self,
        node: NodeId,
        hostname: &str,
    ) -> Result<(), Refusal> {
        let volumes = self.tables.volumes_concerning(node);
        let lost: Vec<_> = volumes.filter(|it| it.node == Some(node)).cloned().collect();
        lost.into_iter().try_for_each(|volume| {
            let volume = Volume { removed_hostname: hostname.to_owned(), ..(*volume).clone() };
            self.update(volume, Writer::Report)
        })
    }
}

fn in_use(id: VolumeId, task: &Task) -> Refusal {
    Refusal::InUse {
        object: ObjectId::Volume(id),
        user: format!("task {}", task.name()),
        by_task: true,
    }
}
