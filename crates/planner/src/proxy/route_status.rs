//! Says for each route whether the proxy serves it, and why not.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::fault::RouteFault;
use swarm_types::object::certificate::Certificate;
use swarm_types::route::{Route, RouteNeed, RouteStatus};
use swarm_types::{ClusterTime, Service, TaskState, Timestamp};

use crate::RequestSeries;

/// A route counts as stuck if the next attempt for its certificate is further away than this.
const MAX_RETRY_WAIT: Duration = Duration::from_secs(120);

/// How long the first task of the proxy on a node may take to pull its image and start.
const PROXY_START_TIME: Duration = Duration::from_secs(120);
/// How long a proxy that runs may take to open its ports.
const PROXY_LISTEN_TIME: Duration = Duration::from_secs(5);

/// Something that keeps the proxy from serving a route.
#[derive(Clone)]
struct Blocker {
    need: RouteNeed,
    fault: Option<RouteFault>,
    is_stuck: bool,
}

/// The part of the status that all routes of a service share. Computing it reads every task and user.
struct ServiceStatus {
    port: Result<u16, RouteFault>,
    runs: bool,
    rejection: Option<RouteFault>,
    login: Option<Blocker>,
}

/// The state of every route, sorted by host name and path. `now` is the time of the wall clock.
#[must_use]
pub fn route_statuses(view: &Snapshot, now: Timestamp) -> Vec<RouteStatus> {
    let proxy = proxy_blocker(view);
    let mut services = BTreeMap::new();
    let statuses = view.routes().map(|(service, route)| {
        let shared = services.entry(service.id).or_insert_with(|| ServiceStatus {
            port: port(view, service, &route),
            runs: runs(view, service),
            rejection: rejection(view, service),
            login: login_blocker(view, service),
        });
        let certificate = view.certificate_by_name(route.host.as_str());
        let issued = certificate.and_then(|it| it.issued.as_ref());
        let last_fault =
            certificate.and_then(|it| it.fault()).cloned().map(RouteFault::Certificate);
        let blocker = service_blocker(service, &route, shared)
            .or_else(|| proxy.clone())
            .or_else(|| certificate_blocker(view, certificate.map(|it| &**it), now))
            .or_else(|| task_blocker(shared, last_fault.clone()));

        RouteStatus {
            address: route.address(),
            service: service.id,
            service_name: service.spec.annotations.name.clone(),
            stack: service.spec.annotations.stack().to_owned(),
            port: shared.port.as_ref().copied().unwrap_or_default(),
            issuer: issued.map(|it| it.source),
            expires_at: issued.map(|it| it.not_after),
            waits_for: blocker.as_ref().map(|it| it.need),
            is_stuck: blocker.as_ref().is_some_and(|it| it.is_stuck),
            faults: Vec::from_iter(blocker.map_or(last_fault, |it| it.fault)),
            requests: Default::default(),
            is_failing: false,
        }
    });
    statuses.collect()
}

/// What the service itself lacks for the route. It comes before the blockers of the proxy and the certificate.
fn service_blocker(service: &Service, route: &Route, status: &ServiceStatus) -> Option<Blocker> {
    if let Some(fault) = stop_fault(service) {
        return Some(Blocker { need: RouteNeed::Task, fault: Some(fault), is_stuck: false });
    }
    if let Err(fault) = &status.port {
        return Some(Blocker { need: RouteNeed::Port, fault: Some(fault.clone()), is_stuck: true });
    }
    // A name that only redirects needs no login.
    if route.redirect_to.is_none() && status.login.is_some() {
        return status.login.clone();
    }
    let rejection = status.rejection.clone()?;
    task_blocker(status, Some(rejection))
}

/// `None` if the service has a healthy task.
fn task_blocker(status: &ServiceStatus, fault: Option<RouteFault>) -> Option<Blocker> {
    if status.runs {
        return None;
    }
    Some(Blocker { need: RouteNeed::Task, fault, is_stuck: false })
}

fn certificate_blocker(
    view: &Snapshot,
    certificate: Option<&Certificate>,
    now: Timestamp,
) -> Option<Blocker> {
    let Some(certificate) = certificate else {
        return Some(Blocker { need: RouteNeed::Certificate, fault: None, is_stuck: false });
    };
    let attempts = certificate.attempts.as_ref();
    let is_retried_late =
        attempts.is_some_and(|it| it.retry_at.is_none_or(|at| at > now.after(MAX_RETRY_WAIT)));
    // The check has met a proxy that was starting, and the next one follows soon.
    if !is_retried_late && was_checked_too_early(view, certificate) {
        return Some(Blocker { need: RouteNeed::Proxy, fault: None, is_stuck: false });
    }
    if certificate.valid(now).is_some() {
        return None;
    }
    let fault = certificate.fault().cloned().map(RouteFault::Certificate);
    let is_stuck = is_retried_late && fault.is_some();
    Some(Blocker { need: RouteNeed::Certificate, fault, is_stuck })
}

