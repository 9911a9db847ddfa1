//! `Join` on a worker that has lost its managers, as when the only one has another address.
//!
//! The worker keeps its id, its certificate and its tasks. Only `node.toml` changes.

use swarm_agent::AgentState;
use swarm_crypto::tls::{Credentials, ManagerStream};
use swarm_types::spec::node::Availability;

use crate::daemon::Daemon;
use crate::data_path::DataPath;
use crate::identity::NodeIdentity;
use crate::join::Joining;
use crate::node_config::{NodeConfig, Part};
use crate::view::MemberView;
use crate::{NodeError, advertise};

/// The worker's configuration with the addresses of the request. Any other member is refused.
pub(crate) async fn config(
    daemon: &Daemon,
    member: MemberView,
    joining: &Joining,
) -> Result<NodeConfig, NodeError> {
    let before = NodeConfig::load(daemon.dir.path())?.ok_or(NodeError::NoMember)?;
    let Part::Worker { advertise, .. } = before.part else { return Err(NodeError::Member) };
    // The handshakes show no certificate: it may have expired since the manager moved.
    let root = NodeIdentity::load(&daemon.dir.certificates())?.root_pem;
    let own = Credentials::anonymous(before.cluster, &root).map_err(NodeError::certificates)?;
    let agent = member.agent.borrow().clone();
    let has_lost_managers = match agent {
        AgentState::Searching { .. } => true,
        // A session outlasts the manager's address until a heartbeat times out.
        AgentState::Connected { manager, .. } => {
            ManagerStream::connect(&manager, &own).await.is_err()
        }
        AgentState::Removed { .. } | AgentState::Failed { .. } | AgentState::Stopped => false,
    };
    if !has_lost_managers {
        return Err(NodeError::Member);
    }
    let addresses = &joining.addresses;
    let interfaces = advertise::interfaces();
    let listen = match addresses.listen.as_str() {
        "" => before.listen,
        _ => addresses.listen(&daemon.options)?,
    };
    let listened = listen.unwrap_or(daemon.options.listen_addr);
    joining.check(listened)?;
    let managers = vec![joining.find_manager(&own).await?];
    if joining.availability != Availability::Active {
        return Err(NodeError::KeepsAvailability);
    }
    let advertise = match addresses.advertise.as_str() {
        "" => advertise,
        requested => Some(advertise::choose(requested, listened, &interfaces)?),
    };
    let data_path = DataPath::choose(&addresses.data_path, &interfaces)?.or(before.data_path);
    Ok(NodeConfig { part: Part::Worker { advertise, managers }, data_path, listen, ..before })
}
