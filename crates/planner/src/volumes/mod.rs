//! Keeps tasks with their data.
//!
//! [`crate::facts::mounts`] names the volumes of a spec, and [`locate`] finds the node with a volume's data. The
//! scheduler asks [`placement`] which nodes can run a task. The control API asks [`review`] about a
//! new spec, and [`removal`] whether a volume may go. [`operations`] moves, saves and restores a
//! [`group`] of volumes, as their [`labels`] or a user ask. [`standby`] and [`failover`] say whether a failover is
//! possible, and [`status`] whether tasks can use a volume.
//! A [`declaration`] gives a volume its labels and its stack.
//! [`folders`] keeps services with the folders of a host, and [`holders`] passes storage from one service to
//! another.
//!
//! `swarm-state` binds a volume to the node of its first task, and refuses every assignment to
//! another node. So a mistake here makes a task wait; it cannot separate a task from recorded data.

pub(crate) mod automatic;
pub(crate) mod backup_hook;
pub(crate) mod creation;
pub(crate) mod data_refusal;
pub(crate) mod declaration;
pub(crate) mod downgrade;
pub(crate) mod failover;
pub(crate) mod folders;
pub(crate) mod group;
pub(crate) mod history;
pub(crate) mod history_status;
pub(crate) mod holders;
pub(crate) mod images;
pub(crate) mod instances;
mod labels;
mod locate;
pub(crate) mod members;
pub(crate) mod operations;
mod orphan;
pub(crate) mod other_stacks;
mod pauses;
pub(crate) mod placement;
pub(crate) mod pool;
pub(crate) mod program;
pub(crate) mod protection;
pub(crate) mod recovery;
pub(crate) mod refusal;
mod removal;
mod repository;
mod review;
mod servers;
pub(crate) mod standby;
mod status;
mod target;
pub(crate) mod writers;

pub(crate) use failover::fails_over_by_itself;
pub use folders::tied_services;
pub use instances::check_volume_writers;
pub use labels::{missing_repository, update_labels};
pub use operations::running::VolumeDecision;
pub use operations::{
    JobReport, OperationRequest, adopted_copies, cancel_operation, moved_copies, obsolete_copies,
    report_job, start_operation, volume_jobs,
};
pub use orphan::check_orphaned_writer;
pub use pauses::announced_pauses;
pub use placement::image_volumes;
pub use recovery::{recovery_advice, removal_caveat};
pub use removal::{forget_volume, release_volume};
pub(crate) use repository::may_have_pruned;
pub use repository::repository_refusal;
pub use review::{VolumeReview, review_volumes, scope_change};
pub(crate) use review::{review_declared, review_kept};
pub use status::{VolumeState, VolumeStatus, volume_statuses};
