//! Bounds on the commands and readers of a node.

use std::sync::Arc;

use swarm_access::Caller;
use tokio::sync::Semaphore;
use tonic::Request;

use super::{MAX_CONCURRENT_EXECS, MAX_CONCURRENT_READERS};

/// Viewers and deployers have their own permits, so that they cannot lock admins out.
#[derive(Debug, Default)]
pub(crate) struct PermitsByRole {
    of_admins: Permits,
    of_others: Permits,
}

impl PermitsByRole {
    pub(crate) fn of<T>(&self, request: &Request<T>) -> &Permits {
        match request.extensions().get::<Arc<Caller>>() {
            Some(caller) if !caller.is_admin() => &self.of_others,
            _ => &self.of_admins,
        }
    }
}

/// The calls that may still begin.
#[derive(Debug)]
pub(crate) struct Permits {
    pub(crate) execs: Arc<Semaphore>,
    pub(crate) readers: Arc<Semaphore>,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            execs: Arc::new(Semaphore::new(MAX_CONCURRENT_EXECS)),
            readers: Arc::new(Semaphore::new(MAX_CONCURRENT_READERS)),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::Role;

    use super::*;
    use crate::tasks::permit;

    #[test]
    fn deployer_with_all_its_commands_running_does_not_lock_admins_out() {
        let permits = PermitsByRole::default();
        let exec = |role| {
            let (mut caller, mut request) = (Caller::local_admin(), Request::new(()));
            caller.rights.role = role;
            request.extensions_mut().insert(Arc::new(caller));
            permit(&permits.of(&request).execs, "commands")
        };

        let _running: Vec<_> =
            (0..MAX_CONCURRENT_EXECS).map(|_| exec(Role::Deployer).unwrap()).collect();

        assert!(exec(Role::Deployer).is_err());
        assert!(exec(Role::Admin).is_ok());
    }
}
