//! Why the rollout of a task has failed.

use std::time::Duration;

use super::table::faults;
use crate::text::format_duration;

faults! {
    /// The rule by which a task got the verdict "failed". The task's status has what its node reported.
    VerdictFault {
        /// The task's node could not prepare or start it.
        NotStarted "not_started" => "the task could not be started";
        /// The task failed before it had been healthy for the monitor period, or before its work was done.
        EarlyFailure "early_failure" => "the task failed before it was stable";
        /// A server exited with code 0 before it had been healthy for the monitor period.
        EarlyExit "early_exit" => "the task exited with code 0, but its service should keep running";
        /// The task failed its health check, or kept its routed port closed, until the progress deadline.
        NeverHealthy "never_healthy" { limit: Duration }
            => format!("the task did not become healthy within {}", format_duration(*limit));
    }
}
