//! The changes that return one service to its previous spec, for a user or after a failed update.

use swarm_state::Snapshot;
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::UpdateStatus;
use swarm_types::{Change, Service};

use crate::facts::exposure::keep_narrower;

/// The rollback of one service.
pub(crate) struct ServiceRollback {
    pub(crate) changes: Vec<Change>,
    /// The ports that stay as they are.
    pub(crate) warnings: Vec<String>,
}

impl ServiceRollback {
    /// The state refuses the changes if the service has no previous spec.
    pub(crate) fn of(view: &Snapshot, service: &Service, status: UpdateStatus) -> Self {
        let id = service.id;
        let status = Box::new(status);
        // A new spec would start a run of a job.
        if let Some(mut spec) = service.previous_spec().filter(|it| !it.mode.is_job()).cloned() {
            let warnings = keep_narrower(view, &mut spec, service);
            if !warnings.is_empty() {
                // The login of an update that has not completed may be the reason for its rollback.
                if service.current_revision().is_some_and(|it| it.has_completed) {
                    spec = spec.with_current_login(&service.spec);
                }
                let revision = Change::ReviseService(id, Box::new(spec), RevisionKind::Rollback);
                let changes = vec![revision, Change::SetUpdateStatus(id, status)];
                return Self { changes, warnings };
            }
        }
        Self { changes: vec![Change::RollbackService(id, status)], warnings: Vec::new() }
    }
}
