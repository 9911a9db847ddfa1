//! Problems of services that are not jobs, and of deployments.
//!
//! The tasks of a service make at most one problem. Its key stays when a shortage becomes a crash loop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::convergence::ending;
use swarm_types::fault::{Output, RouteFault, TaskFault};
use swarm_types::object::deployment::DeploymentState;
use swarm_types::problem::{Problem, ProblemKind, Severity};
use swarm_types::spec::service::{DependencyCondition, ServiceMode};
use swarm_types::{Deployment, NodeId, Service, Task, TaskState};

use super::failovers::ended_lease;
use super::slot::{Gap, Slot};
use super::{Observations, fault, nodes, service_fault, service_key, volumes};
use crate::crash::CrashRule;
use crate::deployment::jobs::cancellation;
use crate::deployment::no_suitable_node;
use crate::node_names::node_name;
use crate::orchestrate::dependencies::unmet_dependency;
use crate::orchestrate::eligibility::global_slots;
use crate::orchestrate::roll_forward::awaited_order;
use crate::volumes::folders;
use crate::{VolumeState, VolumeStatus, route_status};

/// How long a task may take to start while nothing fails: for the pull, and for the services that it
/// depends on. The start period of its health check is added.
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
    for service in view.services().filter(|service| service.job.is_none()) {
        match review.tasks(service) {
            Some(Verdict::Problem(mut problem)) => {
                if let Some(advice) = folders::advice(view, service) {
                    problem.text = problem.text.replace(&format!("; {advice}"), "");
                    problem.advice = advice;
                }
                all.push(problem);
            }
            Some(Verdict::Waits(problem)) => waiting.push(problem),
            None => {}
        }
        all.extend(paused_update(service).or_else(|| stuck_catch_up(view, service)));
        all.extend(route_without_port(view, service));
        all.extend(closed_route(view, service));
    }
    let keys: BTreeSet<String> = all.iter().map(|problem| problem.key.clone()).collect();
    all.extend(waiting.into_iter().filter(|it| it.cause.iter().any(|key| keys.contains(key))));
    all.extend(view.newest_deployments().filter_map(|it| failed_deployment(it, &keys)));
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
        let is_global = service.spec.mode.is_global();
        let nodes = is_global.then(|| global_slots(self.view, service).unwrap_or_default());
        let desired = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas,
            _ => nodes.as_ref().map_or(0, |nodes| nodes.len() as u64),
        };
        if desired == 0 {
            return is_global.then(|| self.without_node(service)).flatten().map(Verdict::Problem);
        }
        if let Some(problem) = ended_lease(self.view, service, self.observed.now) {
            return Some(Verdict::Problem(problem));
        }
        let slots = self.slots(service, nodes.as_ref());
        let problem = self.crash_loop(service, &slots).or_else(|| self.unhealthy(service, &slots));
        let Some(mut problem) = problem else { return self.shortage(service, &slots, desired) };
        problem.cause = problem.cause.or_else(|| self.missing_dependency(service));
        Some(Verdict::Problem(problem))
    }

    /// Key of a service that this one depends on, and that has no healthy task.
    fn missing_dependency(&self, service: &Service) -> Option<String> {
        let dependencies = service.spec.depends_on.iter();
        let servers = dependencies.filter(|it| it.condition != DependencyCondition::Completed);
        let mut servers = servers.filter_map(|it| self.view.service_by_name(&it.service));
        let missing = servers.find(|it| !route_status::runs(self.view, it))?;
        Some(service_key(&missing.spec.annotations.name))
    }

    /// `nodes` are those on which a global service should run.
    fn slots(&self, service: &'v Service, nodes: Option<&BTreeSet<NodeId>>) -> Vec<Slot<'v>> {
        let mut slots = BTreeMap::<(u64, Option<NodeId>), Vec<&'v Task>>::new();
        for task in self.view.tasks_of_service(&service.id).map(Arc::as_ref) {
            let node = task.node.filter(|_| nodes.is_some());
            let is_elsewhere = nodes.zip(node).is_some_and(|(nodes, node)| !nodes.contains(&node));
            if task.desired < TaskState::Remove && !is_elsewhere {
                slots.entry((task.slot, node)).or_default().push(task);
            }
        }
        let rule = CrashRule::of(service);
        slots.into_values().filter_map(|tasks| Slot::new(tasks, rule)).collect()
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
            advice: "see `swarm node ls`; correct its constraints, or label a node".to_owned(),
            cause: tasks().find_map(|task| nodes::cause(view, task.node?)),
            ..service_fault(service, ProblemKind::ShortOfTasks, &text)
        })
    }

    fn crash_loop(&self, service: &Service, slots: &[Slot<'_>]) -> Option<Problem> {
        let crashes = slots.iter().find_map(|slot| slot.crashes(self.observed.now))?;
        let name = &service.spec.annotations.name;
        let last = *crashes.first()?;
        let is_killed = last.status.container.as_ref().is_some_and(|it| it.out_of_memory);
        let memory = if is_killed { " (out of memory)" } else { "" };
        // A global service often fails on one node only, such as for a port of its host.
        let node = last.node.filter(|_| service.spec.mode.is_global());
        let place = node.map(|it| format!(" on {}", node_name(self.view, it))).unwrap_or_default();
        let text = format!("service {name} is in a crash loop{place}{memory}: {}", ending(last));
        Some(Problem {
            since: crashes.last().map(|first| self.observed.wall(first.status.applied_at)),
            advice: format!("see `swarm service logs {name}` and `swarm service ps {name}`"),
            cause: last.node.and_then(|node| nodes::cause(self.view, node)),
            ..service_fault(service, ProblemKind::CrashLoop, &text)
        })
    }

    /// The output of the health check follows the first colon of the text. Viewers do not get it.
    fn unhealthy(&self, service: &Service, slots: &[Slot<'_>]) -> Option<Problem> {
        let mut tasks = slots.iter().filter_map(|slot| slot.unhealthy(self.view));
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
        if let Some(TaskFault::Unhealthy { output: Output(output), .. }) = &task.status.fault
            && !output.is_empty()
        {
            text += &format!(": {output}");
        }
        Some(Problem {
            since: Some(self.observed.wall(task.status.applied_at)),
            advice: format!(
                "see `swarm service logs {name}`; `swarm task restart {reference}` replaces the task"
            ),
            ..service_fault(service, ProblemKind::Unhealthy, &text)
        })
    }

    fn shortage(&self, service: &Service, slots: &[Slot<'_>], desired: u64) -> Option<Verdict> {
        let view = self.view;
        let name = &service.spec.annotations.name;
        let gaps: Vec<(&Slot<'_>, Gap)> =
            slots.iter().filter_map(|slot| Some((slot, slot.gap(view)?))).collect();
        let running = (slots.len() - gaps.len()) as u64;
        let (slot, gap) = gaps.into_iter().min_by_key(|(_, gap)| (gap.is_starting, gap.since))?;
        if running >= desired || cancellation(view, service).is_some() {
            return None;
        }
        let short = |why: &str, cause: Option<String>| {
            let text = format!("service {name} runs {running} of {desired} tasks: {why}");
            Problem {
                since: Some(self.observed.wall(gap.since)),
                advice: if slot.has_given_up() {
                    format!(
                        "see `swarm service ps {name}`; `swarm service update --force {name}` starts it again"
                    )
                } else {
                    format!("see `swarm service ps {name}`")
                },
                cause,
                ..service_fault(service, ProblemKind::ShortOfTasks, &text)
            }
        };
        if let Some(why) = awaited_order(view, service) {
            return Some(Verdict::Problem(short(&why, None)));
        }
        let is_late = self.observed.now.since(gap.since) >= start_timeout(service);
        if let Some(unmet) = unmet_dependency(view, service) {
            let problem = short(&unmet.fault.message(), Some(service_key(&unmet.service)));
            return Some(if is_late { Verdict::Problem(problem) } else { Verdict::Waits(problem) });
        }
        let problem = match self.volumes.get(name.as_str()) {
            Some(status) => {
                let why = format!("waiting for volume {}", status.volume.name());
                // A move or a restore stops the tasks for a while, which is not a problem in itself.
                let is_due = is_late || status.problem.is_some();
                is_due.then(|| short(&why, Some(volumes::key(&status.volume))))
            }
            None => (is_late || !gap.is_starting)
                .then(|| short(&gap.why, slot.node().and_then(|node| nodes::cause(view, node)))),
        };
        problem.map(Verdict::Problem)
    }
}

fn start_timeout(service: &Service) -> Duration {
    let check = service.spec.task.container().and_then(|it| it.healthcheck.as_ref());
    START_TIMEOUT.saturating_add(check.map_or(Duration::ZERO, |it| it.start_period))
}

fn paused_update(service: &Service) -> Option<Problem> {
    let update = service.update_status().filter(|_| service.is_paused())?;
    let name = &service.spec.annotations.name;
    let text = format!("the update of service {name} is paused: {}", update.message());
    let advice = format!("update the service again, or run `swarm service rollback {name}`");
    Some(update_warning(service, &text, advice))
}

/// A node keeps an outdated task of a global service after the update, because the new task fails or cannot
/// be placed there.
fn stuck_catch_up(view: &Snapshot, service: &Service) -> Option<Problem> {
    if !service.spec.mode.is_global() || service.is_updating() {
        return None;
    }
    let live = view.tasks_of_service(&service.id).filter(|it| it.wanted() && !view.is_lost(it));
    let (node, why) = live.filter(|it| !it.is_up_to_date(service)).find_map(|old| {
        let node = old.node?;
        let later =
            view.tasks_of_service_on_node(&service.id, &node).skip_while(|it| it.id != old.id);
        let new = later.filter(|it| it.is_up_to_date(service));
        let obstacles = new.filter_map(|it| Some((it.status.applied_at, obstacle(it)?)));
        let (_, why) = obstacles.max_by_key(|(at, _)| *at)?;
        Some((node_name(view, node), why))
    })?;
    let name = &service.spec.annotations.name;
    let text = format!("service {name} still runs an outdated task on {node}: {why}");
    Some(update_warning(service, &text, format!("see `swarm service ps {name}`")))
}

/// Why a task has failed, or why the scheduler does not place it.
fn obstacle(task: &Task) -> Option<String> {
    if task.has_failed() {
        return Some(ending(task));
    }
    let is_unplaced = task.wanted() && task.status.state < TaskState::Assigned;
    task.status.fault.as_ref().filter(|_| is_unplaced).map(TaskFault::message)
}

fn update_warning(service: &Service, text: &str, advice: String) -> Problem {
    let fault = service_fault(service, ProblemKind::UpdatePaused, text);
    Problem {
        key: format!("{}/update", fault.key),
        severity: Severity::Warning,
        advice,
        cause: Some(service_key(&service.spec.annotations.name)),
        ..fault
    }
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
            let is_stopped = |it: &Service| it.spec.mode == ServiceMode::Replicated { replicas: 0 };
            let auth =
                view.service(&auth.service?).filter(|it| is_stopped(it) && !is_stopped(service))?;
            RouteFault::AuthStopped { service: auth.spec.annotations.name.clone() }
        }
    };
    let text = format!("the routes of service {} are closed: {why}", service.spec.annotations.name);
    let fault = service_fault(service, ProblemKind::Route, &text);
    Some(Problem { key: format!("{}/login", fault.key), ..fault }.with_fault(&why))
}

/// A fault while the service that failed still has a problem. `keys` are those of the other problems.
fn failed_deployment(deployment: &Deployment, keys: &BTreeSet<String>) -> Option<Problem> {
    let stack = deployment.stack();
    let revision = deployment.revision;
    let status = &deployment.status;
    let outcome = match status.state {
        DeploymentState::Failed | DeploymentState::NotRolledBack => "was not rolled back",
        DeploymentState::RolledBack => "was rolled back",
        _ => return None,
    };
    let mut text = format!("revision {revision} of stack {stack} failed and {outcome}");
    let failure = status.failures.first();
    text.extend(failure.map(|it| format!(": {it}")));
    text.extend(status.failures.iter().filter(|it| it.is_of_rollback).map(|it| format!("; {it}")));
    let advice = if status.state == DeploymentState::RolledBack
        || deployment.is_first
        || deployment.is_rollback
    {
        format!(
            "`swarm stack status {stack}` says what to do; the next deployment clears this problem"
        )
    } else {
        format!("deploy a fix, or go back with `swarm stack rollback {stack}`")
    };
    let candidates = failure.map(|it| service_key(&it.service));
    let mut candidates = candidates.into_iter().flat_map(|key| [key.clone(), key + "/update"]);
    let cause = candidates.find(|key| keys.contains(key));
    let is_broken = status.state != DeploymentState::RolledBack && cause.is_some();
    Some(Problem {
        severity: if is_broken { Severity::Fault } else { Severity::Warning },
        stack: stack.to_owned(),
        since: Some(deployment.meta.wall_updated_at()),
        advice,
        cause,
        ..fault(format!("stack/{stack}"), ProblemKind::DeploymentFailed, stack, &text)
    })
}
