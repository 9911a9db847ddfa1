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
    /// Looks at the revisions after `number`, the revision of the change.
    pub(super) fn of(service: &'s Service, number: u64) -> Self {
        let own = service.revision(number);
        let own_scales = own.is_some_and(|own| own.scales);
        let own_only_scales = own.is_some_and(|own| own.scales && !own.kind.changes_release());
        let supersedes = |later: &Revision| {
            // Another number of replicas replaces the one that the change has set.
            if later.scales && own_scales {
                return true;
            }
            // A new release supersedes every change except mere scaling.
            later.kind.changes_release() && !own_only_scales
        };
        let is_automatic = |revision: &Revision| revision.author.is_empty();
        let later = || service.revisions.iter().filter(|revision| revision.number > number);
        Self {
            superseded_by: later().find(|revision| !is_automatic(revision) && supersedes(revision)),
            rollback: later()
                .find(|revision| is_automatic(revision) && revision.kind == RevisionKind::Rollback),
        }
    }
}
