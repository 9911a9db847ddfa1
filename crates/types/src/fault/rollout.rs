//! Why an update or a deployment failed, waits, or was not rolled back.

use std::time::Duration;

use super::table::faults;
use super::{Fault, OperationFault, TaskFault};
use crate::TaskId;
use crate::image::distinctive;
use crate::text::format_duration;

faults! {
    /// A fault of a service's rollout, or of a stack's deployment.
    RolloutFault {
        /// A new task failed within the update's monitor period, or found no node in time.
        NewTaskFailed "new_task_failed" {
            task: TaskId, unmet_constraint: Option<String>, cause: Option<Box<TaskFault>>
        } => format!("failure or early termination of task {task}");
        /// The new spec of a global service or a job suits no node.
        NoNodeForSpec "no_node_for_spec" { why: String } => why;
        /// The update is held back by another service or by the disruption budget.
        UpdateWaits "update_waits" { why: String } => why;
        /// The update has reached all slots, but some new tasks have no node.
        TasksUnplaced "tasks_unplaced" { count: u64, slots: u64, cause: Option<Box<TaskFault>> }
            => format!("{count} of {slots} tasks cannot be placed");
        /// Tasks keep failing, or the restart policy allows no further attempt.
        TasksFailed "tasks_failed" { count: u64, cause: Option<Box<TaskFault>> }
            => format!("a task failed {}", times(*count));
        /// The tasks of a server exit with code 0. `reason` says why the service is a server.
        TasksExited "tasks_exited" { count: u64, reason: String }
            => format!("a task exited {}: exit code 0, but the service must keep running because {reason}", times(*count)),
            "fix its command, or make it a job if it is meant to exit";
        /// A drain or an outage has stopped a task that the restart policy doesn't replace.
        TaskNotRestarted "task_not_restarted" { cause: Option<Box<TaskFault>> }
            => "its restart policy does not restart a task";
        /// A task has failed its health check or its port probe until the progress deadline.
        TaskOverdue "task_overdue" {
            is_starting: bool, deadline: Duration, cause: Option<Box<TaskFault>>
        } => format!(
            "a task has been {} for {}",
            if *is_starting { "starting" } else { "unhealthy" },
            format_duration(*deadline)
        );
        /// The run of a job was stopped at its time limit.
        RunTimedOut "run_timed_out" => "the run timed out",
            "fix the job, or raise its --job-timeout (swarm.job.timeout)";
        /// A drain or an outage has stopped the run of a job.
        RunInterrupted "run_interrupted"
            => "the run was interrupted by a drain or an outage of its node";
        /// A drain or an outage has stopped a migration, which may be half done.
        MigrationInterrupted "migration_interrupted"
            => "the migration was interrupted by a drain or an outage of its node";
        /// A node doesn't start the service's image until a user asks for it, because a newer image has
        /// changed the volume.
        ImageAwaitsRequest "image_awaits_request" { why: String } => why;
        /// The release stopped before its migration, which had no restore point.
        MigrationRefused "migration_refused" { cause: Box<TaskFault> } => "the migration did not run";
        /// The data for a new fork could not be copied. Its source is unchanged.
        ForkCopyFailed "fork_copy_failed" { stack: String, cause: Box<OperationFault> }
            => format!("fork {stack} got no data");
        /// Too many requests to the service's routes got a 5xx answer.
        RequestsFailed "requests_failed" { why: String } => why;
        /// The deployment made no progress within its deadline.
        NoProgress "no_progress" { deadline: Duration, cause: Option<Box<Fault>> }
            => format!("no progress for {}", format_duration(*deadline));
        /// The service was paused or rolled back together with its stack.
        StackFailed "stack_failed" { stack: String, revision: u64 }
            => format!("revision {revision} of stack {stack} failed");
        /// The service keeps its new image, which may have written data that the older image cannot read. A
        /// volume of plain files avoids this with the label `swarm.volume.shared=true`, and a host folder with
        /// `swarm.shared-folders`.
        DataChanged "data_changed" { service: String, volume: String, image: String } => format!(
            "service {service} was not rolled back: {} {volume} may have changed since {} started",
            if volume.starts_with('/') { "host folder" } else { "volume" },
            distinctive(image)
        ), format!("if the earlier image can read that data, run `swarm service rollback {service}`");
        /// The cluster refused the earlier spec, for example because another service has taken its port.
        RollbackRefused "rollback_refused" { why: String } => format!("not rolled back: {why}");
        /// A later deployment replaced this one before it ended.
        Superseded "superseded" { revision: u64, caller: String }
            => format!("revision {revision} by {caller} replaced it");
        /// A user changed the service during the deployment.
        ServiceChanged "service_changed" => "it was updated meanwhile";
        /// A user removed the service during the deployment.
        ServiceRemoved "service_removed" => "it was removed meanwhile";
        /// A user stopped the service's stack during the deployment.
        ServiceStopped "service_stopped" => "it was stopped meanwhile";
    }
}

impl RolloutFault {
    /// Whether it says why an automatic rollback didn't happen.
    #[must_use]
    pub const fn prevents_rollback(&self) -> bool {
        matches!(self, Self::DataChanged { .. } | Self::RollbackRefused { .. })
    }

    /// The fault as it continues Docker's `update paused` or `update completed`.
    pub(crate) fn clause(&self) -> String {
        let fault = self.to_fault();
        let text = fault.with_advice();
        match self {
            Self::NewTaskFailed { unmet_constraint, cause, .. } => {
                let error = cause.iter().map(|it| format!(": {}", it.message()));
                let unmet = unmet_constraint.iter().map(|it| format!("; {it}"));
                [format!(" due to {}", fault.text)].into_iter().chain(error).chain(unmet).collect()
            }
            Self::NoNodeForSpec { .. } => format!(" because {text}"),
            Self::TasksUnplaced { .. } => format!(", but {text}"),
            _ if self.prevents_rollback() => format!("; {text}"),
            _ => format!(": {text}"),
        }
    }
}

fn times(count: u64) -> String {
    if count <= 1 { "once".to_owned() } else { format!("{count} times") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_data_names_the_image_so_that_two_builds_differ() {
        for (name, expected) in [
            ("shop-db", "since shop-db:latest@aaaaaaaaaaaa started"),
            ("db:2", "since db:2 started"),
        ] {
            let image = format!("{name}@sha256:{}", "a".repeat(64));
            let fault =
                RolloutFault::DataChanged { service: "db".into(), volume: "pg".into(), image };

            assert!(fault.to_string().ends_with(expected), "{fault}");
        }
    }
}
