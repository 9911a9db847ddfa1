//! Forwards the heartbeats of this manager's nodes to the leader. The answer also confirms that the
//! leader has a quorum.
//!
//! Ages are relative to the leader's clock, which is computed from its last answer. So a network
//! delay cannot make a heartbeat look newer.

use std::sync::Arc;
use std::time::Duration;

use swarm_crypto::{Certificate, Credentials};
use swarm_proto::v1::managers_client::ManagersClient;
use swarm_proto::{field, v1};
use swarm_raft::Leadership;
use swarm_types::NodeId;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use crate::Core;
use crate::clock::boot_time;

/// Interval between two calls.
const FORWARD_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between two calls while nodes apply a change of a network, because stopping tasks wait
/// for it.
const FORWARD_INTERVAL_WHILE_CHANGING: Duration = Duration::from_millis(50);
/// How long a call may take. The next call has newer values.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Forwards heartbeats while another manager leads. Returns when this manager stops.
pub(crate) async fn run(core: Arc<Core>, credentials: Credentials) {
    let mut leadership = core.raft.leadership();
    let mut members = core.raft.members();
    let mut changed = core.sessions.networks_changed();
    let mut connection: Option<LeaderConnection> = None;
    loop {
        members.mark_unchanged();
        let newest = *changed.borrow_and_update();
        let leader = *leadership.borrow_and_update();
        if let Leadership::Follower { leader: Some(leader) } = leader {
            connection =
                connection.filter(|connection| connection.is_good(&core, leader, &credentials));
            connection = connection.or_else(|| LeaderConnection::new(&core, leader, &credentials));
            let reported = async {
                match &mut connection {
                    Some(connection) => connection.forward(&core).await,
                    None => Ok(()),
                }
            };
            tokio::select! {
                reported = timeout(CALL_TIMEOUT, reported) => match reported {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => tracing::debug!(%leader, %error, "the leader does not listen"),
                    Err(_) => tracing::debug!(%leader, "the leader does not answer"),
                },
                changed = leadership.changed() => match changed {
                    Ok(()) => continue,
                    Err(_) => return,
                },
                () = core.stopping.cancelled() => return,
            }
        }
        let is_everywhere = core.leader_contact().networks_everywhere() >= newest;
        tokio::select! {
            () = sleep(if is_everywhere { FORWARD_INTERVAL } else { FORWARD_INTERVAL_WHILE_CHANGING }) => {}
            // Give the node some time to apply the change.
            Ok(()) = changed.changed() => sleep(FORWARD_INTERVAL_WHILE_CHANGING).await,
            changed = leadership.changed() => if changed.is_err() { return },
            // A changed member list can change the leader's address.
            changed = members.changed() => if changed.is_err() { return },
            () = core.stopping.cancelled() => return,
        }
    }
}

/// A connection to the leader, and the time of its clock.
struct LeaderConnection {
    leader: NodeId,
    addr: String,
    /// The certificate of this node when the connection was opened. The leader rejects every call
    /// on the connection after that certificate has expired.
    presented: Option<Certificate>,
    client: ManagersClient<Channel>,
    clock: Option<Clock>,
}

/// A time of the leader's clock, and when it arrived.
#[derive(Clone, Copy, Debug)]
struct Clock {
    number: u64,
    showed_ms: u64,
    at: Duration,
}

impl Clock {
    /// A lower bound for the leader's present clock.
    fn now_ms(self, now: Duration) -> u64 {
        let since = u64::try_from(now.saturating_sub(self.at).as_millis()).unwrap_or(u64::MAX);
        self.showed_ms.saturating_add(since)
    }
}

impl LeaderConnection {
    fn new(core: &Core, leader: NodeId, credentials: &Credentials) -> Option<Self> {
        let addr = core.address_of(leader)?;
        let presented = credentials.certificate();
        match core.manager_channel(leader, credentials)? {
            Ok(channel) => {
                let client = ManagersClient::new(channel);
                Some(Self { leader, addr, presented, client, clock: None })
            }
            Err(error) => {
                tracing::warn!(%leader, %error, "the leader has no address");
                None
            }
        }
    }

    /// Whether it leads to the present leader, with the present certificate.
    fn is_good(&self, core: &Core, leader: NodeId, credentials: &Credentials) -> bool {
        self.leader == leader
            && core.address_of(leader).as_ref() == Some(&self.addr)
            && self.presented == credentials.certificate()
    }

    /// Sends the heartbeats. The first time it calls twice, because the leader's clock is only
    /// known after an answer.
    async fn forward(&mut self, core: &Core) -> Result<(), Status> {
        let known = self.clock.map(|clock| clock.number);
        self.report(core).await?;
        if self.clock.map(|clock| clock.number) != known {
            self.report(core).await?;
        }
        Ok(())
    }

    async fn report(&mut self, core: &Core) -> Result<(), Status> {
        let sent_at = boot_time();
        let request = v1::ReportHeartbeatsRequest {
            epoch: core.raft.info().epoch,
            nodes: core.sessions.heartbeats(sent_at),
            clock: self.clock.map_or(0, |clock| clock.number),
            as_of_ms: self.clock.map_or(0, |clock| clock.now_ms(sent_at)),
        };
        let answer = self.client.report_heartbeats(request).await?.into_inner();
        self.clock =
            Some(Clock { number: answer.clock, showed_ms: answer.now_ms, at: boot_time() });
        let reachable = answer.reachable.iter().filter_map(|id| field::id(id, "reachable").ok());
        let behind = answer.behind.iter().filter_map(|id| field::id(id, "behind").ok());
        let mut contact = core.leader_contact();
        contact.record_reply(answer.applied_index, sent_at, reachable.collect());
        contact.record_network_progress(answer.networks_everywhere, behind.collect());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// For all network delays, the computed time is never later than the leader's true time.
        #[test]
        fn the_reckoned_time_is_never_late(
            showed in 0..1u64 << 40,
            back in 0..100_000u64,
            held in 0..10_000_000u64,
        ) {
            // The leader's clock was `showed` when it sent the answer, which arrived after `back`.
            let clock = Clock { number: 1, showed_ms: showed, at: Duration::from_millis(back) };
            let taken = Duration::from_millis(back + held);

            prop_assert!(clock.now_ms(taken) <= showed + back + held);
            prop_assert_eq!(clock.now_ms(taken), showed + held);
        }
    }
}
