//! Restores of whole stacks. These rules hold whatever a planner proposes: users cannot change the services
//! meanwhile, and the services that a restore has stopped start again in the write that ends it.

use std::collections::BTreeSet;

use swarm_types::object::service::RunState;
use swarm_types::{Change, Object, Refusal, Volume};

use super::{Txn, invalid};
use crate::event::Event;
use crate::index::Tables;

impl Tables {
    /// Why the stack's services must not change now; `None` unless the stack is being restored.
    pub(crate) fn restore_in_progress(&self, stack: &str) -> Option<String> {
        let mut volumes = self.volumes.into_iter().map(|(_, volume)| volume);
        let volume = volumes.find(|it| it.stack_restore().is_some_and(|it| it.name == stack))?;
        Some(format!(
            "stack {stack} is being restored: wait for that, or run `swarm volume cancel {}`",
            volume.name()
        ))
    }
}

impl Txn {
    /// Starts the stopped services if writing `new` ends the volume's restore.
    pub(super) fn resume_after_restore(&mut self, new: &Volume) -> Result<(), Refusal> {
        let next = new.activity.operation.as_ref().map(|it| it.id);
        let old = self.need::<Volume>(new.id)?.activity.operation.as_ref();
        let ended = old.filter(|it| Some(it.id) != next).and_then(|it| it.stack_restore());
        let mut stopped = ended.map(|it| it.stopped.clone()).unwrap_or_default();
        stopped.retain(|id| self.tables.services.get(id).is_some_and(|it| it.removal.is_none()));
        stopped.into_iter().try_for_each(|id| self.set_run_state(id, RunState::Starting))
    }

    /// Refuses new specs, in the events from `first` on, and orders to start for a stack that is being restored.
    pub(super) fn check_stack_restores(
        &self,
        changes: &[Change],
        first: usize,
    ) -> Result<(), Refusal> {
        // The events would also show the start that follows when one restore replaces another.
        let started = changes.iter().filter_map(|change| match change {
            Change::SetRunState(id, RunState::Starting) => self.tables.services.get(id),
            _ => None,
        });
        let stacks = self.events.iter().skip(first).filter_map(|event| match event {
            Event::Created(Object::Deployment(new)) => Some(new.stack()),
            Event::Created(Object::Service(new)) => Some(new.spec.annotations.stack()),
            Event::Updated { old: Object::Service(old), new: Object::Service(new) } => {
                (old.spec != new.spec).then(|| old.spec.annotations.stack())
            }
            _ => None,
        });
        let stacks = stacks.chain(started.map(|it| it.spec.annotations.stack()));
        let mut stacks = BTreeSet::from_iter(stacks).into_iter().filter(|it| !it.is_empty());
        stacks.find_map(|it| self.tables.restore_in_progress(it)).map_or(Ok(()), invalid)
    }
}
