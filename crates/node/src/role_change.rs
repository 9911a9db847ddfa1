//! Notices when the cluster gives this node another role.
//!
//! The session reports the wanted role. The node first gets a certificate for it, and then restarts
//! its parts ([`crate::lifecycle`]). A manager learns of its demotion only after it has left the raft
//! group, so its store is useless then.

use std::time::Duration;

use swarm_agent::AgentState;
use swarm_crypto::ca::CertificateFiles;
use swarm_crypto::tls::Credentials;
use swarm_types::Node;
use swarm_types::spec::node::NodeRole;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use crate::event::Event;
use crate::renewal::{Signer, renew};

/// Pause after a failed attempt. It grows with each failure.
const RETRY: Duration = Duration::from_secs(2);
/// Maximum number of pauses in a row.
const MAX_PAUSES: u32 = 15;

/// Reports each role change. `attempts` is the number of attempts that failed before the parts started.
pub(crate) async fn watch(
    role: NodeRole,
    mut attempts: u32,
    files: CertificateFiles,
    credentials: Credentials,
    agent: watch::Receiver<AgentState>,
    events: mpsc::Sender<Event>,
) {
    let mut seen = agent.clone();
    loop {
        let other = seen.wait_for(|state| {
            let wanted = wanted_role(state);
            let is_off = is_off(wanted, role, presented_role(&credentials), certified_role(state));
            if !is_off && wanted.is_some() {
                attempts = 0;
            }
            is_off
        });
        let other = other.await.map(|state| (wanted_role(&state), certified_role(&state)));
        let Ok((Some(wanted), Some(certified))) = other else { return };
        sleep(RETRY * attempts.min(MAX_PAUSES)).await;
        attempts += 1;
        match certify(certified, &files, &credentials, &agent).await {
            Ok(_) if wanted == role => attempts = 0,
            Ok(manager) => {
                // The receiver is gone when the parts stop, and this task ends with them.
                let _ = events.send(Event::Role { role: wanted, manager, attempts }).await;
            }
            Err(why) => tracing::warn!(why, "no certificate for the node's new role yet"),
        }
        sleep(RETRY).await;
    }
}

/// Gets a certificate for the role, and returns the manager that signed it.
async fn certify(
    role: NodeRole,
    files: &CertificateFiles,
    credentials: &Credentials,
    agent: &watch::Receiver<AgentState>,
) -> Result<String, String> {
    let manager = match &*agent.borrow() {
        AgentState::Connected { manager, .. } => manager.clone(),
        _ => return Err("there is no session with a manager".to_owned()),
    };
    if presented_role(credentials) != Some(role) {
        // The manager on this node may not know of the change yet.
        let signer = Signer::Session(agent.clone(), credentials.clone());
        renew(files, credentials, |csr| signer.sign(csr)).await?;
    }
    if presented_role(credentials) == Some(role) {
        Ok(manager)
    } else {
        Err("it is for another role".to_owned())
    }
}

/// The role in the node's current certificate.
fn presented_role(credentials: &Credentials) -> Option<NodeRole> {
    credentials.certificate().map(|certificate| certificate.identity.role)
}

/// Whether role or certificate have to change. A renewal that was under way during a change of role
/// may have saved a certificate for the former role. Managers would refuse the node with it.
fn is_off(
    wanted: Option<NodeRole>,
    role: NodeRole,
    presented_role: Option<NodeRole>,
    certified: Option<NodeRole>,
) -> bool {
    wanted.is_some_and(|wanted| {
        wanted != role
            || presented_role.is_some_and(|presented_role| Some(presented_role) != certified)
    })
}

/// The role in certificates for the node's own key. It is a worker's once the manager has another key.
fn certified_role(state: &AgentState) -> Option<NodeRole> {
    let node = node_of(state)?;
    Some(if node.manager_key.is_empty() { node.role } else { NodeRole::Worker })
}

/// The role that the cluster gives the node, if there is a session.
pub(crate) fn wanted_role(state: &AgentState) -> Option<NodeRole> {
    node_of(state).map(|node| node.role)
}

/// The node object, as the manager of the session reports it.
pub(crate) fn node_of(state: &AgentState) -> Option<&Node> {
    match state {
        AgentState::Connected { node, .. } => node.as_deref(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_and_certificate_follow_the_role() {
        use NodeRole::{Manager, Worker};

        for role in [Manager, Worker] {
            let other = if role == Manager { Worker } else { Manager };
            let is_off =
                |wanted, part, presented_role| is_off(wanted, part, Some(presented_role), wanted);
            assert!(!is_off(Some(role), role, role));
            assert!(is_off(Some(role), other, other), "promoted or demoted");
            assert!(is_off(Some(role), other, role), "cut off before the part changed");
            assert!(is_off(Some(role), role, other), "a renewal came too late");
            assert!(!is_off(None, role, other), "nobody said");
        }
        let with_key =
            |presented_role| is_off(Some(Manager), Manager, Some(presented_role), Some(Worker));
        assert!(!with_key(Worker), "its manager has a key of its own");
        assert!(with_key(Manager), "the certificate of before");
    }
}
