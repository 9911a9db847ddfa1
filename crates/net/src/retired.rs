//! Namespaces of ended tasks, which a host with many connections removes later and in batches.
//!
//! The kernel walks its whole conntrack table when a link goes down or a namespace ends, if that
//! namespace has any entry. With 200,000 entries each walk takes as long as the start of a container.
//! So a retired namespace keeps its links up, cut off from all networks, while its entries expire.
//! The host's links of a batch go down together, and the kernel starts at most 17 walks for that.
//!
//! Only an open file holds a retired namespace, so it ends with the daemon. If another program holds
//! it too, the next repair removes its link.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::netlink::{Socket, conntrack};
use crate::{names, netns};

/// From this number of entries on, a walk takes several milliseconds.
pub(crate) const BUSY: usize = 10_000;
const MAX_NAMESPACES: usize = 256;
/// Number of namespaces that are removed together. The newest ones stay, since they still have
/// entries.
const BATCH: usize = 192;
/// A bridge takes 1,023 ports. The rest is for new tasks, while the kernel removes namespaces.
const MAX_PORTS: usize = 896;
/// The sysctl for the seconds that a task's namespace tracks a closed TCP connection. The entry only
/// serves a repeated FIN. With the default of 120, most namespaces of a batch would have entries.
pub(crate) const TIME_WAIT: (&str, &str) =
    ("net/netfilter/nf_conntrack_tcp_timeout_time_wait", "10");
/// Shortest time between two visits of all namespaces.
const COUNT_INTERVAL: Duration = Duration::from_secs(2);

/// The retired namespaces of a host.
#[derive(Debug, Default)]
pub(crate) struct Retired {
    /// Each with the id of its task, oldest first.
    namespaces: Mutex<VecDeque<(String, File)>>,
    /// The number of entries in the namespaces of tasks and of the mesh, and when they were counted.
    inside: Mutex<Option<(Instant, usize)>>,
}

impl Retired {
    /// Whether the calling thread's namespace and those in `dir` track many connections together.
    pub(crate) fn is_busy(&self, dir: &Path) -> bool {
        let own = conntrack::count().unwrap_or_default();
        own >= BUSY || own + self.count_inside(dir) >= BUSY
    }

    fn count_inside(&self, dir: &Path) -> usize {
        let mut inside = self.inside.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, count)) = inside.filter(|(at, _)| at.elapsed() < COUNT_INTERVAL) {
            return count;
        }
        // A namespace may be removed at any time.
        let count = |file: &String| {
            let netns = netns::find(&dir.join(file)).ok()??;
            netns::visit(&netns, || Ok(conntrack::count())).ok()?
        };
        let count = netns::list(dir).unwrap_or_default().iter().filter_map(count).sum();
        *inside = Some((Instant::now(), count));
        count
    }

    pub(crate) fn push(&self, id: &str, netns: File) {
        self.all().push_back((id.to_owned(), netns));
    }

    /// Removes namespaces if there are too many, on a host with this number of tasks.
    pub(crate) fn trim(&self, tasks: usize) {
        let batch: Vec<_> = {
            let mut all = self.all();
            let count = surplus(all.len(), tasks);
            all.drain(..count).collect()
        };
        if !batch.is_empty() {
            // A failure only costs time.
            let _ = Socket::open().and_then(|mut socket| conntrack::reap(&mut socket));
        }
    }

    /// Removes all namespaces if the host is no longer busy.
    pub(crate) fn release(&self, dir: &Path) {
        let is_empty = self.all().is_empty();
        if !is_empty && !self.is_busy(dir) {
            self.all().clear();
        }
    }

    /// The names of the host's links to the namespaces.
    pub(crate) fn links(&self) -> BTreeSet<String> {
        self.all().iter().map(|(id, _)| names::link(id)).collect()
    }

    fn all(&self) -> MutexGuard<'_, VecDeque<(String, File)>> {
        self.namespaces.lock().unwrap_or_else(PoisonError::into_inner)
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
