//! Shortages of memory that end no task, and so show nowhere else.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::object::host_facts::{OomCause, OomKill};
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{Node, TaskState};

use super::nodes::of_node;
use super::wording::service_fault;

const FREE_MEMORY: &str =
    "find the largest tasks with `swarm stats`, then limit or move them, or add memory";

/// Warnings for nodes that are short of memory, and for killed processes: at most one for each service.
pub(super) fn problems(view: &Snapshot) -> Vec<Problem> {
    let mut by_key = BTreeMap::new();
    for node in view.nodes().filter(|it| it.status.state == NodeState::Ready) {
        let host = &node.description.host;
        for kill in &host.oom_kills {
            if let Some(problem) = killed(view, node, *kill) {
                by_key.insert(problem.key.clone(), problem);
            }
        }
        if host.has_memory_pressure {
            let problem =
                of_node(node, "/memory", ProblemKind::Memory, " is short of memory", FREE_MEMORY);
            by_key.insert(problem.key.clone(), problem);
        }
    }
    by_key.into_values().map(|it| Problem { severity: Severity::Warning, ..it }).collect()
}

/// The problem that the kernel has killed a process. It is the service's problem, or the node's for a container
/// without a service.
fn killed(view: &Snapshot, node: &Node, kill: OomKill) -> Option<Problem> {
    let (why, advice) = match kill.cause {
        OomCause::Limit => ("it had reached its memory limit", "raise the limit"),
        OomCause::Host => ("the host had no memory left", FREE_MEMORY),
    };
    let Some(task) = view.task(&kill.container).filter(|it| it.service().is_some()) else {
        let id = kill.container.short_hex();
        let text = format!(": the kernel killed a process of container {id}, because {why}");
        return Some(of_node(node, &format!("/oom/{id}"), ProblemKind::Memory, &text, advice));
    };
    // A node may lie about the tasks of other nodes.
    if task.node != Some(node.id) {
        return None;
    }
    // Only a running task is reported. One that has ended shows the reason itself.
    if task.status.state != TaskState::Running {
        return None;
    }
    let service = view.service(&task.service()?)?;
    let text = format!(
        "service {}: the kernel killed a process of a task that still runs on {}, because {why}",
        service.spec.annotations.name, node.description.hostname
    );
    let problem = service_fault(service, ProblemKind::OomKill, &text);
    Some(Problem { key: format!("{}/oom", problem.key), advice: advice.into(), ..problem })
}
