//! Retries a step after a transient error.

use std::time::Duration;

use swarm_types::{TaskState, TaskStatus};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::{MAX_RETRY_DELAY, Runner};
use crate::backoff::Backoff;
use crate::executor::{ExecError, Executor};
use crate::store::StoreError;
use crate::task::step::{Call, Step};
use crate::task::target::{Target, TaskAction, Work};

/// How long a step is retried before the task shows its error. Short waits are part of a normal start.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of reported errors of one step. Each report restarts the managers' timeouts.
const MAX_REPORTS: u32 = 5;

/// Pauses between retries, and the last logged reason.
#[derive(Default)]
pub(super) struct Retry {
    backoff: Backoff,
    logged: String,
    first_failure: Option<Instant>,
    reports: u32,
}

impl<E: Executor> Runner<E> {
    /// Shows a retried error in the task's status, until the step succeeds.
    pub(super) async fn report_retry(
        &mut self,
        work: &Work,
        error: &ExecError,
    ) -> Result<(), StoreError> {
        // A wait that recovers produces no result that could clear the error.
        let is_shown = matches!(
            work,
            Work::Pursue(
                _,
                TaskAction::Fail(_)
                    | TaskAction::SetLease
                    | TaskAction::Step(Step::Call(Call::Prepare | Call::Start | Call::Stop))
            )
        );
        let retry = &mut self.life.retry;
        let fault = Some(error.fault());
        let is_due = retry.first_failure.get_or_insert_with(Instant::now).elapsed() >= REPORT_DELAY;
        if !is_shown || !is_due || retry.reports >= MAX_REPORTS || fault == self.status.fault {
            return Ok(());
        }
        retry.reports += 1;
        let revision = self.status.revision.saturating_add(1);
        // Later reports of a starting task count on from this revision, so it must survive a crash.
        let passing = self.status.state != TaskState::Starting;
        self.enter(TaskStatus { fault, revision, ..self.status.clone() }, passing).await
    }

    /// Waits before the next try, or for a new target. Logs each reason once, not at each try.
    pub(super) async fn again(
        &mut self,
        verb: &'static str,
        error: &ExecError,
        targets: &mut watch::Receiver<Target>,
    ) {
        let why = format!("{verb}: {}", error.in_full());
        if why == self.life.retry.logged {
            debug!(task = %self.task, why, "tried again");
        } else if let ExecError::Waits(_) = error {
            info!(task = %self.task, why, "waits");
            self.life.retry.logged = why;
        } else {
            warn!(task = %self.task, why, "tried again until it works");
            self.life.retry.logged = why;
        }
        let pause = self.life.retry.backoff.next().min(MAX_RETRY_DELAY);
        tokio::select! {
            () = sleep(pause) => {}
            // If the sender is gone, the next attempt detects it at once.
            _ = targets.changed() => {}
        }
    }
}
