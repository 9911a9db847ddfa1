//! Why the pool cannot be used.

use std::io;
use std::path::PathBuf;

/// Why an operation on the pool failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The host lacks btrfs, its programs or loop devices.
    #[error("this host cannot have a btrfs pool: {reason}")]
    Unsupported {
        /// What is lacking.
        reason: String,
    },
    /// There is no pool, its file was deleted, or its disk is not mounted.
    #[error("the pool {} is missing or not mounted", path.display())]
    Missing {
        /// Where the pool was expected.
        path: PathBuf,
    },
    /// The pool needs an administrator. Nothing repairs or replaces it automatically.
    #[error("the pool {} is damaged: {reason}", path.display())]
    Damaged {
        /// The pool's file or folder.
        path: PathBuf,
        /// What was observed.
        reason: String,
    },
    /// The pool lacks space and cannot grow enough.
    #[error("the pool needs {} MiB, but only {} MiB are free", needed >> 20, free >> 20)]
    Full {
        /// Bytes, including the margin for live data.
        needed: u64,
        /// Bytes, including those by which the pool can grow.
        free: u64,
    },
    /// A snapshot would have an empty folder in place of this subvolume.
    #[error("a snapshot would omit the nested subvolume {}", path.display())]
    NestedSubvolume {
        /// The nested subvolume.
        path: PathBuf,
    },
    /// A system call failed.
    #[error("cannot {action}: {cause}")]
    Io {
        /// What was attempted, as in "take a snapshot".
        action: &'static str,
        /// The system's error.
        cause: io::Error,
    },
}

impl Error {
    pub(crate) fn io<E: Into<io::Error>>(action: &'static str) -> impl FnOnce(E) -> Self {
        move |cause| Self::Io { action, cause: cause.into() }
    }

    pub(crate) fn unsupported<E: Into<io::Error>>(action: &'static str) -> impl FnOnce(E) -> Self {
        move |cause| Self::Unsupported { reason: format!("cannot {action}: {}", cause.into()) }
    }
}
