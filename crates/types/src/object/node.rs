//! A machine of the cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use ipnetwork::IpNetwork;

use super::Meta;
use super::host_facts::HostFacts;
use super::pool::PoolReport;
use super::volume::ReportedVolume;
use crate::address::{is_private, is_public};
use crate::cdi::CdiDevice;
use crate::fault::{CopyFault, HostFault, NodeFault};
use crate::spec::node::{Availability, NodeRole, NodeSpec};
use crate::spec::task::{GenericResource, Platform};
use crate::{ClusterTime, NetworkId, NodeId, SessionId, Timestamp};

/// What a node reports about its host. Each [`OpenSession`](crate::OpenSession) replaces the whole
/// description; it is empty until the first one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeDescription {
    /// The name from the daemon's configuration, or else from `uname`. Two nodes can report the
    /// same one: see [`NodeStatus::hostname_taken`].
    pub hostname: String,
    /// `linux`, and the architecture as `uname -m` prints it, such as `x86_64`.
    pub platform: Platform,
    /// Total CPU capacity in billionths of a CPU: 4 CPUs are 4,000,000,000. Reservations are not
    /// subtracted.
    pub nano_cpus: i64,
    /// Total memory in bytes. Reservations are not subtracted.
    pub memory_bytes: i64,
    /// User-defined resources.
    pub generic: Vec<GenericResource>,
    /// All names in the node's CDI files. `generic` has the physical devices among them.
    pub devices: Vec<CdiDevice>,
    /// Version of the daemon.
    pub engine_version: String,
    /// The highest [level](crate::LEVEL) that the daemon knows; 0 before its first session.
    pub level: u32,
    /// Labels set on the machine.
    pub engine_labels: BTreeMap<String, String>,
    /// Plug-ins as (type, name), such as `("Network", "overlay")`.
    pub plugins: Vec<Plugin>,
    /// The node's certificate and the root it trusts.
    pub tls: TlsInfo,
    /// Address that other nodes send container traffic to; `None` means `status.addr`.
    pub data_path_addr: Option<IpAddr>,
    /// MTU of the interface with that address; 0 when unknown.
    pub underlay_mtu: u32,
    /// The host's own address on its route to the internet; `None` without such a route.
    pub outbound_addr: Option<IpAddr>,
    /// Host problems that affect tasks.
    pub warnings: Vec<HostFault>,
    /// Ports, subnets and firewall of the host.
    pub host: HostFacts,
    /// TCP port for calls of other nodes; 0 if the node does not listen.
    pub peer_port: u16,
}

/// A plug-in of a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Plugin {
    /// Such as `Volume`, `Network` or `Log`.
    pub kind: String,
    /// The driver's name, such as `overlay` or `journald`.
    pub name: String,
}

/// The root certificate that a node trusts, and the issuer of its own.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TlsInfo {
    /// PEM of the root the node trusts.
    pub trust_root: String,
    /// DER of the issuer's subject.
    pub issuer_subject: Vec<u8>,
    /// DER of the issuer's public key.
    pub issuer_public_key: Vec<u8>,
}

/// A host that has joined the cluster, as a worker or a manager.
///
/// Users write [`spec`](Self::spec), the node reports its [`description`](Self::description) and
/// [`volumes`](Self::volumes), and the managers write the rest. The object stays while the node is
/// down, until a user removes it. A removed host must join again under a new id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// Its id; also the common name in its certificate.
    pub id: NodeId,
    /// A user's update raises `spec_version`. Opening a session raises only `version`.
    pub meta: Meta,
    /// The role, availability and labels that users have set.
    pub spec: NodeSpec,
    /// The node's own description, which each session updates.
    pub description: NodeDescription,
    /// Whether the managers hear from the node. It changes when a session opens, times out or
    /// announces a stop, and not with each heartbeat.
    pub status: NodeStatus,
    /// The role that the cluster certifies. It lags behind `spec.role` during a promotion or
    /// demotion; [`Self::is_manager`] considers both.
    pub role: NodeRole,
    /// SHA-256 of the node's public key (its `SubjectPublicKeyInfo` in DER).
    pub key_fingerprint: Vec<u8>,
    /// SHA-256 of the manager's separate public key; empty without one. Once it is set, certificates for
    /// [`Self::key_fingerprint`] grant only worker rights.
    pub manager_key: Vec<u8>,
    /// When the node was last demoted, or its manager got a new key. Earlier manager certificates are
    /// refused, unless they are for that key.
    pub revoked_at: Option<Timestamp>,
    /// Its present session; `None` before the first.
    pub session: Option<NodeSession>,
    /// Its address on each network it takes part in.
    pub attachments: Vec<NodeAttachment>,
    /// Its named volumes as it last reported them, sorted by name.
    pub volumes: Vec<ReportedVolume>,
    /// Its pool as it last reported it; `None` while it has none.
    pub pool: Option<PoolReport>,
    /// Log index at which the cluster was restored from a backup, until the node reports its volumes
    /// again; 0 otherwise. Until then it may have copies that the managers do not know.
    pub unreported_since: u64,
}

