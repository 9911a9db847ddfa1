//! Deployments: a release of a stack completes as a whole, or is rolled back as a whole.
//!
//! [`DeployDraft`] and [`draft_rollback`] turn a request into one group of changes, by way of a
//! [`release::Release`]. From then on [`drive`] compares the deployment with the [`health`] of its
//! services in each round, and completes it, stops it or rolls it back. The rolling update of each
//! service stays the job of [`crate::orchestrate`]. [`jobs`] has the rules for work that ends,
//! and [`crashes`] those for an updated service that keeps crashing.
//! [`convergence`] applies the same judgement to one service, for commands that wait for it.

mod convergence;
mod crashes;
pub(crate) mod data_effects;
mod declarations;
mod declared_volumes;
mod deploy;
pub(crate) mod drive;
pub(crate) mod external_volumes;
mod folders;
mod health;
mod image_needs;
mod image_uses;
pub(crate) mod images;
pub(crate) mod jobs;
mod later_changes;
mod moved_tags;
mod networks;
mod objects;
mod old_secrets;
mod partial;
pub(crate) mod previous;
pub(crate) mod refusal;
mod release;
mod renames;
mod replaced_binds;
pub(crate) mod request_watch;
mod restarts;
pub(crate) mod restore;
mod retention;
mod rollback;
mod rollback_rules;
mod run_state;
pub(crate) mod secret_versions;
mod serving;
mod view;

use swarm_state::Snapshot;
use swarm_types::fault::RolloutFault;
use swarm_types::object::deployment::{DataEffect, DeploymentState, PlannedObject, RolloutState};
use swarm_types::update::NotUpdatable;
use swarm_types::{Change, Deployment, DeploymentId, Expect, Principal, Refusal, Service};

use crate::deployment::refusal::{DeployConflict, NoTarget};

pub use convergence::service_progress;
pub(crate) use deploy::{DeployDraft, is_revival};
pub use image_needs::{ImageNeeds, OldImage, image_needs, specs_with_earlier_images};
pub use image_uses::{ImageUse, Urgency, image_uses};
pub use objects::upload_payload;
pub(crate) use replaced_binds::BindRestarts;
pub use replaced_binds::{ReplacedBinds, binds_to_check};
pub use retention::revisions_in_history;
pub use rollback::{EarlierSpec, RollbackTarget};
pub(crate) use rollback::{RollbackRequest, draft_rollback};
pub use run_state::{RunStateError, RunStatePlan, start_stack, stop_stack};
pub(crate) use run_state::{is_stack_stopped, stays_stopped};
pub use serving::release_stage;
pub use view::deployment_view;

/// Number of deployments of a stack that managers store. The newest completed one is always retained, and
/// so are those that the stack's history needs.
pub const REVISION_LIMIT: usize = 10;

/// The author of a new deployment.
#[derive(Clone, Debug)]
pub struct DeploymentOrigin {
    /// The id that the deployment gets.
    pub id: DeploymentId,
    /// The principal of the request.
    pub principal: Principal,
    /// Its user and host, for people.
    pub caller: String,
}

/// The result of an admitted request. The state accepts the changes, unless it has changed.
#[derive(Clone, Debug, Default)]
pub struct DeployPlan {
    /// Conditions of the group.
    pub expect: Vec<Expect>,
    /// The changes, for one group; empty if the stack is as requested.
    pub changes: Vec<Change>,
    /// Networks, secrets, configs and volumes that change, and then all services by name.
    pub objects: Vec<PlannedObject>,
    /// What the changes do to volumes and host folders, sorted.
    pub data_effects: Vec<DataEffect>,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
    /// Message about a running migration or rollout that must end before the changes may be proposed.
    pub blocked_by: Option<String>,
    /// The revision to which a rollback returns; 0 if no deployment recorded that state.
    pub target_revision: u64,
}

/// Why a stack cannot be deployed or rolled back.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DeployError {
    /// A rollback would start a service on an empty volume.
    #[error(
        "service {service} cannot return to that spec, because its volume {volume} was removed: deploy the \
         earlier files to start it empty; if the volume has a backup, run `swarm volume restore {volume}` first"
    )]
    VolumeRemoved {
        /// The service's name.
        service: String,
        /// The volume's name.
        volume: String,
    },
    /// An external object does not exist.
    #[error(
        "{kind} {name} is declared as external, but could not be found: create it with \
         `swarm {kind} create`"
    )]
    Missing {
        /// Kind of the object.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// A secret or config of the files has the name of one outside of the stack.
    #[error(
        "{kind} {name} has different content and is not part of this stack: choose another name, \
         or declare it as external"
    )]
    Foreign {
        /// Kind of the object.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// The name of a network or service is taken outside of the stack.
    #[error(
        "{kind} {name} exists and is not part of this stack: remove it, or choose another name"
    )]
    NameTaken {
        /// Kind of the object.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// A service cannot get its new spec.
    #[error("service {service}: {reason}: remove the service first")]
    NotUpdatable {
        /// Its name.
        service: String,
        /// The part that may not change.
        reason: NotUpdatable,
    },
    /// An object does not fit the other objects, or the hosts.
    #[error("{object}: {reason}")]
    Conflict {
        /// Its kind and name.
        object: String,
        /// The problem, and what to do.
        reason: Box<DeployConflict>,
    },
    /// There is no state to return to.
    #[error("stack {stack} cannot be rolled back: {reason}")]
    NoRollbackTarget {
        /// Its name.
        stack: String,
        /// The reason, and what to do.
        reason: NoTarget,
    },
    /// An automatic rollback needs a right that the user of the deployment has lost.
    #[error(transparent)]
    Denied(#[from] swarm_access::Denied),
    /// The state would refuse the changes.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl DeployError {
    fn conflict(object: String, reason: impl Into<DeployConflict>) -> Self {
        Self::Conflict { object, reason: Box::new(reason.into()) }
    }
}

/// The service of that name, if it belongs to the stack.
fn service_of<'v>(view: &'v Snapshot, stack: &str, name: &str) -> Option<&'v Service> {
    let service = view.service_by_name(name)?;
    (service.spec.annotations.stack() == stack).then_some(service.as_ref())
}

/// True if the managers have restored the specs from before this deployment, even if those specs then failed.
fn is_undone(deployment: &Deployment) -> bool {
    let status = &deployment.status;
    if matches!(
        status.state,
        DeploymentState::RollingBack | DeploymentState::RolledBack | DeploymentState::NotRolledBack
    ) {
        return true;
    }
    // The rollback has failed or was superseded, after it had written the earlier specs.
    let mut services = status.services.iter();
    if services.any(|it| matches!(it.state, RolloutState::RollingBack | RolloutState::RolledBack)) {
        return true;
    }
    // A service has failed with its earlier spec. A rollback that was refused has written nothing.
    status.failures.iter().any(|failure| {
        failure.is_of_rollback && !matches!(failure.fault, RolloutFault::RollbackRefused { .. })
    })
}
