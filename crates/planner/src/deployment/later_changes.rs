//! Finds what has happened to a service since the revision that a command waits for.

use swarm_types::Service;
use swarm_types::object::revision::{Revision, RevisionKind};

/// The revisions of a service after one change.
pub(super) struct LaterChanges<'s> {
    /// The first revision by a user that replaced the change.
    pub(super) superseded_by: Option<&'s Revision>,
    /// The automatic rollback of the change.
    pub(super) rollback: Option<&'s Revision>,
}

impl<'s> LaterChanges<'s> {
    /// `number` is the revision of the change. A new release supersedes every change except scaling, which
    /// only another number of replicas supersedes.
    pub(super) fn of(service: &'s Service, number: u64) -> Self {
        let own = service.revision(number);
        let has_scaled = own.is_some_and(|it| it.scales);
        let has_only_scaled = own.is_some_and(|it| it.scales && !it.kind.changes_release());
        let supersedes = |later: &&Revision| {
            if later.scales && has_scaled {
                return true;
            }
            later.kind.changes_release() && !has_only_scaled
        };
        let later = || service.revisions.iter().filter(|it| it.number > number);
        Self {
            superseded_by: later().filter(|it| !it.author.is_empty()).find(supersedes),
            rollback: later().find(|it| it.author.is_empty() && it.kind == RevisionKind::Rollback),
        }
    }
}
