//! Why a service or network conflicts with the other objects, or the hosts.

use std::net::IpAddr;
use std::time::Duration;

use ipnetwork::Ipv4Network;
use swarm_types::fault::RouteFault;
use swarm_types::route::{CERTIFICATE_LABEL, HostName};
use swarm_types::spec::network::MTU;

use crate::data::fork::refusal::ForkRefusal;
use crate::data::refusal::{VolumeRefusal, WriterRefusal};
use crate::facts::sidecar_refusal::SidecarRefusal;
use crate::stack_removal::StackBusy;

/// Why a valid spec doesn't fit the cluster.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SpecConflict {
    /// The service's stack is being removed.
    #[error("{0}; try again when it is gone")]
    StackRemoved(StackBusy),
    /// An automatic rollback would admit more clients.
    #[error("a rollback would remove the protection of its routes")]
    OpensRoutes,
    /// An older image of a database would start on files that a newer one has changed.
    #[error("{why}")]
    Downgrade {
        /// The cause and the ways back, as a text for the user.
        why: String,
    },
    /// The managers listen on a published port.
    #[error("port {number}/tcp is the port of the managers: publish another one")]
    ManagerPort {
        /// The port.
        number: u16,
    },
    /// The overlay networks use a published port.
    #[error("port {number}/udp carries the traffic between nodes: publish another one")]
    DataPathPort {
        /// The port.
        number: u16,
    },
    /// A few late heartbeats would stop the tasks.
    #[error(
        "stop-after-disconnect is too short: service {service} has {limit:?}, and needs at \
         least {min:?}, which is {periods} heartbeat periods; raise it, or lower the period \
         with `swarm update --dispatcher-heartbeat`"
    )]
    ShortLease {
        /// The service's name.
        service: String,
        /// The service's setting.
        limit: Duration,
        /// The shortest that is allowed.
        min: Duration,
        /// `min` in heartbeat periods.
        periods: u32,
    },
    /// A route needs a certificate, and no issuer is set.
    #[error(
        "no certificate can be ordered for {host}: an admin must first run `swarm update \
         --acme-email ADDRESS`; or use a name under .internal, or the label {CERTIFICATE_LABEL}"
    )]
    NoIssuer {
        /// The route's host name.
        host: HostName,
    },
    /// A route's port is unknown.
    #[error("cannot route {address}: {}",
        .fault.with_advice())]
    RoutePort {
        /// The address.
        address: String,
        /// What is wrong.
        fault: Box<RouteFault>,
    },
    /// The login of a service's routes cannot work.
    #[error("{}", .0.with_advice())]
    RouteLogin(Box<RouteFault>),
    /// No node meets a scheduled job's constraints.
    #[error("the job could never run: {why}; correct it, or label a node first")]
    JobNeverRuns {
        /// The cause, as a text for the user.
        why: String,
    },
    /// A service would wait for a rehearsal's check.
    #[error(
        "service {service} depends on {check}, which is a check and runs only at the end of a \
         rehearsal: remove that dependency"
    )]
    AwaitsCheck {
        /// The waiting service's name.
        service: String,
        /// The check's name.
        check: String,
    },
    /// A user orders a run of a rehearsal's check.
    #[error("a check runs only in a rehearsal, as when `swarm up --rehearse` deploys a release")]
    RunsCheck,
    /// Several tasks would share a macvlan address.
    #[error(
        "address {address} of the macvlan network {network} can serve only one task: keep one \
         replica, or remove the address"
    )]
    MacvlanReplicas {
        /// The address.
        address: IpAddr,
        /// The network's name.
        network: String,
    },
    /// Another service has the fixed address.
    #[error(
        "address {address} of network {network} belongs to another service: choose another \
         address{or_remove}",
        or_remove = removal_advice(.holder.as_deref())
    )]
    AddressTaken {
        /// The address.
        address: IpAddr,
        /// The network's name.
        network: String,
        /// That service, if it is in the same stack.
        holder: Option<String>,
    },
    /// Other processes have the proxy's ports on every node.
    #[error("{why}; --allow-port-conflict deploys anyway")]
    ProxyPorts {
        /// The cause, as a text for the user.
        why: String,
    },
    /// Another process listens on a published port.
    #[error(
        "port {number}/{protocol} is used by a process or container of {nodes}, which would \
         lose its clients: publish another port, or add --allow-port-conflict{if_down}"
    )]
    PortInUse {
        /// The port.
        number: u16,
        /// The port's protocol.
        protocol: &'static str,
        /// The hostnames, as a list for the user.
        nodes: String,
        /// What to do if the nodes are down; otherwise empty.
        if_down: String,
    },
    /// Hosts use addresses of the subnet.
    #[error(
        "subnet {subnet} overlaps addresses or routes of {nodes}: tasks would not reach other \
         hosts there; choose another subnet{if_down}"
    )]
    SubnetInUse {
        /// The subnet.
        subnet: Ipv4Network,
        /// The hostnames, as a list for the user.
        nodes: String,
        /// What to do if the nodes are down; otherwise empty.
        if_down: String,
    },
    /// The MTU is too small for IPv6.
    #[error(
        "IPv6 needs an MTU of at least 1280, and this network would have {mtu}: create it \
         without IPv6, or with a larger {MTU} if the links between the nodes allow that"
    )]
    SmallMtu {
        /// The network's MTU in bytes.
        mtu: u32,
    },
    /// A service publishes the port of encrypted networks.
    #[error(
        "encrypted networks need port {number}/udp, which service {service} publishes: publish \
         a different port for that service"
    )]
    EncryptionPort {
        /// The port.
        number: u16,
        /// The service's name.
        service: String,
    },
    /// It crosses a fork's boundary.
    #[error(transparent)]
    Fork(#[from] ForkRefusal),
    /// A sidecar and its primary don't match.
    #[error(transparent)]
    Sidecar(#[from] SidecarRefusal),
    /// It doesn't fit its volumes or folders.
    #[error(transparent)]
    Volume(#[from] VolumeRefusal),
    /// It adds a second writer.
    #[error(transparent)]
    Writers(#[from] WriterRefusal),
}

fn removal_advice(holder: Option<&str>) -> String {
    holder.map(|service| format!(", or remove service {service}")).unwrap_or_default()
}
