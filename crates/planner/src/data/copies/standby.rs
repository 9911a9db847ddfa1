//! Decides whether a failover can use the standby copies of a group.
//!
//! Each volume records its own copy, but a failover needs one moment of the whole group. That moment is
//! incomplete after one volume is replaced, after a volume joins the group, or after a copy is deleted.
//!
//! A round here is a standby round, which sends a volume's changed blocks to its standby copy.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::{FailoverFault, ProtectionFault};
use swarm_types::object::volume_operation::{StandbyCopy, VolumeActivity};
use swarm_types::spec::node::Availability;
use swarm_types::volume_policy::VolumePolicy;
use swarm_types::{ClusterTime, CopyId, NodeId, Volume, VolumeId};

use super::pool::chooses_storage;
use crate::data::placement::group::VolumeGroup;
use crate::facts::node_names::{activation, node_name};

/// How long the tasks of a new volume must be healthy before its first round, unless its interval is shorter.
pub(crate) const INIT_PERIOD: Duration = Duration::from_secs(30);
/// Age of a volume at which its first round no longer waits for healthy tasks.
pub(crate) const MAX_FIRST_DELAY: Duration = Duration::from_secs(600);
/// Number of rounds from which their usual duration is taken.
const TIMED_ROUNDS: usize = 5;

/// Adds the duration of an incremental round to the latest ones.
pub(crate) fn record_round_time(activity: &mut VolumeActivity, time: Duration) {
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
    // `swarm node add` keeps a new node paused for a while, so the second node may exist already.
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

/// The time after `now` at which the tasks of a new volume will have been healthy for `period`, at most
/// [`MAX_FIRST_DELAY`] after its creation. `None` if that time has passed, or the volume isn't new.
pub(crate) fn initializes_until(
    view: &Snapshot,
    volume: &Volume,
    period: Duration,
    now: ClusterTime,
) -> Option<ClusterTime> {
    // A volume whose copy was replaced, or that has had a round, is no longer new.
    if volume.generation > 1 || volume.activity.standby.is_some() {
        return None;
    }
    // The period starts no earlier than now while a task isn't healthy, or none runs.
    let tasks = view.tasks_mounting(volume.name()).filter(|task| task.may_run());
    let healthy_since = tasks
        .map(|task| if task.status.is_healthy() { task.status.applied_at } else { now })
        .max()
        .unwrap_or(now);
    let deadline = volume.meta.created_at.after(MAX_FIRST_DELAY);
    let until = healthy_since.after(period).min(deadline);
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
pub(crate) fn last_migration(view: &Snapshot, volume: &Volume) -> Option<ClusterTime> {
    let deployments = stacks_of(view, volume).into_iter().flat_map(|it| view.deployments_of(it));
    deployments.flat_map(|it| &it.status.services).filter_map(|it| it.completed_at).max()
}

/// Why a failover cannot use the standby copy of a volume; `None` if it can, or if none is recorded.
pub(crate) fn standby_problem(view: &Snapshot, volume: &Volume) -> Option<FailoverFault> {
    let standby = volume.activity.standby.as_ref()?;
    let is_same_round =
        |copy: &&StandbyCopy| copy.node == standby.node && copy.taken_at == standby.taken_at;
    for member in VolumeGroup::of(view, volume).volumes {
        // The member was replaced, or has joined the group since that round.
        let Some(copy) = member.activity.standby.as_ref().filter(is_same_round) else {
            return Some(FailoverFault::GroupChanged {
                volume: volume.name().to_owned(),
                other: member.name().to_owned(),
                node: node_name(view, standby.node),
            });
        };
        if !is_reported(view, copy) {
            return Some(FailoverFault::StandbyMissing {
                volume: member.name().to_owned(),
                node: node_name(view, standby.node),
            });
        }
    }
    None
}

/// True if a failover can't use the standby copy, so that the next round must not wait for its interval. Only the
/// group's volume with the newest copy asks for that round: groups can overlap by unused slots, and their rounds
/// would otherwise trigger each other.
pub(crate) fn needs_early_round(view: &Snapshot, volume: &Volume) -> bool {
    let taken_at = |it: &Volume| it.activity.standby.as_ref().map(|standby| standby.taken_at);
    standby_problem(view, volume).is_some()
        && VolumeGroup::of(view, volume).volumes.iter().all(|it| taken_at(it) <= taken_at(volume))
}

/// The volumes whose standby copies may be incomplete, or whose rounds may start, after a change of these
/// volumes. It compares nodes, which costs less than finding the groups.
pub(crate) fn affected_by(view: &Snapshot, changed: &BTreeSet<VolumeId>) -> Vec<VolumeId> {
    // Only a volume that lacks its standby copy affects the others of its group.
    let mut nodes = BTreeSet::new();
    for volume in changed.iter().filter_map(|id| view.volume(id)) {
        let has_copy = volume.activity.standby.as_ref().is_some_and(|copy| is_reported(view, copy));
        if !has_copy {
            nodes.extend(volume.node);
        }
    }
    let mut affected = Vec::new();
    for node in nodes {
        for volume in view.volumes_concerning(node).filter(|volume| volume.node == Some(node)) {
            if volume.activity.standby.is_some() || chooses_storage(volume) {
                affected.push(volume.id);
            }
        }
    }
    affected
}

/// The id of the volume's standby copy; `None` unless `node` is its node, and reports it.
pub(crate) fn reported_copy(view: &Snapshot, volume: &Volume, node: NodeId) -> Option<CopyId> {
    let standby = volume.activity.standby.as_ref().filter(|standby| standby.node == node)?;
    let mark = view.node(&node)?.volume(&standby.name)?.mark?;
    (mark.volume == volume.id).then_some(mark.id)
}

/// Whether the node of a standby copy reports that it has the copy.
pub(crate) fn is_reported(view: &Snapshot, copy: &StandbyCopy) -> bool {
    view.node(&copy.node).is_some_and(|node| node.volume(&copy.name).is_some())
}
