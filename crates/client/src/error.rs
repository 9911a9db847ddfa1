//! Errors of calls. Callers handle each variant differently.

use std::io::ErrorKind;

use swarm_proto::{DecodeError, RefusalCode};
use swarm_types::text::nearest_name;
use tonic::{Code, Status};

use crate::retry::Effect;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server does not answer. Start the daemon, or use another socket.
    #[error(
        "cannot reach {target}: {reason}; start it with `systemctl start swarm` or `swarm daemon`, \
         or name another socket with `--socket` or SWARM_SOCKET"
    )]
    Unreachable {
        /// The server's address.
        target: String,
        /// The transport error.
        reason: String,
    },
    /// The user may not open the socket.
    #[error(
        "no permission to use {target}: use `sudo`, or run `sudo usermod --append --groups swarm \
         USER` and log in again"
    )]
    Forbidden {
        /// The server's address.
        target: String,
    },
    /// The connection broke before the answer arrived. A change may have happened.
    #[error("the connection to {target} broke before the answer: {reason}; {advice}")]
    Interrupted {
        /// The server's address.
        target: String,
        /// The transport error.
        reason: String,
        /// What to do, which differs between changes and reads.
        advice: &'static str,
    },
    /// No object has that id, name or start of an id.
    #[error("no such {kind}: {name}{}", .similar.as_ref().map_or_else(String::new, |it| format!("; did you mean {it}?")))]
    NotFound {
        /// Kind of object.
        kind: &'static str,
        /// The requested name.
        name: String,
        /// An existing name that differs by one letter or a few.
        similar: Option<String>,
    },
    /// Several objects have that name, or an id with that start.
    #[error("{kind} {name} is ambiguous: {count} match it; use the full ID")]
    Ambiguous {
        /// Kind of object.
        kind: &'static str,
        /// The requested name.
        name: String,
        /// Number of matching objects.
        count: usize,
    },
    /// The server refused the request. Its message says why, and what to do.
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    /// This version cannot read the answer.
    #[error("the answer of {target} cannot be read: {source}; use the same version on both sides")]
    Unreadable {
        /// The server's address.
        target: String,
        /// The decoding error.
        source: DecodeError,
    },
    /// The local file of the backup could not be read. The cluster was not restored.
    #[error("read the backup")]
    Backup(#[source] std::io::Error),
    /// The local archive could not be read.
    #[error("read the archive")]
    Archive(#[source] std::io::Error),
}

/// Why there is no connection to another host.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// No manager answers. The text has each address with its error.
    #[error("cannot reach a manager: {0}")]
    Unreachable(String),
    /// A manager refuses the user. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// The key or the certificate cannot be used.
    #[error("the context is damaged: {0}; remove it, and create it with a new token")]
    Damaged(String),
    /// The certificate of a CI job has expired.
    #[error("the certificate has expired: an OIDC login lasts 15 minutes; log in again")]
    Expired,
    /// `ssh` or the remote command failed.
    #[error(
        "cannot reach {host} by ssh: {why}; check that `ssh` logs in there, and that this login can \
         run `swarm info`"
    )]
    Ssh {
        /// The host.
        host: String,
        /// The failure.
        why: String,
    },
}

impl ClientError {
    /// The error for a name that none of the existing objects has.
    #[must_use]
    pub fn not_found(
        kind: &'static str,
        name: &str,
        existing: impl Iterator<Item = impl AsRef<str>>,
    ) -> Self {
        Self::NotFound { kind, name: name.to_owned(), similar: nearest_name(name, existing) }
    }

    /// The same error without a similar name. Commands that delete must not suggest another object.
    #[must_use]
    pub fn without_suggestion(self) -> Self {
        match self {
            Self::NotFound { kind, name, .. } => Self::NotFound { kind, name, similar: None },
            other => other,
        }
    }

