//! Findings about tasks that keep running while their health check fails.

use swarm_types::object::task::UNHEALTHY;
use swarm_types::{Task, TaskState};

/// The problem and the fix of an unhealthy task; `None` for other tasks.
pub(super) fn fault(task: &Task) -> Option<(String, String)> {
    if !task.status.unhealthy || !task.wanted() {
        return None;
    }
    let service = &task.template.service_annotations.name;
    let name = match task.template.global {
        true => task.id.to_string(),
        false => format!("{service}.{}", task.slot),
    };
    let of_service =
        if task.template.global { format!(" of service {service}") } else { String::new() };
    let state = match task.status.state {
        TaskState::Running => "is unhealthy",
        _ => "is unhealthy, and has never passed its health check",
    };
    let output = task.status.err.strip_prefix(UNHEALTHY).unwrap_or_default();
    let fix = format!(
        "see `swarm service logs {service}`; `swarm task restart {name}` replaces the task"
    );
    Some((format!("task {name}{of_service} {state}{output}"), fix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fixture;

    #[test]
    fn only_wanted_unhealthy_task_is_a_fault() {
        let mut task = fixture::task(&fixture::service("web", 1), 2, 1);
        assert_eq!(fault(&task), None);

        (task.status.unhealthy, task.status.err) = (true, format!("{UNHEALTHY}: exit 1: refused"));
        assert_eq!(fault(&task).unwrap().0, "task web.2 is unhealthy: exit 1: refused");

        task.desired = TaskState::Shutdown;
        assert_eq!(fault(&task), None);
    }
}
