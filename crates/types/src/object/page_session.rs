//! Sessions of the web page. Managers store only hashes of their tokens.
//!
//! Sessions are replicated, so any manager serves them. A signed cookie would need no state, but a
//! logout could not end it.

use std::time::Duration;

use crate::{NodeId, Timestamp, UserId};

/// The session of a browser, or the login link that may begin a session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PageSession {
    /// The user; `None` for the admin of a manager's socket.
    pub user: Option<UserId>,
    /// Fingerprint of the user's key at the login. The session ends when the user loses that key.
    pub key: Vec<u8>,
    /// The manager that made the link. The session of its socket's admin ends when the node is demoted.
    pub manager: NodeId,
    /// For the admin of a socket, the account on the host that asked for the link. Empty for a user.
    pub account: String,
    /// SHA-256 of the token in the cookie or in the link.
    pub token_hash: Vec<u8>,
    /// SHA-256 of the session's CSRF token; empty for a link.
    pub csrf_hash: Vec<u8>,
    /// When it ends, on the wall clock.
    pub expires_at: Timestamp,
}

impl PageSession {
    /// How long a session lasts.
    pub const LIFE: Duration = Duration::from_secs(30 * 24 * 3600);
    /// How long a login link works.
    pub const LINK_LIFE: Duration = Duration::from_secs(5 * 60);
    /// Maximum number of sessions of one user, and of its links. One more ends the oldest.
    pub const MAX_PER_USER: usize = 32;

    /// Whether this is a login link that was not used yet.
    #[must_use]
    pub const fn is_link(&self) -> bool {
        self.csrf_hash.is_empty()
    }
}
