//! What a running restore reads, and what it does to its stack. See `docs/decisions/0023-stack-restore.md`.

use std::time::Duration;

use super::volume::Volume;
use super::volume_operation::Operation;
use crate::history::{RestoreSource, SourceKind, StackRevision};
use crate::timeline::Position;
use crate::{CopyId, DeploymentId, FreshId, OperationId, Principal, ServiceId, Timestamp};

/// One volume's part in a restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restore {
    /// The state that the new copy gets.
    pub source: RestoreSource,
    /// The position of that state, once the node has copied it. `None` for the state of another volume.
    pub position: Option<Position>,
    /// The stack whose data the managers have let a deployer read. Only the node knows who saved the state.
    pub owner: String,
    /// The old copy that `source` names, unless it has already become a snapshot. For a fork, it may be the
    /// standby copy.
    pub old_copy: Option<CopyId>,
    /// A copy from a backup or a plain directory goes into the pool.
    pub needs_pool: bool,
    /// How long the writers of a [live](SourceKind::is_live) source may be frozen; `None` for the default.
    pub max_pause: Option<Duration>,
    /// `None` if only the tasks that mount the volumes stop, and no spec changes.
    pub stack: Option<StackRestore>,
}

/// A restore of a whole stack. All its volumes store the same value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StackRestore {
    /// Name of the stack.
    pub name: String,
    /// The deployment that the data belongs to.
    pub revision: Option<StackRevision>,
    /// The time of the data. It decides which updates of single services are undone.
    pub taken_at: Option<Timestamp>,
    /// The data is from a release's restore point, which is taken after the new specs are written.
    pub is_before_release: bool,
    /// For the rollback's deployment.
    pub progress_deadline: Duration,
    /// Who ordered the restore.
    pub principal: Principal,
    /// The user and host of the request, human-readable.
    pub caller: String,
    /// The services that the restore has stopped. They start again when it ends, however it ends.
    pub stopped: Vec<ServiceId>,
}

/// The id of the deployment that a stack's restore writes if the specs change.
#[must_use]
pub fn deployment_id(restore: OperationId) -> DeploymentId {
    DeploymentId::fresh(*restore.bytes())
}

impl Operation {
    /// `None` unless it restores a whole stack.
    #[must_use]
    pub fn stack_restore(&self) -> Option<&StackRestore> {
        self.restore.as_ref()?.stack.as_ref()
    }

    /// Whether it copies data that is in use, for a new fork. Then all its volumes do.
    #[must_use]
    pub fn copies_live_data(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.source.kind.is_live())
    }

    /// `None` unless it restores a backup.
    #[must_use]
    pub fn backup_source(&self) -> Option<&RestoreSource> {
        self.restore.as_ref().map(|it| &it.source).filter(|it| it.kind == SourceKind::Backup)
    }
}

impl Volume {
    /// The running restore of a stack in which the volume takes part.
    #[must_use]
    pub fn stack_restore(&self) -> Option<&StackRestore> {
        self.activity.operation.as_ref()?.stack_restore()
    }
}

impl RestoreSource {
    /// The volume's backup with that id, or its newest one if `id` is empty.
    #[must_use]
    pub fn backup(volume: &str, id: &str) -> Self {
        Self {
            volume: volume.to_owned(),
            kind: SourceKind::Backup,
            id: id.to_owned(),
            node: None,
            taken_at: None,
        }
    }
}
