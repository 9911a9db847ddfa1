//! Permits of which one owner, such as a stack, can hold only a share.
//!
//! A fair queue would not be enough, because a backup holds its permit for hours.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore with a limit for each owner. An owner's backlog waits in its own queue, so it does not delay
/// other owners.
#[derive(Debug)]
pub struct Permits {
    all: Arc<Semaphore>,
    share: usize,
    by_owner: Mutex<HashMap<String, Arc<Semaphore>>>,
}

/// Returns to its [`Permits`] when it is dropped.
#[derive(Debug)]
pub struct Permit {
    _held: [Option<OwnedSemaphorePermit>; 2],
}

impl Permits {
    /// `total` permits, with at most `share` for one owner.
    #[must_use]
    pub fn new(total: usize, share: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(total)), share, by_owner: Mutex::default() }
    }

    /// Waits without a deadline for a permit.
    pub async fn acquire(&self, owner: &str) -> Permit {
        // The semaphores are never closed.
        let own = self.share_of(owner).acquire_owned().await.ok();
        Permit { _held: [own, self.all.clone().acquire_owned().await.ok()] }
    }

    /// `None` if all permits or the owner's share are used up.
    pub fn try_acquire(&self, owner: &str) -> Option<Permit> {
        let own = self.share_of(owner).try_acquire_owned().ok()?;
        Some(Permit { _held: [own, self.all.clone().try_acquire_owned().ok()?].map(Some) })
    }

    fn share_of(&self, owner: &str) -> Arc<Semaphore> {
        let mut by_owner = self.by_owner.lock().unwrap_or_else(PoisonError::into_inner);
        by_owner.retain(|_, it| Arc::strong_count(it) > 1);
        let entry = by_owner.entry(owner.to_owned());
        entry.or_insert_with(|| Arc::new(Semaphore::new(self.share))).clone()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn backlog_of_one_owner_delays_no_other_owner() {
        let permits = Permits::new(3, 2);
        let held = ["blog", "blog"].map(|it| permits.try_acquire(it).unwrap());
        let mut backlog = Box::pin(permits.acquire("blog"));
        assert!(backlog.as_mut().now_or_never().is_none());

        let other = permits.acquire("shop").now_or_never();

        assert!(other.is_some() && permits.try_acquire("mail").is_none());
        drop(held);
        assert!(backlog.now_or_never().is_some());
    }
}