/// Whether the last check of a new host name ran while a proxy was starting. Its error then says nothing
/// about DNS or firewalls.
pub(crate) fn was_checked_too_early(view: &Snapshot, certificate: &Certificate) -> bool {
    let Some(attempts) = &certificate.attempts else { return false };
    // The name is past its first checks, or has had none.
    if certificate.issued.is_some() || attempts.orders > 0 || attempts.checks == 0 {
        return false;
    }
    let tasks = view.proxy().into_iter().flat_map(|it| view.tasks_of_service(&it.id));
    let mut first = tasks.filter(|it| it.wanted() && it.replaces.is_none() && !view.is_lost(it));
    first.any(|task| {
        let listens_at = if task.status.state == TaskState::Running {
            task.ran_at.after(PROXY_LISTEN_TIME)
        } else {
            task.meta.created_at.after(PROXY_START_TIME)
        };
        attempts.last_at < task.meta.wall_time(listens_at)
    })
}

/// `None` unless a login keeps all clients from the service.
fn login_blocker(view: &Snapshot, service: &Service) -> Option<Blocker> {
    let (fault, is_stuck) = match view.route_auth(&service.spec) {
        Err(closed) => (closed, true),
        Ok(auth) => {
            let idle =
                view.service(&auth.service?).filter(|it| !runs(view, it) && runs(view, service))?;
            let down = RouteFault::AuthDown { service: idle.spec.annotations.name.clone() };
            (stop_fault(idle).unwrap_or(down), false)
        }
    };
    Some(Blocker { need: RouteNeed::Login, fault: Some(fault), is_stuck })
}

/// The fault of the routes that need the service; `None` unless it is stopped.
pub(crate) fn stop_fault(service: &Service) -> Option<RouteFault> {
    let annotations = &service.spec.annotations;
    service.is_stopped().then(|| RouteFault::StackStopped {
        service: annotations.name.clone(),
        stack: annotations.stack().to_owned(),
    })
}

/// Adds the route's request counts to its status.
pub fn add_requests(
    view: &Snapshot,
    route: &mut RouteStatus,
    series: &RequestSeries,
    now: ClusterTime,
) {
    let key = (route.service, route.address.clone());
    route.requests = series.last_minute(&key, now);
    if route.waits_for.is_none()
        && let Some(service) = view.service(&route.service)
        && let Some(fault) = series.fault(service, &route.address, now)
    {
        route.faults.insert(0, fault);
        route.is_failing = true;
    }
}

/// The port of the service's tasks; 0 while no task has reported one. Fails if any task has none.
pub(crate) fn port(view: &Snapshot, service: &Service, route: &Route) -> Result<u16, RouteFault> {
    if let Some(port) = route.port {
        return Ok(port);
    }
    let mut tasks = view.tasks_of_service(&service.id).filter(|task| task.wanted());
    tasks.try_fold(0, |known, task| Ok(route.port_of(task)?.unwrap_or(known)))
}

/// Why a node rejected the last task that has ended, such as an image without a single port.
fn rejection(view: &Snapshot, service: &Service) -> Option<RouteFault> {
    let statuses = view.tasks_of_service(&service.id).map(|task| &task.status);
    let last = statuses.filter(|status| status.state.is_terminal()).last()?;
    if last.state != TaskState::Rejected {
        return None;
    }
    let fault = last.fault.as_ref()?;
    Some(RouteFault::TaskRejected { cause: Box::new(fault.to_fault()) })
}

/// Whether the service has a healthy task.
pub(crate) fn runs(view: &Snapshot, service: &Service) -> bool {
    view.tasks_of_service(&service.id).any(|task| task.status.is_healthy() && !view.is_lost(task))
}

/// `None` if the proxy runs on at least one node.
fn proxy_blocker(view: &Snapshot) -> Option<Blocker> {
    let service = view.proxy();
    if service.is_some_and(|it| runs(view, it)) {
        return None;
    }
    let tasks = Vec::from_iter(service.into_iter().flat_map(|it| view.tasks_of_service(&it.id)));
    let fault = match tasks.iter().rev().find_map(|task| task.status.fault.as_ref()) {
        Some(fault) => Some(RouteFault::ProxyFails { cause: Box::new(fault.to_fault()) }),
        None => (service.is_some() && tasks.is_empty()).then_some(RouteFault::ProxyWithoutTask),
    };
    Some(Blocker { need: RouteNeed::Proxy, fault, is_stuck: false })
}
