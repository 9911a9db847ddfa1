//! Problems of services that are not jobs, and of deployments.
//!
//! The tasks of a service make at most one problem. Its key stays when a shortage becomes a crash loop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::convergence::ending;
use swarm_types::fault::{Fault, Output, RolloutFault, RouteFault, TaskFault};
use swarm_types::object::deployment::{
    DeploymentFailure, DeploymentState, RolloutState, rollback_arguments,
};
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{ClusterTime, Deployment, Service, ServiceKind, Task, TaskState};

use super::failovers::ended_lease;
use super::observations::Observations;
use super::wording::{
    fault, paused_by, quoting, service_fault, service_key, update_warning, without_output,
};
use super::{nodes, proxy, volumes};
use crate::data::placement::folders;
use crate::deployment::jobs::cancellation;
use crate::deployment::previous;
use crate::deployment::restore::offers_data_rollback;
use crate::facts::node_names::node_name;
use crate::facts::one_shot::is_undone;
use crate::facts::slots::eligibility::no_suitable_node;
use crate::facts::slots::{Obstacle, ServiceSlots, granted};
use crate::facts::stack::newest;
use crate::orchestrate::dependencies::unmet_dependency;
use crate::orchestrate::roll_forward::awaited_order;
use crate::proxy::route_status;
use crate::{VolumeState, VolumeStatus};

/// How long a task may take to start while nothing fails: for the pull, and for the services that it
/// depends on.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// Adds the problems of services and deployments. `all` has those of jobs, which can be causes.
pub(super) fn add_problems(
    view: &Snapshot,
    observed: &Observations,
    statuses: &[VolumeStatus],
    all: &mut Vec<Problem>,
) {
    let review = Review::new(view, observed, statuses);
    let mut waiting = Vec::new();
    for service in view.services().filter(|it| it.job.is_none() && !it.is_stopped()) {
        match review.tasks(service) {
            Some(Verdict::Problem(mut problem)) => {
                if let Some(advice) = folders::advice(view, service) {
                    problem.advice = advice;
                }
                all.push(problem);
            }
            Some(Verdict::Waits(problem)) => waiting.push(problem),
            None => {}
        }
        let update_problem = proxy::failed_update(view, service, observed.now)
            .or_else(|| paused_update(view, service))
            .or_else(|| stuck_catch_up(view, service));
        all.extend(update_problem);
        all.extend(route_without_port(view, service));
        all.extend(closed_route(view, service));
    }
    let keys: BTreeSet<String> = all.iter().map(|problem| problem.key.clone()).collect();
    for problem in waiting {
        // Waiting is a problem only if the awaited service has one.
        if problem.cause.as_ref().is_some_and(|cause| keys.contains(cause)) {
            all.push(problem);
        }
    }
    all.extend(view.newest_deployments().filter_map(|it| failed_deployment(view, it, &keys)));
}

/// What is wrong with the tasks of a service.
enum Verdict {
    Problem(Problem),
    /// The service waits for another one. That is a problem if the other service has one.
    Waits(Problem),
}

/// Indexes for the review of all services.
struct Review<'v> {
    view: &'v Snapshot,
    observed: &'v Observations,
    /// By service name: a volume that its tasks cannot use now.
    unusable_volumes: BTreeMap<&'v str, &'v VolumeStatus>,
}

impl<'v> Review<'v> {
    fn new(view: &'v Snapshot, observed: &'v Observations, statuses: &'v [VolumeStatus]) -> Self {
        let mut unusable_volumes = BTreeMap::new();
        for status in statuses {
            if matches!(status.state, VolumeState::New | VolumeState::Ready) {
                continue;
            }
            for service in &status.services {
                unusable_volumes.insert(service.as_str(), status);
            }
        }
        Self { view, observed, unusable_volumes }
    }

    /// The first thing that is wrong with the service's tasks; `None` if all is well.
    fn tasks(&self, service: &'v Service) -> Option<Verdict> {
        let slots = ServiceSlots::of(self.view, service);
        if slots.desired == 0 {
            // A user has scaled the service to 0.
            if !service.spec.mode.is_global() {
                return None;
            }
            // A global service wants one task for each suitable node, so there is no such node.
            return self.without_node(service).map(Verdict::Problem);
        }
        if let Some(problem) = ended_lease(self.view, service, self.observed.now) {
            return Some(Verdict::Problem(problem));
        }
        if let Some(problem) = self.crash_loop(service, &slots) {
            return Some(Verdict::Problem(problem));
        }
        if let Some(problem) = self.unhealthy(service, &slots) {
            return Some(Verdict::Problem(problem));
        }
        self.shortage(service, &slots)
    }

