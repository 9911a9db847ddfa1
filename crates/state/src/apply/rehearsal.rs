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
        // A record that only reports a verdict may be written beside the active one, but not over it.
        let takes_turn = new.is_active() || stored.is_some_and(Rehearsal::is_active);
        if let Some(other) = all.iter().find(|old| old.is_active() && old.id != new.id)
            && takes_turn
        {
            return invalid(format!("stack {} is being rehearsed", other.stack));
        }
        self.tables.edit_side(|side| match position {
            Ok(index) => side.rehearsals[index] = new.clone(),
            Err(index) => side.rehearsals.insert(index, new.clone()),
        });
        Ok(())
    }
}

impl Snapshot {
    /// The latest rehearsal of each stack and trigger, sorted by both. A record outlives its stack.
    #[must_use]
    pub fn rehearsals(&self) -> &[Rehearsal] {
        &self.tables().side.rehearsals
    }

    /// The latest rehearsal of a stack for a trigger.
    #[must_use]
    pub fn rehearsal(&self, stack: &str, trigger: Trigger) -> Option<&Rehearsal> {
        self.rehearsals().iter().find(|it| it.stack == stack && it.trigger == trigger)
    }

    /// The rehearsal that runs or removes its fork. There is at most one.
    #[must_use]
    pub fn active_rehearsal(&self) -> Option<&Rehearsal> {
        self.rehearsals().iter().find(|it| it.is_active())
    }

    /// The active rehearsal, if `stack` is its fork.
    #[must_use]
    pub fn rehearsal_on(&self, stack: &str) -> Option<&Rehearsal> {
        self.active_rehearsal().filter(|it| it.fork() == stack)
    }
}
