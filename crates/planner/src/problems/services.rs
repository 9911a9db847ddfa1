//! Problems of services that are not jobs, and of deployments.
//!
//! The tasks of a service make at most one problem. Its key stays when a shortage becomes a crash loop.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::advice::{Advice, Loss, Remedy};
use swarm_types::convergence::ending;
use swarm_types::fault::{Fault, Output, RolloutFault, RouteFault, TaskFault};
use swarm_types::object::deployment::{
    DeploymentFailure, DeploymentState, RolloutState, rollback_arguments,
};
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::{Deployment, Service, ServiceKind, Task, TaskState};

use super::failovers::ended_lease;
use super::observations::Observations;
use super::wording::{
    fault, paused_by, quoting, service_fault, service_key, update_warning, without_output,
};
use super::{nodes, proxy, volumes};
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
use crate::volumes::folders;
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
        let update = proxy::failed_update(view, service, observed.now);
        all.extend(
            update
                .or_else(|| paused_update(view, service))
                .or_else(|| stuck_catch_up(view, service)),
        );
        all.extend(route_without_port(view, service));
        all.extend(closed_route(view, service));
    }
    let keys: BTreeSet<String> = all.iter().map(|problem| problem.key.clone()).collect();
    all.extend(waiting.into_iter().filter(|it| it.cause.iter().any(|key| keys.contains(key))));
    all.extend(view.newest_deployments().filter_map(|it| failed_deployment(view, it, &keys)));
}

enum Verdict {
    Problem(Problem),
    /// The service waits for another one. That is a problem if the other service has one.
    Waits(Problem),
}

/// Indexes for the review of all services.
struct Review<'v> {
    view: &'v Snapshot,
    observed: &'v Observations,
    /// For a service, a volume that its tasks cannot use now.
    volumes: BTreeMap<&'v str, &'v VolumeStatus>,
}

impl<'v> Review<'v> {
    fn new(view: &'v Snapshot, observed: &'v Observations, statuses: &'v [VolumeStatus]) -> Self {
        let mut volumes = BTreeMap::new();
        let is_usable =
            |it: &VolumeStatus| matches!(it.state, VolumeState::New | VolumeState::Ready);
        for status in statuses.iter().filter(|it| !is_usable(it)) {
            volumes.extend(status.services.iter().map(|name| (name.as_str(), status)));
        }
        Self { view, observed, volumes }
    }