    /// A global service for which no node is suitable, ready and active.
    fn without_node(&self, service: &Service) -> Option<Problem> {
        let view = self.view;
        let name = &service.spec.annotations.name;
        let tasks = || view.tasks_of_service(&service.id).filter(|task| task.wanted());
        // Paused nodes keep their tasks.
        if tasks().any(|task| !view.is_lost(task)) {
            return None;
        }
        let text = format!("service {name} runs no task: {}", no_suitable_node(service));
        Some(Problem {
            advice: "see `swarm node ls`; correct its constraints, or label a node".into(),
            // Any task that is left is on a lost node, whose outage is then the cause.
            cause: tasks().find_map(|task| nodes::cause(view, task.node?)),
            ..service_fault(service, ProblemKind::ShortOfTasks, &text)
        })
    }

    /// The fault of the first slot that is in a crash loop.
    fn crash_loop(&self, service: &Service, slots: &ServiceSlots<'_>) -> Option<Problem> {
        let now = self.observed.now;
        let (slot, since) = slots.all.iter().find_map(|slot| {
            let since = slots.crash_loop(slot, now)?;
            let ready = slots.ready_task(slot);
            // The crashes were before a deployment that has since found the task healthy.
            if ready.is_some_and(|task| has_passed_release(self.view, service, task)) {
                return None;
            }
            Some((slot, since))
        })?;
        let name = &service.spec.annotations.name;
        // With a short task history, the crashed tasks are gone.
        let last_crash = slot.tasks.iter().copied().rfind(|task| slots.rule.is_crash(task));
        let container = last_crash.and_then(|task| task.status.container.as_ref());
        let memory =
            if container.is_some_and(|it| it.out_of_memory) { " (out of memory)" } else { "" };
        // A global service often fails on one node only, such as for a port of its host.
        let place =
            slot.node.map(|it| format!(" on {}", node_name(self.view, it))).unwrap_or_default();
        let why = last_crash.map(|task| format!(": {}", ending(task))).unwrap_or_default();
        let text = format!("service {name} is in a crash loop{place}{memory}{why}");
        let problem = Problem {
            since: Some(self.observed.wall(since)),
            advice: format!("see `swarm service logs {name}` and `swarm service ps {name}`").into(),
            cause: last_crash.and_then(|task| nodes::cause(self.view, task.node?)),
            ..service_fault(service, ProblemKind::CrashLoop, &text)
        };
        Some(quoting(last_crash.and_then(|task| task.status.fault.as_ref()), problem))
    }

    /// The fault of the first slot with an unhealthy task. The text counts the other such slots.
    fn unhealthy(&self, service: &Service, slots: &ServiceSlots<'_>) -> Option<Problem> {
        let mut tasks = slots.all.iter().filter_map(|slot| slots.unhealthy(slot));
        let task = tasks.next()?;
        let name = &service.spec.annotations.name;
        // A task of a global service has no slot number, so it goes by its id.
        let (reference, of_service) = if task.template.global {
            (task.id.to_string(), format!(" of service {name}"))
        } else {
            (format!("{name}.{}", task.slot), String::new())
        };
        let mut text = format!("task {reference}{of_service} is unhealthy");
        if task.status.state != TaskState::Running {
            text += ", and has never passed its health check";
        }
        let more = tasks.count();
        if more > 0 {
            text += &format!(" (also {more} more)");
        }
        let access = task.status.fault.as_ref().and_then(TaskFault::access);
        if let Some(access) = access {
            text += &format!(": {access}");
        }
        if let Some(TaskFault::Unhealthy { output: Output(output), .. }) = &task.status.fault
            && !output.is_empty()
        {
            text += &format!(": {output}");
        }
        Some(Problem {
            since: Some(self.observed.wall(task.status.applied_at)),
            advice: match access {
                Some(access) => access.to_fault().advice,
                None => format!(
                    "see `swarm service logs {name}`; `swarm task restart {reference}` replaces the task"
                ).into(),
            },
            fault: task.status.fault.as_ref().map(Fault::from),
            ..service_fault(service, ProblemKind::Unhealthy, &text)
        })
    }

