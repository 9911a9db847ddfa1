//! The fixed ports that containers without a service publish on this node.
//!
//! Managers know the ports of tasks, but not these. The node reports them with the ports of its
//! processes, so that managers give them to no service.

use std::collections::BTreeMap;

use swarm_types::TaskId;
use swarm_types::object::host_facts::{HostFacts, MAX_PORTS};
use swarm_types::spec::service::Protocol;
use tokio::sync::watch;

/// Protocols and ports, by container.
pub(crate) type Ports = BTreeMap<TaskId, Vec<(Protocol, u16)>>;

/// The ports of all containers. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct HeldPorts(watch::Sender<Ports>);

impl HeldPorts {
    /// Replaces the ports of a container.
    pub(super) fn set(&self, container: TaskId, ports: Vec<(Protocol, u16)>) {
        self.0.send_if_modified(|all| {
            if ports.is_empty() {
                all.remove(&container).is_some()
            } else {
                all.insert(container, ports.clone()) != Some(ports)
            }
        });
    }

    /// Notified of each change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Ports> {
        self.0.subscribe()
    }

    /// Adds the ports to the facts of the host. A wide range displaces no port of a process.
    pub(crate) fn add_to(&self, mut facts: HostFacts) -> HostFacts {
        for (protocol, port) in self.0.borrow().values().flatten() {
            let ports = match protocol {
                Protocol::Tcp => &mut facts.tcp_ports,
                Protocol::Udp => &mut facts.udp_ports,
                Protocol::Sctp => continue,
            };
            ports.extend((ports.len() < MAX_PORTS).then_some(*port));
        }
        facts.limit();
        facts
    }
}
