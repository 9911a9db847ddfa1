//! An entry, as a line of JSON in a file and as a message of the API.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use swarm_proto::v1;
use swarm_types::Timestamp;

/// Longest text in an entry. Callers choose most of these texts.
const MAX_CHARS: usize = 400;

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// Who makes a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Actor {
    /// The callers that share files and the limit for refusals, such as `user-ann`. Only an admin may be able
    /// to create further groups.
    pub group: String,
    /// Human-readable, such as `user ann`.
    pub name: String,
    /// The client's IP address; `None` on this host.
    pub address: Option<IpAddr>,
    /// The API that the client uses, such as `docker`.
    pub api: &'static str,
}

impl Actor {
    const STRANGERS: &str = "strangers";

    /// A client without a certificate or a session.
    #[must_use]
    pub fn stranger(address: Option<IpAddr>, api: &'static str) -> Self {
        Self { group: Self::STRANGERS.to_owned(), name: "stranger".to_owned(), address, api }
    }

    /// A user who has proved their identity.
    #[must_use]
    pub fn user(name: &str, address: Option<IpAddr>, api: &'static str) -> Self {
        Self { group: format!("user-{name}"), name: format!("user {name}"), address, api }
    }

    /// A daemon of the cluster.
    #[must_use]
    pub fn node(name: String, address: Option<IpAddr>) -> Self {
        Self { group: "nodes".to_owned(), name, address, api: "cluster" }
    }

    pub(crate) fn is_stranger(&self) -> bool {
        self.group == Self::STRANGERS
    }
}

/// What became of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    /// The call still runs, or the daemon was killed.
    Started,
    Done,
    Failed,
    Refused,
    /// The caller left, or the daemon stopped. A change may still have happened.
    Interrupted,
    /// The entry stands for calls that have no entry of their own.
    Omitted,
}

impl Outcome {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Refused => "refused",
            Self::Interrupted => "interrupted",
            Self::Omitted => "omitted",
        }
    }
}

/// One call. A later line with the same time and number replaces an earlier one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) at_ns: i64,
    pub(crate) number: u64,
    pub(crate) caller: String,
    pub(crate) address: Option<IpAddr>,
    pub(crate) api: String,
    pub(crate) call: String,
    pub(crate) object: String,
    pub(crate) detail: String,
    pub(crate) outcome: Outcome,
    pub(crate) reason: String,
}

impl Entry {
    pub(crate) fn new(actor: &Actor, call: &str) -> Self {
        Self {
            at_ns: Timestamp::now().0,
            number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
            caller: shortened(&actor.name),
            address: actor.address.map(|it| it.to_canonical()),
            api: actor.api.to_owned(),
            call: call.to_owned(),
            object: String::new(),
            detail: String::new(),
            outcome: Outcome::Started,
            reason: String::new(),
        }
    }

    /// Stands for calls of this group that have no entry.
    pub(crate) fn omitted(group: &str, reason: String) -> Self {
        let name = group.to_owned();
        let actor = Actor { group: name.clone(), name, address: None, api: "" };
        Self { outcome: Outcome::Omitted, reason, ..Self::new(&actor, "") }
    }
}

impl From<Entry> for v1::AuditEntry {
    fn from(entry: Entry) -> Self {
        Self {
            at_ns: entry.at_ns,
            number: entry.number,
            caller: entry.caller,
            address: entry.address.map(|it| it.to_string()).unwrap_or_default(),
            api: entry.api,
            call: entry.call,
            object: entry.object,
            detail: entry.detail,
            outcome: entry.outcome.as_str().to_owned(),
            reason: entry.reason,
        }
    }
}

/// Cuts the middle out of a long text. Padding at one end of a path then cannot hide its other end.
pub(crate) fn shortened(text: &str) -> String {
    let count = text.chars().count();
    if count <= MAX_CHARS {
        return text.to_owned();
    }
    let head = String::from_iter(text.chars().take(MAX_CHARS / 2));
    let tail = String::from_iter(text.chars().skip(count - MAX_CHARS / 2));
    format!("{head}[{} more characters]{tail}", count - MAX_CHARS)
}
