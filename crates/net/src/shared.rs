//! The host with the locks that keep repairs apart from the work on tasks.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use swarm_types::fault::HostFault;
use swarm_types::object::host_facts::HostFacts;
use tokio::sync::{Notify, OwnedRwLockReadGuard, OwnedSemaphorePermit, RwLock, Semaphore};

use crate::error::NetError;
use crate::host::HostNetwork;
use crate::netns::on_thread;

/// Maximum number of namespaces that are changed in parallel. More would gain little, because of the kernel's
/// global lock on links.
const PARALLEL: usize = 8;

/// How long a task that stops serving may still answer datagrams.
pub(crate) const REPLIES: Duration = Duration::from_millis(100);

/// State that [`crate::Net`] shares with its background tasks.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) host: HostNetwork,
    /// Locked for reading during work on one task, and for writing during a repair.
    gate: Arc<RwLock<()>>,
    threads: Arc<Semaphore>,
    /// Notified when there are stale connections.
    pub(crate) stale: Notify,
    /// Facts and warnings from the last check of the host.
    pub(crate) seen: Mutex<Seen>,
}

/// Result of the last check of the host.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    pub(crate) facts: HostFacts,
    /// One sentence each.
    pub(crate) warnings: Vec<HostFault>,
}

/// A guard that permits work on one task.
struct Turn {
    _gate: OwnedRwLockReadGuard<()>,
    _thread: OwnedSemaphorePermit,
}

impl Shared {
    pub(crate) fn new(host: HostNetwork) -> Self {
        Self {
            host,
            gate: Arc::new(RwLock::new(())),
            threads: Arc::new(Semaphore::new(PARALLEL)),
            stale: Notify::new(),
            seen: Mutex::default(),
        }
    }

    pub(crate) async fn work<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&HostNetwork) -> Result<T, NetError> + Send + 'static,
    ) -> Result<T, NetError> {
        let closed = |_| NetError::kernel("wait for a turn", io::ErrorKind::BrokenPipe.into());
        let thread = Arc::clone(&self.threads).acquire_owned().await.map_err(closed)?;
        let turn = Turn { _gate: Arc::clone(&self.gate).read_owned().await, _thread: thread };
        let shared = Arc::clone(self);
        on_thread(move || {
            // The thread holds the turn, because it continues even if its caller has stopped
            // waiting.
            let _turn = turn;
            work(&shared.host)
        })
        .await
    }

    /// Restores all shared objects and all cluster networks. No task is changed at the same time. Returns how
    /// long tasks were blocked.
    pub(crate) async fn repair(self: &Arc<Self>) -> Result<Duration, NetError> {
        self.alone(|host| {
            let start = Instant::now();
            // Restore the operator's rules before the published ports.
            let published = host.call_user_chain().and(host.repair_published());
            host.repair().and(host.repair_networks()).and(published).map(|()| start.elapsed())
        })
        .await
    }

    /// Runs `work` while no task is changed.
    pub(crate) async fn alone<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&HostNetwork) -> Result<T, NetError> + Send + 'static,
    ) -> Result<T, NetError> {
        let gate = Arc::clone(&self.gate).write_owned().await;
        let shared = Arc::clone(self);
        on_thread(move || {
            let _gate = gate;
            work(&shared.host)
        })
        .await
    }
}
