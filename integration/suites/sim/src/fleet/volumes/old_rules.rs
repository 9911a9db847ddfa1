//! The rules by which version 0.9.0 removed copies, kept beside today's. Today's must never remove more.
//!
//! That version had two lists: a cleanup deleted the sources of moves, and nodes removed superseded copies. This
//! model follows the volumes' operations and standby copies, and never reads today's list.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_planner::obsolete_copies;
use swarm_state::Snapshot;
use swarm_types::object::volume::{CopyMark, CurrentCopy};
use swarm_types::object::volume_operation::OperationKind::{
    Convert, Failover, Move, Restore, Standby,
};
use swarm_types::object::volume_operation::{Operation, StandbyCopy};
use swarm_types::{ClusterTime, CopyId, NodeId, Volume, VolumeId};

const WEEK: Duration = Duration::from_hours(7 * 24);

#[derive(Default)]
pub(crate) struct OldRules(BTreeMap<VolumeId, Lists>);

#[derive(Default, Debug)]
struct Lists {
    moved_from: Vec<Moved>,
    superseded: Vec<Superseded>,
}

#[derive(Debug)]
struct Moved {
    node: NodeId,
    copy: CopyId,
    at: ClusterTime,
    /// Newer sources have pushed it out, or the volume has returned to its pool.
    is_due: bool,
}

#[derive(Debug)]
struct Superseded {
    node: NodeId,
    generation: u64,
    /// Empty for a copy that was current.
    name: String,
    /// What the node must do first.
    care: Care,
    awaits_round: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Care {
    Nothing,
    Compare,
    KeepSnapshot,
}

impl OldRules {
    /// Follows an entry, and checks what nodes must remove after it.
    pub(crate) fn note(&mut self, before: &Snapshot, after: &Snapshot) {
        for old in before.volumes() {
            let lists = self.0.entry(old.id).or_default();
            lists.follow(before, old, after.volume(&old.id).unwrap(), after.at());
        }
        for node in after.nodes() {
            for order in obsolete_copies(after, node.id) {
                let mark = node.volume(&order.name).unwrap().mark.unwrap();
                let care = match (&order.keep_as, order.snapshot.is_empty()) {
                    (Some(_), _) => Care::KeepSnapshot,
                    (None, false) => Care::Compare,
                    (None, true) => Care::Nothing,
                };
                let lists = &self.0[&mark.volume];
                let allowed = lists.removal(node.id, &order.name, mark, after.at());
                assert_eq!(Some(care), allowed, "0.9.0 would not give {order:?}: {lists:?}");
            }
        }
    }
}

impl Lists {
    fn follow(&mut self, view: &Snapshot, old: &Volume, new: &Volume, now: ClusterTime) {
        let has_ended = |it: &&Operation| new.operations().all(|other| other.id != it.id);
        let ended = Vec::from_iter(old.operations().filter(has_ended));
        let standby = old.activity.standby.as_ref();
        if new.generation != old.generation {
            return match ended.iter().find(|it| it.kind.switches_copy()) {
                Some(operation) => self.switch(view, old, operation, now),
                None => *self = Self::default(),
            };
        }
        for operation in ended {
            let outcome = new.activity.outcome(operation.kind).filter(|it| it.id == operation.id);
            let is_cheap = matches!(operation.kind, Standby | Convert)
                || operation.kind == Restore && operation.backup_source().is_none();
            if outcome.is_none_or(|it| it.fault.is_some()) {
                self.superseded.extend(is_cheap.then(|| named(operation.node, &operation.copy)));
            } else if operation.kind == Standby {
                let name = &new.activity.standby.as_ref().unwrap().name;
                self.leave(standby.filter(|it| it.name != *name));
                self.superseded.iter_mut().for_each(|it| it.awaits_round = false);
            }
        }
    }

    fn switch(&mut self, view: &Snapshot, old: &Volume, operation: &Operation, now: ClusterTime) {
        let standby = old.activity.standby.as_ref();
        let (Some(node), CurrentCopy::Recorded { id: copy, .. }) = (old.node, &old.copy) else {
            return *self = Self::default();
        };
        let current = |care| Superseded { generation: old.generation, care, ..named(node, "") };
        match operation.kind {
            Restore => {
                self.leave(standby);
                self.superseded.push(current(Care::KeepSnapshot));
                return;
            }
            Failover => {
                self.moved_from.retain(|it| standby.is_some_and(|s| it.at <= s.round_started_at));
                self.superseded.push(current(Care::Compare));
            }
            Move | Convert => {
                self.moved(
                    view,
                    old,
                    operation,
                    Moved { node, copy: *copy, at: now, is_due: false },
                );
            }
            _ => *self = Self::default(),
        }
        let leaves_pool = operation.kind == Convert && is_pooled(view, node, *copy);
        if leaves_pool {
            self.leave(standby);
        }
        self.superseded.iter_mut().for_each(|it| it.awaits_round = !leaves_pool);
    }

    fn moved(&mut self, view: &Snapshot, old: &Volume, operation: &Operation, source: Moved) {
        self.leave(old.activity.standby.as_ref().filter(|it| it.node == operation.node));
        for earlier in self.moved_from.iter_mut().filter(|it| it.node == operation.node) {
            earlier.is_due |= operation.kind == Move && is_pooled(view, earlier.node, earlier.copy);
        }
        self.moved_from.push(source);
        for oldest in self.moved_from.iter_mut().rev().filter(|it| !it.is_due).skip(3) {
            oldest.is_due = true;
        }
    }

    fn leave(&mut self, standby: Option<&StandbyCopy>) {
        let copy = standby.map(|it| Superseded { awaits_round: true, ..named(it.node, &it.name) });
        self.superseded.extend(copy);
    }

    /// `None` if the copy stays.
    fn removal(&self, node: NodeId, name: &str, mark: CopyMark, now: ClusterTime) -> Option<Care> {
        if let Some(source) = self.moved_from.iter().find(|it| it.copy == mark.id) {
            return (source.is_due || now.since(source.at) >= WEEK).then_some(Care::Nothing);
        }
        let record = self.superseded.iter().find(|it| {
            it.node == node
                && it.generation == mark.generation
                && (it.name.is_empty() || it.name == name)
        })?;
        (!record.awaits_round).then_some(record.care)
    }
}

fn named(node: NodeId, name: &str) -> Superseded {
    let name = name.to_owned();
    Superseded { node, generation: 0, name, care: Care::Nothing, awaits_round: false }
}

fn is_pooled(view: &Snapshot, node: NodeId, id: CopyId) -> bool {
    let mut copies = view.node(&node).into_iter().flat_map(|it| &it.volumes);
    copies.any(|it| it.is_pooled && it.mark.is_some_and(|mark| mark.id == id))
}
