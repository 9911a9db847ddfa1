//! Keeps tasks with their data.
//!
//! [`mounts`] names the volumes of a spec, and [`locate`] finds the node with a volume's data. The
//! scheduler asks [`placement`] which nodes can run a task. The control API asks [`review`] about a
//! new spec, and [`release`] about the removal of a volume. [`operations`] moves, saves and restores a
//! [`group`] of volumes, as their [`labels`] or a user ask. [`standby`] says whether a failover is possible.
//!
//! `swarm-state` binds a volume to the node of its first task, and refuses every assignment to
//! another node. So a mistake here makes a task wait; it cannot separate a task from recorded data.

mod group;
mod labels;
mod locate;
pub(crate) mod mounts;
pub(crate) mod operations;
pub(crate) mod placement;
mod release;
mod review;
mod standby;

pub use labels::{missing_repository, update_labels};
pub use locate::{VolumeState, VolumeStatus, volume_statuses};
pub use operations::{
    JobReport, NO_REPOSITORY, OperationRequest, VolumeDecision, adopted_copies, cancel_operation,
    check_orphaned_writer, moved_copies, report_job, start_operation, volume_jobs,
};
pub use placement::image_volumes;
pub use release::{Removal, release_volume};
pub use review::{VolumeReview, review_volumes, scope_change};
