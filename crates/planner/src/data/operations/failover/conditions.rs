//! Decides whether a group whose node is down may fail over automatically.
//!
//! [`assess`] has all conditions. The leader asks it before the start and again before the switch, and the
//! list of problems asks it for the reason. See `docs/decisions/0018-one-writer.md`.
//!
//! An outage of the quorum counts towards the standby copy's age. Heartbeats are not in the log, so a
//! new leader cannot prove that no other leader extended the lease.
//!
//! A member here is one volume of a group: the volumes that must be on one node.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::defaults::HEARTBEAT_PERIOD;
use swarm_types::fault::{FailoverFault, OperationFault, ProtectionFault, VolumeFault};
use swarm_types::notice::{Notice, Notices};
use swarm_types::object::lease::VolumeLease;
use swarm_types::object::volume_operation::OperationKind::Failover;
use swarm_types::object::volume_operation::{Operation, StandbyCopy};
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::text::format_duration;
use swarm_types::volume_policy::{AUTO_FAILOVER_LABEL, STANDBY_LABEL, VolumePolicy};
use swarm_types::{ClusterTime, Node, NodeId, Service, ServiceId, Volume};

use crate::data::copies::standby::{missing_second_node, standby_problem};
use crate::data::images::automatic;
use crate::data::placement::group::{VolumeGroup, tasks_of};
use crate::data::placement::locate::locate;
use crate::data::placement::target::check_target;
use crate::facts::node_names::hostname;
use crate::plan::fencing::FENCE_MARGIN;

/// Time that a host gets to boot after the quorum has returned.
const QUORUM_DELAY: Duration = Duration::from_secs(120);
/// Time until the next attempt after a blocked or failed failover.
pub(crate) const RETRY: Duration = Duration::from_secs(10);
/// A failover only renames a copy. A slower failover needs an operator.
const MAX_DURATION: Duration = Duration::from_secs(120);
/// Number of heartbeat periods from the loss of a node until it is down, including an election.
const DETECTION_PERIODS: u32 = 5;
/// With fewer managers than this, the loss of one host can cost the quorum.
const MIN_MANAGERS: usize = 3;

/// A failover that the labels allow.
pub(crate) struct Allowed<'v> {
    pub(crate) volumes: Vec<&'v Volume>,
    pub(crate) source: &'v Node,
    pub(crate) standby: &'v StandbyCopy,
    /// No task writes to the old copies after this time.
    pub(crate) lease_ends_at: ClusterTime,
    pub(crate) starts_at: ClusterTime,
}

/// The time span of writes that an automatic failover loses. A node that is still up counts as lost at `now`.
/// `None` if the volume does not fail over automatically.
pub(crate) fn expected_loss(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
) -> Option<Duration> {
    if !fails_over_by_itself(view, volume, now) {
        return None;
    }
    let allowed = assess(view, volume, now).ok()?;
    Some(allowed.lease_ends_at.since(allowed.standby.taken_at))
}

/// True if the leader fails the volume over, or would do so if its node were lost at `now`.
pub(crate) fn fails_over_by_itself(view: &Snapshot, volume: &Volume, now: ClusterTime) -> bool {
    automatic::accepted_loss(view, volume).is_some() && blocker(view, volume, now).is_none()
}

/// True from the loss of the volume's node until the switch of its automatic failover.
pub(crate) fn is_pending(view: &Snapshot, volume: &Volume, now: ClusterTime) -> bool {
    volume.node.is_some_and(|it| view.is_down(it)) && fails_over_by_itself(view, volume, now)
}

/// For each service that is failing over: its new node, and the number of tasks that it still lacks there.
pub(crate) fn awaited_tasks(
    view: &Snapshot,
    now: ClusterTime,
) -> BTreeMap<ServiceId, (NodeId, u64)> {
    let mut all = BTreeMap::new();
    for volume in view.volumes().filter(|it| it.policy().auto_failover.is_some()) {
        // Before the switch, the new node is the standby copy's. Afterwards it is the volume's own.
        let target = if is_pending(view, volume, now) {
            volume.activity.standby.as_ref().map(|it| it.node)
        } else if has_just_switched(volume, now) {
            volume.node
        } else {
            None
        };
        let Some(node) = target else { continue };
        for (service, count) in VolumeGroup::of(view, volume).services {
            let missing = count.saturating_sub(placed_tasks(view, service, node));
            if missing > 0 {
                all.insert(service.id, (node, missing));
            }
        }
    }
    all
}

/// Whether a failover of the volume has ended within the last [`RETRY`].
pub(crate) fn has_just_switched(volume: &Volume, now: ClusterTime) -> bool {
    volume.activity.outcome(Failover).is_some_and(|it| now.since(it.ended_at) < RETRY)
}

/// The number of the service's tasks that may run on the node.
pub(crate) fn placed_tasks(view: &Snapshot, service: &Service, node: NodeId) -> u64 {
    view.tasks_of_service(&service.id).filter(|it| it.node == Some(node) && it.may_run()).count()
        as u64
}

