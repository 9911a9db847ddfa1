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
    let serves = node.spec.availability == Availability::Active;
    if !serves || node.status.state == NodeState::Down {
        return Vec::new();
    }
    // A task that waits for its predecessor uses no resources yet.
    let counts = |task: &&Task| task.may_run() && task.wanted() && !waits(task);
    let mut tasks: Vec<&Task> =
        view.tasks_on_node(&id).map(|task| &**task).filter(counts).collect();
    builder.examined += tasks.len();
    tasks.sort_by_key(|task| (task.meta.spec_version, task.id));
    let mut cpus = node.description.nano_cpus;
    let mut memory = node.description.memory_bytes;
    let mut services = Vec::new();
    for task in tasks {
        let reserved = &task.spec().resources.reservations;
        let wants_cpus = reserved.nano_cpus;
        let wants_memory = reserved.memory_bytes;
        let fits = |wanted: i64, left: i64| wanted <= 0 || wanted <= left;
        if fits(wants_cpus, cpus) && fits(wants_memory, memory) {
            cpus = cpus.saturating_sub(wants_cpus);
            memory = memory.saturating_sub(wants_memory);
        } else if let Some(service) = task.service() {
            builder.evict(task.id);
            services.push(service);
        }
    }
    services
}
