//! The order in which the kernel kills containers when memory runs out.
//!
//! The kernel adds `oom_score_adj` to a process's share of the memory in thousandths, and kills the
//! process with the highest sum. Without scores, that is the largest process, which is usually the
//! database. No default is negative, because nodes in containers lack `CAP_SYS_RESOURCE`.

use crate::Task;
use crate::rehearsal::is_rehearsal_fork;
use crate::spec::mount::{Mount, MountKind, anonymous_volume};

/// Score of a rehearsal's containers, whatever their specs say. It is the highest, as for builds.
const REHEARSAL: i64 = 1000;
/// Score of containers without a reservation, and of restic and rsync.
pub const UNRESERVED: i64 = 900;
/// Highest score of a container with a reservation.
const MAX_RESERVED: i64 = 800;
/// Highest score of a container whose only volumes are anonymous. Most of those hold caches, some a database.
const ANONYMOUS: i64 = 400;
/// Lowest score of a container with a reservation.
const MIN_RESERVED: i64 = 100;
/// Score of the proxy and of containers with data. A lower score is host access, so deployers get none.
const PROTECTED: i64 = 0;

/// The `oom_score_adj` of a task's container on a host with `host_bytes` of memory.
#[must_use]
pub fn of(task: &Task, host_bytes: i64) -> i64 {
    let Some(spec) = task.spec().container() else { return UNRESERVED };
    let is_named = |it: &Mount| {
        !it.source.is_empty() && it.source != anonymous_volume(task.id.as_str(), &it.target)
    };
    let single = || task.volumes.iter().filter(|it| it.copy.is_some());
    // Managers do not track the volumes of plain containers.
    let holds_data = |it: &&Mount| match task.service() {
        Some(_) => single().any(|volume| volume.mount.target == it.target),
        None => it.kind == MountKind::Volume,
    };
    let volumes = || spec.mounts.iter().filter(holds_data);
    let by_reservation = match task.spec().resources.reservations.memory_bytes {
        ..=0 => UNRESERVED,
        // Only the use beyond the reservation counts against the task.
        bytes => (MAX_RESERVED - bytes.saturating_mul(1000) / host_bytes.max(1)).max(MIN_RESERVED),
    };
    if is_rehearsal_fork(&task.template.service_annotations) {
        REHEARSAL
    } else if spec.oom_score_adj != 0 {
        spec.oom_score_adj
    } else if volumes().any(is_named) || task.template.is_proxy() {
        PROTECTED
    } else if single().next().is_some() || volumes().next().is_some() {
        by_reservation.min(ANONYMOUS)
    } else {
        by_reservation
    }
}
