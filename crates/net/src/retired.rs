//! Namespaces of ended tasks, which a host with many connections removes later and in batches.
//!
//! The kernel walks its whole conntrack table when a link goes down or a namespace ends, if that
//! namespace has any entry. With 200,000 entries each walk takes as long as the start of a container.
//! So a retired namespace keeps its links up, cut off from all networks, while its entries expire.
//! The host's links of a batch go down together, and the kernel starts at most 17 walks for that.
//!
//! Only an open file holds a retired namespace, so it ends with the daemon.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::netlink::conntrack;

/// From this number of entries in the host's namespace on, a walk takes several milliseconds.
pub(crate) const BUSY: usize = 10_000;
const MAX_NAMESPACES: usize = 256;
/// Number of namespaces that are removed together. The newest ones stay, since they still have
/// entries.
const BATCH: usize = 192;
/// A bridge takes 1,023 ports. The rest is for new tasks, while the kernel removes namespaces.
const MAX_PORTS: usize = 896;

/// Whether the calling thread's namespace tracks many connections.
pub(crate) fn is_busy() -> bool {
    conntrack::count().is_some_and(|count| count >= BUSY)
}

/// The retired namespaces, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Retired(Mutex<VecDeque<File>>);

impl Retired {
    pub(crate) fn push(&self, netns: File) {
        self.all().push_back(netns);
    }

    /// Removes namespaces if there are too many, on a host with this number of tasks.
    pub(crate) fn trim(&self, tasks: usize) {
        let mut all = self.all();
        let count = surplus(all.len(), tasks);
        all.drain(..count);
    }

    pub(crate) fn clear(&self) {
        self.all().clear();
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<File>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Number of the oldest namespaces to remove.
const fn surplus(retired: usize, tasks: usize) -> usize {
    if retired + tasks > MAX_PORTS {
        retired
    } else if retired >= MAX_NAMESPACES {
        BATCH
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_go_in_batches_and_leave_the_bridge_to_tasks() {
        assert_eq!(surplus(255, 100), 0);
        assert_eq!(surplus(256, 100), 192);
        assert_eq!(surplus(100, 800), 100);
        assert_eq!(surplus(0, 1000), 0);
    }
}
