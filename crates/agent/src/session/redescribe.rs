//! Reports changes of this host to the manager while a session is open.

use std::time::Duration;

use swarm_supervisor::has_descriptors;
use swarm_types::object::node::{NodeDescription, TlsInfo};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::Describe;
use super::open::Ended;
use crate::network::held_ports::HeldPorts;
use crate::session_client::SessionClient;

/// Interval between comparisons of the host with the description that the managers have.
const NODE_UPDATE_PERIOD: Duration = Duration::from_secs(5);
/// Longest pause between two reports, for a host that changes constantly.
const LONGEST_PAUSE: Duration = Duration::from_secs(120);
/// Number of reports that changed ports of containers may cause within [`NODE_UPDATE_PERIOD`].
/// Managers accept 8 descriptions and new sessions within 4 s.
const URGENT_REPORTS: u32 = 4;

/// The pause after a report. `since` is the time since the previous report. Each report is an entry
/// in the replicated log, so the pause doubles while the host keeps changing.
fn next_pause(pause: Duration, since: Duration) -> Duration {
    if since > pause * 2 { NODE_UPDATE_PERIOD } else { LONGEST_PAUSE.min(pause * 2) }
}

/// Reports changes of the description that opened the session. Ends the session when the node's
/// certificates have changed, because its connection uses the old ones.
///
/// Ports of containers are reported at once: the user's next command may create a service with one.
pub(super) async fn redescribe(
    describe: &Describe,
    mut tls: watch::Receiver<TlsInfo>,
    held_ports: &HeldPorts,
    mut reported: NodeDescription,
    mut session: SessionClient,
) -> Ended {
    let mut pause = NODE_UPDATE_PERIOD;
    let mut last = Instant::now();
    let mut ports = held_ports.subscribe();
    // The ports may have changed while the session was opened.
    let mut is_urgent = true;
    let mut budget = URGENT_REPORTS;
    let mut compare = std::pin::pin!(sleep(NODE_UPDATE_PERIOD));
    loop {
        let present = describe();
        if present.tls != reported.tls {
            return Ended::Redescribed;
        }
        is_urgent &= (&present.host.tcp_ports, &present.host.udp_ports)
            != (&reported.host.tcp_ports, &reported.host.udp_ports);
        let is_due = is_urgent && budget > 0 || present != reported && last.elapsed() >= pause;
        // Without descriptors, the host would seem to have lost its memory and its devices.
        if is_due && has_descriptors() {
            budget = budget.saturating_sub(1);
            match session.describe(&present).await {
                Ok(()) => {
                    reported = present;
                    if !std::mem::take(&mut is_urgent) {
                        pause = next_pause(pause, last.elapsed());
                        last = Instant::now();
                    }
                }
                Err(status) => {
                    debug!(%status, "the description is sent again");
                    if is_urgent {
                        continue;
                    }
                }
            }
        }
        tokio::select! {
            Ok(()) = tls.changed() => {}
            Ok(()) = ports.changed() => is_urgent = true,
            () = &mut compare => {
                compare.set(sleep(NODE_UPDATE_PERIOD));
                budget = URGENT_REPORTS;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_changes_all_the_time_reports_seldom() {
        let mut pause = NODE_UPDATE_PERIOD;
        let mut pauses = Vec::new();
        for _ in 0..7 {
            pauses.push(pause.as_secs());
            pause = next_pause(pause, pause);
        }

        assert_eq!(pauses, [5, 10, 20, 40, 80, 120, 120]);
        assert_eq!(next_pause(pause, pause * 3), NODE_UPDATE_PERIOD, "it has calmed down");
    }
}
