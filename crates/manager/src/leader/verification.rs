//! Starts the scheduled verifications of backups. The planner drives each from there, like any rehearsal.

use std::sync::Arc;
use std::time::Duration;

use swarm_planner::due_verification;
use swarm_proto::{field, v1};
use swarm_types::defaults::PROGRESS_DEADLINE;
use swarm_types::fork::{Fork, ForkRequest};
use swarm_types::rehearsal::Trigger;
use swarm_types::{IdSource, Origin};
use tokio::time::sleep;
use tonic::Status;

use super::while_leading;
use crate::access::Access;
use crate::control::Control;
use crate::{Core, origin};

/// Interval between two looks at the schedules.
const INTERVAL: Duration = Duration::from_secs(5);
/// Additional pause after a verification could not be started.
const RETRY: Duration = Duration::from_secs(60);

/// Starts verifications whenever this manager leads, until it stops.
pub(crate) async fn run(core: Arc<Core>) {
    while_leading(&core, |_| lead(&core)).await;
}

async fn lead(core: &Arc<Core>) {
    loop {
        // This comes first, so that a new leader has applied the last one's writes.
        sleep(INTERVAL).await;
        let due = due_verification(&core.raft.snapshot(), core.raft.clock()).map(str::to_owned);
        let Some(stack) = due else { continue };
        match Box::pin(start(core, &stack)).await {
            Ok(()) => tracing::info!(%stack, "verifying backups on schedule"),
            Err(status) => {
                let error = status.message();
                tracing::warn!(%stack, error, "cannot start the verification of backups");
                sleep(RETRY).await;
            }
        }
    }
}

/// Does what `swarm stack backup --verify` does for an admin. Only an admin can set the schedule.
async fn start(core: &Arc<Core>, stack: &str) -> Result<(), Status> {
    let fork = Fork { source: stack.to_owned(), allows_outbound: false };
    let request = v1::StartRehearsalRequest {
        stack: stack.to_owned(),
        trigger: field::put_word(Trigger::Backup),
        data: Some((&ForkRequest::of_current_data(fork)).into()),
        progress_deadline_ns: PROGRESS_DEADLINE.as_nanos().try_into().unwrap_or(u64::MAX),
        ..Default::default()
    };
    let id = IdSource::system().draw();
    let control = Control::new(Arc::clone(core), Access::Local);
    let caller = Origin { caller: "backup schedule".to_owned(), ..Origin::default() };
    origin::within(caller, control.begin_rehearsal(id, request)).await.map(drop)
}
