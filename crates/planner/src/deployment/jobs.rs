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
        if let Some(task) = tasks.find(|task| task.may_have_process()) {
            let node = task.node.and_then(|node| view.node(&node));
            let host = node.map_or("a removed node", |node| &node.description.hostname);
            return Err(match node {
                Some(node) if view.is_lost(task) => RunningMigration::OnLostNode {
                    name: name.to_string(),
                    host: host.to_owned(),
                    command: removal_command(view, node),
                },
                _ => RunningMigration::Running { name: name.to_string(), host: host.to_owned() },
            });
        }
    }
    Ok(expect)
}
