//! Alerts: addresses to which the leader sends problems.

use crate::problem::Severity;
use crate::{RequestId, Sensitive, Timestamp};

/// A receiver of problems, or of heartbeats.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alert {
    /// The request that created it. A later alert with the same name has another id.
    pub id: RequestId,
    /// Its name, which begins each message.
    pub name: String,
    /// What the address gets.
    pub kind: AlertKind,
    /// The receiver gets no warnings.
    pub faults_only: bool,
    /// The address. It is the receiver's only credential, so no answer and no log has it.
    pub url: Sensitive,
    /// The result of the last request; `None` before the first.
    pub delivery: Option<Delivery>,
    /// The problems that the receiver has got, and whose end it has not got, in the order of their messages.
    pub sent: Vec<SentProblem>,
}

impl Alert {
    /// Maximum number of alerts in a cluster.
    pub const MAX_COUNT: usize = 16;
    /// Maximum length of [`Self::sent`]. A further fault displaces a warning; otherwise problems wait.
    pub const MAX_SENT: usize = 1_000;
}

/// What an alert sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AlertKind {
    /// Problems as JSON, with `text` for Slack and Mattermost, and `content` for Discord.
    Json,
    /// Problems as plain text, for ntfy.
    Text,
    /// A GET request each minute while the cluster has a leader.
    Heartbeat,
}

impl AlertKind {
    /// The word of `--type`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Text => "text",
            Self::Heartbeat => "heartbeat",
        }
    }
}

/// The result of the requests to a receiver. It is only written when it changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The first request with this result, by the wall clock.
    pub since: Timestamp,
    /// Why the requests fail; empty if they succeed.
    pub error: String,
}

/// What the message about the end of a problem needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SentProblem {
    /// As in [`Problem`](crate::problem::Problem).
    pub key: String,
    /// The severity that the receiver knows. The problem is sent again if it gets more urgent.
    pub severity: Severity,
    /// The start of its text.
    pub text: String,
    /// Its incident: `stack/NAME`, `node/ID` or `cluster`.
    pub incident: String,
}
