//! Errors of registry requests.

use std::path::PathBuf;
use std::time::Duration;

/// One variant for each case that callers handle differently. No variant contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// The connection failed or was interrupted. Another attempt may succeed.
    #[error("{host} cannot be reached: {why}")]
    Unreachable {
        /// The registry's host.
        host: String,
        /// The network error.
        why: String,
    },
    /// The registry's certificate is for another host, or this node does not trust its issuer.
    #[error("{host} is not trusted: {why}; put its CA into {ca}")]
    Untrusted {
        /// The registry's host.
        host: String,
        /// The certificate error.
        why: String,
        /// Where this node looks for the CA.
        ca: String,
    },
    /// The registry answers without TLS, and its settings do not allow that.
    #[error(
        "{host} speaks plain HTTP, not TLS: if its images and logins may be read and changed on the \
         way, write `server = \"http://{domain}\"` to /etc/swarm/registries.d/{domain}/hosts.toml"
    )]
    PlainHttp {
        /// The registry's host.
        host: String,
        /// Its name in images.
        domain: String,
    },
    /// The registry wants fewer requests. Its limit can last for hours, so no request is repeated.
    #[error(
        "{host} limits requests: {why}; try again {}, log in, or use a mirror",
        .wait.map_or_else(|| "later".to_owned(), |wait| format!("in {} s", wait.as_secs()))
    )]
    RateLimited {
        /// The registry's host.
        host: String,
        /// The server's answer.
        why: String,
        /// The retry delay that the registry asked for, if any.
        wait: Option<Duration>,
    },
    /// The registry cannot answer now. May work later.
    #[error("{host} answers {status}: {why}")]
    Busy {
        /// The registry's host.
        host: String,
        /// Its HTTP status.
        status: u16,
        /// The server's answer.
        why: String,
        /// The retry delay that the registry asked for, if any.
        wait: Option<Duration>,
    },
    /// There is no such image in that registry.
    #[error("{host} has no {what}")]
    NotFound {
        /// The registry's host.
        host: String,
        /// The manifest or blob.
        what: String,
    },
    /// The credentials do not suffice, or there were none.
    #[error("{host} denies {what}: {why}")]
    Denied {
        /// The registry's host.
        host: String,
        /// The manifest or blob.
        what: String,
        /// The registry's message.
        why: String,
    },
    /// Any other unexpected answer.
    #[error("{host} answers {what} with {why}")]
    Refused {
        /// The registry's host.
        host: String,
        /// The manifest or blob.
        what: String,
        /// The registry's message.
        why: String,
    },
    /// Content that does not match its digest or size; it was thrown away.
    #[error("{what} is {found}, announced as {announced}")]
    Mismatch {
        /// The compared property.
        what: String,
        /// The actual value.
        found: String,
        /// The announced value.
        announced: String,
    },
    /// A manifest of schema version 1, which says too little to be checked.
    #[error("{0} is a schema 1 image: push it again with a current tool")]
    Schema1(String),
    /// A document that cannot be used.
    #[error("{what}: {why}")]
    Document {
        /// Its name or digest.
        what: String,
        /// The reason for the refusal.
        why: String,
    },
    /// The settings for this registry cannot be used.
    #[error("{}: {why}", file.display())]
    Settings {
        /// The file.
        file: PathBuf,
        /// The reason for the refusal.
        why: String,
    },
    /// Credentials that are not in the form of Docker's X-Registry-Auth.
    #[error("registry credentials: {0}")]
    Credentials(&'static str),
}

impl RegistryError {
    /// True when the same request may work later.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Busy { .. } | Self::RateLimited { .. })
    }

    /// Adds the error of the next host to this one.
    #[must_use]
    pub(crate) fn nor(mut self, next: &Self) -> Self {
        if let (Self::Unreachable { why, .. }, Self::Unreachable { host, why: next }) =
            (&mut self, next)
        {
            *why = format!("{why}; nor {host}: {next}");
        }
        self
    }

    /// The retry delay that the registry asked for.
    pub(crate) fn wait(&self) -> Duration {
        match self {
            Self::Busy { wait, .. } => wait.unwrap_or_default(),
            Self::RateLimited { .. } => Duration::MAX,
            _ => Duration::ZERO,
        }
    }
}

pub(crate) fn no_answer(host: &str, limit: Duration) -> RegistryError {
    let why = format!("no answer within {} s", limit.as_secs());
    RegistryError::Unreachable { host: host.to_owned(), why }
}
