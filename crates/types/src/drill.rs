//! A drill is a restored cluster that affects nothing outside of itself. Decision 61 lists its guards.

use crate::host_access::host_access;
use crate::spec::task::TaskSpec;

/// The restrictions of a drill, for messages.
pub const LIMITS: &str = "its containers reach nothing outside the cluster, and it saves no backup, \
                          sends no alert, runs no schedule and orders no certificate";
/// How a user ends a drill, for messages.
pub const ENDING: &str =
    "run `swarm leave --force` on each of its nodes; its volumes stay there as stale copies";

/// A setting with which a container would get around the isolation of a drill.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Breach {
    /// A [`crate::host_access::HostAccess::setting`].
    #[error("a drill allows no host access ({0})")]
    HostAccess(String),
    /// The name of a macvlan network.
    #[error("a drill allows no macvlan network ({0})")]
    Macvlan(String),
    /// The name of a volume that was created with options.
    #[error("a drill allows no volume that mounts a server, a folder or a device ({0})")]
    Volume(String),
}

impl Breach {
    /// The first host access of a container. Its log driver does not count: the nodes of a drill keep
    /// all logs in their files.
    #[must_use]
    pub fn of_spec(spec: &TaskSpec) -> Option<Self> {
        spec.container()?;
        let spec = TaskSpec { log_driver: None, ..spec.clone() };
        host_access(&spec).into_iter().next().map(|it| Self::HostAccess(it.setting))
    }
}
