//! Removes an unreferenced network, secret or config.

use swarm_planner::authorize_write;
use swarm_state::{Removal, Snapshot};
use swarm_types::{Change, ObjectId, RequestId};
use tonic::Status;

use super::Control;
use super::outcome::was_applied;
use crate::errors;

/// Converts the field `prune` of a request.
pub(super) const fn removal(prune: bool) -> Removal {
    if prune { Removal::Prune } else { Removal::Named }
}

impl Control {
    /// Returns warnings; a retry has none. `check` has the rules for the kind of the object.
    pub(super) async fn remove_unneeded(
        &self,
        request: RequestId,
        object: ObjectId,
        change: Change,
        removal: Removal,
        check: impl FnOnce(&Snapshot) -> Result<(), Status> + Send,
    ) -> Result<Vec<String>, Status> {
        let snapshot = self.view(false).await?.snapshot;
        let mut warnings = Vec::new();
        if !was_applied(&snapshot, request)? {
            check(&snapshot)?;
            match snapshot.check_removal(object, removal) {
                Ok(found) => warnings = found,
                Err(refusal) if removal == Removal::Prune => {
                    return Err(self.with_names(&errors::refused(&refusal)));
                }
                // If the update completed first, a proposal would succeed without the warning.
                Err(refusal) => {
                    // The proxy and the state may have a more specific reason.
                    let changes = [change];
                    authorize_write(&snapshot, &self.principal, &changes)
                        .map_err(|it| self.with_names(&errors::rejected(&it)))?;
                    let refusal = snapshot.after(&changes).err().unwrap_or(refusal);
                    return Err(self.with_names(&errors::refused(&refusal)));
                }
            }
        }
        self.change(request, Vec::new(), change).await?;
        Ok(warnings)
    }
}
