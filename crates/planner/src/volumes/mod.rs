//! Keeps tasks with their data.
//!
//! [`mounts`] names the volumes of a spec, and [`locate`] finds the node with a volume's data. The
//! scheduler asks [`placement`] which nodes can run a task. The control API asks [`review`] about a
//! new spec, and [`release`] about the removal of a volume. [`operations`] moves, saves and restores a
//! [`group`] of volumes, as their [`labels`] or a user ask. [`standby`] says whether a failover is possible.
//! [`folders`] keeps services with the folders of a host.
//!
//! `swarm-state` binds a volume to the node of its first task, and refuses every assignment to
//! another node. So a mistake here makes a task wait; it cannot separate a task from recorded data.

pub(crate) mod folders;
pub(crate) mod group;
pub(crate) mod handover;
pub(crate) mod images;
pub(crate) mod instances;
mod labels;
mod locate;
pub(crate) mod members;
pub(crate) mod mounts;
pub(crate) mod operations;
pub(crate) mod other_stacks;
pub(crate) mod placement;
pub(crate) mod recovery;
mod release;
mod repository;
mod review;
pub(crate) mod standby;
pub(crate) mod writers;

pub use folders::tied_services;
pub use instances::check_volume_writers;
pub use labels::{missing_repository, update_labels};
pub use locate::{VolumeState, VolumeStatus, volume_statuses};
pub(crate) use operations::auto_failover::fails_over_by_itself;
pub use operations::{
    JobReport, OperationRequest, VolumeDecision, adopted_copies, cancel_operation,
    check_orphaned_writer, moved_copies, report_job, start_operation, volume_jobs,
};
pub use placement::image_volumes;
pub use recovery::recovery_advice;
pub use release::{forget_volume, release_volume};
pub use repository::repository_refusal;
pub use review::{VolumeReview, review_volumes, scope_change};
