//! Why a copy failed.

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use swarm_types::fault::{CopyFault, Output};

/// Why a copy failed. The source is unchanged in every case.
///
/// Each error maps to a [`CopyFault`], which has its message and is what the managers store.
#[derive(Debug)]
pub enum Error {
    /// A program that the copy needs is not installed.
    NotInstalled {
        /// Name of the program.
        program: &'static str,
        /// Its Debian package.
        package: &'static str,
    },
    /// A program ended without success.
    Program {
        /// Name of the program.
        program: &'static str,
        /// The end of its error output, on one line.
        message: String,
    },
    /// Work that the caller supplied failed, such as the connection to another node.
    Fault(CopyFault),
    /// The writers were thawed before the work was done.
    PauseExceeded {
        /// The longest allowed pause.
        limit: Duration,
    },
    /// The copy of a plain directory takes longer than its writers may be frozen.
    PlainPauseExceeded {
        /// Name of the volume.
        volume: String,
        /// The longest allowed pause.
        limit: Duration,
        /// The expected pause, if nothing was frozen because of it.
        estimate: Option<Duration>,
    },
    /// The file system of the destination has too few free bytes.
    NoSpace {
        /// Bytes of the copy and of the margin.
        needed: u64,
        /// Free bytes.
        free: u64,
    },
    /// The file system of the destination has too few free inodes.
    NoInodes {
        /// Inodes of the copy and of the margin.
        needed: u64,
        /// Free inodes.
        free: u64,
    },
    /// A file has a `trusted.*` attribute, which a program in the sandbox cannot read or write.
    TrustedAttribute {
        /// The file, relative to the copied folder.
        path: PathBuf,
        /// Name of the attribute.
        name: String,
    },
    /// An address, a secret, a path or an archive cannot be used. A retry does not help.
    Invalid {
        /// What was refused, such as "backup secret".
        subject: &'static str,
        /// The cause.
        reason: String,
        /// What to do.
        advice: String,
    },
    /// The password opens no key of the repository.
    WrongPassword {
        /// Address of the repository.
        address: String,
    },
    /// Files of the repository are missing or corrupt.
    Damaged {
        /// Address of the repository.
        address: String,
        /// What restic reported.
        message: String,
    },
    /// The storage of the repository does not answer, or refuses access.
    Unreachable {
        /// Address of the repository.
        address: String,
        /// The last error of the storage.
        message: String,
    },
    /// The storage answers, but has no repository at the address.
    NoRepository {
        /// Address of the repository.
        address: String,
    },
    /// The repository does not name this cluster as its owner. Nothing was written.
    NotOwner {
        /// Address of the repository.
        address: String,
    },
    /// This node finds no claim of any cluster. Nothing was written.
    NoOwner {
        /// Address of the repository.
        address: String,
    },
    /// Another cluster or a user's restic holds a lock that may be live.
    Locked {
        /// Address of the repository.
        address: String,
    },
    /// No snapshot matches, or several do.
    NoSnapshot {
        /// The cause.
        reason: String,
        /// What to do.
        advice: String,
    },
    /// The snapshot is what a failed backup left behind.
    IncompleteSnapshot {
        /// Its id.
        snapshot: String,
        /// Number of restored files.
        files: u64,
        /// Number of files that the volume had.
        expected: u64,
    },
    /// A call of the operating system failed.
    Io {
        /// What was tried, such as "sync the volume".
        action: &'static str,
        /// The error of the call.
        cause: io::Error,
    },
}

impl Error {
    pub(crate) fn invalid(subject: &'static str, reason: impl Into<String>, advice: &str) -> Self {
        Self::Invalid { subject, reason: reason.into(), advice: advice.to_owned() }
    }

    pub(crate) fn no_snapshot(reason: impl Into<String>, advice: &str) -> Self {
        Self::NoSnapshot { reason: reason.into(), advice: advice.to_owned() }
    }

    pub(crate) fn io(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { action, cause }
    }
}

impl From<&Error> for CopyFault {
    fn from(error: &Error) -> Self {
        match error {
            &Error::NotInstalled { program, package } => {
                Self::NotInstalled { program: program.into(), package: package.into() }
            }
            Error::Program { program, message } => {
                Self::ProgramFailed { program: (*program).into(), output: Output(message.clone()) }
            }
            Error::Fault(fault) => fault.clone(),
            &Error::PauseExceeded { limit } => Self::PauseExceeded { limit },
            &Error::PlainPauseExceeded { ref volume, limit, estimate } => {
                Self::PlainPauseExceeded { volume: volume.clone(), limit, estimate }
            }
            &Error::NoSpace { needed, free } => Self::NoSpace { needed, free },
            &Error::NoInodes { needed, free } => Self::NoInodes { needed, free },
            Error::TrustedAttribute { path, name } => {
                Self::TrustedAttribute { path: path.display().to_string(), name: name.clone() }
            }
            Error::Invalid { subject, reason, advice } => Self::Invalid {
                subject: (*subject).into(),
                reason: reason.clone(),
                remedy: advice.as_str().into(),
            },
            Error::WrongPassword { address } => Self::WrongPassword { address: address.clone() },
            Error::Damaged { address, message } => {
                Self::Damaged { address: address.clone(), output: Output(message.clone()) }
            }
            Error::Unreachable { address, message } => {
                Self::Unreachable { address: address.clone(), output: Output(message.clone()) }
            }
            Error::NoRepository { address } => Self::NotFound { address: address.clone() },
            Error::NotOwner { address } => Self::NotOwner { address: address.clone() },
            Error::NoOwner { address } => Self::NoOwner { address: address.clone() },
            Error::Locked { address } => Self::Locked { address: address.clone() },
            Error::NoSnapshot { reason, advice } => {
                Self::NoSnapshot { reason: reason.clone(), remedy: advice.as_str().into() }
            }
            &Error::IncompleteSnapshot { ref snapshot, files, expected } => {
                Self::IncompleteSnapshot { snapshot: snapshot.clone(), files, expected }
            }
            Error::Io { action, cause } => {
                Self::Io { action: (*action).into(), output: Output(cause.to_string()) }
            }
        }
    }
}

impl From<Error> for CopyFault {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = CopyFault::from(self);
        match self {
            // The advice is about a server and its keys, which a folder doesn't have.
            Self::Unreachable { address, .. } if address.starts_with('/') => write!(f, "{fault}"),
            _ => f.write_str(&fault.with_advice()),
        }
    }
}

impl std::error::Error for Error {}
