//! Why a call on a node's volumes has failed.

use std::io;
use std::time::Duration;

use swarm_types::fault::CopyFault;

/// One variant for each case that callers handle differently.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The btrfs pool cannot be created or used.
    #[error("{}", .0.with_advice())]
    Pool(Box<CopyFault>),
    /// There is no such volume.
    #[error("no volume {name}")]
    VolumeMissing {
        /// The volume.
        name: String,
    },
    /// A container uses the volume; remove that one first.
    #[error("volume {name} is in use by container {container}")]
    VolumeInUse {
        /// The volume.
        name: String,
        /// One of the containers that use it.
        container: String,
    },
    /// A volume cannot be created, mounted or filled as requested.
    #[error("volume {name}: {why}")]
    BadVolume {
        /// The volume.
        name: String,
        /// The invalid name, driver or option, or the kernel's error.
        why: String,
    },
    /// No answer in time; the outcome is unknown. Every call may be made again.
    #[error("no answer to {call} within {} s", .waited.as_secs())]
    TimedOut {
        /// The call.
        call: &'static str,
        /// How long this side waited.
        waited: Duration,
    },
    /// An operation on this host failed.
    #[error("{doing}")]
    Io {
        /// The failed action.
        doing: &'static str,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// The [`Host`](super::Host) could not say which containers use a volume.
    #[error(transparent)]
    Host(Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    pub(super) fn io(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }
}
