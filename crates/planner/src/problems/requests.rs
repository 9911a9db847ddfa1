//! Routes whose visitors mostly get errors.

use swarm_state::Snapshot;
use swarm_types::fault::RouteFault;
use swarm_types::problem::{Problem, ProblemKind};
use swarm_types::route::RESPONSE_TIMEOUT_LABEL;

use super::observations::Observations;
use super::services::closed_route;
use super::wording::service_fault;

/// A problem for each failing route. The problem of its login or its tasks is its cause, if there is one.
pub(super) fn problems(view: &Snapshot, observed: &Observations) -> Vec<Problem> {
    let mut all = Vec::new();
    for (service, route) in view.routes() {
        // The user has stopped the service, and expects the 503.
        if service.is_turned_off() {
            continue;
        }
        let address = route.address();
        let name = &service.spec.annotations.name;
        let Some(why) = observed.requests.fault(service, &address, observed.now) else { continue };
        let advice = match why {
            RouteFault::RequestsTimeOut { .. } => format!(
                "for long polls or slow pages, raise the label {RESPONSE_TIMEOUT_LABEL}; if the service \
                 hangs, see `swarm service logs {name}`"
            ),
            _ => format!("see `swarm service logs {name}`"),
        };
        let text = format!("https://{address} of service {name} fails: {why}");
        let fault = service_fault(service, ProblemKind::RouteFailing, &text).with_fault(&why);
        // `fault.key` is the key of the problem of the service's tasks. `causes` drops it if there is none.
        let cause = match closed_route(view, service) {
            Some(closed) => closed.key,
            None => fault.key,
        };
        all.push(Problem {
            key: format!("route/{address}"),
            advice: advice.into(),
            cause: Some(cause),
            ..fault
        });
    }
    all
}