/// Why a volume that is labeled for automatic failover does not fail over: a condition of [`assess`] isn't
/// met, its failover is stuck, or the last attempt has failed.
pub(crate) fn blocker(view: &Snapshot, volume: &Volume, now: ClusterTime) -> Option<FailoverFault> {
    let allowed = match assess(view, volume, now) {
        Ok(allowed) => allowed,
        Err(why) => return Some(why),
    };
    if let Some(operation) = volume.operation()
        && is_automatic(operation)
        && now.since(operation.started_at) > MAX_DURATION
    {
        return Some(FailoverFault::Stuck);
    }
    let (_, fault) = failed_attempt(volume, allowed.source)?;
    Some(FailoverFault::AttemptFailed { cause: Box::new(fault.clone()) })
}

/// Checks all conditions for an automatic failover of the volume's group, and says when it may start. A node
/// that is not down counts as lost at `now`.
pub(crate) fn assess<'v>(
    view: &'v Snapshot,
    volume: &'v Volume,
    now: ClusterTime,
) -> Result<Allowed<'v>, FailoverFault> {
    // The cluster is a restore drill, or was restored and some nodes haven't reported their copies yet.
    if view.is_drill() || view.unreported_nodes().next().is_some() {
        return Err(FailoverFault::ClusterRestored);
    }
    let source = source_node(view, volume).ok_or(FailoverFault::NoCurrentCopy)?;
    // The host or its daemon announced the stop, so the node is expected back with all writes.
    if source.status.host_stops || source.status.stopped_at.is_some() {
        return Err(FailoverFault::CleanShutdown { node: hostname(source).to_owned() });
    }
    let group = VolumeGroup::of(view, volume);
    if group.services.is_empty() {
        return Err(FailoverFault::Unused);
    }
    let max_loss = accepted_loss(view, &group, source)?;

    let standby = volume.activity.standby.as_ref().ok_or(FailoverFault::NoStandbyYet)?;
    if let Some(problem) = standby_problem(view, volume) {
        return Err(problem);
    }
    check_target(view, &group, standby.node)?;

    // The old tasks may write until their lease ends, so the loss is counted up to then.
    let down_at = source.status.down_at.unwrap_or_else(|| now.after(detection_time(view)));
    let lease_ends_at = down_at.after(longest_lease(view, &group, source)?).after(FENCE_MARGIN);
    let age = lease_ends_at.since(standby.taken_at);
    if age > max_loss {
        return Err(FailoverFault::StandbyTooOld {
            age: Duration::from_secs(age.as_secs()),
            accepted: max_loss,
        });
    }

    let mut starts_at = lease_ends_at;
    for member in &group.volumes {
        // After an outage of the quorum, the source may still be booting.
        if let Some(returned_at) = member.activity.quorum_returned_at {
            starts_at = starts_at.max(returned_at.after(QUORUM_DELAY));
        }
    }
    match failed_attempt(volume, source) {
        // A cancelled failover isn't tried again in the same outage.
        Some((_, OperationFault::Cancelled)) => return Err(OperationFault::Cancelled.into()),
        Some((failed_at, _)) => starts_at = starts_at.max(failed_at.after(RETRY)),
        None => {}
    }
    Ok(Allowed { volumes: group.volumes, source, standby, lease_ends_at, starts_at })
}

/// The node with the volume's current copy, also if its pool is unavailable.
fn source_node<'v>(view: &'v Snapshot, volume: &Volume) -> Option<&'v Node> {
    match locate(view, volume, |_| true) {
        Ok(node) => node,
        // A dying disk can take the pool first, and the node later.
        Err(VolumeFault::PoolUnavailable { .. }) => view.node(&volume.node?).map(AsRef::as_ref),
        Err(_) => None,
    }
}

/// A failover reverts the whole group, so the smallest accepted loss applies.
fn accepted_loss(
    view: &Snapshot,
    group: &VolumeGroup<'_>,
    source: &Node,
) -> Result<Duration, FailoverFault> {
    let mut least = Duration::MAX;
    for volume in &group.volumes {
        let name = volume.name();
        if volume.node != Some(source.id) {
            return Err(FailoverFault::MemberElsewhere { volume: name.to_owned() });
        }
        let Some(loss) = automatic::accepted_loss(view, volume) else {
            return Err(FailoverFault::MemberUnlabeled { volume: name.to_owned() });
        };
        least = least.min(loss);
    }
    Ok(least)
}

