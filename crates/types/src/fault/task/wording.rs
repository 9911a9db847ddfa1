//! Those sentences of task faults that depend on their details.

use super::TaskFault;
use crate::fault::{Refusals, Tie};
use crate::image::ImageRef;
use crate::route::PORT_LABEL;
use crate::signal;
use crate::spec::service::DependencyCondition;

/// A process that a signal killed exits with this code plus the signal's number.
const SIGNALED: i32 = 128;
const UNHEALTHY: &str = "dockerexec: unhealthy container";

pub(super) fn exit(code: i32) -> String {
    match code.checked_sub(SIGNALED).and_then(signal::name) {
        Some(signal) => format!("non-zero exit ({code}): SIG{signal}"),
        None => format!("non-zero exit ({code})"),
    }
}

pub(super) fn unhealthy(exit_code: Option<i32>) -> String {
    match exit_code {
        Some(code) => format!("non-zero exit ({code}): {UNHEALTHY}"),
        None => UNHEALTHY.to_owned(),
    }
}

pub(super) fn closed_port(port: u16, listeners: &[String]) -> String {
    let listed = if listeners.is_empty() { "no port".to_owned() } else { listeners.join(", ") };
    format!("waiting for port {port}: the task listens on {listed}")
}

pub(super) fn closed_port_advice(
    port: u16,
    listeners: &[String],
    on_other_address: bool,
) -> String {
    if listeners.is_empty() {
        String::new()
    } else if on_other_address {
        format!("let it listen on 0.0.0.0:{port}")
    } else {
        format!("let it listen on 0.0.0.0:{port}, or set the label {PORT_LABEL}")
    }
}

/// Names the registry, because `swarm login` alone logs in to Docker Hub.
pub(super) fn login_advice(image: &str, has_login: bool) -> String {
    let image = image.parse::<ImageRef>().ok();
    let registry = image.as_ref().map_or("REGISTRY", ImageRef::domain);
    let cause = if has_login {
        "the login of the service has expired or has no access:"
    } else {
        "if it is private,"
    };
    format!("{cause} run `swarm login {registry}`, then deploy with `--with-registry-auth`")
}

pub(super) const fn goal(condition: DependencyCondition) -> &'static str {
    match condition {
        DependencyCondition::Started => "run",
        DependencyCondition::Healthy => "be healthy",
        DependencyCondition::Completed => "complete",
    }
}

pub(super) fn awaited_primary(
    service: &str,
    condition: DependencyCondition,
    slot: Option<u64>,
    on_node: bool,
) -> String {
    let place = match slot {
        Some(slot) => format!(" in slot {slot}"),
        None if on_node => " on this node".to_owned(),
        None => String::new(),
    };
    format!("waiting for service {service} to {}{place}", goal(condition))
}

/// Empty if the cause has its own advice: placing the primary again wouldn't fix such a cause.
pub(super) fn sidecar_advice(primary: &str, cause: &TaskFault) -> String {
    if cause.to_fault().best_advice().is_empty() {
        format!("`swarm service update --force {primary}` places both again")
    } else {
        String::new()
    }
}

pub(super) fn remaining(refused: &Refusals) -> String {
    if refused.is_empty() { String::new() } else { format!("; of the remaining nodes: {refused}") }
}

/// A move needs both nodes.
pub(super) fn gathering_advice(first: &Tie, second: &Tie, absent: Option<&Tie>) -> String {
    match absent {
        None => format!("run `swarm volume move {} {}`", second.data, first.node),
        Some(Tie { data, node, .. }) => format!(
            "{node} does not answer; start it again, or see `swarm volume inspect {data}` for other copies"
        ),
    }
}
