//! Problems of automatic failover: writes lost in a past failover, obstacles to the next one, and tasks
//! stopped by an expired lease.

use swarm_state::Snapshot;
use swarm_types::fault::ProtectionFault;
use swarm_types::object::old_copy::OldCopy;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{ClusterTime, Service, Volume};

use super::nodes;
use super::volumes::{key, of_volume, standby_cause};
use super::wording::service_fault;
use crate::node_names::hostname;
use crate::volumes::failover::{blocker, few_managers};
use crate::volumes::fails_over_by_itself;
use crate::{VolumeState, VolumeStatus};

pub(super) fn problems(view: &Snapshot, status: &VolumeStatus, now: ClusterTime) -> Vec<Problem> {
    let volume = &*status.volume;
    let lost = volume.activity.old_copies.iter().filter_map(|old| lost_writes(view, volume, old));
    let all = lost.chain(unprotected(view, status, now));
    all.map(|it| Problem { severity: Severity::Warning, ..it }).collect()
}

/// Extends the problem of a volume on a lost node to say whether the leader will fail it over.
pub(super) fn with_outlook(
    view: &Snapshot,
    volume: &Volume,
    now: ClusterTime,
    mut problem: Problem,
) -> Problem {
    if volume.policy().auto_failover.is_none() || !volume.node.is_some_and(|it| view.is_down(it)) {
        return problem;
    }
    if fails_over_by_itself(view, volume, now) {
        problem.text.push_str("; it fails over by itself unless the node returns");
        problem.advice.clear();
    } else if let Some(why) = blocker(view, volume, now) {
        let why = why.to_fault().without_output();
        problem.text = format!("{}; it does not fail over by itself: {why}", problem.text);
    }
    problem
}

/// Lasts until a user removes the old copy or its node.
fn lost_writes(view: &Snapshot, volume: &Volume, old: &OldCopy) -> Option<Problem> {
    let lost = old.lost_writes?;
    let node = view.node(&lost.node)?;
    let copy =
        &node.volumes.iter().find(|it| volume.old_copy(&it.name, it.mark) == Some(old))?.name;
    let host = node.reference(view.namesakes(node));
    let text = format!(
        "volume {} has failed over by itself: any writes {} are only in the old copy {copy} on {host}",
        volume.name(),
        lost.period()
    );
    let advice = format!(
        "when {host} is up and you do not need them: `swarm volume rm --node {host} {copy}`"
    );
    let key = format!("{}/failover/{}", key(volume), old.generation);
    let cause = view.is_down(node.id).then(|| nodes::key(node.id));
    Some(Problem { cause, ..of_volume(volume, key, ProblemKind::Failover, &text, &advice) })
}

fn unprotected(view: &Snapshot, status: &VolumeStatus, now: ClusterTime) -> Option<Problem> {
    let volume = &*status.volume;
    let is_used = status.state == VolumeState::Ready && !status.services.is_empty();
    if volume.policy().auto_failover.is_none() || !is_used || view.is_drill() {
        return None;
    }
    let blocker = blocker(view, volume, now);
    let lost_node = blocker.as_ref().and_then(|_| standby_cause(view, volume));
    let cause = Box::new(blocker.or_else(|| few_managers(view))?);
    let fault = ProtectionFault::FailoverAtRisk { volume: volume.name().to_owned(), cause };
    let key = format!("{}/no_failover", key(volume));
    let problem = of_volume(volume, key, ProblemKind::Standby, &fault.to_string(), "");
    Some(Problem { cause: lost_node, ..problem.with_fault(&fault) })
}

/// The watchdog kills a task whose daemon stays stopped, and no agent reports that.
pub(super) fn ended_lease(view: &Snapshot, service: &Service, now: ClusterTime) -> Option<Problem> {
    let tasks = view.tasks_of_service(&service.id);
    tasks.filter(|it| it.wanted() && it.may_run() && !view.is_lost(it)).find_map(|task| {
        let lease = task.lease()?;
        let node = view.node(&task.node?)?;
        node.status.stopped_at.filter(|at| now.since(*at) >= lease)?;
        let host = hostname(node);
        let text = format!(
            "task {} has ended with its lease, because the daemon of {host} is stopped",
            task.name()
        );
        Some(Problem {
            advice: format!("run `systemctl start swarm` on {host}"),
            cause: nodes::cause(view, node.id),
            ..service_fault(service, ProblemKind::ShortOfTasks, &text)
        })
    })
}
