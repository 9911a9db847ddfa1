//! Decides whether the nodes have room for a rehearsal's fork, before it starts and while it runs.
//!
//! The fork reserves nothing, so it never keeps another task pending. Instead, it starts only if the nodes report
//! enough free memory, and is abandoned at the first report of a shortage. The managers don't know how large a
//! copy will be, so its node checks that.

use std::collections::{BTreeMap, BTreeSet};

use swarm_state::Snapshot;
use swarm_types::fault::{CopyFault, JobFault, OperationFault, TaskFault};
use swarm_types::object::host_facts::OomCause;
use swarm_types::object::volume_operation::OperationKind;
use swarm_types::spec::task::TaskSpec;
use swarm_types::text::binary_size;
use swarm_types::{Change, Node, NodeId, Task};

use super::cleanup;
use crate::facts::node_names::{hostname, node_name};

/// The bytes of memory that a task is expected to need if it reserves less.
const MIN_TASK_MEMORY: u64 = 32 << 20;
/// A fork leaves this fraction of a node's memory free.
const MEMORY_MARGIN: u64 = 20;

/// What a node lacks. It becomes the cause of the verdict "cannot rehearse".
#[derive(Debug, thiserror::Error)]
pub(super) enum Shortage {
    #[error(
        "the fork needs {} of memory on {nodes}, but only {} can be spared",
        binary_size(*.needed), binary_size(*.spare)
    )]
    NoMemoryForFork { nodes: String, needed: u64, spare: u64 },
    #[error("node {node} has only {} of memory free", binary_size(*.free))]
    LowMemory { node: String, free: u64 },
    #[error("node {node} is short of memory")]
    MemoryPressure { node: String },
    #[error("node {node} ran out of memory, so the kernel killed a process of the fork")]
    Killed { node: String },
    #[error(
        "the pool on node {node} uses {} of at most {}, and more data would push out history",
        binary_size(*.used), binary_size(*.capacity)
    )]
    Pool { node: String, used: u64, capacity: u64 },
    #[error("a disk of node {node} is {percent_used}% full")]
    Disk { node: String, percent_used: u32 },
    #[error("the copy of the data doesn't fit: {why}")]
    Copy { why: String },
}

/// What one task of the fork is expected to need.
pub(super) struct Demand {
    /// In bytes.
    memory: u64,
    /// The volumes that it mounts, by their names in the stack.
    volumes: Vec<String>,
}

impl Demand {
    /// `task` is the spec that the stack has.
    pub(super) fn of(task: &TaskSpec, volumes: Vec<String>) -> Self {
        let reserved = u64::try_from(task.resources.reservations.memory_bytes).unwrap_or(0);
        Self { memory: reserved.max(MIN_TASK_MEMORY), volumes }
    }
}

/// The node on which the `changes` of a fork's first deploy copy each volume, by its name in the stack.
pub(super) fn copy_nodes(changes: &[Change]) -> BTreeMap<String, NodeId> {
    let mut nodes = BTreeMap::new();
    for change in changes {
        if let Change::CreateVolume(volume) = change
            && let Some(operation) = volume.operation()
            && let Some(restore) = &operation.restore
        {
            nodes.insert(restore.source.volume.clone(), operation.node);
        }
    }
    nodes
}

/// Checks that a fork with these tasks and [`copy_nodes`] can start.
pub(super) fn check(
    view: &Snapshot,
    demands: &[Demand],
    copies: &BTreeMap<String, NodeId>,
) -> Result<(), Shortage> {
    for node in view.nodes() {
        if !copies.values().any(|id| *id == node.id) {
            continue;
        }
        if let Some(shortage) = lack_of_space(node).or_else(|| lack_of_memory(node)) {
            return Err(shortage);
        }
        let is_here = |volume: &String| copies.get(volume) == Some(&node.id);
        let tied = demands.iter().filter(|demand| demand.volumes.iter().any(is_here));
        check_memory(&[node.as_ref()], tied)?;
    }
    // The tasks without data can run on any node.
    let nodes = view.nodes().filter(|node| node.takes_tasks());
    let nodes: Vec<&Node> = nodes.map(AsRef::as_ref).collect();
    check_memory(&nodes, demands.iter())
}

