//! The types of an assignment: the tasks of this node, with their networks, secrets and configs.
//!
//! [`session::assignments`](crate::session::assignments) reads an assignment from a manager's
//! message, and the [`Worker`](crate::worker::Worker) applies it. This file has no imports from the
//! crate, so that every part of the agent can use it.

use swarm_proto::v1;
use swarm_types::object::cluster::DataPathKey;
use swarm_types::{NetworkId, ObjectId, Sensitive, Task, TaskId};

/// An assignment of tasks to this node.
#[derive(Clone, PartialEq, Debug)]
pub struct Assignment {
    /// How to treat tasks that the assignment does not name.
    pub extent: Extent,
    /// New and changed tasks.
    pub tasks: Vec<Task>,
    /// Tasks that this version cannot read.
    pub unreadable: Vec<Unreadable>,
    /// Tasks to stop and remove from this node.
    pub removed: Vec<TaskId>,
    /// Changes of the networks that the tasks use.
    pub networks: NetworkChanges,
    /// Changes of the secrets and configs that the tasks use.
    pub payloads: PayloadChanges,
}

/// How an assignment treats tasks that it does not name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Extent {
    /// The assignment names all tasks of this node. Any task that it does not name is removed.
    Everything,
    /// As `Everything`, but the cluster was restored from an older state and may have forgotten
    /// tasks. A task that the assignment does not name is stopped, and its container is kept for a
    /// day.
    Anew,
    /// The assignment names only changed tasks. Tasks that it does not name stay unchanged.
    Changes,
}

/// A task that this version cannot read, for example from a newer manager.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unreadable {
    /// The task.
    pub task: TaskId,
    /// The error message for the user.
    pub why: String,
}

/// The newest assignment that this node applied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct AppliedIndex {
    /// Epoch of the cluster; 0 before the first assignment.
    pub epoch: u64,
    /// Highest log index applied in that epoch.
    pub index: u64,
}

/// Changes of networks in an assignment.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct NetworkChanges {
    /// All keys of encrypted networks; `None` if they did not change.
    pub keys: Option<Vec<DataPathKey>>,
    /// The configuration of the proxy; `None` if it did not change.
    pub proxy: Option<v1::ProxyUpdate>,
    /// New networks in full and the changes of known networks, in order.
    pub received: Vec<v1::NetworkUpdate>,
    /// Networks that no task of this node needs now.
    pub removed: Vec<NetworkId>,
}

/// Changes of secrets and configs in an assignment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PayloadChanges {
    /// New secrets and configs.
    pub received: Vec<Payload>,
    /// Secrets and configs that no task of this node needs now.
    pub removed: Vec<ObjectId>,
}

/// A secret or config as the managers sent it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Payload {
    /// Id of the secret or config.
    pub id: ObjectId,
    /// Name of the secret or config.
    pub name: String,
    /// Its contents.
    pub data: Sensitive,
    /// The engine that turns the contents into the files of each task; empty for none.
    pub templating: String,
}
