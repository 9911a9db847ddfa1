//! Evicts tasks from a node whose CPUs or memory have shrunk.
//!
//! The oldest tasks stay. Constraints are checked elsewhere. Platforms, ports and limits per node
//! are not checked again.

use swarm_types::object::node::NodeState;
use swarm_types::spec::node::Availability;
use swarm_types::{NodeId, ServiceId, Task};

use crate::fit::node_info::waits;
use crate::plan::builder::PlanBuilder;

/// Evicts the tasks that exceed the node's resources. Returns their services, which must be planned
/// again.
pub(crate) fn node(builder: &mut PlanBuilder<'_>, id: NodeId) -> Vec<ServiceId> {
    let view = builder.view;
    let Some(node) = view.node(&id) else { return Vec::new() };
    // A paused node keeps its tasks, and those of a drained or down node are replaced anyway.
    if node.spec.availability != Availability::Active || node.status.state == NodeState::Down {
        return Vec::new();
    }
    // A task that waits for its predecessor uses no resources yet.
    let counts = |task: &&Task| task.may_run() && task.wanted() && !waits(task);
    let mut tasks: Vec<&Task> =
        view.tasks_on_node(&id).map(|task| &**task).filter(counts).collect();
    builder.examined += tasks.len();
    // The oldest tasks get the resources first.
    tasks.sort_by_key(|task| (task.meta.spec_version, task.id));
    let mut free_cpus = node.description.nano_cpus;
    let mut free_memory = node.description.memory_bytes;
    // A task that reserves nothing always fits.
    let fits = |reserved: i64, free: i64| reserved <= 0 || reserved <= free;
    let mut services = Vec::new();
    for task in tasks {
        let reserved = &task.spec().resources.reservations;
        if fits(reserved.nano_cpus, free_cpus) && fits(reserved.memory_bytes, free_memory) {
            free_cpus = free_cpus.saturating_sub(reserved.nano_cpus);
            free_memory = free_memory.saturating_sub(reserved.memory_bytes);
        } else if let Some(service) = task.service() {
            builder.evict(task.id);
            services.push(service);
        }
    }
    services
}