    fn tasks(&self, service: &'v Service) -> Option<Verdict> {
        let slots = ServiceSlots::of(self.view, service);
        if slots.desired == 0 {
            if !service.spec.mode.is_global() {
                return None;
            }
            return self.without_node(service).map(Verdict::Problem);
        }
        if let Some(problem) = ended_lease(self.view, service, self.observed.now) {
            return Some(Verdict::Problem(problem));
        }
        let problem = self.crash_loop(service, &slots).or_else(|| self.unhealthy(service, &slots));
        problem.map(Verdict::Problem).or_else(|| self.shortage(service, &slots))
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
            cause: tasks().find_map(|task| nodes::cause(view, task.node?)),
            ..service_fault(service, ProblemKind::ShortOfTasks, &text)
        })
    }

    fn crash_loop(&self, service: &Service, slots: &ServiceSlots<'_>) -> Option<Problem> {
        let now = self.observed.now;
        let mut loops = slots.all.iter().filter_map(|it| Some((it, slots.crash_loop(it, now)?)));
        let (slot, since) = loops.find(|(slot, _)| {
            !slots.ready_task(slot).is_some_and(|task| has_passed_release(self.view, service, task))
        })?;
        let name = &service.spec.annotations.name;
        // With a short task history, the crashed tasks are gone.
        let last = slot.tasks.iter().copied().rfind(|task| slots.rule.is_crash(task));
        let container = last.and_then(|task| task.status.container.as_ref());
        let memory =
            if container.is_some_and(|it| it.out_of_memory) { " (out of memory)" } else { "" };
        // A global service often fails on one node only, such as for a port of its host.
        let place =
            slot.node.map(|it| format!(" on {}", node_name(self.view, it))).unwrap_or_default();
        let why = last.map(|task| format!(": {}", ending(task))).unwrap_or_default();
        let text = format!("service {name} is in a crash loop{place}{memory}{why}");
        let problem = Problem {
            since: Some(self.observed.wall(since)),
            advice: format!("see `swarm service logs {name}` and `swarm service ps {name}`").into(),
            cause: last.and_then(|task| nodes::cause(self.view, task.node?)),
            ..service_fault(service, ProblemKind::CrashLoop, &text)
        };
        Some(quoting(last.and_then(|task| task.status.fault.as_ref()), problem))
    }

    fn unhealthy(&self, service: &Service, slots: &ServiceSlots<'_>) -> Option<Problem> {
        let mut tasks = slots.all.iter().filter_map(|slot| slots.unhealthy(slot));
        let task = tasks.next()?;
        let name = &service.spec.annotations.name;
        let (reference, of_service) = if task.template.global {
            (task.id.to_string(), format!(" of service {name}"))
        } else {
            (format!("{name}.{}", task.slot), String::new())
        };
        let mut text = format!("task {reference}{of_service} is unhealthy");
        if task.status.state != TaskState::Running {
            text += ", and has never passed its health check";
        }
        match tasks.count() {
            0 => {}
            more => text += &format!(" (also {more} more)"),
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
            // The awaited service may have been removed, and still drain.
            let is_awaited = |it: &&Task| it.template.service_annotations.name == unmet.service;
            let awaited = view.tasks().map(AsRef::as_ref).filter(is_awaited);
            let is_late = is_late && granted::Drain::current(view, awaited, now).is_none();
            return Some(if is_late { Verdict::Problem(problem) } else { Verdict::Waits(problem) });
        }
        if let Some(status) = self.volumes.get(name.as_str()) {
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
        let node = slot.tasks.iter().rev().find_map(|task| task.node);
        let why = explain(gap.obstacle);
        let problem = short(&why.to_string(), node.and_then(|node| nodes::cause(view, node)));
        Some(Verdict::Problem(match TaskFault::from(why) {
            // The problem has the code of what went wrong, and not of the restart policy's reaction.
            TaskFault::LastTry { cause } | TaskFault::RestartsExhausted { cause } => {
                problem.with_fault(*cause)
            }
            fault => problem.with_fault(&fault),
        }))
    }
}

fn shortage_advice(name: &str, obstacle: Obstacle<'_>) -> String {
    let see = format!("see `swarm service ps {name}`");
    if obstacle.is_final() {
        return format!("{see}; `swarm service update --force {name}` starts it again");
    }
    see
}

/// Whether a deployment has completed with this task. It has then outlived the crashes before it.
fn has_passed_release(view: &Snapshot, service: &Service, task: &Task) -> bool {
    let annotations = &service.spec.annotations;
    newest(view, annotations.stack()).is_some_and(|deployment| {
        let entry = deployment.service(&annotations.name);
        deployment.status.state == DeploymentState::Completed
            && entry.is_some_and(|(_, status)| status.state == RolloutState::Healthy)
            && task.ran_at <= deployment.meta.updated_at
    })
}

/// How long the tasks of a service may take to start. The time that its dependencies were granted is added.
fn start_timeout(view: &Snapshot, service: &Service) -> Duration {
    let awaited = |it: &&Service| {
        view.service_by_name(&unmet_dependency(view, it)?.service).map(AsRef::as_ref)
    };
    let mut seen = BTreeSet::from([service.id]);
    let dependencies =
        iter::successors(awaited(&service), awaited).take_while(|it| seen.insert(it.id));
    let granted =
        dependencies.chain([service]).map(|it| ServiceSlots::of(view, it).granted_start_time());
    granted.fold(START_TIMEOUT, Duration::saturating_add)
}

/// Why a slot has no task. Only a start that takes too long is reported, so its state is the news.
fn explain(obstacle: Obstacle<'_>) -> Fault {
    let Obstacle::Starting(task) = obstacle else { return obstacle.fault().unwrap_or_default() };
    let status = &task.status;
    let is_assigned = status.state >= TaskState::Assigned;
    let cause = if is_assigned && !status.unhealthy { obstacle.reason() } else { None };
    let text = format!("a task stays in the state {}", status.state.as_str());
    Fault { cause: cause.map(Box::new), ..Fault::note(text) }
}