    /// Says why a slot has no working task; `None` if all have one, or if the wait is still normal.
    fn shortage(&self, service: &Service, slots: &ServiceSlots<'_>) -> Option<Verdict> {
        let view = self.view;
        let now = self.observed.now;
        let name = &service.spec.annotations.name;
        let (slot, gap) = slots.worst_gap(now)?;
        // A rollback has cancelled the run, so no task is missed.
        if cancellation(view, service).is_some() {
            return None;
        }
        let running = slots.without_gap(now);
        let desired = slots.desired;
        let short = |why: &str, cause: Option<String>| {
            let text = format!("service {name} runs {running} of {desired} tasks: {why}");
            Problem {
                since: Some(self.observed.wall(gap.since.min(now))),
                advice: shortage_advice(name, gap.obstacle).into(),
                cause,
                ..service_fault(service, ProblemKind::ShortOfTasks, &text)
            }
        };
        // No task starts until a user chooses an image.
        if let Some(fault) = awaited_order(view, service) {
            return Some(Verdict::Problem(short(&fault.to_string(), None).with_fault(&fault)));
        }
        let is_late = now.since(gap.since) >= start_timeout(view, service);
        if let Some(unmet) = unmet_dependency(view, service) {
            let problem = short(&unmet.fault.to_string(), Some(service_key(&unmet.service)))
                .with_fault(&unmet.fault);
            // A long wait is a problem even if the awaited service has none, as when it was removed. But the tasks
            // of a removed service first get their time to stop.
            if is_late && !is_draining(view, &unmet.service, now) {
                return Some(Verdict::Problem(problem));
            }
            return Some(Verdict::Waits(problem));
        }
        if let Some(status) = self.unusable_volumes.get(name.as_str()) {
            // A move or a restore stops the tasks for a while, which is not a problem in itself.
            if !is_late && status.problem.is_none() {
                return None;
            }
            let why = format!("waiting for volume {}", status.volume.name());
            return Some(Verdict::Problem(short(&why, Some(volumes::key(&status.volume)))));
        }
        // Nothing has failed, and the task still has time to start.
        if !is_late && gap.obstacle.is_expected() {
            return None;
        }
        let last_node = slot.tasks.iter().rev().find_map(|task| task.node);
        let cause = last_node.and_then(|node| nodes::cause(view, node));
        let why = explain(gap.obstacle);
        let problem = short(&why.to_string(), cause);
        Some(Verdict::Problem(with_task_fault(problem, why)))
    }
}

/// Whether a task of the service with that name was told to stop, and still has time to do so.
fn is_draining(view: &Snapshot, name: &str, now: ClusterTime) -> bool {
    let is_own = |task: &&Task| task.template.service_annotations.name == name;
    let tasks = view.tasks().map(AsRef::as_ref).filter(is_own);
    granted::Drain::current(view, tasks, now).is_some()
}

/// Attaches the fault that says what went wrong, rather than how the restart policy has reacted to it.
fn with_task_fault(problem: Problem, why: Fault) -> Problem {
    match TaskFault::from(why) {
        TaskFault::LastTry { cause } | TaskFault::RestartsExhausted { cause } => {
            problem.with_fault(*cause)
        }
        fault => problem.with_fault(&fault),
    }
}

fn shortage_advice(name: &str, obstacle: Obstacle<'_>) -> String {
    let see = format!("see `swarm service ps {name}`");
    if obstacle.is_final() {
        return format!("{see}; `swarm service update --force {name}` starts it again");
    }
    see
}

/// Whether the stack's newest deployment has completed while this task was running, and found the service healthy.
fn has_passed_release(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let annotations = &service.spec.annotations;
    let Some(deployment) = newest(view, annotations.stack()) else { return false };
    let Some((_, rollout)) = deployment.service(&annotations.name) else { return false };
    deployment.status.state == DeploymentState::Completed
        && rollout.state == RolloutState::Healthy
        && task.ran_at <= deployment.meta.updated_at
}

/// How long the tasks of a service may take to start: [`START_TIMEOUT`], plus the extra start time of the service
/// and of each one in the chain of dependencies that it waits for.
fn start_timeout(view: &Snapshot, service: &Service) -> Duration {
    let granted_to = |service: &Service| ServiceSlots::of(view, service).granted_start_time();
    let mut timeout = START_TIMEOUT.saturating_add(granted_to(service));
    let mut seen = BTreeSet::from([service.id]);
    let mut waiting = service;
    while let Some(awaited) = awaited_service(view, waiting) {
        // The dependencies form a cycle.
        if !seen.insert(awaited.id) {
            break;
        }
        timeout = timeout.saturating_add(granted_to(awaited));
        waiting = awaited;
    }
    timeout
}

