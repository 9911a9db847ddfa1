//! The revisions of a service: one for each change of its spec, through any API.
//!
//! Only `state::apply` appends revisions. Docker's `PreviousSpec` and `UpdateStatus` are views of the list.

use std::sync::Arc;

use super::service::{UpdateState, UpdateStatus};
use super::volume_image::ImageOrder;
use crate::spec::service::ServiceSpec;
use crate::spec::task::TaskRuntime;
use crate::{ClusterTime, Sensitive, Service, ServiceKind};

/// Maximum number of revisions of a service.
pub const MAX_REVISIONS: usize = 8;

/// One change of a service's spec, and what came of it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Revision {
    /// Counted from 1 within the service. The list has gaps where revisions were dropped.
    pub number: u64,
    /// Why it was written.
    pub kind: RevisionKind,
    /// The spec. While the revision is the rollback target, its spec follows scaling and rotations, so
    /// that a rollback doesn't undo them. Only that revision and the current one have a registry login.
    pub spec: Arc<ServiceSpec>,
    /// The version that tasks of this spec have. A rollback reuses the version of its target, unless it
    /// keeps a newer registry login.
    pub spec_version: u64,
    /// Whether it changed the number of tasks.
    pub scales: bool,
    /// The user and host of the request; empty if the managers wrote it.
    pub author: String,
    /// Index of the log entry that wrote it. All revisions of a deployment have the same one.
    pub index: u64,
    /// When it was written.
    pub created_at: ClusterTime,
    /// When a user last chose its image. An automatic rollback keeps the earlier order.
    pub image_order: ImageOrder,
    /// For a rollback, the revision that it has restored; `None` if the list no longer had that spec.
    pub restored: Option<u64>,
    /// The revision that a rollback of this one restores; `None` for the first.
    pub rollback_target: Option<u64>,
    /// The revision that began its rollout. That is an earlier one if this change left the rollout alone.
    pub rollout: u64,
    /// Whether its rollout has completed once. A leftover task can start it again.
    pub has_completed: bool,
    /// The kind that the service had by itself when the next revision replaced this one. A rollback
    /// restores it.
    pub service_kind: ServiceKind,
    /// The last state that the rollout entered while this was the current revision.
    pub update: Option<UpdateStatus>,
}

/// Why a revision was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RevisionKind {
    /// The service is new, or its tasks run something else.
    #[default]
    Release,
    /// A change that replaces no task, such as scaling or a label.
    Adjustment,
    /// The same tasks are forced to start again.
    Restart,
    /// A repeated spec restarts a service whose restart policy had given up.
    Revival,
    /// Only the versions of secrets or configs differ.
    Rotation,
    /// An earlier spec returns. The rollback is automatic if the revision has no author.
    Rollback,
    /// The newer image returns, because a node has refused to start the older one on its volume.
    RollForward,
}

impl RevisionKind {
    /// The kind of an update from `old` to `new`.
    #[must_use]
    pub fn of_update(old: &Service, new: &ServiceSpec) -> Self {
        let mut forced = old.spec.clone();
        forced.task.force_update = new.task.force_update;
        if old.runs_alike(&old.spec, new) {
            Self::Adjustment
        } else if old.runs_alike(&forced, new) {
            Self::Restart
        } else if old.is_same_release(&old.spec, new) {
            Self::Rotation
        } else {
            Self::Release
        }
    }

    /// Whether the tasks run another release afterwards.
    #[must_use]
    pub const fn changes_release(self) -> bool {
        matches!(self, Self::Release | Self::Rollback | Self::RollForward)
    }
}

impl Service {
    /// The revision that has [`Self::spec`]; `None` until the service is stored, and in the history.
    #[must_use]
    pub fn current_revision(&self) -> Option<&Revision> {
        self.revisions.last()
    }

    /// The revision with that number, unless it was dropped.
    #[must_use]
    pub fn revision(&self, number: u64) -> Option<&Revision> {
        self.revisions.iter().find(|it| it.number == number)
    }

    /// The revision that a rollback restores. After a rollback it is the revision that was undone, so a
    /// second rollback through Docker's API undoes the first.
    #[must_use]
    pub fn rollback_target(&self) -> Option<&Revision> {
        self.revision(self.current_revision()?.rollback_target?)
    }