    /// True if the requested object does not exist.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        match self {
            Self::NotFound { .. } => true,
            Self::Refused(status) => status.code() == Code::NotFound,
            _ => false,
        }
    }

    /// True if the present state does not allow the request, for example because the object is in
    /// use.
    #[must_use]
    pub fn is_in_the_way(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code() == Code::FailedPrecondition)
    }

    /// True if the caller's role does not allow the request.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code() == Code::PermissionDenied)
    }

    /// The cause of a refusal, for callers that react to it.
    #[must_use]
    pub fn refusal_code(&self) -> Option<RefusalCode> {
        if let Self::Refused(status) = self { RefusalCode::of(status) } else { None }
    }

    /// The message without the name of the node that a manager passed the call to.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::Refused(status) if !status.details().is_empty() => {
                String::from_utf8_lossy(status.details()).into_owned()
            }
            other => other.to_string(),
        }
    }

    /// True if the request may succeed later, because there is no leader, or because a daemon is
    /// starting.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Interrupted { .. } => true,
            Self::Refused(status) => matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted
            ),
            _ => false,
        }
    }

    /// The error of a call that may change something.
    pub(crate) fn of(target: &str, status: Status) -> Self {
        Self::of_call(target, status, Effect::Change)
    }

    /// The error of a call that changes nothing.
    pub(crate) fn of_read(target: &str, status: Status) -> Self {
        Self::of_call(target, status, Effect::Read)
    }

    pub(crate) fn of_call(target: &str, status: Status, effect: Effect) -> Self {
        // The error of a remote connection has its own advice.
        let remote = io_source(&status).and_then(|it| it.get_ref()?.downcast_ref::<RemoteError>());
        if let Some(error) = remote {
            let code = match error {
                RemoteError::Refused(_) | RemoteError::Expired => Code::Unauthenticated,
                _ => Code::Unavailable,
            };
            return Self::Refused(Box::new(Status::new(code, error.to_string())));
        }
        let target = target.to_owned();
        match broken(&status) {
            Some(Broken { .. }) if io_error(&status) == Some(ErrorKind::PermissionDenied) => {
                Self::Forbidden { target }
            }
            Some(Broken { reason, connected: false }) => Self::Unreachable { target, reason },
            Some(Broken { reason, connected: true }) => {
                Self::Interrupted { target, reason, advice: effect.advice() }
            }
            // A server answers like this if it does not know the call.
            None if status.message().is_empty() => {
                let text = format!(
                    "{target} does not support this request ({}); use the same version on both \
                     sides",
                    status.code()
                );
                Self::Refused(Box::new(Status::new(status.code(), text)))
            }
            None => Self::Refused(Box::new(status)),
        }
    }
}

/// A call without an answer.
pub(crate) struct Broken {
    reason: String,
    /// Whether the server may have received the call.
    pub(crate) connected: bool,
}

/// The transport error of a call; `None` if the server answered. Only a status created by the client has a
/// source error.
pub(crate) fn broken(status: &Status) -> Option<Broken> {
    let mut reason = innermost(std::error::Error::source(status)?);
    // The text of rustls for this case is a link to its manual.
    if reason.contains("close_notify") {
        "the manager has stopped, or no longer accepts this user's key".clone_into(&mut reason);
    }
    Some(Broken { connected: !could_not_connect(status), reason })
}

fn could_not_connect(status: &Status) -> bool {
    match io_error(status) {
        Some(kind) => matches!(
            kind,
            ErrorKind::NotFound | ErrorKind::ConnectionRefused | ErrorKind::PermissionDenied
        ),
        None => status.code() == Code::Unavailable,
    }
}

/// The error of the socket that caused the status.
fn io_error(status: &Status) -> Option<ErrorKind> {
    io_source(status).map(std::io::Error::kind)
}

fn io_source(status: &Status) -> Option<&std::io::Error> {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<std::io::Error>() {
            return Some(error);
        }
        source = error.source();
    }
    None
}

fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_without_message_shows_its_code() {
        let refused = ClientError::of("the daemon", Status::new(Code::Unimplemented, ""));

        let text = refused.to_string();
        assert!(text.starts_with("the daemon does not support this request"), "{text}");
    }

    #[test]
    fn a_misspelled_name_is_recognized() {
        let similar = |wanted: &str| {
            let error = ClientError::not_found("service", wanted, ["web", "shop_db", ""].iter());
            if let ClientError::NotFound { similar, .. } = error { similar } else { None }
        };

        assert_eq!(similar("webb").as_deref(), Some("web"));
        assert_eq!(similar("Shop-bd").as_deref(), Some("shop_db"));
        assert_eq!((similar("we"), similar("nope")), (None, None));
        let error = ClientError::not_found("service", "wbe", ["web"].iter());
        assert_eq!(error.to_string(), "no such service: wbe; did you mean web?");
        assert_eq!(error.without_suggestion().to_string(), "no such service: wbe");
    }

    #[test]
    fn concurrent_change_is_distinguished_from_failure() {
        let refused = |code| ClientError::of("the daemon", Status::new(code, "why"));

        let classify = |error: ClientError| (error.is_missing(), error.is_in_the_way());

        assert_eq!(classify(refused(Code::NotFound)), (true, false));
        assert_eq!(classify(refused(Code::FailedPrecondition)), (false, true));
        for code in [Code::Internal, Code::Unavailable, Code::DeadlineExceeded] {
            assert_eq!(classify(refused(code)), (false, false));
        }
    }
}
