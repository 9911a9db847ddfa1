//! Links problems to their root cause, so that users see one item for each thing to fix.
//!
//! The other modules name a cause that the object itself shows, such as the node of a volume. A service
//! that fails doesn't say why, so [`Causes`] looks at what it needs. Such a symptom outlasts its cause: a
//! health check must pass again, and a crash loop must end. So the loss of a node stays the cause for
//! [`RECOVERY_TIME`] after the node has returned, or after its volumes have left it.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::object::node::NodeState;
use swarm_types::problem::{Problem, ProblemKind, Severity, Subject};
use swarm_types::{ClusterTime, Deployment, Node, Service, Task, Volume};

use super::observations::Observations;
use super::wording::service_key;
use super::{nodes, pools, survived, volumes};
use crate::facts::constraint;
use crate::facts::required_services::{needed_by, needed_by_routes};
use crate::facts::slots::{Obstacle, ServiceSlots};
use crate::{VolumeState, VolumeStatus};

/// How long services may take to work again after an outage. After that, a failure is their own.
const RECOVERY_TIME: Duration = Duration::from_secs(180);
/// How long a node may have been dead before the leader declares it down.
const DETECTION_TIME: Duration = Duration::from_secs(60);
/// How long after a failed deployment a problem may begin and still count as its effect.
const RELEASE_TIME: Duration = Duration::from_secs(3600);
/// Longest chain of causes that is followed. Dependencies of services can form a cycle.
const MAX_CHAIN: usize = 16;

/// Sets the cause of each effect to its root cause. Adds a problem for each node that is back while its
/// effects last.
pub(super) fn link(
    view: &Snapshot,
    observed: &Observations,
    statuses: &[VolumeStatus],
    all: &mut Vec<Problem>,
) {
    let listed = all.iter().map(|it| (it.key.clone(), it.clone())).collect();
    let causes = Causes { view, observed, statuses, listed };
    let mut recovering = BTreeMap::new();
    for problem in all.iter_mut().filter(|it| is_symptom(it.kind)) {
        let Some(service) = view.service_by_name(&problem.object) else { continue };
        if problem.cause.as_ref().is_some_and(|key| causes.listed.contains_key(key)) {
            continue;
        }
        problem.cause = causes.listed_cause(service, problem).or_else(|| {
            let node = causes.lost_node(service, problem)?;
            let key = nodes::key(node.id);
            if !causes.listed.contains_key(&key) {
                if has_given_up(view, service, observed.now) {
                    return None;
                }
                recovering.insert(node.id, nodes::recovering(node, observed));
            }
            Some(key)
        });
    }
    all.extend(recovering.into_values());
    blame_releases(view, all);
    follow_chains(all);
    drop_needless_advice(statuses, all);
}

/// Whether the restart policy starts no other task in a slot, so that waiting would not help.
fn has_given_up(view: &Snapshot, service: &Service, now: ClusterTime) -> bool {
    let slots = ServiceSlots::of(view, service);
    let worst = slots.worst_gap(now);
    worst.is_some_and(|(_, gap)| matches!(gap.obstacle, Obstacle::GivenUp(_)))
}

/// Whether a problem of this kind can be the effect of another service's outage.
const fn is_symptom(kind: ProblemKind) -> bool {
    use ProblemKind::{
        CrashLoop, JobFailed, JobOverdue, NotReady, RouteFailing, ShortOfTasks, Unhealthy,
    };
    matches!(
        kind,
        ShortOfTasks | CrashLoop | Unhealthy | NotReady | RouteFailing | JobFailed | JobOverdue
    )
}

/// When another copy of the volume last replaced the current one, if that was within [`RECOVERY_TIME`].
pub(super) fn recent_switch(volume: &Volume, now: ClusterTime) -> Option<ClusterTime> {
    let switches = volume.activity.outcomes.iter().filter(|it| it.kind.switches_copy());
    switches.map(|it| it.ended_at).max().filter(|at| now.since(*at) < RECOVERY_TIME)
}

struct Causes<'v> {
    view: &'v Snapshot,
    observed: &'v Observations,
    statuses: &'v [VolumeStatus],
    /// The problems by key.
    listed: BTreeMap<String, Problem>,
}

