//! Restarts the process of a task while no manager can replace the task.
//!
//! A terminal state is final, so the runner first tests the managers with a report in the same state.
//! If they commit it, the task ends as usual. An order to stop and the end of the lease cancel the
//! restart, as they cancel every step.

use std::pin::pin;
use std::time::Duration;

use swarm_types::constraint::{Constraint, Key, Op};
use swarm_types::object::folder::{FolderUse, HostFolder};
use swarm_types::object::host_facts::OomCause;
use swarm_types::spec::mount::{Mount, MountKind};
use swarm_types::spec::service::ServiceMode;
use swarm_types::{Task, TaskState, TaskStatus, Timestamp};
use tokio::time::timeout;
use tracing::warn;

use super::{Done, Runner};
use crate::executor::{Executor, Exit};
use crate::task::target::grace;

/// Shortest wait for the managers. It outlasts an election.
const MIN_WAIT: Duration = Duration::from_secs(5);
/// Wait after which local clients see the container as restarting. Managers normally answer sooner.
const SHOW_DELAY: Duration = Duration::from_secs(1);

impl<E: Executor> Runner<E> {
    /// Restarts a process that has ended with `exit`, or else is unhealthy. `None` if the task must end.
    pub(super) async fn restart_in_place(&self, task: &Task, exit: Option<Exit>) -> Option<Done> {
        let is_allowed = is_allowed(task, exit, self.status.restarts, self.age().now());
        if !is_allowed || !self.executor.can_restart(task).await {
            return None;
        }
        let revision = self.status.revision.saturating_add(1);
        let status = self.with_readiness(TaskStatus { revision, ..self.status.clone() });
        let mut test = pin!(self.reporter.commit(self.task, status));
        if timeout(SHOW_DELAY, &mut test).await.is_ok() {
            return None;
        }
        if let Some(exit) = exit {
            self.store.tasks.set_exit_code(self.task, exit.code);
        }
        let rest = task.spec().restart.delay.max(MIN_WAIT).saturating_sub(SHOW_DELAY);
        if timeout(rest, test).await.is_ok() {
            return None;
        }
        let cause = match exit {
            Some(exit) if exit.out_of_memory.is_some() => "out of memory".to_owned(),
            Some(exit) => format!("exit code {}", exit.code),
            None => "unhealthy".to_owned(),
        };
        warn!(task = %self.task, cause, "restarts a task in place, because no manager answers");
        let pid = match self.executor.restart(task, grace(task)).await {
            Ok(pid) => pid,
            Err(error) => {
                warn!(task = %self.task, error = error.in_full(), "cannot restart a task in place");
                // The process may have started although containerd did not answer.
                let stopped = self.executor.stop(self.task, grace(task)).await;
                return stopped.err().map(|error| Done::Again("stop", error));
            }
        };
        let restarts = self.status.restarts.saturating_add(1);
        Some(Done::Entered(Box::new(TaskStatus {
            at: Timestamp::now(),
            message: format!("restart {restarts} while no manager answered: {cause}"),
            container: Some(self.container(pid)),
            revision: revision.saturating_add(1),
            restarts,
            ..self.status.clone()
        })))
    }
}

/// Whether the node may restart a task whose process ran for `age`, after that many `restarts`.
fn is_allowed(task: &Task, exit: Option<Exit>, restarts: u32, age: Duration) -> bool {
    let (policy, Some(container)) = (&task.spec().restart, task.spec().container()) else {
        return false;
    };
    let is_server = task.desired == TaskState::Running && task.job_iteration.is_none();
    let follows_this_end = policy.condition.follows(exit.is_some_and(|it| it.code == 0));
    let used = match policy.window {
        Duration::ZERO => task.earlier_attempts.saturating_add(restarts.into()),
        window if age > window => 0,
        _ => task.earlier_starts.len() as u64 + u64::from(restarts),
    };
    let is_host_oom = exit.is_some_and(|it| it.out_of_memory == Some(OomCause::Host));
    let has_attempts = policy.max_attempts == 0 || is_host_oom || used < policy.max_attempts;
    // The managers may have started a replacement, unless they wait for the end of a lease.
    let is_only_writer = task.lease().is_some()
        || is_pinned(task)
        || !container.mounts.iter().any(|it| may_be_shared(task, it));
    is_server && follows_this_end && has_attempts && is_only_writer
}

/// Whether no other node can get the replacement of the task.
fn is_pinned(task: &Task) -> bool {
    let names_node =
        |it: Constraint| it.op == Op::Eq && matches!(it.key, Key::NodeId | Key::NodeHostname);
    let mut constraints = task.spec().placement.constraints.iter().filter_map(|it| it.parse().ok());
    // The node does not know the number of replicas. The slot number is a lower bound.
    let mode = ServiceMode::Replicated { replicas: task.slot };
    task.template.global
        || constraints.any(names_node)
        || FolderUse::of_template(&task.template, mode).is_some_and(|it| it.needs_tie)
}

/// Whether a task on another node could write to the same files. Managers track only local volumes.
fn may_be_shared(task: &Task, mount: &Mount) -> bool {
    match mount.kind {
        _ if mount.read_only => false,
        MountKind::Volume => {
            let has_driver = mount.volume.as_ref().is_some_and(|it| it.driver.is_some());
            let is_tracked = task.volumes.iter().any(|it| it.mount.target == mount.target);
            !is_tracked && (has_driver || !mount.source.is_empty())
        }
        _ => HostFolder::of(mount).is_some(),
    }
}
