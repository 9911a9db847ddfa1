//! A stack is a fork as a whole, or not at all. Admission may have seen an older state, so this is checked here.

use swarm_types::Refusal;
use swarm_types::fork::Fork;
use swarm_types::spec::Annotations;

use super::{Txn, invalid};
use crate::attributes::Attribute;
use crate::index::Tables;

impl Tables {
    /// See [`crate::Snapshot::fork_of`].
    pub(crate) fn fork_of(&self, stack: &str) -> Option<&Fork> {
        let volumes = self.volumes_with_prefix(&format!("{stack}_")).filter(|it| it.stack == stack);
        let mut all =
            self.any_service_in(stack).into_iter().chain(volumes.map(|it| &it.annotations));
        all.find_map(|it| it.fields.fork.as_ref())
    }

    fn any_service_in(&self, stack: &str) -> Option<&Annotations> {
        let mut services = self.services_having(Attribute::InStack(stack.to_owned()));
        services.next().map(|it| &it.spec.annotations)
    }
}

impl Txn {
    /// Checks the annotations that a service gets. `old` is `None` for a new service.
    pub(super) fn need_same_fork(
        &self,
        old: Option<&Annotations>,
        new: &Annotations,
    ) -> Result<(), Refusal> {
        let stack = new.stack();
        let own = new.fields.fork.as_ref();
        let fits_stack = match self.tables.fork_of(stack) {
            Some(fork) => own == Some(fork),
            None => own.is_none() || self.tables.any_service_in(stack).is_none(),
        };
        let stays = old.is_none_or(|old| {
            old.fields.fork.as_ref() == own && (own.is_none() || old.stack() == stack)
        });
        if fits_stack && stays {
            return Ok(());
        }
        invalid(format!(
            "service {} cannot join or leave a fork: deploy it in another stack",
            new.name
        ))
    }
}