impl<'v> Causes<'v> {
    /// The key of a current problem that explains the symptom.
    fn listed_cause(&self, service: &'v Service, symptom: &Problem) -> Option<String> {
        // A failed run is listed until the next one, so it may be much older than the other problem.
        let may_follow = |cause: &&Problem| {
            let earliest = cause.since.map(|since| since.before(DETECTION_TIME));
            symptom.kind != ProblemKind::JobFailed || symptom.since >= earliest
        };
        let mut own: Vec<&Problem> = Vec::new();
        // A member that fails doesn't use the volumes of the other members.
        if !service.spec.has_members() {
            let keys = self.volumes_of(service).map(|status| volumes::key(&status.volume));
            own.extend(keys.filter_map(|key| self.listed.get(&key)));
        }
        own.extend(self.host_problem(service).and_then(|key| self.listed.get(&key)));
        // A route fails while no task passes its readiness check.
        if symptom.kind == ProblemKind::RouteFailing {
            own.extend(self.readiness(service));
        }
        // A service that was lost with a node explains no symptom that is older than that loss.
        let needed = self.needed(service, symptom.kind).into_iter().filter(|needed| {
            let losses = self.recent_losses(needed);
            losses.is_empty() || losses.iter().any(|(_, at)| self.began_with(symptom, *at))
        });
        let outages = needed.filter_map(|needed| self.outage(needed, service));
        own.into_iter().chain(outages).find(may_follow).map(|cause| cause.key.clone())
    }

    /// False if the symptom is known to be older than the loss of a node.
    fn began_with(&self, symptom: &Problem, lost_at: ClusterTime) -> bool {
        let earliest = self.observed.wall(lost_at.before(DETECTION_TIME));
        symptom.since.is_none_or(|since| since >= earliest)
    }

