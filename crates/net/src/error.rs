//! Errors of this crate. Callers handle each variant differently.

use std::io;
use std::path::{Path, PathBuf};

use ipnetwork::Ipv4Network;
use swarm_types::object::host_facts::ENCRYPTION_REMEDY;
use swarm_types::spec::service::Protocol;

use crate::mac::MacAddress;

/// Why the network of a host or task could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// The id is not valid in a file name. Nothing was created.
    #[error("{0:?} cannot name a network namespace: use 1 to 64 of a-z, A-Z, 0-9, _, . and -")]
    BadId(String),
    /// A published port is in use on this host. It may be free on another node.
    #[error("host port {port}/{protocol} is already in use by {owner}")]
    PortTaken {
        /// Protocol of the port.
        protocol: &'static str,
        /// The published port.
        port: u16,
        /// Owner of the port: `task ID`, `a service` or `a process of this host`.
        owner: String,
    },
    /// Another link on the same network has the hardware address.
    #[error("MAC address {0} is already in use on this network: choose another one")]
    MacTaken(MacAddress),
    /// Every port of the dynamic range is taken.
    #[error("no {protocol} port of {first}-{last} is free on this host")]
    NoPortLeft {
        /// Protocol of the port.
        protocol: &'static str,
        /// First port of the range.
        first: u16,
        /// Last port of the range.
        last: u16,
    },
    /// Every address of the node's subnet is in use.
    #[error("no address of {0} is free: remove tasks of this node, or use a larger subnet")]
    NoAddressLeft(Ipv4Network),
    /// A task needs a cluster network that [`crate::Net::apply_networks`] has not received yet.
    /// Attach the task again after that call.
    #[error("cluster network {0} is not on this node yet")]
    NetworkMissing(String),
    /// Another device on this host uses the VXLAN identifier of an overlay.
    #[error(
        "network {network}: VXLAN identifier {vni} is already in use on this host, {}",
        remedy(holder)
    )]
    VniTaken {
        /// Name of the network.
        network: String,
        /// Its identifier.
        vni: u32,
        /// File of the namespace with that device; empty if it was not found.
        holder: PathBuf,
    },
    /// A container of another program cannot be connected. Nothing was created.
    #[error("cannot connect the container of {}: {why}", netns.display())]
    External {
        /// File of its network namespace.
        netns: PathBuf,
        /// The reason.
        why: &'static str,
    },
    /// The kernel lacks the ciphers for encrypted networks, or IPsec.
    #[error("the kernel of this host cannot encrypt networks: {ENCRYPTION_REMEDY}")]
    NoEncryption,
    /// A network with IPv6 cannot work for this task on this node.
    #[error("network {network} has IPv6, but {why}")]
    NoIpv6 {
        /// Name of the network.
        network: String,
        /// The reason, and what to do.
        why: &'static str,
    },
    /// The host lacks the link that a macvlan network names.
    #[error(
        "cannot use the macvlan network {network}: this node has no link {parent}; name one of \
         `ip link` as its parent, or use a node that has it"
    )]
    NoParent {
        /// Name of the network.
        network: String,
        /// Name of the link.
        parent: String,
    },
    /// This version does not support the request. Nothing was changed.
    #[error("not supported yet: {0}")]
    Unsupported(&'static str),
    /// The routing mesh should use IPVS, but the kernel does not have it.
    #[error(
        "this kernel has no IPVS: load the module ip_vs, or start the daemon without --mesh ipvs"
    )]
    NoIpvs,
    /// This host has routes into every possible subnet.
    #[error("all subnets overlap this host's routes: name a free one with --gateway-subnet")]
    NoSubnetLeft,
    /// This process has a private mount namespace, so namespace files would vanish when it ends.
    #[error(
        "{} would be bound in a private mount namespace: start the daemon without PrivateMounts, \
         PrivateTmp, ProtectSystem or other options that make one", path.display()
    )]
    PrivateMount {
        /// The directory of namespace files.
        path: PathBuf,
    },
    /// The kernel rejected a request.
    #[error("{what}")]
    Kernel {
        /// The request to the kernel, with the name of the object.
        what: String,
        /// The kernel's error.
        source: io::Error,
    },
    /// One of Swarm's files cannot be read or written.
    #[error("{what} {}", path.display())]
    File {
        /// The operation that failed, such as `read`.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
}

fn remedy(holder: &Path) -> String {
    if holder.as_os_str().is_empty() {
        "by a namespace that the kernel has not ended yet: it is tried again".to_owned()
    } else {
        format!("in the namespace {}: remove that device or namespace", holder.display())
    }
}

impl NetError {
    pub(crate) fn kernel(what: impl Into<String>, source: io::Error) -> Self {
        Self::Kernel { what: what.into(), source }
    }

    pub(crate) fn file(what: &'static str, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self::File { what, path: path.into(), source }
    }

    pub(crate) fn taken(protocol: Protocol, port: u16, owner: impl Into<String>) -> Self {
        Self::PortTaken { protocol: protocol.as_str(), port, owner: owner.into() }
    }
}

/// Keeps the first error of several steps that are all tried.
#[derive(Debug)]
pub(crate) struct Outcome(pub(crate) Result<(), NetError>);

impl Outcome {
    pub(crate) fn note(&mut self, done: Result<(), NetError>) {
        if let Err(error) = &done {
            tracing::warn!(%error, "a cluster network is not as it should be");
        }
        if self.0.is_ok() {
            self.0 = done;
        }
    }
}

/// A feature that this host lacks, and how to get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lack {
    /// The missing feature, and the error that revealed it.
    pub what: String,
    /// Advice for the operator, such as a `modprobe` command.
    pub fix: String,
}
