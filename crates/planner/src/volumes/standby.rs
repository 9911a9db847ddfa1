//! Decides whether a failover can use the standby copies of a group.
//!
//! Each volume records its own copy, but a failover needs one moment of the whole group. That moment is
//! incomplete after one volume is replaced, after a volume joins the group, or after a copy is deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{FailoverFault, ProtectionFault};
use swarm_types::object::volume_operation::{StandbyCopy, VolumeActivity};
use swarm_types::spec::node::Availability;
use swarm_types::volume_policy::VolumePolicy;
use swarm_types::{ClusterTime, Volume, VolumeId};

use super::group::VolumeGroup;
use super::pool::chooses_storage;
use crate::facts::node_names::{activation, node_name};

/// How long the tasks of a new volume must be healthy before its first round, unless its interval is shorter.
pub(super) const INIT_PERIOD: Duration = Duration::from_secs(30);
/// Age of a volume at which its first round no longer waits for healthy tasks.
pub(crate) const MAX_FIRST_DELAY: Duration = Duration::from_secs(600);
/// Number of rounds from which their usual duration is taken.
const TIMED_ROUNDS: usize = 5;

/// Adds the duration of an incremental round to the latest ones.
pub(super) fn record_round_time(activity: &mut VolumeActivity, time: Duration) {
    let times = &mut activity.round_times;
    times.push(time);
    times.drain(..times.len().saturating_sub(TIMED_ROUNDS));
}

/// The median duration of the volume's latest rounds, so that a bulk load doesn't count; `None` before it has had
/// enough rounds.
pub(crate) fn usual_round_time(volume: &Volume) -> Option<Duration> {
    let mut times = volume.activity.round_times.clone();
    if times.len() < TIMED_ROUNDS {
        return None;
    }
    times.sort_unstable();
    times.get(times.len() / 2).copied()
}

/// A warning if the policy asks for a standby copy on a single host.
pub(crate) fn missing_second_node(
    view: &Snapshot,
    name: &str,
    policy: &VolumePolicy,
) -> Option<ProtectionFault> {
    if policy.standby.is_none() || !view.is_single_host() {
        return None;
    }
    let mut unused = view.nodes().filter(|it| it.status.activated_at.is_none());
    let remedy = match unused.find(|it| it.spec.availability == Availability::Pause) {
        Some(paused) => activation(view, paused),
        None => "add one with `swarm node add ssh://root@HOST`".to_owned(),
    };
    Some(ProtectionFault::NoSecondNode { volume: name.to_owned(), remedy: remedy.into() })
}

/// The time after `now` before which a new volume gets no first round; `None` if nothing delays it.
///
/// A program that recovers from a crash may still refuse files that it had only half initialized.
pub(crate) fn first_round_delayed_until(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
) -> Option<ClusterTime> {
    initializes_until(view, volume, volume.policy().standby?.min(INIT_PERIOD), now)
}

/// The time after `now` at which the tasks of a new volume will have been healthy for `period`.
pub(super) fn initializes_until(
    view: &Snapshot,
    volume: &Volume,
    period: Duration,
    now: ClusterTime,
) -> Option<ClusterTime> {
    if volume.generation > 1 || volume.activity.standby.is_some() {
        return None;
    }
    let tasks = view.tasks_mounting(volume.name()).filter(|it| it.may_run());
    let healthy_since =
        tasks.map(|it| if it.status.is_healthy() { it.status.applied_at } else { now }).max();
    let latest = volume.meta.created_at.after(MAX_FIRST_DELAY);
    let until = healthy_since.unwrap_or(now).after(period).min(latest);
    (until > now).then_some(until)
}

/// The stacks whose migrations may change the volume. A migration reaches its database over the network,
/// so its own mounts say nothing.
pub(crate) fn stacks_of<'v>(view: &'v Snapshot, volume: &'v Volume) -> BTreeSet<&'v str> {
    let users =
        view.tasks_mounting(volume.name()).map(|it| it.template.service_annotations.stack());
    users.chain([volume.stack.as_str()]).filter(|it| !it.is_empty()).collect()
}

/// When a job of a release last completed that may have changed the volume.
pub(super) fn last_migration(view: &Snapshot, volume: &Volume) -> Option<ClusterTime> {
    let deployments = stacks_of(view, volume).into_iter().flat_map(|it| view.deployments_of(it));
    deployments.flat_map(|it| &it.status.services).filter_map(|it| it.completed_at).max()
}

/// Why a failover cannot use the standby copy of a volume; `None` if it can, or if none is recorded.
pub(crate) fn standby_problem(view: &Snapshot, volume: &Volume) -> Option<FailoverFault> {
    let standby = volume.activity.standby.as_ref()?;
    let name = volume.name();
    let host = node_name(view, standby.node);
    let is_same = |it: &&StandbyCopy| (it.node, it.taken_at) == (standby.node, standby.taken_at);
    VolumeGroup::of(view, volume).volumes.iter().find_map(|member| {
        let other = member.name().to_owned();
        match member.activity.standby.as_ref().filter(is_same) {
            Some(copy) if is_reported(view, copy) => None,
            Some(_) => Some(FailoverFault::StandbyMissing { volume: other, node: host.clone() }),
            None => Some(FailoverFault::GroupChanged {
                volume: name.to_owned(),
                other,
                node: host.clone(),
            }),
        }
    })
}

/// True if the next round must not wait for the interval of the volume. The volume with the newest copy
/// decides: groups can overlap by unused slots, and their rounds would otherwise trigger each other.
pub(crate) fn needs_early_round(view: &Snapshot, volume: &Volume) -> bool {
    let taken_at = |it: &Volume| it.activity.standby.as_ref().map(|standby| standby.taken_at);
    standby_problem(view, volume).is_some()
        && VolumeGroup::of(view, volume).volumes.iter().all(|it| taken_at(it) <= taken_at(volume))
}

/// The volumes whose standby copies may be incomplete, or whose rounds may start, after a change of these
/// volumes. It compares nodes, which costs less than finding the groups.
pub(crate) fn affected_by(view: &Snapshot, changed: &BTreeSet<VolumeId>) -> Vec<VolumeId> {
    let has_copy = |it: &Volume| it.activity.standby.iter().any(|copy| is_reported(view, copy));
    let changed = changed.iter().filter_map(|id| view.volume(id)).filter(|it| !has_copy(it));
    let nodes = BTreeSet::from_iter(changed.filter_map(|it| it.node));
    let on_node = |node| view.volumes_concerning(node).filter(move |it| it.node == Some(node));
    let nearby = nodes.into_iter().flat_map(on_node);
    nearby
        .filter(|it| it.activity.standby.is_some() || chooses_storage(it))
        .map(|it| it.id)
        .collect()
}

pub(super) fn is_reported(view: &Snapshot, copy: &StandbyCopy) -> bool {
    view.node(&copy.node).is_some_and(|node| node.volume(&copy.name).is_some())
}