/// The service that this one waits for; `None` if it doesn't wait, or if that service doesn't exist.
fn awaited_service<'v>(view: &'v Snapshot, service: &Service) -> Option<&'v Service> {
    let unmet = unmet_dependency(view, service)?;
    view.service_by_name(&unmet.service).map(AsRef::as_ref)
}

/// Why a slot has no working task. The caller reports a starting task only once it is late, so the text then names
/// the state that it is stuck in.
fn explain(obstacle: Obstacle<'_>) -> Fault {
    let Obstacle::Starting(task) = obstacle else { return obstacle.fault().unwrap_or_default() };
    let status = &task.status;
    let is_assigned = status.state >= TaskState::Assigned;
    let cause = if is_assigned && !status.unhealthy { obstacle.reason() } else { None };
    let text = format!("a task stays in the state {}", status.state.as_str());
    Fault { cause: cause.map(Box::new), ..Fault::note(text) }
}

/// A warning if the service's update is paused.
fn paused_update(view: &Snapshot, service: &Service) -> Option<Problem> {
    let update = service.update_status()?;
    if !service.is_paused() {
        return None;
    }
    // A job whose run a restore has undone has nothing to fix: the next deploy runs it again.
    if is_undone(view, service) {
        return None;
    }
    let name = &service.spec.annotations.name;
    let (why, fault) = paused_by(update);
    let text = format!("service {name}: {why}");
    let advice = if let Some(obstacle @ RolloutFault::DataChanged { .. }) = &update.obstacle {
        format!("update the service again; or, {}", obstacle.to_fault().advice)
    } else if service.kind == ServiceKind::OneShot {
        // Its rollback would run the earlier job again, which a restore may have undone.
        "fix the job, and deploy it again".to_owned()
    } else {
        format!("roll back with `swarm service rollback {name}`, or update the service again")
    };
    Some(Problem { fault, ..update_warning(service, &text, advice) })
}

/// A warning if a node still runs an outdated task of a global service after the update has ended, because the new
/// task fails or cannot be placed there.
fn stuck_catch_up(view: &Snapshot, service: &Service) -> Option<Problem> {
    if !service.spec.mode.is_global() || service.is_updating() {
        return None;
    }
    let live = view.tasks_of_service(&service.id).filter(|it| it.wanted() && !view.is_lost(it));
    let mut outdated = live.filter(|task| !task.is_up_to_date(service));
    let (node, new) = outdated.find_map(|old| {
        let stuck = stuck_successor(view, service, old)?;
        Some((node_name(view, old.node?), stuck))
    })?;
    let name = &service.spec.annotations.name;
    let text = format!("service {name} still runs an outdated task on {node}: {}", ending(new));
    let problem = update_warning(service, &text, format!("see `swarm service ps {name}`"));
    Some(quoting(new.status.fault.as_ref(), problem))
}

/// The latest up-to-date task that followed `old` on its node and is stuck.
fn stuck_successor<'v>(view: &'v Snapshot, service: &Service, old: &Task) -> Option<&'v Task> {
    let node = old.node?;
    let oldest_first = view.tasks_of_service_on_node(&service.id, &node);
    let since_old = oldest_first.skip_while(|task| task.id != old.id);
    let stuck = since_old.filter(|task| task.is_up_to_date(service) && is_stuck(task));
    stuck.max_by_key(|task| task.status.applied_at).map(AsRef::as_ref)
}

/// True if the task has failed, or the scheduler says why it does not place it.
fn is_stuck(task: &Task) -> bool {
    let is_unplaced = task.wanted() && task.status.state < TaskState::Assigned;
    task.has_failed() || (is_unplaced && task.status.fault.is_some())
}

/// A fault for the first route for which the proxy has no port to connect to.
fn route_without_port(view: &Snapshot, service: &Service) -> Option<Problem> {
    let mut routes = service.spec.routes().into_iter();
    let error = routes.find_map(|route| route_status::port(view, service, &route).err())?;
    let text =
        format!("the route of service {} has no port: {error}", service.spec.annotations.name);
    let fault = service_fault(service, ProblemKind::Route, &text);
    Some(Problem { key: format!("{}/route", fault.key), ..fault }.with_fault(&error))
}

