//! `swarm daemon --stop-tasks`: ends the tasks of this host gracefully, before the host shuts down.
//!
//! The daemon cannot distinguish a shutdown of the host from its own stop. A separate systemd unit runs
//! this command while the daemon still runs, and only at a shutdown.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use super::instance_lock::InstanceLock;
use crate::daemon::connect;
use crate::{NodeError, Options};

/// The signal for a daemon whose host shuts down.
pub const HOST_STOPS: i32 = Signal::POWER.as_raw();

/// Time that a daemon has to stop; it has deadlines of its own.
const DAEMON_STOP_TIMEOUT: Duration = Duration::from_secs(80);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Has the daemon move its tasks to other nodes and stop, then stops the containers that still run,
/// with their stop signals and grace periods. Returns how many it stopped itself.
///
/// # Errors
///
/// [`NodeError::Taken`] when the daemon does not stop, [`NodeError::Containerd`] when containerd
/// does not answer, or does not stop a container.
pub async fn stop_tasks(options: &Options) -> Result<usize, NodeError> {
    let deadline = Instant::now() + DAEMON_STOP_TIMEOUT;
    let mut notified = None;
    // A new daemon must not start while the containers stop.
    let _only = loop {
        match InstanceLock::claim() {
            Err(NodeError::Taken { .. }) if Instant::now() < deadline => {}
            claimed => break claimed?,
        }
        let daemon = InstanceLock::daemon();
        if daemon != notified
            && let Some(pid) = daemon
        {
            // An error means that it has ended.
            if let Some(pid) = Pid::from_raw(pid) {
                let _ = kill_process(pid, Signal::POWER);
            }
            notified = daemon;
        }
        sleep(POLL_INTERVAL).await;
    };
    let runtime = connect(options, None).await?;
    let stopped = swarm_agent::stop_containers(&runtime).await;
    stopped.map_err(|source| NodeError::Containerd { socket: options.containerd.clone(), source })
}
