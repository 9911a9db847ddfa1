//! A fork is a stack that started on copies of another stack's data.
//! See `docs/decisions/0023-stack-restore.md`.

use std::collections::BTreeMap;

use crate::Timestamp;
use crate::history::{RestoreSource, StackRevision};

/// Label of a fork's services, secrets, configs and copied volumes: [`Fork::source`].
pub const SOURCE_LABEL: &str = "swarm.fork.source";
/// Label of its services and copied volumes: [`Fork::allows_outbound`].
pub const OUTBOUND_LABEL: &str = "swarm.fork.outbound";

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
}

/// The part of a deploy that makes a new stack a fork.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForkRequest {
    /// What to record.
    pub fork: Fork,
    /// The states of the source's volumes to copy.
    pub states: Vec<RestoreSource>,
    /// The time of the newest state. The source's secrets of that time fit the data.
    pub taken_at: Timestamp,
    /// The source's release at that time, whose images fit the data.
    pub revision: Option<StackRevision>,
}
