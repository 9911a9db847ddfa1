//! Secrets and configs. Their data never changes, only their labels. A newer version gets the name.

use swarm_types::spec::Annotations;
use swarm_types::spec::secret::PayloadSpec;
use swarm_types::{Payload, Refusal};

use super::{Txn, Writer, invalid};
use crate::index::Stored;

impl Txn {
    pub(super) fn update_payload<P: Payload + Stored>(
        &mut self,
        id: <P as Stored>::Id,
        spec: &P::Spec,
    ) -> Result<(), Refusal> {
        let mut payload = P::clone(self.need::<P>(id)?);
        payload.spec_mut().annotations_mut().copy_labels(spec.annotations());
        if payload.spec() != spec {
            return invalid(format!("only updates to labels are allowed on a {}", P::KIND));
        }
        self.update(payload, Writer::User)
    }

    pub(super) fn rename_payload<P: Payload + Stored>(
        &mut self,
        id: <P as Stored>::Id,
        annotations: &Annotations,
    ) -> Result<(), Refusal> {
        let mut payload = P::clone(self.need::<P>(id)?);
        payload.spec_mut().annotations_mut().clone_from(annotations);
        self.update(payload, Writer::User)
    }

    pub(super) fn remove_payload<P: Stored>(&mut self, id: P::Id) -> Result<(), Refusal> {
        self.need::<P>(id)?;
        self.need_unused(P::object_id(id))?;
        self.remove::<P>(id)
    }
}
