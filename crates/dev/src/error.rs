//! Errors, one for each way in which the user can react.

use std::io;
use std::path::{Path, PathBuf};

use swarm_client::ClientError;

/// Why a command on a cluster of this machine failed.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// The name is not valid in names of links and directories.
    #[error("invalid cluster name {0:?}: use up to 24 of a-z, 0-9 and -, and begin with a letter")]
    BadName(String),
    /// Only root can create namespaces, links and cgroups.
    #[error("run this as root: it makes network namespaces and starts containerd")]
    NotRoot,
    /// A program is not in PATH.
    #[error("{program} is not in PATH: install the package {package}")]
    Missing {
        /// The program.
        program: &'static str,
        /// The Debian package it comes from.
        package: &'static str,
    },
    /// The value is out of range or not supported yet.
    #[error("{0}")]
    Refused(String),
    /// The cluster exists with another number of nodes.
    #[error(
        "cluster {name} already exists with {has}: to change that, run `swarm dev down --name {name}` first, or choose another --name"
    )]
    Exists {
        /// The cluster.
        name: String,
        /// Its shape.
        has: String,
    },
    /// There is no such cluster.
    #[error("there is no cluster {0}: `swarm dev up --name {0}` makes one")]
    NoCluster(String),
    /// The cluster has no such node.
    #[error("{cluster} has no node {node}: there are {there}")]
    NoNode {
        /// The cluster.
        cluster: String,
        /// The given name.
        node: String,
        /// Names of its nodes.
        there: String,
    },
    /// The node has no network: it was never started, or its power was cut.
    #[error("{node} is off: `swarm dev start --name {cluster} {node}` starts it")]
    Off {
        /// The cluster.
        cluster: String,
        /// The node.
        node: String,
    },
    /// Another command works on the cluster.
    #[error("another command has used {} for {seconds} s: try again when it has ended", path.display())]
    Busy {
        /// The cluster's directory.
        path: PathBuf,
        /// How long this command waited.
        seconds: u64,
    },
    /// Every subnet for clusters is in use.
    #[error("no subnet of 198.18.0.0/16 is free: remove a cluster, or the routes that overlap it")]
    NoSubnet,
    /// A newer version wrote the record, or it is damaged.
    #[error(
        "{} cannot be read: {why}; `swarm dev down --name {}` removes the cluster",
        path.display(),
        path.parent().and_then(std::path::Path::file_name).unwrap_or_default().to_string_lossy()
    )]
    Record {
        /// The record.
        path: PathBuf,
        /// The syntax error.
        why: String,
    },
    /// A condition was not met in time.
    #[error("timed out after {seconds} s, expected: {wanted}; last seen: {seen}")]
    TooLate {
        /// The awaited state.
        wanted: String,
        /// How long.
        seconds: u64,
        /// The last observed state, with the end of the log.
        seen: String,
    },
    /// An object cannot be removed safely.
    #[error("{} is still mounted: unmount it, then repeat this command", .0.display())]
    Mounted(PathBuf),
    /// A node returned an error or did not answer.
    #[error("{action}")]
    Node {
        /// The failed call.
        action: String,
        /// The client's error.
        #[source]
        source: ClientError,
    },
    /// An operation on a file or process failed.
    #[error("{action} {}", path.display())]
    Io {
        /// The failed action.
        action: &'static str,
        /// The file or program.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// An operation on a namespace or link failed.
    #[error("{action}: {why}")]
    Network {
        /// The failed action.
        action: String,
        /// The kernel's error.
        why: String,
    },
}

impl DevError {
    /// For `map_err` of an operation on a file.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { action, path: path.to_owned(), source }
    }

    /// For `map_err` of an operation on namespaces and links.
    pub(crate) fn network<E: std::fmt::Display>(
        action: impl Into<String>,
    ) -> impl FnOnce(E) -> Self {
        move |why| Self::Network { action: action.into(), why: why.to_string() }
    }
}
