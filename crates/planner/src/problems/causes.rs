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
use swarm_types::object::deployment::RolloutState;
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
        // The problem already names a cause that is in the list.
        if problem.cause.as_ref().is_some_and(|key| causes.listed.contains_key(key)) {
            continue;
        }
        problem.cause = causes.listed_cause(service, problem);
        if problem.cause.is_some() {
            continue;
        }
        let Some(node) = causes.lost_node(service, problem) else { continue };
        let node_key = nodes::key(node.id);
        // The node is back, so the list needs a problem that says that its services are recovering.
        if !causes.listed.contains_key(&node_key) {
            // A service that is no longer restarted won't recover, so its problem stands alone.
            if has_given_up(view, service, observed.now) {
                continue;
            }
            recovering.insert(node.id, nodes::recovering(node, observed));
        }
        problem.cause = Some(node_key);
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

/// Whether the symptom began late enough to be an effect of `cause`.
fn may_follow(symptom: &Problem, cause: &Problem) -> bool {
    // Other symptoms describe the present. A job's failed run stays listed until its next run, so it may be much
    // older than `cause`.
    if symptom.kind != ProblemKind::JobFailed {
        return true;
    }
    // A cause without a start time may have begun at any time.
    let Some(cause_since) = cause.since else { return true };
    // A node may have been dead for a while before its problem was listed.
    symptom.since.is_some_and(|since| since >= cause_since.before(DETECTION_TIME))
}

/// The outage of a node, with which a service has lost a task.
struct NodeLoss<'v> {
    node: &'v Node,
    at: ClusterTime,
}

/// Finds the causes of symptoms.
struct Causes<'v> {
    view: &'v Snapshot,
    observed: &'v Observations,
    statuses: &'v [VolumeStatus],
    /// The problems by key.
    listed: BTreeMap<String, Problem>,
}

impl<'v> Causes<'v> {
    /// The key of a current problem that explains the symptom: one of the service's own, or else the outage of
    /// a service that it needs.
    fn listed_cause(&self, service: &'v Service, symptom: &Problem) -> Option<String> {
        let own = self.own_problems(service, symptom.kind);
        let outages = self
            .needed(service, symptom.kind)
            .into_iter()
            .filter(|needed| !self.was_lost_after(needed, symptom))
            .filter_map(|needed| self.outage(needed, service));
        let cause = own.into_iter().chain(outages).find(|cause| may_follow(symptom, cause))?;
        Some(cause.key.clone())
    }

    /// The problems of the service's volumes, host and readiness that would explain a symptom of this kind.
    fn own_problems(&self, service: &'v Service, kind: ProblemKind) -> Vec<&Problem> {
        let mut own: Vec<&Problem> = Vec::new();
        // Members, such as the replicas of a database cluster, each have their own volume. So the problem of one
        // volume doesn't explain the failure of another member.
        if !service.spec.has_members() {
            let keys = self.volumes_of(service).map(|status| volumes::key(&status.volume));
            own.extend(keys.filter_map(|key| self.listed.get(&key)));
        }
        own.extend(self.host_problem(service).and_then(|key| self.listed.get(&key)));
        // A route fails while no task passes its readiness check.
        if kind == ProblemKind::RouteFailing {
            own.extend(self.readiness(service));
        }
        own
    }

    /// Whether the service was lost with a node only after the symptom began, and so cannot explain it.
    fn was_lost_after(&self, service: &'v Service, symptom: &Problem) -> bool {
        let losses = self.recent_losses(service);
        !losses.is_empty() && losses.iter().all(|loss| self.began_before(symptom, loss.at))
    }

    /// Whether the symptom is known to be older than the loss of a node.
    fn began_before(&self, symptom: &Problem, lost_at: ClusterTime) -> bool {
        let earliest = self.observed.wall(lost_at.before(DETECTION_TIME));
        symptom.since.is_some_and(|since| since < earliest)
    }

