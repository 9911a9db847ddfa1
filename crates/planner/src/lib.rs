//! All decisions of the cluster, as pure functions of a snapshot.
//!
//! [`plan()`] reads a [`Snapshot`](swarm_state::Snapshot) and returns the changes to propose. It has
//! no clock, no timers and no memory. The caller passes the time, and ids come from an
//! [`IdSource`](swarm_types::IdSource). A delay is returned as [`Plan::wake_at`], so no timer is
//! lost with a leader. Planning again after applying a plan returns no changes.
//!
//! [`round()`] does the same for the objects in [`Dirty`], which collects them from events. So its
//! cost depends on the number of changes and not on the size of the cluster. The stages of a round
//! are, in this order: allocate for networks and nodes; evict; operations on volumes; reap, allocate and orchestrate each
//! service, including updates; schedule; ask for verdicts; drive deployments and rehearsals; keep the proxy. Each task is decided on at most once in a round. A round with
//! nothing to decide may move tasks to nodes with fewer tasks, see [`moves`].
//!
//! [`explain`] shows whether each node can run a task, with the same filters. [`replaced_tasks`] returns the
//! tasks that an update would replace. [`admit`] turns a request with specs into one group of changes.
//! [`service_progress`] says whether a service has converged. [`problems()`] lists what is wrong.
//! [`plan_restore`] chooses the snapshots for the volumes of a restored cluster.
//!
//! The top-level modules form no import cycle, which the layout test checks. From the lowest layer up:
//!
//! | module | subject |
//! |---|---|
//! | `facts` | what all stages read: constraints, mounts, slots, sidecars |
//! | `plan` | the changes of a round, their builder, and the disruption budget |
//! | `fit` | whether a node can run a task |
//! | `proxy` | the proxy's service, the status of routes, and request counts |
//! | `stack_removal` | the order in which the services of a stack are removed |
//! | `data` | volumes and host folders: where they are, who writes them, and their moves, backups, failovers and forks |
//! | `allocate` | subnets, addresses and ports |
//! | `schedule` | the scheduler: a node for each task |
//! | `review` | conflicts of a changed spec |
//! | `orchestrate` | the tasks of services: creation, updates, restarts, eviction and deletion |
//! | `deployment` | releases and rollbacks of stacks |
//! | `timeline` | the earlier state to which each volume goes back |
//! | `admission` | entry point for new specs |
//! | `rehearsal` | releases and backups that are tried on a fork |
//! | `round` | entry point for the leader: runs the stages for what has changed |
//! | `problems` | entry point for what is wrong, and for the forecast of a host's loss |
//!
//! The leader's driver proposes the changes, retries and waits.
//!
//! # Example
//!
//! The leader's loop in miniature: plan, apply, and repeat until nothing is left to do. Here it
//! creates two tasks for a new service and assigns them to the only node.
//!
//! ```
//! use swarm_planner::{Scope, plan};
//! use swarm_state::State;
//! use swarm_types::object::node::NodeState;
//! use swarm_types::spec::node::NodeRole;
//! use swarm_types::spec::service::{ServiceMode, ServiceSpec};
//! use swarm_types::{Change, IdSource, Service, TaskState};
//!
//! let mut ids = IdSource::seeded(1);
//! let mut node = testkit::objects::node(ids.draw(), NodeRole::Worker);
//! node.status.state = NodeState::Ready;
//! let mut spec = ServiceSpec::default();
//! spec.annotations.name = "web".into();
//! spec.mode = ServiceMode::Replicated { replicas: 2 };
//! let web = Service::new(ids.draw(), spec);
//! let mut view = State::new().snapshot().after(&[
//!     Change::CreateNode(Box::new(node.clone())),
//!     Change::CreateService(Box::new(web.clone())),
//! ])?;
//!
//! for round in 0.. {
//!     let plan = plan(&view, Scope::All, &mut ids, view.at());
//!     if plan.groups.is_empty() {
//!         break;
//!     }
//!     assert!(round < 10, "the plans do not converge");
//!     for group in &plan.groups {
//!         view = view.after(&group.changes)?;
//!     }
//! }
//!
//! let tasks = view.tasks_of_service(&web.id);
//! let tasks: Vec<_> = tasks.map(|task| (task.slot, task.node, task.status.state)).collect();
//! assert_eq!(
//!     tasks,
//!     [(1, Some(node.id), TaskState::Assigned), (2, Some(node.id), TaskState::Assigned)]
//! );
//! # Ok::<(), swarm_types::Refusal>(())
//! ```

#![warn(missing_docs)]

