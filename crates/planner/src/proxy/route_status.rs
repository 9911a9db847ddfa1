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
        let certificate_fault =
            certificate.and_then(|it| it.fault()).cloned().map(RouteFault::Certificate);
        // A route shows only its first blocker.
        let blocker = service_blocker(service, &route, shared)
            .or_else(|| proxy.clone())
            .or_else(|| certificate_blocker(view, certificate.map(|it| &**it), now))
            .or_else(|| task_blocker(shared, certificate_fault.clone()));
        let fault = match &blocker {
            Some(blocker) => blocker.fault.clone(),
            // The route is served, but the renewal of its certificate may be failing.
            None => certificate_fault,
        };

        RouteStatus {
            address: route.address(),
            service: service.id,
            service_name: service.spec.annotations.name.clone(),
            stack: service.spec.annotations.stack().to_owned(),
            // 0 stands for a port that is unknown.
            port: shared.port.as_ref().copied().unwrap_or_default(),
            issuer: issued.map(|it| it.source),
            expires_at: issued.map(|it| it.not_after),
            waits_for: blocker.as_ref().map(|it| it.need),
            is_stuck: blocker.as_ref().is_some_and(|it| it.is_stuck),
            faults: Vec::from_iter(fault),
            // `add_requests` fills in these two.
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
    // A node has rejected the last task. That blocks the route only if no other task is healthy.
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

/// `None` if the route has a valid certificate. It is stuck if the last attempt has failed and none follows soon.
fn certificate_blocker(
    view: &Snapshot,
    certificate: Option<&Certificate>,
    now: Timestamp,
) -> Option<Blocker> {
    let Some(certificate) = certificate else {
        return Some(Blocker { need: RouteNeed::Certificate, fault: None, is_stuck: false });
    };
    let is_tried_soon = match &certificate.attempts {
        Some(attempts) => attempts.retry_at.is_some_and(|at| at <= now.after(MAX_RETRY_WAIT)),
        // No attempt has failed since the last success, so no back-off delays the next one.
        None => true,
    };
    // The check has met a proxy that was starting, and the next one follows soon.
    if is_tried_soon && was_checked_too_early(view, certificate) {
        return Some(Blocker { need: RouteNeed::Proxy, fault: None, is_stuck: false });
    }
    if certificate.valid(now).is_some() {
        return None;
    }
    let fault = certificate.fault().cloned().map(RouteFault::Certificate);
    let is_stuck = fault.is_some() && !is_tried_soon;
    Some(Blocker { need: RouteNeed::Certificate, fault, is_stuck })
}

/// Whether the last check of a new host name ran while a proxy was starting. Its error then says nothing
/// about DNS or firewalls.
pub(crate) fn was_checked_too_early(view: &Snapshot, certificate: &Certificate) -> bool {
    let Some(attempts) = &certificate.attempts else { return false };
    // A name is checked before its first certificate is ordered. It has passed if there is a certificate or an
    // order, and `checks` is 0 until a check has failed.
    if certificate.issued.is_some() || attempts.orders > 0 || attempts.checks == 0 {
        return false;
    }
    let Some(proxy) = view.proxy() else { return false };
    // A task that replaces no other is the first proxy on its node.
    let mut first_proxies = view
        .tasks_of_service(&proxy.id)
        .filter(|task| task.wanted() && task.replaces.is_none() && !view.is_lost(task));
    first_proxies.any(|task| {
        // No report says when the proxy has opened its ports, so estimate that time.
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
    let auth = match view.route_auth(&service.spec) {
        Ok(auth) => auth,
        // The login cannot be set up, so the proxy answers all requests with 503.
        Err(fault) => {
            return Some(Blocker { need: RouteNeed::Login, fault: Some(fault), is_stuck: true });
        }
    };
    // Only forward auth depends on another service.
    let auth_service = view.service(&auth.service?)?;
    if runs(view, auth_service) {
        return None;
    }
    // The service itself is down too, and the route reports that instead.
    if !runs(view, service) {
        return None;
    }
    let down = RouteFault::AuthDown { service: auth_service.spec.annotations.name.clone() };
    let fault = stop_fault(auth_service).unwrap_or(down);
    Some(Blocker { need: RouteNeed::Login, fault: Some(fault), is_stuck: false })
}

/// The fault of the routes that need the service; `None` unless it is stopped.
pub(crate) fn stop_fault(service: &Service) -> Option<RouteFault> {
    let annotations = &service.spec.annotations;
    service.is_stopped().then(|| RouteFault::StackStopped {
        service: annotations.name.clone(),
        stack: annotations.stack().to_owned(),
    })
}

/// Adds the route's request counts to its status. A route that is served is marked as failing if most of its
/// requests fail.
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
    // The route names no port, so it uses the one that the tasks' image exposes.
    let mut last_reported = None;
    for task in view.tasks_of_service(&service.id).filter(|task| task.wanted()) {
        if let Some(port) = route.port_of(task)? {
            last_reported = Some(port);
        }
    }
    Ok(last_reported.unwrap_or(0))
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
    let blocker = |fault| Blocker { need: RouteNeed::Proxy, fault, is_stuck: false };
    // The planner has yet to create the proxy.
    let Some(proxy) = view.proxy() else { return Some(blocker(None)) };
    if runs(view, proxy) {
        return None;
    }
    let tasks = Vec::from_iter(view.tasks_of_service(&proxy.id));
    if tasks.is_empty() {
        return Some(blocker(Some(RouteFault::ProxyWithoutTask)));
    }
    // Without a fault, the proxy is still starting.
    let last_fault = tasks.iter().rev().find_map(|task| task.status.fault.as_ref());
    let fault =
        last_fault.map(|fault| RouteFault::ProxyFails { cause: Box::new(fault.to_fault()) });
    Some(blocker(fault))
}
