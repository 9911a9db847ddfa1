//! Follows a service until it has converged or failed. The managers judge it.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::ServiceId;
use swarm_types::convergence::{ConvergenceState, ServiceProgress};
use tokio::time::Instant;

use crate::retry::read;
use crate::{Changed, Client, ClientError};

/// Interval between two checks.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait while the cluster does not answer. Elections are much shorter.
pub(crate) const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(60);

impl Client {
    /// Waits until the service has converged or failed, and returns the result. Calls `progress`
    /// after each check. If no node can run its tasks, this never returns: drop the future to stop
    /// waiting.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the service was removed, and those of [`Self::services`] after a
    /// minute without an answer.
    pub async fn wait_converged(
        &self,
        changed: &Changed,
        mut progress: impl FnMut(&ServiceProgress),
    ) -> Result<ServiceProgress, ClientError> {
        let mut answered = Instant::now();
        loop {
            match self.service_progress(changed.service.id, changed.revision).await {
                Ok(seen) => {
                    answered = Instant::now();
                    progress(&seen);
                    if seen.state != ConvergenceState::Pending {
                        return Ok(seen);
                    }
                }
                Err(error) if error.may_pass() && answered.elapsed() < NO_LEADER_TIMEOUT => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn service_progress(
        &self,
        id: ServiceId,
        revision: u64,
    ) -> BoxFuture<'_, Result<ServiceProgress, ClientError>> {
        Box::pin(async move {
            let id = field::put_id(id);
            let request = v1::GetServiceRequest { id, stale: false, revision: Some(revision) };
            let answer = read!(self.control().get_service(request))?;
            field::part(answer.progress, "progress").map_err(|error| self.unreadable(error))
        })
    }
}
