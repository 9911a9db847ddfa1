//! Why a copy failed.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a copy failed. The source is unchanged in every case.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A program that the copy needs is not installed.
    #[error("program {program} not found: install the package {package}")]
    NotInstalled {
        /// Name of the program.
        program: &'static str,
        /// Its Debian package.
        package: &'static str,
    },
    /// A program ended without success.
    #[error("{program} failed: {message}")]
    Program {
        /// Name of the program.
        program: &'static str,
        /// The end of its error output, on one line.
        message: String,
    },
    /// The other node or the connection to it failed.
    #[error("{0}")]
    Peer(String),
    /// The writers were thawed before the work was done.
    #[error("pause limit exceeded: the copy needs to freeze the writers for more than {limit:?}")]
    PauseExceeded {
        /// The longest allowed pause.
        limit: Duration,
    },
    /// The file system of the destination has too few free bytes.
    #[error(
        "not enough disk space: {} MiB needed, {} MiB free",
        needed.div_ceil(1 << 20),
        free >> 20
    )]
    NoSpace {
        /// Bytes of the copy and of the margin.
        needed: u64,
        /// Free bytes.
        free: u64,
    },
    /// The file system of the destination has too few free inodes.
    #[error("not enough inodes: {needed} needed, {free} free")]
    NoInodes {
        /// Inodes of the copy and of the margin.
        needed: u64,
        /// Free inodes.
        free: u64,
    },
    /// A file has a `trusted.*` attribute, which a program in the sandbox cannot read or write.
    #[error("cannot copy extended attribute {name} of {path:?}: trusted.* is not supported")]
    TrustedAttribute {
        /// The file, relative to the volume.
        path: PathBuf,
        /// Name of the attribute.
        name: String,
    },
    /// A call of the operating system failed.
    #[error("cannot {action}: {cause}")]
    Io {
        /// What was tried, such as "sync the volume".
        action: &'static str,
        /// The error of the call.
        cause: io::Error,
    },
}

impl Error {
    pub(crate) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { action, cause }
    }
}
