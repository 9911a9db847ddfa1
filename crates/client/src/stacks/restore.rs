//! Asks the managers to return a stack's data and specs to an earlier state.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::defaults::PROGRESS_DEADLINE;
use swarm_types::history::{RestoreSource, StackRevision};
use swarm_types::object::deployment::PlannedObject;
use swarm_types::{IdSource, OperationId, RequestId, Timestamp};

use super::WriteMode;
use crate::retry::call;
use crate::{Client, ClientError};

/// A request to restore a stack. Its dry run and its write share one id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreStack {
    /// The managers carry out each id at most once.
    pub request: RequestId,
    /// Name of the stack.
    pub stack: String,
    /// One for each volume to restore.
    pub sources: Vec<RestoreSource>,
    /// The release that these states belong to.
    pub revision: Option<StackRevision>,
    /// Their time. Without it and without a revision, the current specs stay.
    pub taken_at: Option<Timestamp>,
    /// The states are a release's restore point.
    pub is_before_release: bool,
    /// Interrupt a migration, and accept that a task on a node that is down may still write to an old copy.
    pub force: bool,
    /// How long the rollback of the specs may make no progress.
    pub progress_deadline: Duration,
}

impl RestoreStack {
    /// A request that restores only data.
    #[must_use]
    pub fn new(stack: &str, sources: Vec<RestoreSource>) -> Self {
        Self {
            request: IdSource::system().draw(),
            stack: stack.to_owned(),
            sources,
            revision: None,
            taken_at: None,
            is_before_release: false,
            force: false,
            progress_deadline: PROGRESS_DEADLINE,
        }
    }

    /// The id of the operation, and of the state that it sets aside.
    #[must_use]
    pub fn operation_id(&self) -> OperationId {
        self.request.created()
    }
}

/// What a restore will do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RestoreOutcome {
    /// The revision that will run; `None` if the stack has none.
    pub revision: Option<u64>,
    /// The services, secrets and configs that change.
    pub objects: Vec<PlannedObject>,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
    /// The shortest history period of the replaced state, which nodes extend to a day; `None` if that state
    /// stays until a user removes it.
    pub kept_for: Option<Duration>,
    /// For [`WriteMode::IfVersion`].
    pub stack_version: u64,
}

impl Client {
    /// Plans or starts a restore. [`Self::follow_volume_operation`] waits for it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] says why it cannot start.
    pub fn restore_stack<'a>(
        &'a self,
        wanted: &'a RestoreStack,
        mode: WriteMode,
    ) -> BoxFuture<'a, Result<RestoreOutcome, ClientError>> {
        Box::pin(async move {
            let deadline = wanted.progress_deadline.as_nanos();
            let request = v1::RestoreStackRequest {
                request_id: field::put_id(wanted.request),
                stack: wanted.stack.clone(),
                sources: wanted.sources.iter().map(Into::into).collect(),
                revision: wanted.revision.as_ref().map(Into::into),
                taken_at_ns: wanted.taken_at.map(|it| it.0),
                is_before_release: wanted.is_before_release,
                force: wanted.force,
                progress_deadline_ns: deadline.try_into().unwrap_or(u64::MAX),
                dry_run: mode == WriteMode::DryRun,
                stack_version: mode.stack_version(),
            };
            let answer = call!(self.control().restore_stack(request), mode.into())?;
            let objects: Result<_, DecodeError> =
                answer.objects.into_iter().map(PlannedObject::try_from).collect();
            Ok(RestoreOutcome {
                revision: answer.revision,
                objects: objects.map_err(|it| self.unreadable(it))?,
                warnings: answer.warnings,
                kept_for: answer.kept_for_ns.map(Duration::from_nanos),
                stack_version: answer.stack_version,
            })
        })
    }
}
