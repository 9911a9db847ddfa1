//! Problems of automatic failover: writes lost in a past failover, obstacles to the next one, and tasks
//! stopped by an expired lease.

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::fault::{FailoverFault, ProtectionFault};
use swarm_types::object::old_copy::OldCopy;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::text::short_id;
use swarm_types::{ClusterTime, Service, Volume};

use super::volumes::{key, lost_writes_key, of_volume, standby_cause};
use super::wording::service_fault;
use super::{expected, nodes};
use crate::data::fails_over_by_itself;
use crate::data::images::automatic::accepted_loss;
use crate::data::operations::failover::conditions::{blocker, few_managers};
use crate::facts::node_names::hostname;
use crate::{VolumeState, VolumeStatus};

/// The warnings about the volume's past and future automatic failovers.
pub(super) fn problems(view: &Snapshot, status: &VolumeStatus, now: ClusterTime) -> Vec<Problem> {
    let volume = &*status.volume;
    let lost = volume.activity.old_copies.iter().filter_map(|old| lost_writes(view, status, old));
    let all = lost.chain(at_risk(view, status, now));
    all.map(|it| Problem { severity: Severity::Warning, ..it }).collect()
}

/// Extends the problem of a volume on a lost node to say whether the leader will fail it over.
pub(super) fn with_outlook(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
    mut problem: Problem,
) -> Problem {
    let is_node_down = volume.node.is_some_and(|node| view.is_down(node));
    if !is_node_down {
        return problem;
    }
    // The user has not asked for automatic failover.
    if accepted_loss(view, volume).is_none() {
        return problem;
    }
    if fails_over_by_itself(view, volume, now) {
        problem.text.push_str("; it fails over automatically unless the node returns");
        problem.advice.clear();
    } else if let Some(why) = blocker(view, volume, now) {
        let why = why.to_fault().without_output();
        problem.text = format!("{}; it does not fail over automatically: {why}", problem.text);
    }
    problem
}

/// The problem that an automatic failover has left writes in the `old` copy. It lasts until that copy or its
/// node is removed. The node itself removes a copy without such writes.
fn lost_writes(view: &Snapshot, status: &VolumeStatus, old: &OldCopy) -> Option<Problem> {
    let volume = &*status.volume;
    let lost = old.lost_writes?;
    let node = view.node(&lost.node)?;
    // Find the old copy among the volumes that the node last reported. If it isn't there, it has been removed.
    let reported =
        node.volumes.iter().find(|copy| volume.old_copy(&copy.name, copy.mark) == Some(old))?;
    let copy = &reported.name;
    let host = node.reference(view.namesakes(node));
    let text = format!(
        "volume {} has failed over automatically: any writes {} are only in the old copy {copy} on {host}",
        volume.name(),
        lost.period()
    );
    let rescue = match rescue_fork(view, status, old) {
        Some(fork) => format!("read them in a fork: run `{fork}` in the stack's folder"),
        None => format!("save them with `swarm volume export --node {host} -o {copy}.tar {copy}`"),
    };
    let advice = Advice::of([
        Remedy::harmless(format!("when {host} is up, {rescue}")),
        Remedy::losing(
            Loss::RecentWrites,
            format!("once you do not need them: `swarm volume rm --node {host} {copy}`"),
            "deletes those writes",
        ),
    ]);
    let key = lost_writes_key(volume, old);
    let cause = view.is_down(node.id).then(|| nodes::key(node.id));
    Some(Problem { cause, advice, ..of_volume(volume, key, ProblemKind::Failover, &text, "") })
}

/// The command that starts the volume's services on an old copy, beside production. `None` if the volume
/// has no stack that can be forked.
fn rescue_fork(view: &Snapshot, status: &VolumeStatus, old: &OldCopy) -> Option<String> {
    let stack = &status.volume.stack;
    if stack.is_empty() || view.fork_of(stack).is_some() {
        return None;
    }
    let copy_id = status.volume.old_copy_id(old)?;
    let id = short_id(copy_id.as_str());
    let prefix = format!("{stack}_");
    let services = status.services.iter().filter_map(|name| name.strip_prefix(&prefix));
    // The stack's other volumes may have no snapshot from that time.
    let mut command =
        format!("swarm up -p rescue-{id} --data-from {stack} --snapshot {id} --partial");
    for service in services {
        command += &format!(" {service}");
    }
    Some(command)
}

/// What would prevent an automatic failover of the volume. Having too few managers gets a problem with a separate
/// key, so that it stays listed during an outage and doesn't alert again afterwards.
fn at_risk(view: &Snapshot, status: &VolumeStatus, now: ClusterTime) -> Vec<Problem> {
    let volume = &*status.volume;
    let wants_failover = volume.policy().auto_failover.is_some() && !status.services.is_empty();
    // A single host has nowhere to fail over to, and a drill keeps no standby copies.
    if !wants_failover || view.is_single_host() || view.is_drill() {
        return Vec::new();
    }
    let problem = |suffix: &str, why: FailoverFault| {
        let name = volume.name().to_owned();
        let fault = ProtectionFault::FailoverAtRisk { volume: name, cause: Box::new(why) };
        let key = format!("{}/{suffix}", key(volume));
        of_volume(volume, key, ProblemKind::Standby, &fault.to_string(), "").with_fault(&fault)
    };
    let mut all = Vec::new();
    // During an outage, `with_outlook` names the obstacle. One that the next standby round removes is normal.
    if status.state == VolumeState::Ready
        && let Some(why) = blocker(view, volume, now)
        && !expected::clears_with_next_round(view, volume, &why, now)
    {
        all.push(Problem { cause: standby_cause(view, volume), ..problem("no_failover", why) });
    }
    // Right after the second node has joined, more managers may still follow.
    if !expected::has_just_grown(view, now) {
        all.extend(few_managers(view).map(|why| problem("few_managers", why)));
    }
    all
}

/// A fault for the first task whose node's daemon has been stopped for longer than the task's lease. The
/// watchdog kills such a task, and no agent reports that.
pub(super) fn ended_lease(view: &Snapshot, service: &Service, now: ClusterTime) -> Option<Problem> {
    let tasks = view.tasks_of_service(&service.id);
    tasks.filter(|it| it.wanted() && it.may_run() && !view.is_lost(it)).find_map(|task| {
        // Most tasks have no lease, and keep running without their daemon.
        let lease = task.lease()?;
        let node = view.node(&task.node?)?;
        let stopped_for = now.since(node.status.stopped_at?);
        if stopped_for < lease {
            return None;
        }
        let host = hostname(node);
        let text = format!(
            "task {} has stopped at the end of its lease, because the daemon of {host} is stopped",
            task.name()
        );
        Some(Problem {
            advice: format!("run `systemctl start swarm` on {host}").into(),
            cause: nodes::cause(view, node.id),
            ..service_fault(service, ProblemKind::ShortOfTasks, &text)
        })
    })
}
