//! The order in which the kernel kills containers when memory runs out.
//!
//! The kernel adds `oom_score_adj` to a process's share of the memory in thousandths, and kills the
//! process with the highest sum. See `docs/decisions/0073-memory.md`.

use crate::Task;
use crate::spec::mount::MountKind;

/// Score of containers without a reservation, and of restic and rsync. Only builds have a higher one.
pub const UNRESERVED: i64 = 900;
/// Highest score of a container with a reservation.
const MAX_RESERVED: i64 = 800;
/// Lowest score of a container with a reservation.
const MIN_RESERVED: i64 = 100;
/// Score of the proxy and of containers with data. A lower score is host access, so deployers get none.
const PROTECTED: i64 = 0;

/// The `oom_score_adj` of a task's container on a host with `host_bytes` of memory.
#[must_use]
pub fn of(task: &Task, host_bytes: i64) -> i64 {
    let Some(spec) = task.spec().container() else { return UNRESERVED };
    let has_data = match task.service() {
        Some(_) => task.volumes.iter().any(|it| it.copy.is_some()),
        // Managers do not track the volumes of plain containers.
        None => spec.mounts.iter().any(|it| it.kind == MountKind::Volume),
    };
    let reserved = task.spec().resources.reservations.memory_bytes;
    if spec.oom_score_adj != 0 {
        spec.oom_score_adj
    } else if has_data || task.template.is_proxy() {
        PROTECTED
    } else if reserved > 0 {
        // Only the use beyond the reservation counts against the task.
        (MAX_RESERVED - reserved.saturating_mul(1000) / host_bytes.max(1)).max(MIN_RESERVED)
    } else {
        UNRESERVED
    }
}
