//! All writes to volumes, and the invariants that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::volume::CurrentCopy;
use swarm_types::{CopyId, TaskId, Timestamp, Volume, VolumeId};

use super::old_rules::OldRules;
use super::points::Freezes;
use super::repository::Repository;
use super::restores::Moments;
use super::{Disk, Writes};
use crate::fleet::agent::Agent;

/// The data that users may rely on.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The writes that the current copy of each volume must have.
    acknowledged: BTreeMap<VolumeId, Writes>,
    /// The content of the copies that jobs have made, by name.
    published: BTreeMap<String, Writes>,
    pub(super) repository: Repository,
    pub(super) moments: Moments,
    pub(super) freezes: Freezes,
    old_rules: OldRules,
    /// Tasks on nodes that were down at a forced switch. They may write to the old copy.
    given_up: BTreeSet<TaskId>,
    /// The task that made each write. The number of a write is its index.
    authors: Vec<TaskId>,
    /// Whether the replicas of a service may share a copy.
    has_replicas: bool,
}

impl Ledger {
    pub(crate) fn new(has_replicas: bool) -> Self {
        Self { has_replicas, ..Self::default() }
    }

    /// The author of each write in a copy, newest first.
    pub(crate) fn writers(&self, disk: &Disk, id: CopyId) -> impl Iterator<Item = TaskId> {
        let copy = disk.copies.values().find(|it| it.mark.id == id).unwrap();
        copy.writes.iter().rev().map(|write| self.authors[*write])
    }

    /// The wall clock of a node. It counts writes, and is hours away from every other clock.
    pub(super) fn clock(&self, agent: usize) -> Timestamp {
        let offset = Duration::from_hours(u64::try_from(agent + 1).unwrap());
        Timestamp(i64::try_from(self.authors.len()).unwrap()).after(offset)
    }

    pub(super) fn note_published(&mut self, name: &str, writes: &Writes) {
        self.published.insert(name.to_owned(), writes.clone());
    }

    /// Follows an entry. Only a restore and a failover may give up writes.
    pub(crate) fn note(&mut self, before: &Snapshot, after: &Snapshot) {
        self.old_rules.note(before, after);
        let mut has_rewound = false;
        for old in before.volumes() {
            let is_switched = after.volume(&old.id).unwrap().generation != old.generation;
            let switch = old.operation().filter(|it| is_switched && !it.kind.has_last_pass());
            let Some(operation) = switch else { continue };
            let writes = &self.published[&operation.copy];
            self.repository.note_rewind(old, operation, writes.clone());
            let replaced = self.acknowledged.insert(old.id, writes.clone());
            self.moments.note_switch(before, after, old, replaced.unwrap_or_default());
            let lost = before.tasks_mounting(old.name()).filter(|task| before.is_lost(task));
            self.given_up.extend(lost.filter(|_| operation.force).map(|task| task.id));
            has_rewound = true;
        }
        if has_rewound {
            self.repository.rehearse_restore(after);
        }
    }

    /// Lets each running container of a node write. It must be the only one of its service on its
    /// copy, which is the current one and has all writes.
    pub(crate) fn write(&mut self, view: &Snapshot, agent: &mut Agent) {
        let mut writers = BTreeMap::new();
        for container in agent.containers.values().filter(|it| it.runs()) {
            let task = &container.task;
            for id in &container.copies {
                let slot = self.has_replicas.then_some(task.slot);
                let other = writers.insert((*id, task.service(), slot), task.id);
                assert_eq!(other, None, "{task:?} is a second writer");
                let copy = agent.disk.copies.values_mut().find(|it| it.mark.id == *id).unwrap();
                let volume = view.volume(&copy.mark.volume).unwrap();
                let write = self.authors.len();
                self.authors.push(task.id);
                copy.writes.push(write);
                if matches!(volume.copy, CurrentCopy::Recorded { id: it, .. } if it == *id) {
                    let acknowledged = self.acknowledged.entry(volume.id).or_default();
                    acknowledged.push(write);
                    assert!(copy.writes == *acknowledged, "{task:?} runs without its data");
                } else {
                    let may = self.given_up.contains(&task.id) || view.node(&agent.node).is_none();
                    assert!(may, "{task:?} does not run on the current copy of {volume:?}");
                }
            }
        }
    }

    /// The current copy of each volume has all writes, during a move and after it. Only a wiped disk
    /// may lack that copy, or the recorded standby copy.
    pub(crate) fn check(&self, view: &Snapshot, agents: &[Agent]) {
        for (id, acknowledged) in &self.acknowledged {
            let volume = view.volume(id).unwrap();
            assert!(volume.copy.has_data(), "{volume:?} would start empty");
            if let Some(standby) = &volume.activity.standby
                && let Some(Agent { disk, .. }) = agents.iter().find(|it| it.node == standby.node)
            {
                let exists = disk.was_wiped || disk.copies.contains_key(&standby.name);
                assert!(exists, "{volume:?} has lost its standby copy");
            }
            let Some(agent) = agents.iter().find(|it| Some(it.node) == volume.node) else {
                continue;
            };
            match current_writes(agent, volume) {
                Some(found) => assert!(found == acknowledged, "{volume:?} has lost writes"),
                None => assert!(agent.disk.was_wiped, "{volume:?} has no copy"),
            }
        }
    }
}

fn current_writes<'a>(agent: &'a Agent, volume: &Volume) -> Option<&'a Writes> {
    let named = agent.disk.accepted(volume.name(), &volume.required_copy()?);
    let copy = match &volume.copy {
        CurrentCopy::Adopted(source) => named.or_else(|| agent.disk.copies.get(source)),
        _ => named,
    };
    copy.map(|copy| &copy.writes)
}
