//! Rules for work that ends: jobs, and migrations, which are services whose completion others wait for.
//!
//! Only a deploy orders a run. A rollback leaves their specs in place, and cancels the runs that the
//! undone deployment ordered. A deploy never stops a migration halfway.

use swarm_state::Snapshot;
use swarm_types::fault::TaskFault;
use swarm_types::{Expect, Expected, ObjectId, Service};

use super::refusal::RunningMigration;
use crate::facts::node_names::removal_command;
use crate::facts::one_shot::{is_cancelled, is_migration};
use crate::facts::stack::services_of;
use crate::plan::builder::UnmetDependency;
use crate::removal_caveat;

/// Holds back the new tasks of a job whose run a rollback has cancelled.
pub(crate) fn cancellation(view: &Snapshot, service: &Service) -> Option<UnmetDependency> {
    let stack = service.spec.annotations.stack();
    let name = &service.spec.annotations.name;
    is_cancelled(view, service).then(|| UnmetDependency {
        service: name.clone(),
        fault: TaskFault::RunCancelled { stack: stack.to_owned(), service: name.clone() },
        is_of_release: false,
    })
}

/// Checks that no migration of the stack runs. Returns the conditions under which that stays so.
///
/// # Errors
///
/// A migration that runs, or may run on a node that is down.
pub(crate) fn no_migration_runs(
    view: &Snapshot,
    stack: &str,
) -> Result<Vec<Expect>, RunningMigration> {
    let mut expect = Vec::new();
    let services = services_of(view, stack).into_iter();
    for (name, service) in services.filter(|(_, service)| is_migration(view, service)) {
        expect.push(Expect { object: ObjectId::Service(service.id), what: Expected::Idle });
        let mut tasks = view.tasks_of_service(&service.id);
        let Some(task) = tasks.find(|task| task.may_have_process()) else { continue };
        let name = name.to_string();
        let Some(node) = task.node.and_then(|id| view.node(&id)) else {
            return Err(RunningMigration::Running { name, host: "a removed node".to_owned() });
        };
        let host = node.description.hostname.clone();
        // The node is down, so nobody knows whether the migration has ended.
        if view.is_lost(task) {
            let command = removal_command(view, node);
            let caveat = removal_caveat(view, node);
            return Err(RunningMigration::OnLostNode { name, host, command, caveat });
        }
        return Err(RunningMigration::Running { name, host });
    }
    Ok(expect)
}