/// A job whose run a restore has undone has nothing to fix: the next deploy runs it again.
fn paused_update(view: &Snapshot, service: &Service) -> Option<Problem> {
    let update = service.update_status()?;
    if !service.is_paused() || is_undone(view, service) {
        return None;
    }
    let name = &service.spec.annotations.name;
    let (why, fault) = paused_by(update);
    let text = format!("the update of service {name} is paused: {why}");
    let advice = match &update.obstacle {
        Some(obstacle @ RolloutFault::DataChanged { .. }) => {
            format!("update the service again; or, {}", obstacle.to_fault().advice)
        }
        // Its rollback would run the earlier job again, which a restore may have undone.
        _ if service.kind == ServiceKind::OneShot => "fix the job, and deploy it again".to_owned(),
        _ => format!("roll back with `swarm service rollback {name}`, or update the service again"),
    };
    Some(Problem { fault, ..update_warning(service, &text, advice) })
}

/// A node keeps an outdated task of a global service after the update, because the new task fails or cannot
/// be placed there.
fn stuck_catch_up(view: &Snapshot, service: &Service) -> Option<Problem> {
    if !service.spec.mode.is_global() || service.is_updating() {
        return None;
    }
    let live = view.tasks_of_service(&service.id).filter(|it| it.wanted() && !view.is_lost(it));
    let (node, new) = live.filter(|it| !it.is_up_to_date(service)).find_map(|old| {
        let node = old.node?;
        let later =
            view.tasks_of_service_on_node(&service.id, &node).skip_while(|it| it.id != old.id);
        let new = later.filter(|it| it.is_up_to_date(service));
        let stuck = new.filter(|it| is_stuck(it)).max_by_key(|it| it.status.applied_at)?;
        Some((node_name(view, node), stuck))
    })?;
    let name = &service.spec.annotations.name;
    let text = format!("service {name} still runs an outdated task on {node}: {}", ending(new));
    let problem = update_warning(service, &text, format!("see `swarm service ps {name}`"));
    Some(quoting(new.status.fault.as_ref(), problem))
}

/// True if the task has failed, or the scheduler says why it does not place it.
fn is_stuck(task: &Task) -> bool {
    let is_unplaced = task.wanted() && task.status.state < TaskState::Assigned;
    task.has_failed() || is_unplaced && task.status.fault.is_some()
}

fn route_without_port(view: &Snapshot, service: &Service) -> Option<Problem> {
    let mut routes = service.spec.routes().into_iter();
    let error = routes.find_map(|route| route_status::port(view, service, &route).err())?;
    let text =
        format!("the route of service {} has no port: {error}", service.spec.annotations.name);
    let fault = service_fault(service, ProblemKind::Route, &text);
    Some(Problem { key: format!("{}/route", fault.key), ..fault }.with_fault(&error))
}

pub(super) fn closed_route(view: &Snapshot, service: &Service) -> Option<Problem> {
    let why = match view.route_auth(&service.spec) {
        Err(closed) => closed,
        // An auth service that lacks wanted tasks has a problem of its own.
        Ok(auth) => {
            let auth = view.service(&auth.service?);
            let auth = auth.filter(|it| it.is_turned_off() && !service.is_turned_off())?;
            let name = auth.spec.annotations.name.clone();
            route_status::stop_fault(auth).unwrap_or(RouteFault::AuthStopped { service: name })
        }
    };
    let text = format!("the routes of service {} are closed: {why}", service.spec.annotations.name);
    let fault = service_fault(service, ProblemKind::Route, &text);
    Some(Problem { key: format!("{}/login", fault.key), ..fault }.with_fault(&why))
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
             rollback {target}`"
        );
        return advice.into();
    }
    format!("roll back with `swarm stack rollback {target}`, or deploy a fix").into()
}

/// A fault while the service that failed still has a problem. `keys` are those of the other problems.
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
    let failure = status.failures.first();
    text.extend(failure.map(|it| format!(": {it}")));
    for it in status.failures.iter().skip(1).filter(|it| it.is_of_rollback) {
        let failure = DeploymentFailure { fault: without_output(&it.fault), ..it.clone() };
        text += &format!("; {failure}");
    }
    let cause = failure.and_then(|failure| {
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
        fault: failure.map(|it| it.fault.to_fault()),
        ..fault(key, ProblemKind::DeploymentFailed, stack, &text)
    })
}
