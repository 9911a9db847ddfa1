//! A pool that is full or has a fault, as the one cause of what its volumes and standby copies suffer.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::CopyFault;
use swarm_types::object::pool::pool_leftovers;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::text::binary_size;
use swarm_types::{Node, NodeId, Volume};

use super::{nodes, space};
use crate::data::copies::pool::is_pooled;

/// Bytes of old data from which a pool that no volume needs is worth a warning.
const NOTABLE_LEFTOVERS: u64 = 256 << 20;
const SUFFIX: &str = "/pool";
/// Maximum number of volumes that a list names.
const MAX_NAMED: usize = 10;

/// Key of the problem of the node's pool; `None` without one.
pub(super) fn cause(view: &Snapshot, id: NodeId) -> Option<String> {
    let pool = view.node(&id)?.pool.as_ref()?;
    if pool.is_healthy() {
        return None;
    }
    // A host without btrfs is only the problem of the volumes that need it, unless copies are in its pool.
    let is_unsupported = matches!(pool.fault, Some(CopyFault::PoolUnsupported { .. }));
    if is_unsupported && pool.unavailable.is_empty() {
        return None;
    }
    Some(nodes::key(id) + SUFFIX)
}

/// As [`cause`], for the pool that has or must get the volume's current copy.
pub(super) fn cause_of(view: &Snapshot, volume: &Volume) -> Option<String> {
    let node = view.node(&volume.node?)?;
    // The volume's standby copy or history needs the pool, it is in the pool now, or the pool's fault hides it.
    let needs_pool =
        volume.needs_pool() || is_pooled(view, volume) || node.pool_fault(volume.name()).is_some();
    if !needs_pool {
        return None;
    }
    cause(view, node.id)
}

/// The problem of a ready node's pool: it has a fault, is full, or is short of space.
pub(super) fn problem(view: &Snapshot, node: &Node) -> Option<Problem> {
    let is_broken = cause(view, node.id).is_some();
    if !is_broken {
        return shortage(view, node);
    }
    let pool = node.pool.as_ref()?;
    let mut text = match &pool.fault {
        Some(fault) => format!(": {fault}"),
        None => format!(": its pool of {} is full, and cannot grow", binary_size(pool.size)),
    };
    text += &affected(view, "the volumes", |it| {
        it.node == Some(node.id) && cause_of(view, it).is_some()
    });
    text += &affected(view, "the standby copies of", |volume| {
        volume.activity.standby.as_ref().is_some_and(|it| it.node == node.id)
    });
    if !pool.unavailable.is_empty() {
        let named = Vec::from_iter(pool.unavailable.iter().take(MAX_NAMED).map(String::as_str));
        text += &format!("; its unavailable copies include {}", named.join(", "));
    }
    let advice = format!(
        "free space on its disk, or move volumes that `swarm volume ls --node {}` lists",
        node.reference(view.namesakes(node))
    );
    let problem = nodes::of_node(node, SUFFIX, ProblemKind::Disk, &text, &advice);
    if let Some(fault) = &pool.fault {
        return Some(problem.with_fault(fault));
    }
    // The pool is full, which a full disk may be the cause of.
    Some(Problem { cause: nodes::cause(view, node.id), ..space::explain(view, node, problem) })
}

/// A warning for a pool that is short of space because of data that a restore or a failover has set aside. Other
/// shortages need no admin, because old snapshots are deleted automatically.
fn shortage(view: &Snapshot, node: &Node) -> Option<Problem> {
    if !space::has_large_set_aside(view, node) {
        return None;
    }
    let text = ": its pool is short of space";
    let problem = nodes::of_node(node, SUFFIX, ProblemKind::Disk, text, "");
    let problem = space::explain(view, node, problem);
    Some(Problem { severity: Severity::Warning, cause: nodes::cause(view, node.id), ..problem })
}

/// A warning for a large pool that no volume uses any more. Its file stays until its last snapshot and old copy
/// have expired.
pub(super) fn unused(view: &Snapshot, node: &Node) -> Option<Problem> {
    let pool = node.pool.as_ref()?;
    if pool.used < NOTABLE_LEFTOVERS {
        return None;
    }
    // This is `None` while a volume uses the pool, or may need a copy in it.
    pool_leftovers(node, view.volumes().map(AsRef::as_ref))?;
    let text = format!(
        ": no volume uses its pool file of {}, which only keeps old snapshots and copies",
        binary_size(pool.size)
    );
    let host = node.reference(view.namesakes(node));
    let advice = Advice::of([
        Remedy::harmless("wait until they expire, and the file goes with them"),
        Remedy::losing(
            Loss::OldData,
            format!("free the space now with `swarm volume prune --pool {host}`"),
            "deletes them, so no volume can go back to those states",
        ),
    ]);
    let problem = nodes::of_node(node, "/unused_pool", ProblemKind::Disk, &text, "");
    Some(Problem { severity: Severity::Warning, advice, ..problem })
}

/// A clause that names the affected volumes; empty without any.
fn affected(view: &Snapshot, noun: &str, is_affected: impl Fn(&Volume) -> bool) -> String {
    let names =
        BTreeSet::from_iter(view.volumes().filter(|it| is_affected(it)).map(|it| it.name()));
    let named = Vec::from_iter(names.iter().copied().take(MAX_NAMED)).join(", ");
    match names.len() {
        0 => String::new(),
        1..=MAX_NAMED => format!("; this affects {noun} {named}"),
        count => format!("; this affects {noun} {named} and {} more", count - MAX_NAMED),
    }
}