    /// True if the last release was rolled back, so that the [rollback target](Self::rollback_target) is
    /// that release.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        let Some(target) = self.rollback_target() else { return false };
        let last = self.revisions.iter().rfind(|it| it.kind.changes_release());
        last.is_some_and(|it| it.kind == RevisionKind::Rollback && it.number > target.number)
    }

    /// The spec of the [rollback target](Self::rollback_target); Docker's `PreviousSpec`.
    #[must_use]
    pub fn previous_spec(&self) -> Option<&ServiceSpec> {
        self.rollback_target().map(|it| &*it.spec)
    }

    /// The state of the current rollout; `None` until it has a task to replace.
    #[must_use]
    pub fn update_status(&self) -> Option<&UpdateStatus> {
        self.last_reported()?.update.as_ref()
    }

    /// The state of the current rollout; `None` until it has a task to replace.
    #[must_use]
    pub fn update_state(&self) -> Option<UpdateState> {
        self.update_status().map(|status| status.state)
    }

    /// Docker's `UpdateStatus`. It leaves out an update that completed before the last change of the spec,
    /// because Docker's CLI exits with 0 as soon as it sees `completed`, without a look at the tasks.
    #[must_use]
    pub fn docker_update_status(&self) -> Option<&UpdateStatus> {
        let is_own = self.current_revision()?.update.is_some();
        self.update_status().filter(|it| is_own || it.state != UpdateState::Completed)
    }

    /// True while the update to the current spec is running or paused, and has never completed.
    #[must_use]
    pub fn is_unproven(&self) -> bool {
        matches!(self.update_state(), Some(UpdateState::Updating | UpdateState::Paused))
            && self.current_revision().is_some_and(|it| !it.has_completed)
    }

    /// When a user last gave the service that image.
    #[must_use]
    pub fn order_of(&self, image: &str) -> ImageOrder {
        let with_image = self.revisions.iter().filter(|it| it.spec.image() == image);
        with_image.map(|it| it.image_order).max().unwrap_or_default()
    }

    /// Drops revisions above `limit`, oldest first. Those that the views read always stay.
    ///
    /// Scaling must not make the service forget who ordered an image. So an old revision whose order another
    /// one repeats goes before the others. The newer half stays complete, because commands wait for it.
    pub fn trim_revisions(&mut self, limit: usize) {
        let needed = [self.current_revision(), self.rollback_target(), self.last_reported()];
        let needed = needed.map(|it| it.map(|it| it.number));
        let rollout = self.current_revision().map(|it| it.rollout);
        while self.revisions.len() > limit {
            let may_go = |it: &Revision| !needed.contains(&Some(it.number));
            let is_repeated = |it: &Revision| {
                let mut others = self.revisions.iter().filter(|other| other.number != it.number);
                others.any(|other| {
                    other.spec.image() == it.spec.image() && other.image_order >= it.image_order
                })
            };
            let mut older = self.revisions.iter().take(self.revisions.len() - limit / 2);
            let repeated =
                older.position(|it| may_go(it) && Some(it.number) != rollout && is_repeated(it));
            let Some(position) = repeated.or_else(|| self.revisions.iter().position(may_go)) else {
                return;
            };
            self.revisions.remove(position);
        }
    }

    /// Removes the registry logins of the revisions from which no task can be created again.
    pub fn drop_old_logins(&mut self) {
        let needed = [self.current_revision(), self.rollback_target()];
        let needed = needed.map(|it| it.map(|it| it.number));
        let old = self.revisions.iter_mut().filter(|it| !needed.contains(&Some(it.number)));
        for revision in old.filter(|it| it.spec.has_login()) {
            if let TaskRuntime::Container(container) =
                &mut Arc::make_mut(&mut revision.spec).task.runtime
            {
                container.pull.registry_auth = Sensitive::default();
            }
        }
    }

    /// The revision that has the state of the current rollout.
    fn last_reported(&self) -> Option<&Revision> {
        let rollout = self.current_revision()?.rollout;
        let mut of_rollout = self.revisions.iter().rev().take_while(|it| it.rollout == rollout);
        of_rollout.find(|it| it.update.is_some())
    }
}
