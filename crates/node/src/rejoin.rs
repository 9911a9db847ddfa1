//! `Join` on a worker that has lost its managers: the only one has another address, or the worker's
//! certificate has expired.
//!
//! The worker keeps its id, its key, its volumes and its tasks.

use swarm_agent::AgentState;
use swarm_crypto::tls::{Credentials, ManagerStream};
use swarm_types::Timestamp;
use swarm_types::defaults::EXPIRED_CERT_GRACE;
use swarm_types::spec::node::Availability;

use crate::daemon::Daemon;
use crate::data_path::DataPath;
use crate::identity::NodeIdentity;
use crate::join::Joining;
use crate::node_config::{NodeConfig, Part};
use crate::view::MemberView;
use crate::{NodeError, advertise, renewal};

/// Renews an expired certificate, and returns the configuration with the addresses of the request. A
/// member that has its managers is refused.
pub(crate) async fn prepare(
    daemon: &Daemon,
    member: MemberView,
    joining: &Joining,
) -> Result<NodeConfig, NodeError> {
    let before = NodeConfig::load(daemon.dir.path())?.ok_or(NodeError::NoMember)?;
    // A manager without a store runs as a worker, and cannot sign its own certificate.
    let Part::Worker { advertise, .. } = member.config.part else { return Err(NodeError::Member) };
    let identity = NodeIdentity::load(&daemon.dir.certificates())?;
    let now = Timestamp::now();
    let expires_at = identity.credentials.certificate().map(|it| it.not_after);
    let expired_for = expires_at.filter(|at| *at < now).map(|at| now.since(at));
    // The handshakes show no certificate: it may have expired.
    let own = Credentials::anonymous(before.cluster, &identity.root_pem);
    let own = own.map_err(NodeError::certificates)?;
    if expired_for.is_none() {
        check_lost_managers(&member, &own).await?;
    }
    let addresses = &joining.addresses;
    let interfaces = advertise::interfaces();
    let listen = match addresses.listen.as_str() {
        "" => before.listen,
        _ => addresses.listen(&daemon.options)?,
    };
    let listened = listen.unwrap_or(daemon.options.listen_addr);
    joining.check(listened)?;
    if joining.availability != Availability::Active {
        return Err(NodeError::KeepsAvailability);
    }
    let advertise = match addresses.advertise.as_str() {
        "" => advertise,
        requested => Some(advertise::choose(requested, listened, &interfaces)?),
    };
    let data_path = DataPath::choose(&addresses.data_path, &interfaces)?.or(before.data_path);
    let manager = if expired_for.is_some()
        && let Some(token) = &joining.token
    {
        renewal::renew_with_token(&joining.remotes, token, &identity.files).await?
    } else {
        joining.find_manager(&own).await?
    };
    // Only after the handshake, which would have failed if this host's clock were wrong.
    if joining.token.is_none() && expired_for.is_some_and(|age| age > EXPIRED_CERT_GRACE) {
        return Err(NodeError::Expired);
    }
    let part = Part::Worker { advertise, managers: vec![manager] };
    Ok(NodeConfig { part, data_path, listen, ..before })
}

async fn check_lost_managers(member: &MemberView, own: &Credentials) -> Result<(), NodeError> {
    let agent = member.agent.borrow().clone();
    let has_lost_managers = match agent {
        AgentState::Searching { .. } => true,
        // A session outlasts the manager's address until a heartbeat times out.
        AgentState::Connected { manager, .. } => {
            ManagerStream::connect(&manager, own).await.is_err()
        }
        AgentState::Removed { .. } => return Err(NodeError::Removed),
        AgentState::Failed { .. } | AgentState::Stopped => false,
    };
    if has_lost_managers { Ok(()) } else { Err(NodeError::Member) }
}
