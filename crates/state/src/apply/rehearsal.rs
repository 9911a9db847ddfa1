//! Rehearsals. Their records have no [`Meta`](swarm_types::Meta), so their own version orders the writes.

use swarm_types::Refusal;
use swarm_types::rehearsal::{Rehearsal, Trigger};

use super::{Txn, invalid};
use crate::Snapshot;

impl Txn {
    pub(super) fn set_rehearsal(&mut self, new: &Rehearsal) -> Result<(), Refusal> {
        let all = &self.tables.side.rehearsals;
        let position =
            all.binary_search_by(|old| (&old.stack, old.trigger).cmp(&(&new.stack, new.trigger)));
        let stored = position.ok().map(|index| &all[index]);
        if new.version.checked_sub(1) != Some(stored.map_or(0, |old| old.version)) {
            return invalid(format!("the rehearsal of stack {} has changed", new.stack));
        }
        if stored.is_some_and(|old| old.is_active() && old.id != new.id) {
            return invalid(format!("stack {} is being rehearsed", new.stack));
        }
        // A record that only reports a verdict needs no turn, and neither does a cleanup.
        let is_in_the_way = |old: &&Rehearsal| {
            let needs_fork = old.outcome.is_none() || old.stack == new.stack && old.is_active();
            needs_fork && (&old.stack, old.trigger) != (&new.stack, new.trigger)
        };
        if new.outcome.is_none()
            && let Some(other) = all.iter().find(is_in_the_way)
        {
            return invalid(format!("stack {} is being rehearsed", other.stack));
        }
        self.tables.edit_side(|side| match position {
            Ok(index) => side.rehearsals[index] = new.clone(),
            Err(index) => side.rehearsals.insert(index, new.clone()),
        });
        Ok(())
    }

    /// Forgets what rehearsals have shown about a removed stack, so that a later one of that name doesn't inherit
    /// it. A record stays while its fork may exist.
    pub(super) fn forget_rehearsals(&mut self, stack: &str) {
        if self.tables.side.rehearsals.iter().all(|it| it.stack != stack) {
            return;
        }
        self.tables.edit_side(|side| {
            side.rehearsals.retain(|it| it.stack != stack || it.is_active() || it.keeps_fork);
            for rehearsal in side.rehearsals.iter_mut().filter(|it| it.stack == stack) {
                rehearsal.last_success = None;
                rehearsal.earlier_failure = None;
            }
        });
    }
}

impl Snapshot {
    /// The latest rehearsal of each stack and trigger, sorted by both. A record with a fork may outlive
    /// its stack.
    #[must_use]
    pub fn rehearsals(&self) -> &[Rehearsal] {
        &self.tables().side.rehearsals
    }

    /// The latest rehearsal of a stack for a trigger.
    #[must_use]
    pub fn rehearsal(&self, stack: &str, trigger: Trigger) -> Option<&Rehearsal> {
        self.rehearsals().iter().find(|it| it.stack == stack && it.trigger == trigger)
    }

    /// The rehearsal that runs, or else one that removes its fork.
    #[must_use]
    pub fn active_rehearsal(&self) -> Option<&Rehearsal> {
        self.rehearsals().iter().filter(|it| it.is_active()).min_by_key(|it| it.phase)
    }

    /// The active rehearsal whose fork is `stack`.
    #[must_use]
    pub fn rehearsal_on(&self, stack: &str) -> Option<&Rehearsal> {
        self.rehearsals().iter().find(|it| it.is_active() && it.fork() == stack)
    }
}