impl Node {
    /// The fault of the pool that keeps the node from using its volume of that name.
    #[must_use]
    pub fn pool_fault(&self, volume: &str) -> Option<&CopyFault> {
        let pool = self.pool.as_ref()?;
        let fault = pool.fault.as_ref()?;
        if pool.unavailable.iter().any(|it| it == volume) { Some(fault) } else { None }
    }

    /// False while the node hasn't reported its volumes since the cluster was restored.
    #[must_use]
    pub const fn has_reported(&self) -> bool {
        self.unreported_since == 0
    }

    /// The volume with that name that the node reports.
    #[must_use]
    pub fn volume(&self, name: &str) -> Option<&ReportedVolume> {
        let position = self.volumes.binary_search_by(|it| it.name.as_str().cmp(name)).ok()?;
        self.volumes.get(position)
    }

    /// The address for calls of other nodes; `None` if the node does not listen, or has no address.
    #[must_use]
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        let ip = self.status.addr.parse().ok()?;
        let port = self.description.peer_port;
        (port != 0).then(|| SocketAddr::new(ip, port))
    }

    /// The address at which users reach the node, if it is not the one that other nodes use. An admin's
    /// setting overrides what the node reports.
    #[must_use]
    pub fn public_addr(&self) -> Option<IpAddr> {
        let advertised = self.status.addr.parse().ok();
        self.spec.public_addr.or(self.reported_public_addr()).filter(|it| Some(*it) != advertised)
    }

    /// The address of the node's route to the internet, if other nodes use a private one.
    fn reported_public_addr(&self) -> Option<IpAddr> {
        let is_on_private_network = self.status.addr.parse().is_ok_and(is_private);
        self.description.outbound_addr.filter(|it| is_public(*it) && is_on_private_network)
    }

    /// The addresses besides `advertised` at which users may reach its port, the best one first. Some users
    /// may come through a VPN, and others from the internet.
    #[must_use]
    pub fn public_sockets(&self, advertised: SocketAddr) -> Vec<SocketAddr> {
        let ips = [self.spec.public_addr, self.reported_public_addr()].into_iter().flatten();
        let mut sockets = Vec::from_iter(ips.map(|ip| SocketAddr::new(ip, advertised.port())));
        sockets.retain(|it| *it != advertised);
        sockets.dedup();
        sockets
    }

    /// The address to show to users; `None` before the node's first session.
    #[must_use]
    pub fn user_addr(&self) -> Option<IpAddr> {
        self.public_addr().or_else(|| self.status.addr.parse().ok())
    }

    /// The address for public DNS records. It differs from [`Self::user_addr`] if users come through a
    /// VPN.
    #[must_use]
    pub fn internet_addr(&self) -> Option<IpAddr> {
        let known = [self.user_addr(), self.description.outbound_addr];
        known.into_iter().flatten().find(|it| is_public(*it))
    }

    /// True if commands find the node by this name: its own name, or its host name.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        let names = [&self.spec.annotations.name, &self.description.hostname];
        !name.is_empty() && names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    /// The word for this node in messages and commands: its host name, or its id if another of
    /// `nodes` has that name too.
    #[must_use]
    pub fn reference<'a>(&self, nodes: impl IntoIterator<Item = &'a Self>) -> String {
        let host = &self.description.hostname;
        let is_shared = nodes.into_iter().any(|other| other.id != self.id && other.has_name(host));
        if host.is_empty() || is_shared { self.id.to_string() } else { host.clone() }
    }

    /// The shell command that removes this node if its host is lost. `volumes` is the number of
    /// volumes whose only copy is on the node. `nodes` are all nodes of the cluster.
    #[must_use]
    pub fn removal_command<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a Self>,
        volumes: usize,
    ) -> String {
        let node = self.reference(nodes);
        let force = if volumes > 0 || self.is_up() { " --force" } else { "" };
        let remove = format!("swarm node rm{force} {node}");
        if self.is_manager() { format!("swarm node demote {node} && {remove}") } else { remove }
    }

    /// True if the node is a manager, or is about to become one.
    #[must_use]
    pub fn is_manager(&self) -> bool {
        self.role == NodeRole::Manager || self.spec.role == NodeRole::Manager
    }

    /// True if the node is connected, or only its daemon has stopped.
    #[must_use]
    pub fn is_up(&self) -> bool {
        matches!(self.status.state, NodeState::Ready | NodeState::Disconnected)
    }

    /// True if the scheduler may assign new tasks to the node.
    #[must_use]
    pub fn takes_tasks(&self) -> bool {
        let is_up = self.status.state == NodeState::Ready && !self.status.host_stops;
        is_up && self.spec.availability == Availability::Active
    }

    /// True if no task stays on the node: it is down or drained, or its host shuts down. A paused
    /// node keeps its tasks during a shutdown of its host.
    #[must_use]
    pub fn gives_up_tasks(&self) -> bool {
        match self.spec.availability {
            Availability::Drain => true,
            Availability::Active => self.status.state == NodeState::Down || self.status.host_stops,
            Availability::Pause => self.status.state == NodeState::Down,
        }
    }

    /// True if the containers of the node may run, as far as the managers know.
    #[must_use]
    pub fn may_run_tasks(&self) -> bool {
        match self.status.state {
            NodeState::Down => false,
            NodeState::Disconnected => !self.status.host_stops,
            NodeState::Unknown | NodeState::Ready => true,
        }
    }

    /// Why the node is not ready, or not selected by its host name.
    #[must_use]
    pub fn fault(&self) -> Option<NodeFault> {
        let is_shadowed = self.status.hostname_taken && self.status.state == NodeState::Ready;
        let shadowed = || NodeFault::HostnameTaken { hostname: self.description.hostname.clone() };
        self.status.fault.clone().or_else(|| is_shadowed.then(shadowed))
    }

    /// [`Self::fault`] as Docker's `Status.Message`; empty without one.
    #[must_use]
    pub fn message(&self) -> String {
        self.fault().map(|it| it.with_advice()).unwrap_or_default()
    }
}

