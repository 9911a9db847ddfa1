//! Says which volumes have history, and tells their nodes. One label covers a volume's whole group.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::history::{HistoryPolicy, StackRevision};
use swarm_types::object::Meta;
use swarm_types::object::volume_operation::VolumeActivity;
use swarm_types::{NodeId, Volume};

use crate::data::placement::group::VolumeGroup;
use crate::facts::stack::newest;

impl VolumeGroup<'_> {
    /// The longest history period of its volumes; `None` if none has one.
    pub(crate) fn history(&self) -> Option<Duration> {
        self.volumes.iter().filter_map(|it| it.history()).max()
    }
}

/// How long the snapshots of a volume are kept; `None` if its group has no history.
pub(crate) fn period(view: &Snapshot, volume: &Volume) -> Option<Duration> {
    VolumeGroup::of(view, volume).history()
}

/// The newest deployment of a stack, whatever its outcome: even a failed one may have written.
pub(crate) fn stack_revision(view: &Snapshot, stack: &str) -> Option<StackRevision> {
    newest(view, stack).map(|it| StackRevision { deployment: it.id, number: it.revision })
}

/// The policy of each group with history that has, or is about to get, a copy on the node.
#[must_use]
pub fn history_policies(view: &Snapshot, node: NodeId) -> Vec<HistoryPolicy> {
    let has_copy = |volume: &Volume| {
        volume.node == Some(node)
            || volume.activity.standby.as_ref().is_some_and(|it| it.node == node)
            || volume.operations().any(|it| it.node == node)
    };
    let mut covered = BTreeSet::new();
    let mut policies = Vec::new();
    for volume in view.volumes().filter(|it| it.history().is_some() && has_copy(it)) {
        // An earlier volume of the same group has added the policy.
        if covered.contains(&volume.id) {
            continue;
        }
        let mut group = VolumeGroup::of(view, volume);
        let Some(period) = group.history() else { continue };
        // A restore or an adoption on another node can split a group.
        group.volumes.retain(|it| it.node == volume.node);
        covered.extend(group.volumes.iter().map(|it| it.id));
        policies.push(HistoryPolicy {
            volumes: group.volumes.into_iter().map(without_activity).collect(),
            period,
            revision: stack_revision(view, &volume.stack),
        });
    }
    policies
}

/// Leaves out what changes with each standby round, so that the policy is not sent again for it. The node
/// needs the minimum period to tell which volume gives the group its period.
fn without_activity(volume: &Volume) -> Volume {
    let min_history = volume.activity.min_history;
    let activity = VolumeActivity { min_history, ..VolumeActivity::default() };
    Volume { meta: Meta::default(), activity, ..volume.clone() }
}
