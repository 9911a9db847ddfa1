//! Keeps a builder within the memory that the other containers neither use nor reserve.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swarm_runtime::{OomCounters, SpareMemory};
use swarm_types::TaskId;
use swarm_types::text::binary_size;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

use super::BuildHost;
use crate::Membership;

/// The limit follows the other containers at this interval. In between, the builder's OOM score protects them.
const INTERVAL: Duration = Duration::from_secs(1);

/// The memory limit of one builder. It has no effect on a host without a memory cgroup.
#[derive(Debug)]
pub(super) struct MemoryLimit(Option<SpareMemory>);

impl MemoryLimit {
    pub(super) fn of(host: &BuildHost, builder: &str) -> Self {
        Self(host.runtime.spare_memory(builder))
    }

    /// Updates the limit of the running builder. Resolves when the builder needs more than is left for it.
    pub(super) async fn enforce(&self, host: &Arc<BuildHost>) {
        while let Some(spare) = self.0.clone() {
            let host = host.clone();
            let updated = spawn_blocking(move || spare.update(|id| reservation(&host, id))).await;
            match updated.unwrap_or_else(|error| Err(error.into())) {
                Ok(()) => sleep(INTERVAL).await,
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => return,
                Err(error) => {
                    warn!(%error, "cannot limit the memory of a builder");
                    break;
                }
            }
        }
        std::future::pending().await
    }

    pub(super) fn counters(&self) -> OomCounters {
        self.0.as_ref().map(SpareMemory::counters).unwrap_or_default()
    }

    /// Whether the kernel has killed a process of the builder since the `earlier` reading.
    pub(super) fn has_lost_process(&self, earlier: OomCounters) -> bool {
        self.0.as_ref().is_some_and(|it| it.has_lost_process(earlier))
    }

    /// The error of a build that ran out of memory.
    pub(super) fn shortage(&self) -> String {
        let limit = self.0.as_ref().and_then(SpareMemory::limit);
        let limit = limit.map(|it| format!(", at most {}", binary_size(it))).unwrap_or_default();
        format!(
            "the build ran out of memory: it gets only what the node's containers neither use nor \
             reserve{limit}; run fewer jobs in its steps, or build on another machine"
        )
    }
}

/// The bytes that a task or a plain container reserves.
fn reservation(host: &BuildHost, id: TaskId) -> u64 {
    let of_task = match &*host.membership.borrow() {
        Membership::Member(member) => member
            .tasks
            .borrow()
            .get(&id)
            .map(|it| it.task.spec().resources.reservations.memory_bytes),
        _ => None,
    };
    let of_container = host.containers.spec(id).map(|it| it.resources.reservations.memory_bytes);
    of_container.or(of_task).and_then(|bytes| bytes.try_into().ok()).unwrap_or(0)
}
