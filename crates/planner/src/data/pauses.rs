//! The long freezes that nodes have announced, for the nodes whose tasks may notice them.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::object::volume::ReportedVolume;
use swarm_types::object::volume_job::AnnouncedPause;
use swarm_types::{NetworkId, Node, Task};

/// The pauses that are under way in the cluster. A node that is down can no longer end its own.
#[must_use]
pub fn announced_pauses(view: &Snapshot) -> Vec<AnnouncedPause> {
    let mut all = Vec::new();
    for node in view.nodes() {
        for volume in &node.volumes {
            if !volume.announced_pause.is_zero() && !view.is_down(node.id) {
                all.push(describe(view, node, volume));
            }
        }
    }
    all
}

/// The pause of a volume on a node, with the stacks and networks of the tasks that it freezes.
fn describe(view: &Snapshot, node: &Node, volume: &ReportedVolume) -> AnnouncedPause {
    let is_frozen = |task: &Task| task.may_run() && task.mounts_volume(&volume.name);
    // All services with a published port are on the ingress network, but they don't call each other there.
    let is_ingress = |id: &NetworkId| view.network(id).is_some_and(|it| it.spec.ingress);
    let mut stacks = BTreeSet::new();
    let mut networks = BTreeSet::new();
    for task in view.tasks_on_node(&node.id).filter(|it| is_frozen(it)) {
        stacks.insert(task.template.service_annotations.stack().to_owned());
        networks.extend(task.networks.iter().map(|it| it.network).filter(|it| !is_ingress(it)));
    }
    AnnouncedPause {
        node: node.id,
        volume: volume.name.clone(),
        limit: volume.announced_pause,
        stacks: stacks.into_iter().collect(),
        networks: networks.into_iter().collect(),
    }
}
