//! Bounds the requests and streams that run at the same time, for each user and for all of them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use swarm_types::UserId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum for all users. An open tab has one or two streams.
const MAX_REQUESTS: usize = 256;
/// Maximum for one user.
const MAX_REQUESTS_PER_USER: usize = 48;

#[derive(Debug)]
pub(crate) struct Limits {
    all: Arc<Semaphore>,
    /// A semaphore lives as long as one of its permits. `None` is the admin of a socket.
    by_user: Mutex<HashMap<Option<UserId>, Weak<Semaphore>>>,
}

/// Counts a request until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    _held: [OwnedSemaphorePermit; 2],
}

impl Default for Limits {
    fn default() -> Self {
        Self { all: Arc::new(Semaphore::new(MAX_REQUESTS)), by_user: Mutex::default() }
    }
}

impl Limits {
    /// `None` at a limit.
    pub(crate) fn admit(&self, user: Option<UserId>) -> Option<Permit> {
        let mut by_user = self.by_user.lock().unwrap_or_else(PoisonError::into_inner);
        by_user.retain(|_, it| it.strong_count() > 0);
        let own = by_user.get(&user).and_then(Weak::upgrade);
        let own = own.unwrap_or_else(|| Arc::new(Semaphore::new(MAX_REQUESTS_PER_USER)));
        by_user.insert(user, Arc::downgrade(&own));
        let own = own.try_acquire_owned().ok()?;
        Some(Permit { _held: [own, self.all.clone().try_acquire_owned().ok()?] })
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::IdSource;

    use super::*;

    #[test]
    fn a_user_at_its_limit_blocks_no_other_user() {
        let limits = Limits::default();
        let mut ids = IdSource::seeded(1);
        let all_of = |user| std::iter::from_fn(|| limits.admit(user)).collect::<Vec<_>>();

        let greedy = all_of(None);
        let others: Vec<Permit> = (0..9).flat_map(|_| all_of(Some(ids.draw()))).collect();

        assert_eq!(greedy.len(), MAX_REQUESTS_PER_USER);
        assert_eq!(greedy.len() + others.len(), MAX_REQUESTS);
        drop(greedy);
        assert!(limits.admit(None).is_some());
    }
}
