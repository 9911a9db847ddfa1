//! Turns `swarm stack stop` and `start` into changes. [`crate::orchestrate::run_state`] carries them out.
//!
//! Neither is a deployment: a stack that stops every night would lose its rollback targets.

use swarm_state::Snapshot;
use swarm_types::notice::Notice;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::object::revision::RevisionKind;
use swarm_types::object::service::RunState;
use swarm_types::{Change, ClusterTime, Expect, Expected, ObjectId, Service, ServiceKind};

use super::deploy::is_revival;
use super::jobs::no_migration_runs;
use super::refusal::RunStateBlocker;
use crate::data::policy::{backup_hook, backups};
use crate::facts::stack::{newest, services_of};
use crate::review::effect::Effect;
use crate::review::second_writer::beside_repairs;
use crate::stack_removal;

/// The changes that stop or start a stack, for one group.
#[derive(Clone, Debug, Default)]
pub struct RunStatePlan {
    /// Conditions of the group.
    pub expect: Vec<Expect>,
    /// Empty if the stack is as requested.
    pub changes: Vec<Change>,
    /// For the user, one sentence each.
    pub warnings: Vec<String>,
}

/// Why a stack cannot be stopped or started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RunStateError {
    /// The stack with this name has no service.
    #[error("nothing found in stack: {0}")]
    NotFound(String),
    /// A migration, a restore, a one-off command or the removal of the stack must end first.
    #[error(transparent)]
    Busy(#[from] RunStateBlocker),
}

/// Plans `swarm stack stop`.
///
/// # Errors
///
/// The stack doesn't exist, is being removed, or runs a migration, which must not end halfway.
pub fn stop_stack(view: &Snapshot, stack: &str) -> Result<RunStatePlan, RunStateError> {
    let mut services = members(view, stack)?;
    services.retain(|it| !it.is_stopped());
    if services.is_empty() {
        return Ok(RunStatePlan::default());
    }
    let busy = |migration| RunStateBlocker::Migration { stack: stack.to_owned(), migration };
    let expect = no_migration_runs(view, stack).map_err(busy)?;
    let changes = services.iter().map(|it| Change::SetRunState(it.id, RunState::Stopped));
    let changes = Vec::from_iter(changes);
    let mut warnings = Vec::from_iter(unfinished_release(view, stack));
    warnings.extend(services.iter().filter_map(|it| interrupted_run(view, it)));
    if let Ok(after) = view.after(&changes) {
        warnings.extend(suspended_backups(view, &after));
    }
    Ok(RunStatePlan { expect, changes, warnings })
}

/// Plans `swarm stack start`. A server whose restart policy had given up gets new tasks too.
///
/// # Errors
///
/// The stack doesn't exist or is being removed, or `swarm run --like` runs one of its servers on the same data.
pub fn start_stack(
    view: &Snapshot,
    stack: &str,
    now: ClusterTime,
) -> Result<RunStatePlan, RunStateError> {
    let mut plan = RunStatePlan::default();
    for service in members(view, stack)?.into_iter().filter(|it| it.is_stopped()) {
        let is_server = service.job.is_none() && service.kind != ServiceKind::OneShot;
        // Its restart policy has given up, so only a forced restart gives it tasks again.
        if is_server && is_revival(view, service, &service.spec, now) {
            let mut spec = Box::new(service.spec.clone());
            spec.task.force_update = spec.task.force_update.saturating_add(1);
            let what = Expected::SpecVersion(service.meta.spec_version);
            plan.expect.push(Expect { object: ObjectId::Service(service.id), what });
            plan.changes.push(Change::ReviseService(service.id, spec, RevisionKind::Revival));
        }
        plan.changes.push(Change::SetRunState(service.id, RunState::Starting));
    }
    let effect = Effect::of(view, &plan.changes).map_err(|refusal| RunStateBlocker::Refused {
        stack: stack.to_owned(),
        reason: Box::new(refusal),
    })?;
    // A plain container or a job of `swarm run --like` may be writing to the data of a stopped service. A
    // second instance of the same program is refused, and any other gets a warning.
    for writer in beside_repairs(&effect, &effect.after) {
        if writer.is_same_program {
            return Err(RunStateBlocker::Writers {
                stack: stack.to_owned(),
                reason: Box::new(writer.refusal()),
            }
            .into());
        }
        plan.warnings.push(writer.warning());
    }
    Ok(plan)
}

/// Whether the stack has services, and a user has stopped all of them.
pub(crate) fn is_stack_stopped(view: &Snapshot, stack: &str) -> bool {
    let mut own = view.services_in(stack).filter(|it| !it.is_attached()).peekable();
    !stack.is_empty() && own.peek().is_some() && own.all(|it| it.is_stopped())
}

/// The warning for a change of a stopped service.
pub(crate) fn stays_stopped(service: &Service) -> Option<Notice> {
    let name = &service.spec.annotations.name;
    let stack = service.spec.annotations.stack();
    service.is_stopped().then(|| {
        Notice::about(name, |name| {
            format!("service {name} stays stopped; `swarm stack start {stack}` starts it")
        })
    })
}

/// The services that stop and start with the stack. As in Compose, a user's one-off command continues.
fn members<'v>(view: &'v Snapshot, stack: &str) -> Result<Vec<&'v Service>, RunStateError> {
    stack_removal::check_settled(view, stack).map_err(RunStateBlocker::Stack)?;
    let all = Vec::from_iter(services_of(view, stack).into_values().filter(|it| !it.is_attached()));
    // Services outside of any stack have the empty name.
    if stack.is_empty() || all.is_empty() {
        return Err(RunStateError::NotFound(stack.to_owned()));
    }
    Ok(all)
}

/// The warning for a stop during a release.
fn unfinished_release(view: &Snapshot, stack: &str) -> Option<String> {
    let last = newest(view, stack)?;
    if last.status.state != DeploymentState::Running || last.is_rollback {
        return None;
    }
    let revision = last.revision;
    Some(format!(
        "revision {revision} has not completed, and is no longer rolled back if it fails; deploy it again \
         to check it"
    ))
}

/// The warning for a stop during a job's run.
fn interrupted_run(view: &Snapshot, service: &Service) -> Option<String> {
    let name = &service.spec.annotations.name;
    let runs = view.tasks_of_service(&service.id).any(|it| it.wanted() && it.may_have_process());
    (service.job.is_some() && runs).then(|| format!("this stop interrupts the run of job {name}"))
}

/// A warning for each volume whose scheduled backups this stop suspends.
fn suspended_backups(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let mut warnings = Vec::new();
    for volume in after.volumes().filter(|it| backups::own_schedule(after, it).is_some()) {
        // An earlier stop has suspended them already.
        if backup_hook::stop_fault(before, volume).is_some() {
            continue;
        }
        if let Some(fault) = backup_hook::stop_fault(after, volume) {
            warnings.push(format!("{fault}, so its backups wait until the start"));
        }
    }
    warnings
}
