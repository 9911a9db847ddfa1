//! Volumes that tie a service to one host, in a stack whose other data fails over automatically.

use std::collections::BTreeMap;

use swarm_state::Snapshot;
use swarm_types::Volume;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope, copy_option};
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::text::format_duration;
use swarm_types::volume_policy::{AUTO_FAILOVER_LABEL, STANDBY_LABEL};

use super::volumes::{key, of_volume};
use crate::data::placement::group::VolumeGroup;
use crate::data::placement::members::member_of;
use crate::{VolumeState, VolumeStatus};

/// A warning for each such volume that a service mounts.
pub(super) fn problems(view: &Snapshot, statuses: &[VolumeStatus]) -> Vec<Problem> {
    if view.is_single_host() || view.is_drill() {
        return Vec::new();
    }
    let mounted = || statuses.iter().filter(|status| !status.services.is_empty());
    let mut labels_by_stack = BTreeMap::new();
    for status in mounted().filter(|status| !status.volume.stack.is_empty()) {
        if let Some(labels) = failover_labels(&status.volume) {
            labels_by_stack.insert(status.volume.stack.as_str(), labels);
        }
    }
    let mut all = Vec::new();
    for status in mounted() {
        // No volume of its stack fails over automatically.
        let Some(labels) = labels_by_stack.get(status.volume.stack.as_str()) else { continue };
        if is_weak_link(view, status) {
            all.push(weak_link(status, labels));
        }
    }
    all
}

/// The options that give another volume the same automatic failover; `None` if this one has none.
fn failover_labels(volume: &Volume) -> Option<String> {
    let policy = volume.policy();
    let interval = format_duration(policy.standby?);
    let limit = format_duration(policy.auto_failover?);
    Some(format!(
        "--label-add {STANDBY_LABEL}={interval} --label-add {AUTO_FAILOVER_LABEL}={limit}"
    ))
}

/// Whether the volume's services would stay down while its host is down.
fn is_weak_link(view: &Snapshot, status: &VolumeStatus) -> bool {
    let volume = &*status.volume;
    // During an outage, the volume has a more urgent problem.
    if status.state != VolumeState::Ready {
        return false;
    }
    // A per-node volume, or one without data yet, lets its tasks run on any node.
    if volume.scope != VolumeScope::Single || !volume.copy.has_data() {
        return false;
    }
    // The volume belongs to one member of a replicated database, and the other members serve without it.
    if member_of(view, volume).is_some() {
        return false;
    }
    // A standby copy covers the whole group.
    let group = VolumeGroup::of(view, volume);
    group.volumes.iter().all(|other| other.policy().standby.is_none())
}

/// The warning for such a volume. `labels` are the [`failover_labels`] of its stack.
fn weak_link(status: &VolumeStatus, labels: &str) -> Problem {
    let volume = &*status.volume;
    let name = volume.name();
    let services = status.services.join(", ");
    let path = &volume.anonymous_path;
    let is_named = path.is_empty();
    let origin =
        if is_named { String::new() } else { format!(", the anonymous volume at {path},") };
    let text = format!(
        "service {services} defeats the failover of stack {}: volume {name}{origin} has no standby \
         copy, so the service stays down while its host is down",
        volume.stack
    );
    let mut remedies = vec![Remedy::harmless(format!("run `swarm volume update {labels} {name}`"))];
    // A volume with backups or history is no cache, and the managers would refuse the scope.
    if copy_option(&volume.annotations.labels).is_none() {
        let in_file = if is_named {
            "give the volume the label".to_owned()
        } else {
            format!("mount a named volume at {path} with the label")
        };
        let action = format!(
            "for a cache, run `swarm volume update --scope per-node {name}`; in a compose file, \
             {in_file} `{SCOPE_LABEL}: per-node`"
        );
        let cost = format!("{services} starts empty on each new node");
        remedies.push(Remedy::losing(Loss::VolumeData, action, cost));
    }
    let key = format!("{}/defeats_failover", key(volume));
    let problem = of_volume(volume, key, ProblemKind::Standby, &text, "");
    Problem { severity: Severity::Warning, advice: Advice::of(remedies), ..problem }
}