    /// The services whose outage would explain a symptom of this kind.
    fn needed(&self, service: &'v Service, kind: ProblemKind) -> Vec<&'v Service> {
        let mut needed = needed_by(self.view, service);
        match kind {
            ProblemKind::RouteFailing => needed.extend(needed_by_routes(self.view, service)),
            // No other service explains a task without a node, except the primary of a sidecar.
            ProblemKind::ShortOfTasks | ProblemKind::JobOverdue if self.is_unplaced(service) => {
                needed.retain(|it| service.spec.task.is_sidecar_of(&it.spec.annotations.name));
            }
            _ => {}
        }
        needed
    }

    /// Whether a task of the service waits for a node.
    fn is_unplaced(&self, service: &Service) -> bool {
        self.view.tasks_of_service(&service.id).any(|it| it.wanted() && it.node.is_none())
    }

    /// The listed problem that keeps `service` from serving `dependent`, which needs it; `None` if it serves well
    /// enough.
    fn outage(&self, service: &Service, dependent: &Service) -> Option<&Problem> {
        let name = &service.spec.annotations.name;
        // A sidecar needs the task in its own slot, so healthy tasks in other slots don't help it.
        let is_sidecar = dependent.spec.task.is_sidecar_of(name);
        if let Some(problem) = self.listed.get(&service_key(name)) {
            // A task in a crash loop serves now and then, which is not enough.
            let is_looping = problem.kind == ProblemKind::CrashLoop;
            if is_looping && (is_sidecar || !self.serves_steadily(service)) {
                return Some(problem);
            }
            if !survived::serves(self.view, service) {
                return Some(problem);
            }
        }
        // Its tasks may be healthy and still refuse connections.
        self.readiness(service)
    }

    /// Whether enough slots serve that are not in a crash loop.
    fn serves_steadily(&self, service: &Service) -> bool {
        let slots = ServiceSlots::of(self.view, service);
        let serving = slots.all.iter().filter(|it| slots.is_serving(it));
        let steady = serving.filter(|it| slots.crash_loop(it, self.observed.now).is_none());
        steady.count() as u64 >= service.spec.min_serving_tasks()
    }

    /// The listed problem that none of the service's tasks passes its readiness check.
    fn readiness(&self, service: &Service) -> Option<&Problem> {
        self.listed.get(&format!("{}/readiness", service_key(&service.spec.annotations.name)))
    }

    /// The key of the problem of a host that keeps the service's tasks from working.
    fn host_problem(&self, service: &Service) -> Option<String> {
        if self.is_unplaced(service) {
            self.lost_placement(service)
        } else {
            self.full_storage(service)
        }
    }

    /// The key of the first node that meets the service's constraints, if no such node is ready.
    fn lost_placement(&self, service: &Service) -> Option<String> {
        let constraints = &service.spec.task.placement.constraints;
        let suitable = || self.view.nodes().filter(|node| constraint::met(constraints, node));
        if suitable().any(|node| node.status.state == NodeState::Ready) {
            return None;
        }
        suitable().next().map(|node| nodes::key(node.id))
    }

    /// The problem key of a full disk or a broken pool under a failing task of the service. Only one task is
    /// checked: the newest failing one in the highest slot.
    fn full_storage(&self, service: &Service) -> Option<String> {
        let view = self.view;
        let tasks = view.tasks_of_service(&service.id);
        let failing = tasks.filter(|task| task.has_failed() || task.status.unhealthy).last()?;
        let node = view.node(&failing.node?)?;
        // The loss of a node is left to `lost_node`.
        if node.status.state != NodeState::Ready {
            return None;
        }
        let mut volumes =
            failing.volumes.iter().filter_map(|it| view.volume_by_name(&it.mount.name));
        nodes::cause(view, node.id)
            .or_else(|| volumes.find_map(|volume| pools::cause_of(view, volume)))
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
            let volumes = self.statuses.iter().filter(|status| status.volume.stack == stack);
            for name in volumes.flat_map(|status| &status.services) {
                if let Some(with_data) = self.view.service_by_name(name) {
                    suspects.push(with_data);
                }
            }
        }
        let losses = suspects.into_iter().flat_map(|suspect| self.recent_losses(suspect));
        let explaining = losses.filter(|loss| {
            // An update after the loss is the likelier cause. A job's `updated_at` also moves with each run, so it
            // says nothing.
            let has_changed_since = service.job.is_none() && service.meta.updated_at > loss.at;
            !has_changed_since && !self.began_before(symptom, loss.at)
        });
        explaining.max_by_key(|loss| loss.at).map(|loss| loss.node)
    }

