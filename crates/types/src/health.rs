//! What a failing health check does to a task.
//!
//! By swarm mode's rule, the node stops an unhealthy task, and no name leads to a task before its first
//! passed check. By Compose's rule, the task keeps running and is reported as unhealthy. The label
//! [`RESTART_LABEL`] chooses the rule. A task keeps its rule, so a change of the rule replaces the tasks.

use crate::Template;
use crate::spec::Annotations;
use crate::spec::service::ServiceSpec;
use crate::spec::task::TaskSpec;

/// Label of a service or of its container: `true` for swarm mode's rule, which is the default, and `false`
/// for Compose's. The label of the container has priority.
pub const RESTART_LABEL: &str = "swarm.health.restart";

/// The values of [`RESTART_LABEL`], the one that counts first.
pub fn restart_labels<'a>(
    service: &'a Annotations,
    task: &'a TaskSpec,
) -> impl Iterator<Item = &'a str> {
    let labels = task.container().map(|it| &it.labels).into_iter().chain([&service.labels]);
    labels.filter_map(|labels| labels.get(RESTART_LABEL)).map(String::as_str)
}

fn keeps_unhealthy(service: &Annotations, task: &TaskSpec) -> bool {
    restart_labels(service, task).next() == Some("false")
}

impl ServiceSpec {
    /// True if its tasks follow Compose's rule for health checks.
    #[must_use]
    pub fn keeps_unhealthy(&self) -> bool {
        keeps_unhealthy(&self.annotations, &self.task)
    }
}

impl Template {
    /// True if its tasks follow Compose's rule for health checks.
    #[must_use]
    pub fn keeps_unhealthy(&self) -> bool {
        keeps_unhealthy(&self.service_annotations, &self.spec)
    }
}
