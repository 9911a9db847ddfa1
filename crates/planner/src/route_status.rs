//! Says for each route whether the proxy serves it, and why not.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_state::Snapshot;
use swarm_types::route::{Route, RouteStatus, UnknownPort};
use swarm_types::{ClusterTime, Service, TaskState, Timestamp, proxy};

use crate::RequestHistory;

/// A route counts as stuck if the next attempt for its certificate is further away than this.
const MAX_RETRY_WAIT: Duration = Duration::from_secs(120);

/// Something that keeps the proxy from serving a route.
#[derive(Clone)]
struct Blocker {
    waits_for: &'static str,
    error: String,
    is_stuck: bool,
}

/// The part of the status that all routes of a service share. Computing it reads every task and user.
struct ServiceStatus {
    port: Result<u16, UnknownPort>,
    runs: bool,
    rejection: Option<String>,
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
        let last_error = certificate.and_then(|it| it.error()).unwrap_or_default().to_owned();
        let attempts = certificate.and_then(|it| it.attempts.as_ref());
        let is_retried_late =
            attempts.is_some_and(|it| it.retry_at.is_none_or(|at| at > now.after(MAX_RETRY_WAIT)));
        let uncertified = certificate.and_then(|it| it.valid(now)).is_none().then(|| Blocker {
            waits_for: "the certificate",
            error: last_error.clone(),
            is_stuck: is_retried_late && !last_error.is_empty(),
        });
        let port = shared.port.clone();
        let no_port = port.as_ref().err().map(|error| Blocker {
            waits_for: "a port",
            error: error.to_string(),
            is_stuck: true,
        });
        let idle = (!shared.runs).then(|| Blocker {
            waits_for: RouteStatus::NO_TASK,
            error: last_error.clone(),
            is_stuck: false,
        });
        let rejected = idle.clone().zip(shared.rejection.clone());
        let rejected = rejected.map(|(idle, error)| Blocker { error, ..idle });
        let login = shared.login.clone().filter(|_| route.redirect_to.is_none());
        let blocker =
            no_port.or(login).or(rejected).or_else(|| proxy.clone()).or(uncertified).or(idle);
        let Blocker { waits_for, error, is_stuck } =
            blocker.unwrap_or(Blocker { waits_for: "", error: last_error, is_stuck: false });
        RouteStatus {
            address: route.address(),
            service: service.id,
            service_name: service.spec.annotations.name.clone(),
            stack: service.spec.annotations.stack().to_owned(),
            port: port.unwrap_or_default(),
            issuer: issued.map(|it| it.source),
            expires_at: issued.map(|it| it.not_after),
            waits_for: waits_for.to_owned(),
            error,
            is_stuck,
            requests: Default::default(),
            is_failing: false,
        }
    });
    statuses.collect()
}

/// `None` unless a login keeps all clients from the service.
fn login_blocker(view: &Snapshot, service: &Service) -> Option<Blocker> {
    let (error, is_stuck) = match view.route_auth(&service.spec) {
        Err(closed) => (closed.to_string(), true),
        Ok(auth) => {
            let idle =
                view.service(&auth.service?).filter(|it| !runs(view, it) && runs(view, service))?;
            (format!("auth service {} has no healthy task", idle.spec.annotations.name), false)
        }
    };
    Some(Blocker { waits_for: "its login", error, is_stuck })
}

/// Adds the route's request counts to its status.
pub fn add_requests(route: &mut RouteStatus, history: &RequestHistory, now: ClusterTime) {
    let key = (route.service, route.address.clone());
    route.requests = history.last_minute(&key, now);
    if let Some(tally) = history.failing(&key, now).filter(|_| route.waits_for.is_empty()) {
        let separator = if route.error.is_empty() { "" } else { "; " };
        route.error = format!("{tally} got a 5xx or no answer{separator}{}", route.error);
        route.is_failing = true;
    }
}

/// The port of the service's tasks; 0 while no task has reported one. Fails if any task has none.
pub(crate) fn port(view: &Snapshot, service: &Service, route: &Route) -> Result<u16, UnknownPort> {
    if let Some(port) = route.port {
        return Ok(port);
    }
    let tasks = view.tasks_of_service(&service.id).filter(|task| task.wanted());
    let ports = tasks.map(|task| route.port_of(task));
    ports.filter(|port| *port != Err(UnknownPort::NotReported)).try_fold(0, |_, port| port)
}

/// Why a node rejected the last task that has ended, such as an image without a single port.
fn rejection(view: &Snapshot, service: &Service) -> Option<String> {
    let statuses = view.tasks_of_service(&service.id).map(|task| &task.status);
    let last = statuses.filter(|status| status.state.is_terminal()).last()?;
    (last.state == TaskState::Rejected).then(|| last.error())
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
    let cause = match tasks.iter().rfind(|task| task.status.fault.is_some()) {
        Some(task) => Some(task.status.error()),
        None if service.is_some() && tasks.is_empty() => {
            Some("it has no task yet, or no node meets --proxy-constraint".to_owned())
        }
        None => None,
    };
    let error = cause.map(|cause| {
        format!("the proxy does not run: {cause}; see `swarm service ps {}`", proxy::NAME)
    });
    Some(Blocker { waits_for: "the proxy", error: error.unwrap_or_default(), is_stuck: false })
}
