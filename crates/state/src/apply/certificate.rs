//! Certificates of host names.

use swarm_types::{Certificate, CertificateId, Refusal};

use super::{Txn, Writer};

impl Txn {
    pub(super) fn set_certificate(&mut self, new: &Certificate) -> Result<(), Refusal> {
        match self.tables.certificates.get(&new.id).map(|old| old.meta.clone()) {
            Some(meta) => self.update(Certificate { meta, ..new.clone() }, Writer::Planner),
            None => self.create(new.clone()),
        }
    }

    pub(super) fn remove_certificate(&mut self, id: CertificateId) -> Result<(), Refusal> {
        self.need::<Certificate>(id)?;
        self.remove::<Certificate>(id)
    }
}
