//! Keeps tasks with their data.
//!
//! | module | question |
//! |---|---|
//! | [`policy`] | What do a volume's labels ask for, and who may set them? |
//! | [`placement`] | Which node has the data, and where can a task or a copy go? |
//! | [`writers`] | Which services write to it, and may they do so together? |
//! | [`images`] | Which image has changed its files, and which may start on them? |
//! | [`copies`] | Can its current copy and its standby copy be used, and may it be removed? |
//! | [`operations`] | How does it move, get saved, come back or fail over? |
//! | [`fork`] | How does another stack start on a copy of it? |
//! | [`cluster_restore`] | How does a restored cluster get it back? |
//!
//! [`crate::facts::mounts`] names the volumes of a spec, and [`review`] checks a new spec against all of the above.
//! `timeline` and `rehearsal` also decide on deployments, so they are in higher layers.
//!
//! `swarm-state` binds a volume to the node of its first task, and refuses every assignment to
//! another node. So a mistake here makes a task wait; it cannot separate a task from recorded data.

pub(crate) mod cluster_restore;
pub(crate) mod copies;
pub(crate) mod data_refusal;
pub(crate) mod fork;
pub(crate) mod images;
pub(crate) mod operations;
mod pauses;
pub(crate) mod placement;
pub(crate) mod policy;
pub(crate) mod refusal;
mod review;
pub(crate) mod writers;

pub use copies::recovery::{recovery_advice, removal_caveat};
pub use copies::removal::{forget_volume, release_volume};
pub(crate) use copies::repository::may_have_pruned;
pub use copies::repository::repository_refusal;
pub use copies::status::{VolumeState, VolumeStatus, volume_statuses};
pub(crate) use operations::failover::conditions::fails_over_by_itself;
pub use operations::running::VolumeDecision;
pub use operations::{
    JobReport, OperationRequest, adopted_copies, cancel_operation, moved_copies, obsolete_copies,
    report_job, start_operation, volume_jobs,
};
pub use pauses::announced_pauses;
pub use placement::folders::tied_services;
pub use placement::image_volumes;
pub use policy::labels::{missing_repository, update_labels};
pub use review::{VolumeReview, review_volumes, scope_change};
pub(crate) use review::{review_declared, review_kept};
pub use writers::instances::check_volume_writers;
pub use writers::orphan::check_orphaned_writer;
