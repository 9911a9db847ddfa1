//! What a failing health check does to a task.
//!
//! By swarm mode's rule, the node stops an unhealthy task, and no name leads to a task before its first
//! passed check. By Compose's rule, the task keeps running and is reported as unhealthy. The label
//! [`RESTART_LABEL`] chooses the rule. A task keeps its rule, so a change of the rule replaces the tasks.
//!
//! A routed task without a health check has a port probe instead: it stays STARTING until its port accepts
//! connections. The node never stops a task for that probe.
//!
//! Compose files need their own rule: many checks ask their service's own name, or fail during a long
//! first start.

use crate::image_metadata::ImageMetadata;
use crate::spec::service::ServiceSpec;
use crate::spec::task::TaskSpec;
use crate::{Task, TaskState, Template};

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

impl ServiceSpec {
    /// As [`Task::has_health_check`], by what the managers have read about the image.
    #[must_use]
    pub fn has_health_check(&self) -> bool {
        has_health_check(&self.task, self.image_metadata())
    }
}

fn has_health_check(task: &TaskSpec, image: Option<&ImageMetadata>) -> bool {
    let in_spec = task.container().and_then(|it| it.healthcheck.as_ref());
    match in_spec.filter(|check| !check.test.is_empty()) {
        Some(check) => check.is_enabled(),
        None => image.is_some_and(|image| image.has_health_check),
    }
}

impl Task {
    /// True if the spec or the image defines a health check, and the spec doesn't disable it.
    #[must_use]
    pub fn has_health_check(&self) -> bool {
        has_health_check(self.spec(), self.image_metadata())
    }

    /// True if the task serves only after its port has accepted a connection.
    #[must_use]
    pub fn has_port_probe(&self) -> bool {
        self.template.is_routed() && !self.has_health_check()
    }

    /// True while the process runs, and its port has not accepted a connection.
    #[must_use]
    pub fn awaits_port(&self) -> bool {
        self.status.state == TaskState::Starting
            && self.status.has_process()
            && self.has_port_probe()
    }

    /// True while the node lets the task run although its health check or its port probe fails. Only the
    /// progress deadline ends a wait for such a task.
    #[must_use]
    pub fn fails_probe(&self) -> bool {
        self.status.unhealthy || self.awaits_port()
    }
}
