//! Runs a command in a task that a standby round or an export may freeze at any time.

use std::time::Duration;

use swarm_runtime::{Error, ExecConfig, Probe, ProbeEnd, Runtime};
use swarm_types::TaskId;
use tokio::time::{Instant, sleep};

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// As [`Runtime::probe`], but waits while a freeze keeps the command from starting.
pub(super) async fn run_in_task(
    runtime: &Runtime,
    task: TaskId,
    config: &ExecConfig,
    limit: Duration,
) -> Result<Probe, Error> {
    let (id, start) = (task.as_str(), Instant::now());
    loop {
        let frozen = runtime.frozen_time(id);
        let result = runtime.probe(id, config, limit).await;
        if runtime.frozen_time(id) == frozen || !is_refused(&result) || start.elapsed() > limit {
            return result;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// True for the answers of containerd and runc to an exec in a frozen container.
fn is_refused(result: &Result<Probe, Error>) -> bool {
    match result {
        Ok(probe) => {
            matches!(probe.end, ProbeEnd::Exited(126..=128))
                && String::from_utf8_lossy(&probe.output).contains("paused")
        }
        Err(Error::NoProcess { .. }) => true,
        Err(error) => format!("{error:?}").contains("paused"),
    }
}
