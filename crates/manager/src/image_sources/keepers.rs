//! Which node keeps which image. Every node asks every 10 s, so the answer for all is computed once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_planner::{ImageUse, image_uses};
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::NodeId;
use tokio::time::Instant;

use super::{Holder, Survey, decide, placement};

/// Time between two rounds. It is shorter than the interval of the nodes' calls, so that none is missed.
const ROUND_PAUSE: Duration = Duration::from_secs(5);
/// In a large cluster, the pause grows by one step per this many nodes, to bound the calls per second.
const NODES_PER_PAUSE: usize = 250;
/// Time between surveys of a pulled image that has all its copies, unless the nodes change.
const SETTLED_PAUSE: Duration = Duration::from_secs(60);

/// What the last survey of an image has shown.
#[derive(Debug)]
struct Placed {
    due: Instant,
    holders: Vec<Holder>,
    wanted: Vec<(NodeId, v1::KeptImage)>,
    expendable: Vec<NodeId>,
}

/// What the last surveys have shown.
#[derive(Debug, Default)]
pub(super) struct Keepers {
    /// By `REPOSITORY@DIGEST`.
    images: BTreeMap<String, Placed>,
    /// The nodes that were up in the last round, and whether they took tasks.
    nodes: BTreeSet<(NodeId, bool)>,
    decided_at: Option<Instant>,
    answers: BTreeMap<NodeId, v1::KeptImagesResponse>,
}

impl Keepers {
    /// Whether the next round is due.
    pub(super) fn is_outdated(&self, now: Instant) -> bool {
        let steps = u32::try_from(1 + self.nodes.len() / NODES_PER_PAUSE).unwrap_or(u32::MAX);
        self.decided_at.is_none_or(|at| now >= at + ROUND_PAUSE * steps)
    }

    pub(super) fn of(&self, node: NodeId) -> v1::KeptImagesResponse {
        self.answers.get(&node).cloned().unwrap_or_default()
    }

    /// The images to ask the nodes about now. Forgets those that no spec names.
    pub(super) fn due(&mut self, snapshot: &Snapshot, now: Instant) -> Vec<String> {
        let uses = image_uses(snapshot);
        self.images.retain(|image, _| uses.contains_key(image));
        let up = snapshot.nodes().filter(|it| it.is_up());
        let nodes = up.map(|it| (it.id, it.takes_tasks())).collect();
        let nodes_changed = std::mem::replace(&mut self.nodes, nodes) != self.nodes;
        let is_due =
            |image: &String| nodes_changed || self.images.get(image).is_none_or(|it| it.due <= now);
        uses.into_keys().filter(|it| it.contains('@')).filter(is_due).collect()
    }

    /// Takes the survey of the images that were due, and decides for all nodes.
    pub(super) fn decide(
        &mut self,
        snapshot: &Snapshot,
        images: Vec<String>,
        survey: &Survey,
        now: Instant,
    ) {
        let uses = image_uses(snapshot);
        let is_late = |node: NodeId| !survey.responsive.contains(&node) && !snapshot.is_down(node);
        for (image, answered) in images.into_iter().zip(&survey.holders) {
            let mut holders = answered.clone();
            // A late answer does not mean that the image is gone. If another holder answers, the late
            // node does not count as a copy, because its containerd may be broken.
            let earlier = self.images.remove(&image);
            if holders.is_empty()
                && let Some(earlier) = earlier
            {
                holders.extend(earlier.holders.into_iter().filter(|it| is_late(it.node)));
            }
            let uses = uses.get(&image).map_or(&[][..], Vec::as_slice);
            let is_loaded = holders.iter().any(|it| it.image.is_loaded);
            let mut wanted = pins(&image, uses, &holders);
            if is_loaded || decide::is_small(snapshot) {
                wanted.extend(placement::missing_copies(snapshot, &image, uses, &holders, survey));
            }
            let is_settled = wanted.is_empty() && !holders.is_empty();
            let due = if is_settled { now + SETTLED_PAUSE } else { now };
            let expendable = placement::expendable(snapshot, &image, answered);
            self.images.insert(image, Placed { due, holders, wanted, expendable });
        }
        self.answers.clear();
        for (image, placed) in &self.images {
            for (node, wanted) in &placed.wanted {
                self.answers.entry(*node).or_default().images.push(wanted.clone());
            }
            for node in &placed.expendable {
                self.answers.entry(*node).or_default().expendable.push(image.clone());
            }
        }
        self.decided_at = Some(now);
    }
}

/// The holders of a loaded image name it by its digest, so that it stays when its tag moves.
fn pins(image: &str, uses: &[ImageUse<'_>], holders: &[Holder]) -> Vec<(NodeId, v1::KeptImage)> {
    let Some(user) = uses.first() else { return Vec::new() };
    let pin =
        v1::KeptImage { image: image.to_owned(), owner: user.owner.clone(), registry_auth: None };
    let loaded = holders.iter().filter(|it| it.image.is_loaded && !it.image.is_spare);
    loaded.map(|it| (it.node, pin.clone())).collect()
}