/// Why a running fork must go; `None` while its nodes have room.
pub(super) fn shortage(view: &Snapshot, fork: &str) -> Option<Shortage> {
    let mut hosts = BTreeSet::new();
    for volume in cleanup::volumes(view, fork) {
        let restore = volume.activity.outcome(OperationKind::Restore);
        if let Some(fault) = restore.and_then(|outcome| outcome.fault.as_ref()).and_then(no_room) {
            return Some(Shortage::Copy { why: fault.to_string() });
        }
        let id = volume.operation().map(|operation| operation.node).or(volume.node);
        let Some(node) = id.and_then(|id| view.node(&id)) else { continue };
        if let Some(shortage) = lack_of_space(node) {
            return Some(shortage);
        }
        hosts.insert(node.id);
    }
    for task in view.services_in(fork).flat_map(|service| view.tasks_of_service(&service.id)) {
        let Some(node) = task.node else { continue };
        // The failure says nothing about the release or the backup.
        if was_killed_by_host(view, task, node) {
            return Some(Shortage::Killed { node: node_name(view, node) });
        }
        if !task.may_run() {
            continue;
        }
        hosts.insert(node);
    }
    hosts.iter().find_map(|id| lack_of_memory(view.node(id)?))
}

fn check_memory<'d>(
    nodes: &[&Node],
    demands: impl Iterator<Item = &'d Demand>,
) -> Result<(), Shortage> {
    let needed = demands.map(|demand| demand.memory).fold(0, u64::saturating_add);
    let spare = nodes.iter().map(|node| spare_memory(node)).fold(0, u64::saturating_add);
    // Without any node, the fork's deployment says why its tasks wait.
    if needed <= spare || nodes.is_empty() {
        return Ok(());
    }
    let nodes = match nodes {
        [only] => format!("node {}", hostname(only)),
        _ => format!("the {} nodes", nodes.len()),
    };
    Err(Shortage::NoMemoryForFork { nodes, needed, spare })
}

/// The bytes that a fork may use. A node that cannot tell counts with all its memory.
fn spare_memory(node: &Node) -> u64 {
    let total = total_memory(node);
    let free = node.description.host.free_memory_bytes.unwrap_or(total);
    free.saturating_sub(total / MEMORY_MARGIN)
}

fn total_memory(node: &Node) -> u64 {
    u64::try_from(node.description.memory_bytes).unwrap_or(0)
}

fn lack_of_memory(node: &Node) -> Option<Shortage> {
    let host = &node.description.host;
    if let Some(free) = host.free_memory_bytes
        && free < total_memory(node) / MEMORY_MARGIN
    {
        return Some(Shortage::LowMemory { node: hostname(node).to_owned(), free });
    }
    host.has_memory_pressure.then(|| Shortage::MemoryPressure { node: hostname(node).to_owned() })
}

fn lack_of_space(node: &Node) -> Option<Shortage> {
    // Plain copies count too, because the pool gives way to other files on its disk.
    if let Some(pool) = &node.pool
        && (pool.is_tight || pool.is_full)
    {
        return Some(Shortage::Pool {
            node: hostname(node).to_owned(),
            used: pool.used,
            capacity: pool.size.saturating_add(pool.room),
        });
    }
    let disk = node.description.host.nearly_full_disks.first()?;
    Some(Shortage::Disk { node: hostname(node).to_owned(), percent_used: disk.percent_used })
}

/// The lack of space that has failed a copy; `None` if it failed for another reason.
fn no_room(fault: &OperationFault) -> Option<&CopyFault> {
    match fault {
        OperationFault::Job(JobFault::NoRoomForSnapshot { cause }) => Some(cause.as_ref()),
        OperationFault::Copy(
            cause @ (CopyFault::NoSpace { .. }
            | CopyFault::NoInodes { .. }
            | CopyFault::PoolFull { .. }),
        ) => Some(cause),
        _ => None,
    }
}

/// Whether the task has lost a process because its host, and not its own limit, had no memory left.
fn was_killed_by_host(view: &Snapshot, task: &Task, node: NodeId) -> bool {
    if matches!(task.status.fault, Some(TaskFault::HostOutOfMemory { .. })) {
        return true;
    }
    let Some(node) = view.node(&node) else { return false };
    let kills = &node.description.host.oom_kills;
    kills.iter().any(|kill| kill.container == task.id && kill.cause == OomCause::Host)
}