mod admission;
mod allocate;
mod data;
mod deployment;
mod facts;
mod fit;
mod orchestrate;
mod plan;
mod problems;
mod proxy;
mod rehearsal;
mod review;
mod round;
mod schedule;
mod stack_removal;
mod timeline;

pub use admission::image_metadata::{ImageReadings, images_to_read};
pub use admission::refusal::{InvalidRequest, RequestConflict, TemplateFault, UnsupportedRequest};
pub use admission::restore::{StackRestorePlan, StackRestoreRequest, admit_restore};
pub use admission::{
    AdmissionContext, Rejection, Submission, Submitted, admit, admit_spec, as_proposed,
    authorize_write, retry_warnings,
};
pub use allocate::default_mtu;
pub use data::cluster_restore::{
    RecordedVolume, RepositoryListing, RestoreSource, Survivor, SurvivorSearch, VolumeRestore,
    catalog_source, constraints_to_waive, has_new_copy, plan_restore, unreported_address,
    unsaved_data,
};
pub use data::copies::pool::{departures, log_awaits_stop, pending_conversions};
pub use data::copies::recovery::{left_writes_warning, lost_with};
pub use data::data_refusal::{DiscardRefusal, ImageVolumeRefusal};
pub use data::fork::refusal::ForkRefusal;
pub use data::images::automatic::export_warnings;
pub use data::operations::failover::automatic::delay_failovers;
pub use data::operations::refusal::OperationRefusal;
pub use data::placement::folder_volumes::{check_folder_node, record_folders};
pub use data::placement::members::{check_per_node, check_reset};
pub use data::policy::history::history_policies;
pub use data::policy::history_status::{HistoryStatus, history_statuses};
pub use data::refusal::{VolumeRefusal, WriterRefusal};
pub use data::{
    JobReport, OperationRequest, VolumeDecision, VolumeReview, VolumeState, VolumeStatus,
    adopted_copies, announced_pauses, cancel_operation, check_orphaned_writer,
    check_volume_writers, forget_volume, image_volumes, missing_repository, moved_copies,
    obsolete_copies, recovery_advice, release_volume, removal_caveat, report_job,
    repository_refusal, review_volumes, scope_change, start_operation, tied_services,
    update_labels, volume_jobs, volume_statuses,
};
pub use deployment::refusal::{
    DeployConflict, FolderRefusal, ImageRefusal, NoTarget, RunStateBlocker, RunningMigration,
};
pub use deployment::secret_versions::{Rotation, Version, rotation};
pub use deployment::{
    DeployError, DeployPlan, DeploymentOrigin, EarlierSpec, REVISION_LIMIT, ReplacedBinds,
    RollbackTarget, RunStateError, RunStatePlan, binds_to_check, deployment_view, release_stage,
    service_progress, start_stack, stop_stack, upload_payload,
};
pub use deployment::{ImageNeeds, OldImage, image_needs, specs_with_earlier_images};
pub use deployment::{ImageUse, Urgency, image_uses, revisions_in_history};
pub use facts::sidecar_refusal::SidecarRefusal;
pub use facts::sidecars::review_sidecars;
pub use facts::size_error::{Excess, SizeError};
pub use facts::slots::TaskCounts;
pub use orchestrate::desired::replaced_tasks;
pub use plan::disruption::{OverBudget, check_disruption, drain_members};
pub use plan::{MAX_CHANGES, Plan, Why};
pub use problems::forecast::forecast;
pub use problems::observations::Observations;
pub use problems::{cluster_backup_faults, problems};
pub use proxy::requests::RequestSeries;
pub use proxy::route_status::{add_requests, route_statuses};
pub use proxy::{ProxyRefusal, check_proxy};
pub use rehearsal::refusal::RehearsalRefusal;
pub use rehearsal::start::{
    RehearsalRequest, check_rehearsal_turn, rehearsal_without_fork, rehearse_release,
    start_rehearsal,
};
pub use rehearsal::verification::schedule::due_verification;
pub use rehearsal::verification::{Verification, verifications};
pub use review::conflicts::{ConflictPolicy, check_heartbeat};
pub use review::refusal::SpecConflict;
pub use review::route_auth::closed_routes;
pub use review::scheduled_jobs::check_scheduled_job;
pub use review::second_writer::check_rotation_writers;
pub use round::dirty::{Dirty, Scope};
pub use round::{plan, round};
pub use schedule::{Evens, Move, NodeVerdict, Verdict, explain, moves};
pub use stack_removal::{StackBusy, remove_stack};
pub use timeline::{ChoiceError, ChoiceRequest, choose_states, repositories_to_read};