/// Connection status of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeStatus {
    /// Only a [`NodeState::Ready`] node gets new tasks; see [`Node::takes_tasks`].
    pub state: NodeState,
    /// Why the node is down or stopping.
    pub fault: Option<NodeFault>,
    /// The node's IP address, without a port: the one it advertises, or else the source address of
    /// its connection to the manager.
    pub addr: String,
    /// Whether another node has the host name that this one reports. Constraints on `node.hostname`
    /// do not select this node then.
    pub hostname_taken: bool,
    /// When the daemon announced its stop; `None` while it runs, and after it fell silent.
    pub stopped_at: Option<ClusterTime>,
    /// The node announced that its host shuts down.
    pub host_stops: bool,
    /// When the leader declared the node down; `None` in every other state.
    pub down_at: Option<ClusterTime>,
    /// When the node last returned after it was down or rebooted.
    pub returned_at: Option<ClusterTime>,
    /// When the node first [took tasks](Node::takes_tasks). `swarm node add` keeps a new node paused
    /// for a while, so this can be long after its creation.
    pub activated_at: Option<ClusterTime>,
}

/// Announcement of a node before it stops. Managers never infer a planned stop from silence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopNotice {
    /// The daemon stops. The containers keep running, unless the host shuts down.
    Daemon,
    /// The host shuts down. The daemon runs until the tasks have left.
    Host,
}

/// A node's liveness as the managers see it. [`Availability`] is the separate setting that users
/// control.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum NodeState {
    /// No heartbeat since the leader changed.
    #[default]
    Unknown,
    /// Its heartbeats have timed out.
    Down,
    /// Connected and sending heartbeats.
    Ready,
    /// Its daemon announced its stop. The containers run, unless [`NodeStatus::host_stops`].
    Disconnected,
}

impl NodeState {
    /// The word the API shows.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Down => "down",
            Self::Ready => "ready",
            Self::Disconnected => "disconnected",
        }
    }
}

/// A node's registration with a manager. Only the newest session counts: reports from an older one
/// are refused as [`Refusal::Superseded`](crate::Refusal::Superseded).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeSession {
    /// Chosen by the manager. The node's reports carry it.
    pub id: SessionId,
    /// The manager that carries it.
    pub manager: NodeId,
    /// The contents of `/proc/sys/kernel/random/boot_id`. A different value in the next session
    /// means that the host has rebooted.
    pub boot_id: String,
    /// When it was opened.
    pub opened_at: ClusterTime,
}

/// A node's address on a network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeAttachment {
    /// The network on which the address is reserved.
    pub network: NetworkId,
    /// The node's own address there, as opposed to those of its tasks.
    pub address: IpNetwork,
}