/// A fault if the proxy refuses all requests for the service, because their login doesn't work.
pub(super) fn closed_route(view: &Snapshot, service: &Service) -> Option<Problem> {
    let why = match view.route_auth(&service.spec) {
        Err(closed) => closed,
        // Only forward auth depends on another service, which may be turned off.
        Ok(auth) => stopped_auth(view.service(&auth.service?)?, service)?,
    };
    let text = format!("the routes of service {} are closed: {why}", service.spec.annotations.name);
    let fault = service_fault(service, ProblemKind::Route, &text);
    Some(Problem { key: format!("{}/login", fault.key), ..fault }.with_fault(&why))
}

/// The fault that the `auth` service is turned off while the service behind it is not. An auth service that
/// only lacks tasks has a problem of its own.
fn stopped_auth(auth: &Service, protected: &Service) -> Option<RouteFault> {
    if !auth.is_turned_off() || protected.is_turned_off() {
        return None;
    }
    let name = auth.spec.annotations.name.clone();
    Some(route_status::stop_fault(auth).unwrap_or(RouteFault::AuthStopped { service: name }))
}

/// What to do after a failed deployment.
fn deployment_advice(view: &Snapshot, deployment: &Deployment) -> Advice {
    let stack = deployment.stack();
    let status = &deployment.status;
    if offers_data_rollback(view, deployment) {
        let before = rollback_arguments(stack, previous::data_before_failure(view, deployment));
        let action = format!(
            "if the release has damaged the data, run `swarm stack rollback --data {before}`"
        );
        return Advice::of([
            Remedy::harmless("deploy a fix"),
            Remedy::losing(
                Loss::RecentWrites,
                action,
                "sets aside all writes since the restore point",
            ),
        ]);
    }
    // The rollback is done, has nothing to return to, or is what has failed.
    if status.state == DeploymentState::RolledBack || deployment.is_first || deployment.is_rollback
    {
        let advice = format!(
            "`swarm stack status {stack}` says what to do; the next deployment clears this problem"
        );
        return advice.into();
    }
    let target = rollback_arguments(stack, previous::before_failure(view, deployment));
    if status.failures.iter().any(|it| matches!(it.fault, RolloutFault::DataChanged { .. })) {
        let advice = format!(
            "deploy a fix; or, if the earlier image can read what the new one wrote, run `swarm stack \
             rollback --allow-downgrade {target}`"
        );
        return advice.into();
    }
    format!("roll back with `swarm stack rollback {target}`, or deploy a fix").into()
}

/// The problem of a deployment that has failed; `None` for any other. It is a fault while the failed service
/// stays in place and has a problem, otherwise a warning. `keys` are those of the other problems.
fn failed_deployment(
    view: &Snapshot,
    deployment: &Deployment,
    keys: &BTreeSet<String>,
) -> Option<Problem> {
    let stack = deployment.stack();
    let revision = deployment.revision;
    let status = &deployment.status;
    let outcome = match status.state {
        DeploymentState::Failed if deployment.is_first => "stays in place",
        DeploymentState::Failed | DeploymentState::NotRolledBack => "was not rolled back",
        DeploymentState::RolledBack => "was rolled back",
        _ => return None,
    };
    let mut text = format!("revision {revision} of stack {stack} failed and {outcome}");
    let first_failure = status.failures.first();
    if let Some(failure) = first_failure {
        text += &format!(": {failure}");
    }
    // The rollback may have failed too. Its program output is left out, because only the output in the problem's
    // `fault`, which is the first failure, can be hidden from viewers.
    for later in status.failures.iter().skip(1).filter(|failure| failure.is_of_rollback) {
        let failure = DeploymentFailure { fault: without_output(&later.fault), ..later.clone() };
        text += &format!("; {failure}");
    }
    // The failed service's own problem, or else that of its update.
    let cause = first_failure.and_then(|failure| {
        let key = service_key(&failure.service);
        let update_key = format!("{key}/update");
        [key, update_key].into_iter().find(|key| keys.contains(key))
    });
    let is_broken = status.state != DeploymentState::RolledBack && cause.is_some();
    // Each failed revision has its own key, so that it gets its own alert.
    let key = format!("stack/{stack}/revision/{revision}");
    Some(Problem {
        severity: if is_broken { Severity::Fault } else { Severity::Warning },
        stack: stack.to_owned(),
        since: Some(deployment.meta.wall_updated_at()),
        advice: deployment_advice(view, deployment),
        cause,
        fault: first_failure.map(|it| it.fault.to_fault()),
        ..fault(key, ProblemKind::DeploymentFailed, stack, &text)
    })
}