/// The longest lease among the tasks on the group's volumes, or the default lease if there is no such task.
/// Fails if a writer has no lease.
fn longest_lease(
    view: &Snapshot,
    group: &VolumeGroup<'_>,
    source: &Node,
) -> Result<Duration, FailoverFault> {
    let host = hostname(source);
    for volume in &group.volumes {
        let name = volume.name();
        // A container without a service writes to the volume, and no lease stops it.
        if source.volume(name).is_some_and(|it| it.has_container_writer) {
            return Err(FailoverFault::PlainWriter {
                volume: name.to_owned(),
                node: host.to_owned(),
            });
        }
        if volume.activity.orphaned_writer.is_some() {
            return Err(FailoverFault::WriterOrphaned { node: host.to_owned() });
        }
    }
    let mut longest = None;
    for task in tasks_of(view, group.volumes.iter().copied()) {
        let unknown =
            || FailoverFault::LeaseUnconfirmed { node: host.to_owned(), task: task.name() };
        longest = longest.max(Some(task.enforced_lease().ok_or_else(unknown)?));
    }
    Ok(longest.unwrap_or_else(|| VolumeLease::duration_for(heartbeat_period(view))))
}

/// When and why a failover has failed during the source's current outage; `None` if none has.
fn failed_attempt<'v>(
    volume: &'v Volume,
    source: &Node,
) -> Option<(ClusterTime, &'v OperationFault)> {
    let outcome = volume.activity.outcome(Failover)?;
    let down_at = source.status.down_at?;
    // That failover belongs to an earlier outage.
    if outcome.ended_at < down_at {
        return None;
    }
    Some((outcome.ended_at, outcome.fault.as_ref()?))
}

fn heartbeat_period(view: &Snapshot) -> Duration {
    view.cluster().map_or(HEARTBEAT_PERIOD, |it| it.spec.heartbeat_period)
}

fn detection_time(view: &Snapshot) -> Duration {
    heartbeat_period(view).saturating_mul(DETECTION_PERIODS)
}

pub(crate) const fn is_automatic(operation: &Operation) -> bool {
    operation.is_scheduled && matches!(operation.kind, Failover)
}

/// What the labels for a standby copy and a failover cost, and the settings that defeat them. `users`
/// mount the volume, and `group` has the volumes that fail over with it.
pub(crate) fn warnings(
    view: &Snapshot,
    name: &str,
    policy: &VolumePolicy,
    users: &[&ServiceSpec],
    group: &[(&str, &VolumePolicy)],
) -> Notices {
    let mut all = Notices::default();
    all.extend(missing_second_node(view, name, policy).map(|it| it.with_advice()));
    // The other warnings are about an automatic failover, which needs both labels.
    let Some(max_loss) = policy.auto_failover else { return all };
    let Some(interval) = policy.standby else { return all };

    // The label gives the tasks a lease, unless their spec sets its own.
    let implied = VolumeLease::duration_for(heartbeat_period(view));
    let leases = users.iter().filter_map(|spec| spec.task.lease(Some(implied)));
    let lease = leases.max().unwrap_or(implied);
    let when = if view.is_single_host() { "with a second node, " } else { "" };
    all.push(Notice::about(name, |name| format!(
        "{when}volume {name} fails over automatically, and may then lose {} of writes: its tasks \
         stop within {} whenever the managers have no quorum or their node's daemon does not run",
        format_duration(max_loss),
        format_duration(lease)
    )));

    let at_risk = |cause: FailoverFault| {
        let cause = Box::new(cause);
        ProtectionFault::FailoverAtRisk { volume: name.to_owned(), cause }.with_advice()
    };
    for &(member, member_policy) in group {
        if member != name && member_policy.auto_failover.is_none() {
            all.push(at_risk(FailoverFault::MemberUnlabeled { volume: member.to_owned() }));
        }
    }
    all.extend(few_managers(view).map(at_risk));

    // The worst case: the node is lost just before the next round.
    let age = interval
        .saturating_add(lease)
        .saturating_add(detection_time(view))
        .saturating_add(FENCE_MARGIN);
    if age > max_loss {
        all.push(Notice::about(name, |name| format!(
            "volume {name} may not fail over: its standby copy can be {} old at the end of the lease; \
             raise {AUTO_FAILOVER_LABEL}, or lower {STANDBY_LABEL}",
            format_duration(age)
        )));
    }
    // The specs set a shorter lease than the default.
    if lease < implied {
        all.push(Notice::about(name, |name| format!(
            "the tasks on volume {name} may stop during an election or a restart of the daemon: raise their \
             stop-after-disconnect to {}, or remove it",
            format_duration(implied)
        )));
    }
    if users.iter().any(|it| it.has_members()) {
        all.push(Notice::about(name, |name| format!(
            "a failover of volume {name} takes one member back in time, which can break a database that \
             replicates itself: remove the label {AUTO_FAILOVER_LABEL} for such a database"
        )));
    }
    all
}

/// The risk of a cluster whose quorum depends on one host. A single host has no leases to lose.
pub(crate) fn few_managers(view: &Snapshot) -> Option<FailoverFault> {
    let managers = view.nodes().filter(|it| it.role == NodeRole::Manager).count();
    (managers < MIN_MANAGERS && !view.is_single_host()).then_some(FailoverFault::FewManagers)
}
