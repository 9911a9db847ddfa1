//! Backups that need a task, for the command of `swarm.backup.before`, while its stack is stopped.
//!
//! Such a backup often saves only the dump that the command writes. Without the command it would store an
//! old dump as a new backup, so it waits until the stack runs again.

use swarm_state::Snapshot;
use swarm_types::fault::OperationFault;
use swarm_types::{ClusterTime, Service, Volume};

use crate::facts::mounts::users_of;
use crate::facts::slots::serves;

/// The services in whose tasks the command may run; empty for a volume without one.
fn hosts<'v>(view: &'v Snapshot, volume: &Volume) -> Vec<&'v Service> {
    let policy = volume.policy();
    if policy.before.is_none() {
        return Vec::new();
    }
    let mut users = users_of(view, volume.name(), volume.slot);
    // The job of `swarm run --like` or `swarm debug` lasts only as long as its client.
    users.retain(|user| policy.may_run_command_in(&user.spec.annotations) && !user.is_attached());
    users
}

/// Why the volume gets no backup now; `None` unless its command needs a stopped service.
pub(crate) fn stop_fault(view: &Snapshot, volume: &Volume) -> Option<OperationFault> {
    let hosts = hosts(view, volume);
    if !hosts.iter().all(|host| host.is_stopped()) {
        return None;
    }
    // Without a command, or a service to run it in, no stop can hold up the backup.
    let host = hosts.first()?;
    let stack = host.spec.annotations.stack().to_owned();
    Some(OperationFault::HookStopped { volume: volume.name().to_owned(), stack })
}

/// True from the stop until a task serves again, or has failed to.
pub(crate) fn is_suspended(view: &Snapshot, volume: &Volume) -> bool {
    stop_fault(view, volume).is_some()
        || hosts(view, volume).into_iter().any(|host| is_returning(view, host))
}

/// Whether the service was started after a stop, and has neither served nor failed since.
fn is_returning(view: &Snapshot, service: &Service) -> bool {
    // The service was never stopped.
    if service.started_at == ClusterTime::default() {
        return false;
    }
    // A job, or a service that is stopped or scaled to 0, has no task that is going to serve.
    if service.is_turned_off() || service.job.is_some() {
        return false;
    }
    let tasks = || view.tasks_of_service(&service.id);
    let mut since_start = tasks().filter(|task| task.meta.created_at >= service.started_at);
    let is_undecided = since_start.all(|task| task.verdict.is_pending());
    is_undecided && !tasks().any(|task| serves(view, task))
}
