//! The rules for containers that have production's data and passwords, but must not act as production:
//! those of a [drill](crate::drill) and of a [fork](crate::fork).
//!
//! Three crates apply them, each in a module named `isolation`:
//!
//! | crate | guard |
//! |---|---|
//! | `planner` | assigns no task with a [`Breach`], and starts no scheduled run |
//! | `agent` | refuses such a container, keeps logs on the node, and chooses the container's links and name servers |
//! | `net` | rejects packets |

use std::fmt;

use crate::host_access::host_access;
use crate::spec::Annotations;
use crate::spec::mount::{Mount, MountKind};
use crate::spec::task::{TaskRuntime, TaskSpec};

/// Many compose files mount these read-only. Any other path may lead to a socket, which a read-only mount
/// doesn't protect.
pub const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// Why a container is isolated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// It reaches only its cluster.
    Drill,
    /// It reaches only its stack, and on request what is outside the cluster.
    Fork,
}

impl Isolation {
    /// The isolation of a service's containers, or with empty annotations that of a plain container.
    #[must_use]
    pub fn of(service: &Annotations, is_drill: bool) -> Option<Self> {
        if is_drill { Some(Self::Drill) } else { service.fields.fork.as_ref().map(|_| Self::Fork) }
    }

    /// The refusal of a way out.
    #[must_use]
    pub const fn forbids(self, way_out: WayOut) -> Breach {
        Breach { isolation: self, way_out }
    }
}

impl fmt::Display for Isolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drill => "drill",
            Self::Fork => "fork",
        })
    }
}

/// Why an isolated container must not start.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a {isolation} allows no {way_out}")]
pub struct Breach {
    isolation: Isolation,
    way_out: WayOut,
}

/// A setting with which a container would get around its isolation.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum WayOut {
    /// A [`crate::host_access::HostAccess::setting`].
    #[error("host access ({0})")]
    HostAccess(String),
    /// The name of a macvlan network.
    #[error("macvlan network ({0})")]
    Macvlan(String),
    /// The name of a volume that was created with options.
    #[error("volume that mounts a server, a folder or a device ({0})")]
    Volume(String),
    /// A network, volume or primary that joins a fork to the rest of its cluster.
    #[error("{kind} that it shares with another stack ({name})")]
    Shared {
        /// The object's kind.
        kind: &'static str,
        /// Its name.
        name: String,
    },
}

impl WayOut {
    /// The first host access of a container. Its log driver does not count, because the node keeps the logs
    /// of an isolated container in its files.
    #[must_use]
    pub fn of_spec(spec: &TaskSpec) -> Option<Self> {
        let mut spec = TaskSpec { log_driver: None, ..spec.clone() };
        let TaskRuntime::Container(container) = &mut spec.runtime else { return None };
        container.mounts.retain(|it| !is_time_zone(it));
        host_access(&spec).into_iter().next().map(|it| Self::HostAccess(it.setting))
    }
}

fn is_time_zone(mount: &Mount) -> bool {
    mount.kind == MountKind::Bind
        && mount.read_only
        && TIME_ZONE_FILES.contains(&mount.source.as_str())
}
