//! Finds out why the managers don't admit this node. They can't ask a node without a session, so only
//! `swarm doctor` on the node itself shows this.

use std::time::Duration;

use futures::future::join_all;
use swarm_agent::AgentState;
use swarm_crypto::tls::{self, Credentials, ManagerStream};
use swarm_proto::v1::check_node_response::HostFinding;
use swarm_types::Timestamp;
use swarm_types::text::human_duration;
use tokio::time::timeout;

use crate::daemon::Daemon;
use crate::renewal;
use crate::state::NodeState;
use crate::view::View;

/// How long a manager may take for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of managers whose certificates are compared with the clock.
const MAX_MANAGERS: usize = 7;

/// A removal, a wrong clock or an expired certificate; `None` for a node that has a session.
pub(super) async fn finding(daemon: &Daemon, view: Option<View>) -> Option<HostFinding> {
    let view = view?;
    let member = view.member?;
    let agent = member.agent.borrow().clone();
    let managers = match agent {
        AgentState::Searching { managers, .. } => managers,
        AgentState::Removed { .. } => return Some(removed()),
        _ => return None,
    };
    // The node has started with these files, and its log has any later error about them.
    let files = daemon.dir.certificate_files().ok()?;
    let certificate = renewal::own(&files).ok()?.certificate;
    let stranger = Credentials::anonymous(member.config.cluster, &renewal::root(&files).ok()?);
    if let Some(wrong) = wrong_clock(&managers, &stranger.ok()?).await {
        return Some(wrong);
    }
    let now = Timestamp::now();
    // A running manager signs its own certificate within seconds.
    if now <= certificate.not_after || view.state == NodeState::Manager {
        return None;
    }
    let age = human_duration(now.since(certificate.not_after)).to_lowercase();
    let fix = if view.state == NodeState::Locked {
        "run `swarm unlock`, and the manager renews it".to_owned()
    } else {
        format!(
            "run `swarm join --token TOKEN ADDRESS` here, as `swarm join-token {}` on a manager \
             prints it; the node keeps its id and volumes",
            certificate.identity.role.as_str()
        )
    };
    Some(HostFinding { what: format!("its certificate expired {age} ago"), fix })
}

/// A running manager keeps its certificate valid by its own clock, so invalid dates prove that the two
/// clocks differ.
async fn wrong_clock(managers: &[String], stranger: &Credentials) -> Option<HostFinding> {
    let handshakes = managers.iter().take(MAX_MANAGERS).map(|manager| async move {
        let handshake = timeout(HANDSHAKE_TIMEOUT, ManagerStream::connect(manager, stranger));
        let error = handshake.await.ok()?.err()?;
        tls::has_invalid_dates(&error).then_some(manager)
    });
    let manager = join_all(handshakes).await.into_iter().flatten().next()?;
    Some(HostFinding {
        what: format!(
            "its clock differs so much from that of the manager at {manager} that they refuse each \
             other's certificates"
        ),
        fix: "compare `date` on both hosts, and run `timedatectl set-ntp true` where it is wrong"
            .to_owned(),
    })
}

fn removed() -> HostFinding {
    HostFinding {
        what: "it was removed from its cluster".to_owned(),
        fix: "run `swarm leave`, and join as a new node; its volumes stay on this host".to_owned(),
    }
}
