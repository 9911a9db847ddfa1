//! Why a copy failed.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use swarm_types::object::volume_operation::DAMAGED_REPOSITORY;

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
        /// The file, relative to the copied folder.
        path: PathBuf,
        /// Name of the attribute.
        name: String,
    },
    /// An address, a secret, a path or an archive cannot be used. A retry does not help.
    #[error("invalid {subject}: {reason}")]
    Invalid {
        /// What was refused, such as "backup secret".
        subject: &'static str,
        /// The cause, and what to do.
        reason: String,
    },
    /// The password opens no key of the repository.
    #[error(
        "wrong password for backup repository {address}: \
         set RESTIC_PASSWORD to the password that the backups were made with"
    )]
    WrongPassword {
        /// Address of the repository.
        address: String,
    },
    /// Files of the repository are missing or corrupt.
    #[error(
        "{DAMAGED_REPOSITORY} {address}: {message}; \
         restore what you still need, then move that folder aside and back up again, or \
         examine it with `restic check --read-data`"
    )]
    Damaged {
        /// Address of the repository.
        address: String,
        /// What restic reported.
        message: String,
    },
    /// The storage of the repository does not answer, or refuses access.
    #[error(
        "cannot reach backup repository {address}: {message}; \
         check the address, the storage and the keys in the backup secret"
    )]
    Unreachable {
        /// Address of the repository.
        address: String,
        /// The last error of the storage.
        message: String,
    },
    /// The storage answers, but has no repository at the address.
    #[error("backup repository {address} not found: check the address, or make a backup first")]
    NoRepository {
        /// Address of the repository.
        address: String,
    },
    /// The repository does not name this cluster as its owner. Nothing was written.
    #[error(
        "cannot write to backup repository {address}: this cluster does not own it; unless \
         another cluster still needs it, run `swarm update --take-over`"
    )]
    NotOwner {
        /// Address of the repository.
        address: String,
    },
    /// This node finds no claim of any cluster. Nothing was written.
    #[error(
        "cannot write to backup repository {address}: it was deleted, or this node does not share \
         its storage; mount a folder at the same path on all nodes, or follow `swarm doctor`"
    )]
    NoOwner {
        /// Address of the repository.
        address: String,
    },
    /// Another cluster or a user's restic holds a lock that may be live.
    #[error(
        "backup repository {address} is locked by another cluster or program: wait for its end; \
         the lock of a dead program expires after 30 minutes"
    )]
    Locked {
        /// Address of the repository.
        address: String,
    },
    /// No snapshot matches, or several do.
    #[error("cannot select a snapshot: {reason}")]
    NoSnapshot {
        /// The cause, and what to do.
        reason: String,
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
    pub(crate) fn invalid(subject: &'static str, reason: impl Into<String>) -> Self {
        Self::Invalid { subject, reason: reason.into() }
    }

    pub(crate) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { action, cause }
    }
}
