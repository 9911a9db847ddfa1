//! Finds the images that a failover would lack, for `swarm doctor` and for the forecast. No function here does I/O.

use std::collections::{BTreeMap, BTreeSet};

use swarm_planner::{ImageUse, Urgency};
use swarm_proto::v1;
use swarm_state::Snapshot;
use swarm_types::NodeId;
use swarm_types::image::ImageRef;

use super::placement::{COPIES, missing_copies};
use super::{Holder, Survey, decide};

/// The survey of one image, for the specs of one owner.
pub(crate) struct Supply<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) image: &'a str,
    pub(crate) owner: &'a str,
    pub(crate) holders: &'a [Holder],
    pub(crate) survey: &'a Survey,
}

impl Supply<'_> {
    /// The nodes that would depend on the registry without the `lost` node.
    pub(crate) fn unsupplied(&self, lost: NodeId) -> BTreeSet<NodeId> {
        let is_pinned = self.image.contains('@');
        let supplies = |holder: &Holder, node: NodeId| {
            if holder.node == node {
                self.can_run(holder)
            } else {
                holder.serves(self.owner)
                    && decide::can_send(self.snapshot, holder, node, is_pinned)
            }
        };
        let left = || self.holders.iter().filter(|it| it.node != lost);
        let nodes = self.snapshot.nodes().filter(|it| it.id != lost && it.takes_tasks());
        nodes.map(|it| it.id).filter(|node| !left().any(|it| supplies(it, *node))).collect()
    }

    /// Whether one of these nodes has failed to get a spare copy.
    pub(crate) fn has_failure(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let mut failures = self.survey.failures.iter().filter(|(node, _)| nodes.contains(node));
        failures.any(|(_, it)| it.image == self.image && it.owner == self.owner)
    }

    /// The report on an image that too few nodes have, without the registry's answer. `uses` are the owner's.
    pub(crate) fn shortage(&self, uses: &[ImageUse<'_>]) -> Option<v1::ImageCopies> {
        let holders = self.holders.iter().filter(|it| self.can_run(it));
        let holders = Vec::from_iter(holders.map(|it| it.node));
        let is_loaded = self.holders.iter().any(|it| it.image.is_loaded);
        let is_pinned = self.image.contains('@');
        let is_kept = is_pinned && (is_loaded || decide::is_small(self.snapshot));
        let missing = if is_kept {
            missing_copies(self.snapshot, self.image, uses, self.holders, self.survey)
        } else {
            Vec::new()
        };
        let failures = missing.iter().filter_map(|(node, wanted)| {
            Some((self.host(*node)?, self.survey.failure(*node, wanted)?.clone()))
        });
        let failures = BTreeMap::from_iter(failures);
        let is_short = match holders.len() {
            // No node has a copy that it can run.
            0 => is_pinned,
            // The managers keep no spare copies, so only the effect of losing a holder counts.
            _ if !is_kept => !is_loaded && holders.iter().any(|lost| self.would_miss(uses, *lost)),
            // No registry has the image, and another node could hold a second copy.
            1 if is_loaded => self.snapshot.nodes().count() > 1,
            // A node that should have a spare copy lacks it.
            count if count < COPIES => !missing.is_empty(),
            // Each node that was asked has failed, as on a platform without a copy.
            _ => !failures.is_empty() && failures.len() == missing.len(),
        };
        if !is_short {
            return None;
        }
        // Without a holder, only the specs can tell that no registry has the image.
        let is_lost_build = holders.is_empty() && uses.iter().all(is_built);
        Some(v1::ImageCopies {
            image: self.image.to_owned(),
            services: uses.iter().map(|it| it.spec.annotations.name.clone()).collect(),
            nodes: holders.iter().filter_map(|it| self.host(*it)).collect(),
            is_for_rollback: uses.iter().all(|it| it.urgency == Urgency::Rollback),
            registry_refusal: String::new(),
            is_kept,
            is_loaded: is_loaded || is_lost_build,
            failures,
        })
    }

    /// Whether an active service could move to a node that doesn't get the image without the `lost` node.
    fn would_miss(&self, uses: &[ImageUse<'_>], lost: NodeId) -> bool {
        let mut nodes = self.unsupplied(lost).into_iter().filter_map(|it| self.snapshot.node(&it));
        nodes
            .any(|node| uses.iter().any(|it| it.urgency == Urgency::Active && it.is_eligible(node)))
    }

    /// Whether the owner's tasks can use the image on the holder's own node.
    fn can_run(&self, holder: &Holder) -> bool {
        !holder.image.is_private || holder.image.owners.iter().any(|it| it == self.owner)
    }

    fn host(&self, node: NodeId) -> Option<String> {
        self.snapshot.node(&node).map(|it| it.description.hostname.clone())
    }
}

/// Whether the image was built or loaded, as far as its name shows.
fn is_built(user: &ImageUse<'_>) -> bool {
    let has_login =
        user.spec.task.container().is_some_and(|it| !it.pull.registry_auth.expose().is_empty());
    user.spec.build_digest().is_some()
        || !has_login && user.spec.image().parse::<ImageRef>().is_ok_and(|it| it.is_bare())
}
