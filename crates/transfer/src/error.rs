//! Why a copy failed.

use std::io;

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
