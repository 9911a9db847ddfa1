//! The nodes that a task's volumes allow, as `data::placement` has found them.

use std::collections::{BTreeMap, BTreeSet};

use swarm_types::NodeId;
use swarm_types::fault::{TaskFault, Tie};

use crate::facts::mounts::TrackedMount;

/// The nodes that the volumes of a task allow.
#[derive(Debug)]
pub(crate) enum VolumeRule {
    /// Every node.
    Any,
    /// Only the node that has the data.
    Pinned {
        node: NodeId,
        tie: Box<Tie>,
        /// Why that node takes no tasks.
        problem: Option<TaskFault>,
    },
    /// The nodes on which a user has created the volume with options. For a new member: the nodes without members.
    Among { volume: String, nodes: BTreeSet<NodeId> },
    /// The nodes that can run the whole group, because its volumes have no node yet.
    Group(Group),
    /// No node, for that reason.
    Blocked(TaskFault),
}

/// Requirements of all services that share the volumes of a task.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) services: Vec<String>,
    /// What keeps them together, for the user.
    pub(crate) shared: &'static str,
    /// The nodes that satisfy the constraints and platforms of all services.
    pub(crate) nodes: BTreeSet<NodeId>,
    pub(crate) nano_cpus: i64,
    pub(crate) memory_bytes: i64,
    /// The part of these that tasks of the group already hold on each node, in the same order.
    pub(crate) held: BTreeMap<NodeId, (i64, i64)>,
}

/// The tracked volumes of a task.
#[derive(Debug)]
pub(crate) struct TaskVolumes {
    pub(crate) mounts: Vec<TrackedMount>,
    pub(crate) rule: VolumeRule,
}
