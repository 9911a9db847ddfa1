//! `swarm up` restarts a service whose tasks still have a file or folder that was replaced on their node.
//!
//! Only a node can tell. The manager asks about [`binds_to_check`] before admission. A periodic report
//! would miss `git checkout && swarm up`.

use std::collections::{BTreeMap, BTreeSet};

use swarm_access::Caller;
use swarm_state::Snapshot;
use swarm_types::spec::mount::MountKind;
use swarm_types::spec::stack::{DeployOptions, StackSpec};
use swarm_types::{NodeId, Service, ServiceKind, Task, TaskId};

use super::service_of;

/// The sources of each task's bind mounts that its node reports as replaced.
pub type ReplacedBinds = BTreeMap<TaskId, BTreeSet<String>>;

/// The tasks about which a deploy asks each node.
#[must_use]
pub fn binds_to_check(
    view: &Snapshot,
    stack: &StackSpec,
    options: &DeployOptions,
) -> BTreeMap<NodeId, Vec<TaskId>> {
    let mut by_node = BTreeMap::<NodeId, Vec<TaskId>>::new();
    // A node that is asked reports its folders first, so the plan doesn't miss `rm -rf pg && swarm up`.
    for node in view.folder_ties(&stack.name).iter().filter_map(|tie| view.tied_node(tie)) {
        let mut volumes = view.volumes_concerning(node.id);
        if !view.is_down(node.id) && volumes.any(|it| it.folder.is_some() && it.stack == stack.name)
        {
            by_node.entry(node.id).or_default();
        }
    }
    // As in Docker, `stack deploy` leaves the tasks of an unchanged service alone.
    if !options.run_ended {
        return by_node;
    }
    for task in services(view, stack).flat_map(|service| tasks_with_binds(view, service)) {
        if let Some(node) = task.node
            && !view.is_down(node)
        {
            by_node.entry(node).or_default().push(task.id);
        }
    }
    by_node
}

/// What a deploy does about replaced sources.
#[derive(Default)]
pub(crate) struct BindRestarts {
    /// The replaced sources of each service that restarts, by its name.
    pub(super) sources: BTreeMap<String, Vec<String>>,
    pub(super) warnings: Vec<String>,
}

impl BindRestarts {
    /// Restarts each service with a `replaced` source if the caller is an admin, and warns otherwise.
    pub(crate) fn of(
        view: &Snapshot,
        stack: &StackSpec,
        caller: &Caller,
        replaced: &ReplacedBinds,
    ) -> Self {
        let mut restarts = Self::default();
        for service in services(view, stack) {
            let reported = tasks_with_binds(view, service).filter_map(|it| replaced.get(&it.id));
            let sources = Vec::from_iter(BTreeSet::from_iter(reported.flatten().cloned()));
            let name = &service.spec.annotations.name;
            if sources.is_empty() {
                continue;
            }
            if caller.is_admin() {
                restarts.sources.insert(name.clone(), sources);
            } else {
                // A deployer may not change a service with host access, and the whole deploy would fail.
                restarts.warnings.push(format!(
                    "service {name} still has the old {}, which was replaced on its node; ask an admin \
                     to run `swarm service update --force {name}`",
                    sources.join(", ")
                ));
            }
        }
        restarts
    }
}

/// The deployed services that the request names. Work that ends isn't repeated for a new file.
fn services<'v>(view: &'v Snapshot, stack: &'v StackSpec) -> impl Iterator<Item = &'v Service> {
    let names = stack.services.iter().map(|it| &it.spec.annotations.name);
    let services = names.filter_map(|name| service_of(view, &stack.name, name));
    services.filter(|it| !it.spec.mode.is_job() && it.kind != ServiceKind::OneShot)
}

/// The running tasks with a bind mount, except those that an update is going to replace anyway.
fn tasks_with_binds<'v>(
    view: &'v Snapshot,
    service: &'v Service,
) -> impl Iterator<Item = &'v Task> {
    view.tasks_of_service(&service.id).map(AsRef::as_ref).filter(|task: &&Task| {
        let mut mounts = task.spec().container().into_iter().flat_map(|it| &it.mounts);
        mounts.any(|it| it.kind == MountKind::Bind)
            && task.wanted()
            && task.status.has_process()
            && task.is_up_to_date(service)
    })
}
