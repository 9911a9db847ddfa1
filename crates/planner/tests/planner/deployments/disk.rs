//! The copies on the only node of a rig, which applies the guards of images as an agent does.
//!
//! A task writes when it starts. With `flush` in its image it writes when it stops, and with `idle` never.

use std::collections::BTreeMap;

use swarm_planner::{JobReport, adopted_copies, obsolete_copies, report_job, volume_jobs};
use swarm_types::object::volume::{CopyMark, ReportedVolume};
use swarm_types::object::volume_operation::PhaseResult;
use swarm_types::volume_names::is_incoming_copy;
use swarm_types::{Change, CopyId, IdSource, NodeId, Task, TaskState};

use crate::world::World;

/// Each copy by its name, with the number of its writes.
#[derive(Default)]
pub(super) struct Disk {
    copies: BTreeMap<String, (ReportedVolume, u64)>,
    /// The managers learn of the writes of a failed task only at the next start.
    pub(super) reports_late: bool,
}

impl Disk {
    /// Gives all records the orders of a cluster that was restored from this one.
    pub(super) fn raise_epochs(&mut self) {
        for record in self.copies.values_mut().flat_map(|(copy, _)| &mut copy.images) {
            record.order.epoch += 1;
        }
    }

    /// Adopts the restored copies, and finishes one phase of each job. A restored copy has no checkpoints.
    pub(super) fn work(&mut self, world: &mut World) {
        let view = world.view();
        let node = view.nodes().next().expect("a node").id;
        for volume in adopted_copies(&view, node) {
            let (copy, _) = self.copies.entry(volume.name().to_owned()).or_default();
            // The volume of a fork has had no copy before.
            let first = CopyMark { volume: volume.id, generation: 0, id: CopyId::MIN, revision: 0 };
            volume.name().clone_into(&mut copy.name);
            copy.images.clear();
            copy.mark =
                Some(CopyMark { generation: volume.generation, ..copy.mark.unwrap_or(first) });
            self.copies.retain(|name, _| !is_incoming_copy(name, volume.name()));
            self.report(world, node);
        }
        for job in volume_jobs(&view, node) {
            let operation = job.volumes[0].operation().expect("it has one");
            let parts = job.volumes.iter().filter_map(|volume| volume.operation());
            for part in parts.filter(|part| part.restore.is_some()) {
                let name = part.copy.clone();
                self.copies
                    .insert(name.clone(), (ReportedVolume { name, ..Default::default() }, 0));
                self.report(world, node);
            }
            let snapshots = vec![job.id.to_string()];
            let done =
                JobReport::Done(PhaseResult { snapshots, ..PhaseResult::of(operation.phase) });
            let ids = &mut IdSource::seeded(1);
            let decision = report_job(&world.view(), node, job.id, &done, ids, world.clock());
            world.change_all(decision.changes);
        }
    }

    /// Removes the copies that the managers list as obsolete.
    pub(super) fn remove_obsolete(&mut self, world: &mut World) {
        let view = world.view();
        let node = view.nodes().next().expect("a node").id;
        for copy in obsolete_copies(&view, node) {
            self.copies.remove(&copy.name);
            self.report(world, node);
        }
    }

    /// Returns false if the task must wait before the state `next`.
    pub(super) fn step(&mut self, world: &mut World, task: &Task, next: TaskState) -> bool {
        let view = world.view();
        let mut may_go_on = true;
        for volume in &task.volumes {
            let (Some(guard), Some(required)) = (&volume.image_guard, &volume.copy) else {
                continue;
            };
            let name = volume.mount.name.clone();
            let generation = required.generation;
            let mut others = view.tasks_mounting(&name);
            let is_busy = others.any(|it| !it.wanted() && it.status.has_process());
            let (copy, writes) = self.copies.entry(name.clone()).or_default();
            let mark =
                CopyMark { volume: required.volume, generation, id: CopyId::MIN, revision: 0 };
            copy.name = name;
            copy.is_pooled |= copy.mark.is_none() && required.needs_pool;
            copy.mark = Some(mark);
            let checkpoint = *writes + 1;
            let has = |word: &str| guard.image.contains(word);
            let has_changed = |since: u64| since != checkpoint;
            if next == TaskState::Failed && !self.reports_late {
                copy.images.iter_mut().for_each(|it| it.drop_changed(has_changed));
            } else if next.is_terminal() {
                *writes += u64::from(has("flush") && task.status.has_process());
            } else if is_busy || guard.check(&mut copy.images, has_changed).is_some() {
                may_go_on = false;
            } else if next == TaskState::Running {
                guard.record_start(&mut copy.images, checkpoint);
                *writes += u64::from(!has("flush") && !has("idle"));
            }
        }
        self.report(world, task.node.expect("the task is assigned"));
        may_go_on
    }

    fn report(&self, world: &mut World, node: NodeId) {
        let view = world.view();
        let session = view.node(&node).and_then(|it| it.session.as_ref()).expect("a session").id;
        let volumes = self.copies.values().map(|(copy, _)| copy.clone()).collect();
        world.change(Change::ReportVolumes { node, session, volumes, pool: None });
    }
}
