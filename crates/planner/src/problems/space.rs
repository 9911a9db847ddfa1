//! Adds what holds a node's space to the problems about its disk and its pool.

use swarm_state::Snapshot;
use swarm_types::Node;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::object::space::{self, HolderKind, SpaceHolder};
use swarm_types::problem::Problem;
use swarm_types::text::binary_size;
use swarm_types::volume_names::original;

/// How many of the largest holders the advice names.
const MAX_ADVISED: usize = 3;
/// A state that was set aside is a problem of its own from this fraction of the pool on.
const NOTABLE: u64 = 20;

/// What holds the node's space. Only nodes with a pool report it, and only while space is short.
fn holders(node: &Node) -> &[SpaceHolder] {
    node.pool.as_ref().map_or(&[], |it| &it.holders)
}

/// True if space is short, and much of it is held by a state that no thinning will free.
pub(super) fn has_large_set_aside(view: &Snapshot, node: &Node) -> bool {
    let size = node.pool.as_ref().map_or(0, |it| it.size);
    holders(node).iter().any(|it| is_set_aside(view, node, it) && it.bytes >= size / NOTABLE)
}

/// Adds what holds the node's space to the problem's text, and advises how to free it. Only the advice names
/// volumes, because all users see the text of a node's problem.
pub(super) fn explain(view: &Snapshot, node: &Node, problem: Problem) -> Problem {
    let all = holders(node);
    let Some(summary) = space::summary(all) else { return problem };
    // The holders are sorted largest first. Data that was set aside leads the advice, because thinning the history
    // won't free it.
    let largest_set_aside = all.iter().find(|it| is_set_aside(view, node, it));
    let others = all.iter().filter(|it| Some(*it) != largest_set_aside);
    let by_priority = largest_set_aside.into_iter().chain(others);
    let remedies = by_priority.filter_map(|holder| advice(view, node, holder));
    let advice = Advice::of(remedies.take(MAX_ADVISED));
    Problem {
        text: format!("{}; the disk holds {summary}", problem.text),
        advice: if advice.is_empty() { problem.advice } else { advice },
        ..problem
    }
}

/// Whether the holder is a former state of a volume, which a restore or a failover has replaced.
fn is_set_aside(view: &Snapshot, node: &Node, holder: &SpaceHolder) -> bool {
    holder.kind == HolderKind::SetAside || is_old_copy(view, node, holder)
}

/// Whether the holder is a volume's old copy. Without history, a restore or a failover leaves the former
/// state as such a copy.
fn is_old_copy(view: &Snapshot, node: &Node, holder: &SpaceHolder) -> bool {
    if holder.kind != HolderKind::Volume {
        return false;
    }
    let name = holder.volume.as_str();
    // An old copy may have been renamed, with a name derived from that of its volume.
    let owner = original(name).unwrap_or(name);
    let Some(volume) = view.volume_by_name(owner) else { return false };
    let Some(copy) = node.volume(name) else { return false };
    !volume.is_current_copy(node.id, name, copy.mark) && volume.old_copy(name, copy.mark).is_some()
}

/// How to free the space of the holder; `None` if the user need not or cannot.
fn advice(view: &Snapshot, node: &Node, holder: &SpaceHolder) -> Option<Remedy> {
    let size = binary_size(holder.bytes);
    let volume = &holder.volume;
    Some(match holder.kind {
        HolderKind::SetAside => holder.expiry_advice()?,
        // Copies in progress and the parents of transfers go by themselves.
        HolderKind::Volume if volume.is_empty() => return None,
        HolderKind::Volume if is_old_copy(view, node, holder) => Remedy::losing(
            Loss::OldData,
            format!(
                "the old copy {volume} holds {size}: if you no longer need it, run `swarm volume rm \
                 --node {} {volume}`",
                node.reference(view.namesakes(node))
            ),
            "deletes the writes that only this copy has",
        ),
        HolderKind::Volume => Remedy::harmless(format!(
            "volume {volume} holds {size}: move it, or delete files in it"
        )),
        HolderKind::History => Remedy::losing(
            Loss::OldData,
            format!("the history of volume {volume} holds {size}: shorten its period"),
            "deletes its oldest snapshots",
        ),
        HolderKind::Other if !volume.is_empty() => Remedy::harmless(format!(
            "volume {volume} has too many files to measure, and holds up to {size}"
        )),
        HolderKind::Other => Remedy::harmless(format!(
            "images, logs and other files hold {size}: try `swarm image prune --all` on it"
        )),
        // The pool returns what it can by itself.
        HolderKind::Spare => return None,
    })
}
