//! What a failing health check does to a task.
//!
//! By swarm mode's rule, the node stops an unhealthy task, and no name leads to a task before its first
//! passed check. By Compose's rule, the task keeps running and is reported as unhealthy. The label
//! [`RESTART_LABEL`] chooses the rule. A task keeps its rule, so a change of the rule replaces the tasks.

use crate::Template;
use crate::spec::service::ServiceSpec;

/// Label of a service or of its container: `true` for swarm mode's rule, which is the default, and `false`
/// for Compose's. The label of the container has priority.
pub const RESTART_LABEL: &str = "swarm.health.restart";

impl ServiceSpec {
    /// True if its tasks follow Compose's rule for health checks.
    #[must_use]
    pub fn keeps_unhealthy(&self) -> bool {
        self.annotations.fields.keeps_unhealthy
    }
}

impl Template {
    /// True if its tasks follow Compose's rule for health checks.
    #[must_use]
    pub fn keeps_unhealthy(&self) -> bool {
        self.service_annotations.fields.keeps_unhealthy
    }
}
