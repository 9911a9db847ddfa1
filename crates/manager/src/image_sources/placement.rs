//! Which nodes keep an image, so that a task can start while its registry refuses it. No function here does I/O.
//!
//! A node has only the layers for its own platform, so each platform gets copies of its own. Within a platform,
//! any node can copy the image from a holder, so it doesn't matter where the scheduler puts a task.

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};
use swarm_planner::{ImageUse, Urgency};
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::{Node, NodeId};

use super::{Holder, Survey};

/// Number of nodes of each platform that should have an image.
pub(super) const COPIES: usize = 2;
/// Only this many nodes of a [`pool`] may read the image without a task. One can stand in for a node that
/// has no room.
pub(super) const MAX_KEEPERS: usize = COPIES + 1;

/// An order of the nodes that differs for each `seed`, and that all managers compute alike.
pub(super) fn rank(seed: &str, node: NodeId) -> Vec<u8> {
    digest(&SHA256, format!("{seed} {node}").as_bytes()).as_ref().to_vec()
}

pub(super) fn is_alike(snapshot: &Snapshot, one: NodeId, other: NodeId) -> bool {
    let platform = |node: NodeId| snapshot.node(&node).map(|it| &it.description.platform);
    platform(one) == platform(other)
}

/// The nodes with the platform of `like` on which a copy counts, the best first. These are the eligible nodes.
/// If they are too few, others keep a loaded image, because it exists nowhere else.
pub(super) fn pool(
    snapshot: &Snapshot,
    image: &str,
    user: &ImageUse<'_>,
    like: &Node,
    is_loaded: bool,
) -> Vec<NodeId> {
    let is_candidate = |it: &&Node| it.is_up() && is_alike(snapshot, like.id, it.id);
    let (mut eligible, mut others): (Vec<&Node>, Vec<&Node>) = snapshot
        .nodes()
        .map(AsRef::as_ref)
        .filter(is_candidate)
        .partition(|it| user.is_eligible(it));
    eligible.sort_by_cached_key(|it| {
        let is_standby = user.standby_nodes.contains(&it.id);
        let has_task = user.task_nodes.contains(&it.id);
        (!is_standby, !has_task, rank(image, it.id))
    });
    if is_loaded && eligible.len() < COPIES {
        // A drained node is often removed next.
        if eligible.len() + others.iter().filter(|it| it.takes_tasks()).count() >= COPIES {
            others.retain(|it| it.takes_tasks());
        }
        others.sort_by_cached_key(|it| (!it.takes_tasks(), rank(image, it.id)));
        eligible.extend(others);
    }
    eligible.into_iter().map(|it| it.id).collect()
}

/// The nodes that lack an image and should get it.
pub(super) fn missing_copies(
    snapshot: &Snapshot,
    image: &str,
    uses: &[ImageUse<'_>],
    holders: &[Holder],
    survey: &Survey,
) -> Vec<(NodeId, v1::KeptImage)> {
    let is_loaded = holders.iter().any(|it| it.image.is_loaded);
    let mut missing: Vec<(NodeId, v1::KeptImage)> = Vec::new();
    for like in platforms(snapshot) {
        for user in uses {
            let serving = holders.iter().filter(|it| it.serves(&user.owner)).map(|it| it.node);
            let sources =
                BTreeSet::from_iter(serving.filter(|it| is_alike(snapshot, like.id, *it)));
            // Only the first copy of a platform comes from the registry, and only its node gets the login.
            let must_pull = sources.is_empty();
            // No registry has an image that was built or loaded.
            if must_pull && is_loaded {
                continue;
            }
            // Only the image of an active service is worth a pull.
            if must_pull && user.urgency != Urgency::Active {
                continue;
            }
            let login = if must_pull { user.spec.task.container() } else { None };
            let wanted = v1::KeptImage {
                image: image.to_owned(),
                owner: user.owner.clone(),
                registry_auth: login.map(|it| (&it.pull.registry_auth).into()),
            };
            let fails = |node| {
                !survey.responsive.contains(&node) || survey.failure(node, &wanted).is_some()
            };
            let is_planned = |node| {
                missing.iter().any(|(keeper, kept)| *keeper == node && kept.owner == user.owner)
            };
            let pool = pool(snapshot, image, user, like, is_loaded);
            let has_copy = |node| sources.contains(&node) || (is_planned(node) && !fails(node));
            let mut copies = pool.iter().filter(|it| has_copy(**it)).count();
            let goal = if must_pull { 1 } else { COPIES };
            let mut chosen = Vec::new();
            for node in pool.into_iter().take(MAX_KEEPERS) {
                if sources.contains(&node) || is_planned(node) {
                    continue;
                }
                // A standby node gets a copy beyond the goal, once another node can send it.
                let is_standby = !must_pull && user.standby_nodes.contains(&node);
                if copies < goal || is_standby {
                    // A node that has failed tries again, but the next one doesn't wait for it.
                    copies += usize::from(!fails(node));
                    chosen.push((node, wanted.clone()));
                }
            }
            missing.extend(chosen);
        }
    }
    missing
}

/// One node of each platform.
fn platforms(snapshot: &Snapshot) -> Vec<&Node> {
    let mut nodes = BTreeMap::new();
    for node in snapshot.nodes().filter(|it| it.is_up()) {
        let platform = &node.description.platform;
        nodes.entry((&platform.os, &platform.architecture)).or_insert(node.as_ref());
    }
    nodes.into_values().collect()
}

/// The nodes that may evict their spare copy. One holder of each platform always keeps the image for all its
/// owners: a node that has run it, or else the first by rank. So two nodes never evict the last copies at once.
pub(super) fn expendable(snapshot: &Snapshot, image: &str, holders: &[Holder]) -> Vec<NodeId> {
    let order = |it: &Holder| (it.image.is_spare, rank(image, it.node));
    let is_covered = |spare: &&Holder| {
        holders.iter().any(|other| {
            is_alike(snapshot, spare.node, other.node)
                && spare.image.owners.iter().all(|owner| other.serves(owner))
                && order(other) < order(spare)
        })
    };
    holders.iter().filter(|it| it.image.is_spare).filter(is_covered).map(|it| it.node).collect()
}