    /// The outages with which the service has lost a task. Empty once the service has had time to recover.
    fn recent_losses(&self, service: &'v Service) -> Vec<NodeLoss<'v>> {
        let losses = self.view.tasks_of_service(&service.id).filter_map(|task| {
            let node: &Node = self.view.node(&task.node?)?;
            let lost_at = if node.may_run_tasks() {
                self.loss_on_returned_node(service, task, node)?
            } else {
                self.loss_on_absent_node(service, task, node)?
            };
            Some(NodeLoss { node, at: lost_at })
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
        // The leader has declared the node down, or the node has announced that its host shuts down.
        let lost_at = node.status.down_at.or(node.status.stopped_at)?;
        // The task had ended before the outage.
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
/// much later. A release is a failed deployment or a paused update. Also drops the paused updates that a
/// failed deployment covers, and causes that are not in the list.
fn blame_releases(view: &Snapshot, all: &mut Vec<Problem>) {
    let since_by_key: BTreeMap<_, _> = all.iter().map(|it| (it.key.clone(), it.since)).collect();
    let mut release_by_service = paused_updates(view, all);
    let mut superseded = BTreeSet::new();
    for (service, deployment) in broken_deployments(view, all) {
        // A failed deployment takes the place of the service's paused update.
        if let Some(earlier) = release_by_service.insert(service, deployment) {
            superseded.insert(earlier);
        }
    }
    // The deployment says all that the paused updates of its services would say.
    all.retain(|problem| {
        let is_covered =
            problem.kind == ProblemKind::UpdatePaused && superseded.contains(&problem.key);
        !is_covered
    });

    // The keys of each release and of a service that it is now the cause of.
    let mut blamed = BTreeSet::new();
    for problem in all.iter_mut() {
        let has_listed_cause =
            problem.cause.as_ref().is_some_and(|key| since_by_key.contains_key(key));
        if has_listed_cause {
            continue;
        }
        problem.cause = None;
        let Some(release) = release_by_service.get(&problem.key) else { continue };
        // The problem began long after the release had failed, so it is not an effect of the release.
        if let Some(failed_at) = since_by_key.get(release).copied().flatten()
            && problem.since.is_some_and(|since| since > failed_at.after(RELEASE_TIME))
        {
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

/// The key of each service that a failed deployment has left broken or on its new image, with the key of that
/// deployment.
fn broken_deployments(view: &Snapshot, all: &[Problem]) -> Vec<(String, String)> {
    let mut broken = Vec::new();
    for problem in all {
        if problem.kind != ProblemKind::DeploymentFailed {
            continue;
        }
        let deployment = view.newest_deployments().find(|it| it.stack() == problem.stack);
        let Some(deployment) = deployment else { continue };
        for name in failed_services(view, deployment) {
            let is_retained = deployment
                .service(name)
                .is_some_and(|(_, status)| status.state == RolloutState::Retained);
            // A failed deployment is only a warning if the failed service was rolled back or works again.
            // Another service may still have the new image.
            if problem.severity == Severity::Fault || is_retained {
                broken.push((service_key(name), problem.key.clone()));
            }
        }
    }
    broken
}

/// The names of the services that have failed in a deployment, and that no user has updated since.
fn failed_services<'v>(view: &Snapshot, deployment: &'v Deployment) -> Vec<&'v str> {
    let mut names = Vec::new();
    for failure in &deployment.status.failures {
        let name = failure.service.as_str();
        let Some(service) = view.service_by_name(name) else { continue };
        let Some(current) = service.current_revision() else { continue };
        // Look at the revision that began the last rollout, because later ones have replaced no task.
        let Some(rollout) = service.revision(current.rollout) else { continue };
        // A revision that the managers wrote has no author.
        let is_by_managers = rollout.author.is_empty();
        if is_by_managers || rollout.created_at <= deployment.meta.created_at {
            names.push(name);
        }
    }
    names
}

/// Drops causes that are not in the list, and replaces the others by the end of their chain. In a cycle,
/// the lowest key is the root.
fn follow_chains(all: &mut [Problem]) {
    let causes: BTreeMap<String, Option<String>> =
        all.iter().map(|it| (it.key.clone(), it.cause.clone())).collect();
    let cause_of = |key: &String| causes.get(key)?.clone().filter(|it| causes.contains_key(it));
    let chain = |key: String| iter::successors(Some(key), cause_of).take(MAX_CHAIN);
    let root_of = |key: &String| {
        // A long enough chain ends at its root or in a cycle. From there, a second one visits only that cycle.
        let end = chain(key.clone()).last()?;
        chain(end).min()
    };
    let roots: BTreeMap<&String, String> =
        causes.keys().filter_map(|key| Some((key, root_of(key)?))).collect();
    for problem in all {
        problem.cause = None;
        let Some(root) = roots.get(&problem.key) else { continue };
        // A chain or cycle that is longer than `MAX_CHAIN` may yield a key that is not its own root.
        let is_true_root = roots.get(root) == Some(root);
        if is_true_root && *root != problem.key {
            problem.cause = Some(root.clone());
        }
    }
}

/// Clears the advice of each effect, unless the user must do something besides fixing the root cause. Advice that
/// another problem with the same root already gives is cleared too.
fn drop_needless_advice(statuses: &[VolumeStatus], all: &mut [Problem]) {
    let mut roots = BTreeMap::new();
    for root in all.iter().filter(|problem| problem.cause.is_none()) {
        roots.insert(root.key.clone(), root.clone());
    }
    // The advice that each incident already gives, with the key of its root.
    let mut given: BTreeSet<(String, String)> =
        roots.values().map(|root| (root.key.clone(), root.advice.to_string())).collect();
    for effect in all {
        let Some(root) = effect.cause.as_ref().and_then(|key| roots.get(key)) else { continue };
        if !needs_own_action(effect, root, statuses) {
            effect.advice.clear();
            continue;
        }
        let is_new = given.insert((root.key.clone(), effect.advice.to_string()));
        if !is_new {
            effect.advice.clear();
        }
    }
}

/// Whether the user has something to do about `effect` besides fixing `root`.
fn needs_own_action(effect: &Problem, root: &Problem, statuses: &[VolumeStatus]) -> bool {
    // A service works again once its cause is fixed.
    if is_symptom(effect.kind) {
        return false;
    }
    // Getting a node back also fixes most of its effects. No other root's advice goes that far.
    if root.kind.subject() != Subject::Node {
        return true;
    }
    let volume = || statuses.iter().find(|status| status.volume.name() == effect.object);
    match effect.kind {
        // The advice for a node that is down covers the volumes that only wait for it.
        ProblemKind::VolumeUnavailable if root.kind == ProblemKind::NodeDown => {
            volume().is_some_and(|status| status.state != VolumeState::Unavailable)
        }
        ProblemKind::VolumeUnavailable | ProblemKind::Failover => true,
        // Backups resume when the node returns. But a volume on another node can be backed up before that, and a
        // damaged backup needs a repair in any case.
        ProblemKind::Backup => volume().is_some_and(|status| {
            let is_damaged = !status.volume.activity.damaged_snapshot.is_empty();
            status.node != root.node || is_damaged
        }),
        _ => false,
    }
}
