//! BuildKit's session protocol, in which the builder calls its client for the inputs of a build.
//!
//! `swarm up` serves a [`Session`], so BuildKit decides which files a build uses, and fetches only those that
//! have changed. The node relays these calls. Neither side trusts the other: a session serves only its
//! [`Context`]s and [`Agent`]s, and the node passes on only packets that [`Packet::checked`] accepts.
//! `docs/decisions/0013-buildkit.md` has the reasons.
//!
//! - [`grpc`], [`messages`]: the transport and the messages, for both sides.
//! - `session`: routes the builder's calls.
//! - `context`: lists the files that the builder asks for. `patterns` matches their paths, and `transfer` sends them.
//! - `agent`: forwards an SSH agent.

#![warn(missing_docs)]

mod agent;
mod context;
pub mod grpc;
pub mod messages;
mod patterns;
mod session;
mod transfer;

use std::io;
use std::path::{Path, PathBuf};

pub use agent::Agent;
pub use context::Context;
pub use messages::Packet;
pub use session::{LoginSource, Session};

/// Why an input of a build cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// A folder, ignore file, key or socket is missing or unreadable.
    #[error("read {}", path.display())]
    Read {
        /// Its path.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// Such a pattern matches nothing, so the files that it should keep out would be sent.
    #[error("syntax error in pattern {pattern:?} of {}", path.display())]
    Pattern {
        /// The pattern.
        pattern: String,
        /// The ignore file.
        path: PathBuf,
    },
    /// `ssh-agent` does not run, or does not accept the key.
    #[error("load the key {} with ssh-agent and ssh-add", path.display())]
    Key {
        /// The key file.
        path: PathBuf,
        /// The failure of these programs.
        source: io::Error,
    },
}

impl InputError {
    fn reading(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Read { path: path.to_owned(), source }
    }
}
