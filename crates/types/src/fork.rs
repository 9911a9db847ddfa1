//! A fork is a stack that started on copies of another stack's data.
//! See `docs/decisions/0023-stack-restore.md`.

use std::collections::BTreeMap;

use crate::Timestamp;
use crate::history::{RestoreSource, StackRevision};
use crate::spec::Annotations;

/// Label of a fork's services, volumes, networks, secrets and configs: [`Fork::source`].
pub const SOURCE_LABEL: &str = "swarm.fork.source";
/// Label of its services and volumes: [`Fork::allows_outbound`].
pub const OUTBOUND_LABEL: &str = "swarm.fork.outbound";
/// Label of its volumes that are no copy of the source's data.
pub const EMPTY_LABEL: &str = "swarm.fork.empty";

/// What the managers record about a fork. It never changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fork {
    /// The stack whose data it has.
    pub source: String,
    /// Its containers may connect to hosts outside the cluster.
    pub allows_outbound: bool,
}

impl Fork {
    /// Records the fork in the labels of a service or volume.
    pub fn mark(&self, labels: &mut BTreeMap<String, String>) {
        labels.insert(SOURCE_LABEL.to_owned(), self.source.clone());
        labels.insert(OUTBOUND_LABEL.to_owned(), self.allows_outbound.to_string());
    }

    /// Records the fork in the labels of a volume that starts without a copy.
    pub fn mark_empty(&self, labels: &mut BTreeMap<String, String>) {
        self.mark(labels);
        labels.insert(EMPTY_LABEL.to_owned(), true.to_string());
    }
}

impl Annotations {
    /// The source of the fork that the object is or was part of; empty for other objects.
    #[must_use]
    pub fn fork_source(&self) -> &str {
        self.fields.fork.as_ref().map_or("", |fork| &fork.source)
    }

    /// Whether this is a fork's volume that begins as a copy of other data.
    #[must_use]
    pub const fn is_fork_copy(&self) -> bool {
        self.fields.fork.is_some() && !self.fields.starts_empty
    }
}

/// The part of a deploy that makes a new stack a fork.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForkRequest {
    /// What to record.
    pub fork: Fork,
    /// The saved states of the source's volumes to copy. Empty stands for the source's current data: the
    /// managers then choose what to copy, and set the two fields below.
    pub states: Vec<RestoreSource>,
    /// The time of the newest state. The source's secrets of that time fit the data.
    pub taken_at: Timestamp,
    /// The source's release at that time, whose images fit the data.
    pub revision: Option<StackRevision>,
}

impl ForkRequest {
    /// A request for the data that the source has when the deploy is written.
    #[must_use]
    pub fn of_current_data(fork: Fork) -> Self {
        Self { fork, states: Vec::new(), taken_at: Timestamp::default(), revision: None }
    }

    /// Whether it asks for the current data, as opposed to saved states.
    #[must_use]
    pub const fn wants_current_data(&self) -> bool {
        self.states.is_empty()
    }
}

/// The part of a deploy that replaces the routes of a fork. Without it, they stay as they are.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ForkRoutes {
    /// Empty to take all routes away.
    pub routes: Vec<ForkRoute>,
    /// The name of the secret with the users who may log in; empty for no login.
    pub login: String,
    /// The client addresses and ranges that get an answer; empty for all.
    pub allow: Vec<String>,
}

/// An address at which the proxy serves a service of a fork.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForkRoute {
    /// The service's name, with that of its stack.
    pub service: String,
    /// `HOST` or `HOST/PATH`.
    pub address: String,
    /// The port of its tasks; `None` for the one in the files or in the image.
    pub port: Option<u16>,
}
