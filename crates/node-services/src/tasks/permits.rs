//! Bounds on the commands, readers and copies of a node.

use std::sync::Arc;

use swarm_access::Caller;
use swarm_runtime::Permit;
use swarm_types::{Role, Stacks};
use tonic::metadata::BinaryMetadataValue;
use tonic::{Request, Status};

/// Metadata of a command that a manager relays for a deployer: its [`owner`]. A detached command outlives the
/// call, so only its node can count it.
pub(super) const OWNER: &str = "swarm-owner-bin";

/// Permits for concurrent calls of one kind.
#[derive(Debug)]
pub(crate) struct Permits {
    what: &'static str,
    of_admins: swarm_runtime::Permits,
    /// The pool for viewers of all stacks. A log collector reads every container of its node.
    of_monitors: swarm_runtime::Permits,
    of_others: swarm_runtime::Permits,
}

impl Permits {
    /// `what` names the calls in a refusal.
    pub(crate) fn new(total: usize, what: &'static str) -> Self {
        let [of_admins, of_monitors, of_others] =
            [total, total, total / 4].map(|share| swarm_runtime::Permits::new(total, share));
        Self { what, of_admins, of_monitors, of_others }
    }

    pub(crate) fn take<T>(&self, request: &Request<T>) -> Result<Permit, Status> {
        let caller = request.extensions().get::<Arc<Caller>>();
        let pool = match caller.map(|it| (it.rights.role, &it.rights.stacks)) {
            None if relayed_owner(request).is_some() => &self.of_others,
            None | Some((Role::Admin, _)) => &self.of_admins,
            Some((Role::Viewer, Stacks::All)) => &self.of_monitors,
            Some(_) => &self.of_others,
        };
        let full =
            || Status::resource_exhausted(format!("too many {} run here already", self.what));
        pool.try_acquire(&owner(request)).ok_or_else(full)
    }
}

/// The key of the caller's share. Callers with the same stacks have the same key, and so share their permits.
pub(crate) fn owner<T>(request: &Request<T>) -> String {
    let Some(caller) = request.extensions().get::<Arc<Caller>>() else {
        return relayed_owner(request).unwrap_or_default();
    };
    match &caller.rights.stacks {
        Stacks::All => caller.to_string(),
        Stacks::Only(stacks) => Vec::from_iter(stacks.iter().map(String::as_str)).join(","),
    }
}

/// The value of [`OWNER`] for a call that is relayed; `None` for an admin.
pub(crate) fn owner_to_relay<T>(request: &Request<T>) -> Option<BinaryMetadataValue> {
    let is_limited = !request.extensions().get::<Arc<Caller>>()?.is_admin();
    is_limited.then(|| BinaryMetadataValue::from_bytes(owner(request).as_bytes()))
}

fn relayed_owner<T>(request: &Request<T>) -> Option<String> {
    String::from_utf8(request.metadata().get_bin(OWNER)?.to_bytes().ok()?.into()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployer_at_its_limit_locks_out_neither_other_stacks_nor_admins() {
        let permits = Permits::new(8, "commands");
        let take_all = |role, stack: &str| {
            let mut caller = Caller::local_admin();
            let mut request = Request::new(());
            caller.rights.role = role;
            caller.rights.stacks = Stacks::Only([stack.into()].into());
            request.extensions_mut().insert(Arc::new(caller));
            Vec::from_iter(std::iter::from_fn(|| permits.take(&request).ok()))
        };

        let held = ["a", "a", "b", "c", "d", "e"].map(|stack| take_all(Role::Deployer, stack));

        assert_eq!(held.each_ref().map(Vec::len), [2, 0, 2, 2, 2, 0]);
        assert_eq!(take_all(Role::Admin, "").len(), 8);
        let mut relayed = Request::new(());
        relayed.metadata_mut().insert_bin(OWNER, BinaryMetadataValue::from_bytes(b"a"));
        assert!(permits.take(&relayed).is_err());
    }
}