    /// The services whose outage would explain the symptom. None of them explains a task without a node.
    fn needed(&self, service: &'v Service, kind: ProblemKind) -> Vec<&'v Service> {
        let mut needed = needed_by(self.view, service);
        match kind {
            ProblemKind::RouteFailing => needed.extend(needed_by_routes(self.view, service)),
            ProblemKind::ShortOfTasks | ProblemKind::JobOverdue if self.is_unplaced(service) => {
                needed.retain(|it| service.spec.task.is_sidecar_of(&it.spec.annotations.name));
            }
            _ => {}
        }
        needed
    }

    fn is_unplaced(&self, service: &Service) -> bool {
        self.view.tasks_of_service(&service.id).any(|it| it.wanted() && it.node.is_none())
    }

    /// The problem that keeps the service from serving `dependent`.
    fn outage(&self, service: &Service, dependent: &Service) -> Option<&Problem> {
        let name = &service.spec.annotations.name;
        // A sidecar needs the task in its own slot.
        let is_sidecar = dependent.spec.task.is_sidecar_of(name);
        let is_out = |problem: &&Problem| {
            // A task in a crash loop serves now and then, which is not enough.
            let is_looping = problem.kind == ProblemKind::CrashLoop;
            if is_looping && (is_sidecar || !self.serves_steadily(service)) {
                return true;
            }
            !survived::serves(self.view, service)
        };
        self.listed.get(&service_key(name)).filter(is_out).or_else(|| self.readiness(service))
    }

    /// Whether enough slots serve that are not in a crash loop.
    fn serves_steadily(&self, service: &Service) -> bool {
        let slots = ServiceSlots::of(self.view, service);
        let serving = slots.all.iter().filter(|it| slots.is_serving(it));
        let steady = serving.filter(|it| slots.crash_loop(it, self.observed.now).is_none());
        steady.count() as u64 >= service.spec.min_serving_tasks()
    }

    fn readiness(&self, service: &Service) -> Option<&Problem> {
        self.listed.get(&format!("{}/readiness", service_key(&service.spec.annotations.name)))
    }

    /// The key of the full disk or pool under a failing task, or of the loss of the only suitable nodes.
    fn host_problem(&self, service: &Service) -> Option<String> {
        let view = self.view;
        let is_ready = |node: &Node| node.status.state == NodeState::Ready;
        if self.is_unplaced(service) {
            let constraints = &service.spec.task.placement.constraints;
            let suitable = || view.nodes().filter(|it| constraint::met(constraints, it));
            if suitable().any(|node| is_ready(node)) {
                return None;
            }
            return suitable().next().map(|node| nodes::key(node.id));
        }
        let failing = view.tasks_of_service(&service.id);
        let last = failing.filter(|it| it.has_failed() || it.status.unhealthy).last()?;
        let node = view.node(&last.node?).filter(|it| is_ready(it))?;
        let mut volumes = last.volumes.iter().filter_map(|it| view.volume_by_name(&it.mount.name));
        nodes::cause(view, node.id).or_else(|| volumes.find_map(|it| pools::cause_of(view, it)))
    }

    /// The node whose recent loss explains the symptom: it began at that time, and the service hasn't
    /// changed since. Of several, the latest loss counts.
    ///
    /// Many compose files omit `depends_on`, so each service with data in the same stack
    /// counts as needed.
    fn lost_node(&self, service: &'v Service, symptom: &Problem) -> Option<&'v Node> {
        let stack = service.spec.annotations.stack();
        let mut suspects = vec![service];
        suspects.extend(self.needed(service, symptom.kind));
        // The loss of another service's data doesn't explain a task without a node.
        if !stack.is_empty() && !self.is_unplaced(service) {
            let data = self.statuses.iter().filter(|status| status.volume.stack == stack);
            let names = data.flat_map(|status| &status.services);
            suspects
                .extend(names.filter_map(|name| self.view.service_by_name(name)).map(|it| &**it));
        }
        let losses =
            suspects.into_iter().flat_map(|it| self.recent_losses(it)).filter(|(_, lost_at)| {
                let is_unchanged = service.job.is_some() || service.meta.updated_at <= *lost_at;
                is_unchanged && self.began_with(symptom, *lost_at)
            });
        losses.max_by_key(|(_, lost_at)| *lost_at).map(|(node, _)| node)
    }

    /// The nodes with which the service has lost a task, and the times of those losses. Empty once the
    /// service has had time to recover.
    fn recent_losses(&self, service: &'v Service) -> Vec<(&'v Node, ClusterTime)> {
        let losses = self.view.tasks_of_service(&service.id).filter_map(|task| {
            let node: &Node = self.view.node(&task.node?)?;
            let lost_at = if node.may_run_tasks() {
                self.loss_on_returned_node(service, task, node)?
            } else {
                self.loss_on_absent_node(service, task, node)?
            };
            Some((node, lost_at))
        });
        losses.collect()
    }

    /// When the task was replaced, if the outage of a node that has just returned is the reason.
    fn loss_on_returned_node(
        &self,
        service: &Service,
        task: &Task,
        node: &Node,
    ) -> Option<ClusterTime> {
        let returned_at = node.status.returned_at?;
        if self.observed.now.since(returned_at) >= RECOVERY_TIME {
            return None;
        }
        // The task began after the outage, or had ended before the node's return.
        if task.meta.created_at >= returned_at || !ran_until(task, returned_at) {
            return None;
        }
        let mut tasks = self.view.tasks_of_service(&service.id);
        let replaced_at = tasks.find(|next| next.replaces == Some(task.id))?.meta.created_at;
        // Either the node has ended the task, or the managers replaced it while the node was away.
        (task.was_interrupted() || replaced_at <= returned_at).then_some(replaced_at)
    }

    /// When the node of the task was lost, if the service still suffers from that.
    fn loss_on_absent_node(
        &self,
        service: &'v Service,
        task: &Task,
        node: &Node,
    ) -> Option<ClusterTime> {
        let now = self.observed.now;
        let lost_at = node.status.down_at.or(node.status.stopped_at)?;
        if !ran_until(task, lost_at) {
            return None;
        }
        if now.since(lost_at) < RECOVERY_TIME {
            return Some(lost_at);
        }
        // The time to recover starts again when a volume changes to another copy, as in a failover.
        if self.volumes_of(service).any(|status| recent_switch(&status.volume, now).is_some()) {
            return Some(lost_at);
        }
        // The service cannot recover while it waits for its data.
        let has_data_there = self.volumes_of(service).any(|status| status.node == Some(node.id));
        (has_data_there && !survived::serves(self.view, service)).then_some(lost_at)
    }

    fn volumes_of(&self, service: &'v Service) -> impl Iterator<Item = &'v VolumeStatus> {
        let name = &service.spec.annotations.name;
        self.statuses.iter().filter(move |it| it.services.contains(name))
    }
}

/// False if the task is known to have ended before that time.
fn ran_until(task: &Task, at: ClusterTime) -> bool {
    !task.status.state.is_terminal() || task.status.applied_at >= at
}

/// Makes a failed release the cause of its services' problems, unless they have another cause or began
/// much later. The deployment says all that the paused updates of its services would say.
fn blame_releases(view: &Snapshot, all: &mut Vec<Problem>) {
    let starts: BTreeMap<_, _> = all.iter().map(|it| (it.key.clone(), it.since)).collect();
    let mut releases = paused_updates(view, all);
    let mut redundant = BTreeSet::new();
    for (service, deployment) in broken_deployments(view, all) {
        redundant.extend(releases.insert(service, deployment));
    }
    all.retain(|it| it.kind != ProblemKind::UpdatePaused || !redundant.contains(&it.key));

    let mut blamed = BTreeSet::new();
    for problem in all.iter_mut() {
        if problem.cause.as_ref().is_some_and(|key| starts.contains_key(key)) {
            continue;
        }
        problem.cause = None;
        let Some(release) = releases.get(&problem.key) else { continue };
        // The service kept working for long after the release had failed.
        let failed_at = starts.get(release).copied().flatten();
        if failed_at.is_some_and(|at| problem.since > Some(at.after(RELEASE_TIME))) {
            continue;
        }
        problem.cause = Some(release.clone());
        blamed.insert((release.clone(), problem.key.clone()));
    }
    // A release names its service as its cause, which would now be a cycle.
    for problem in all {
        problem.cause.take_if(|cause| blamed.contains(&(problem.key.clone(), cause.clone())));
    }
}

/// The key of each paused update, by the key of its service.
fn paused_updates(view: &Snapshot, all: &[Problem]) -> BTreeMap<String, String> {
    let mut updates = BTreeMap::new();
    for problem in all.iter().filter(|it| it.kind == ProblemKind::UpdatePaused) {
        if view.service_by_name(&problem.object).is_some_and(|it| it.is_paused()) {
            updates.insert(service_key(&problem.object), problem.key.clone());
        }
    }
    updates
}

/// The key of each service that a failed deployment has left broken, with the key of that deployment.
fn broken_deployments(view: &Snapshot, all: &[Problem]) -> Vec<(String, String)> {
    let mut broken = Vec::new();
    for problem in all {
        if problem.kind != ProblemKind::DeploymentFailed || problem.severity != Severity::Fault {
            continue;
        }
        let deployment = view.newest_deployments().find(|it| it.stack() == problem.stack);
        let Some(deployment) = deployment else { continue };
        for name in failed_services(view, deployment) {
            broken.push((service_key(name), problem.key.clone()));
        }
    }
    broken
}

/// The names of the services that have failed in a deployment, and that no user has updated since.
fn failed_services<'v>(view: &Snapshot, deployment: &'v Deployment) -> Vec<&'v str> {
    let is_unchanged = |name: &&str| {
        let service = view.service_by_name(name);
        let rollout = service.and_then(|it| it.revision(it.current_revision()?.rollout));
        rollout
            .is_some_and(|it| it.author.is_empty() || it.created_at <= deployment.meta.created_at)
    };
    deployment.status.failures.iter().map(|it| it.service.as_str()).filter(is_unchanged).collect()
}

/// Drops causes that are not in the list, and replaces the others by the end of their chain. In a cycle,
/// the lowest key is the root.
fn follow_chains(all: &mut [Problem]) {
    let causes: BTreeMap<String, Option<String>> =
        all.iter().map(|it| (it.key.clone(), it.cause.clone())).collect();
    let cause_of = |key: &String| causes.get(key)?.clone().filter(|it| causes.contains_key(it));
    let chain = |key: String| iter::successors(Some(key), cause_of).take(MAX_CHAIN);
    // A long enough chain ends at its root or in a cycle. From there, a second one visits only that cycle.
    let roots: BTreeMap<&String, String> = causes
        .keys()
        .filter_map(|key| Some((key, chain(chain(key.clone()).last()?).min()?)))
        .collect();
    for problem in all {
        let root = roots.get(&problem.key).filter(|root| roots.get(root) == Some(*root));
        problem.cause = root.filter(|root| **root != problem.key).cloned();
    }
}

/// An effect keeps its advice only if it needs an action of its own, and no other problem of its incident
/// names that action.
fn drop_needless_advice(statuses: &[VolumeStatus], all: &mut [Problem]) {
    let roots = all.iter().filter(|it| it.cause.is_none());
    let roots: BTreeMap<String, Problem> = roots.map(|it| (it.key.clone(), it.clone())).collect();
    let mut given: BTreeSet<(String, String)> =
        roots.values().map(|it| (it.key.clone(), it.advice.to_string())).collect();
    for effect in all {
        let Some(root) = effect.cause.as_ref().and_then(|it| roots.get(it)) else { continue };
        let volume = || statuses.iter().find(|it| it.volume.name() == effect.object);
        let needs_action = match effect.kind {
            kind if is_symptom(kind) => false,
            _ if root.kind.subject() != Subject::Node => true,
            ProblemKind::VolumeUnavailable => {
                root.kind != ProblemKind::NodeDown
                    || volume().is_some_and(|it| it.state != VolumeState::Unavailable)
            }
            ProblemKind::Failover => true,
            // A volume on another node can be saved meanwhile.
            ProblemKind::Backup => volume().is_some_and(|it| {
                it.node != root.node || !it.volume.activity.damaged_snapshot.is_empty()
            }),
            _ => false,
        };
        if !needs_action || !given.insert((root.key.clone(), effect.advice.to_string())) {
            effect.advice.clear();
        }
    }
}
