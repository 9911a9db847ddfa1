//! The port probe: a routed task without a health check stays STARTING until its port accepts connections,
//! with the scheme that the proxy would use.
//!
//! The probe has no time limit and stops no task. The managers apply the progress deadline.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use swarm_net::port_probe::PortState;
use swarm_types::fault::TaskFault;
use swarm_types::route::Scheme;
use swarm_types::{Task, TaskState, TaskStatus};
use tokio::time::sleep;

use super::watch::{Age, Seen, first};
use crate::executor::{ExecError, Executor};

/// The pause between two probes grows with the age of the task, within these bounds.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Age from which the status names the closed port. A shorter wait is part of a normal start.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// Revision of the status at which the reports end. Each report restarts the managers' deadline.
const MAX_REVISION: u64 = 20;
/// Maximum number of listening addresses in the status.
const MAX_LISTED: usize = 8;

/// The port that a task without a health check must open; `None` unless the task is routed and starting.
pub(super) fn awaited(task: &Task, status: &TaskStatus) -> Option<u16> {
    if status.state != TaskState::Starting {
        return None;
    }
    let container = status.container.as_ref()?;
    let route = task.template.service_annotations.fields.routes.first()?;
    route.port.or_else(|| route.port_among(&container.image.as_ref()?.ports).ok())
}

/// Waits until the container ends, the port accepts a connection, or `status` needs another fault.
pub(super) async fn until_changed<E: Executor>(
    executor: &E,
    task: &Task,
    port: u16,
    status: &TaskStatus,
    age: Age,
) -> Result<Seen, ExecError> {
    let probing = async {
        loop {
            let fault = match probe(executor, task, port).await {
                Ok(None) => return Seen::Healthy,
                Ok(Some(fault)) => fault,
                Err(error) => TaskFault::PortNotProbed { port, cause: Box::new(error.fault()) },
            };
            let is_new = status.fault.as_ref() != Some(&fault);
            if age.now() >= REPORT_DELAY && status.revision < MAX_REVISION && is_new {
                return Seen::PortClosed(fault);
            }
            sleep((age.now() / 8).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    };
    first(executor, task, probing).await
}

/// Returns why the proxy could not use the port.
async fn probe<E: Executor>(
    executor: &E,
    task: &Task,
    port: u16,
) -> Result<Option<TaskFault>, ExecError> {
    if let PortState::Closed(listeners) = executor.probe_port(task, port).await? {
        return Ok(Some(closed(port, &listeners)));
    }
    let label = task.template.service_annotations.fields.routes.first().and_then(|it| it.scheme);
    let mismatch = match label {
        Some(Scheme::Https) => TaskFault::PortLacksTls { port },
        // A plain server logs a handshake as a bad request, so only ports such as 443 and 8443 get one.
        None if port % 1000 == 443 => TaskFault::PortHasTls { port },
        None | Some(Scheme::Http) => return Ok(None),
    };
    let spoken = executor.probe_scheme(task, port).await?;
    Ok((spoken != task.template.scheme()).then_some(mismatch))
}

fn closed(port: u16, listeners: &BTreeSet<SocketAddr>) -> TaskFault {
    let mut listed: Vec<_> = listeners.iter().take(MAX_LISTED).map(ToString::to_string).collect();
    listed.extend((listeners.len() > MAX_LISTED).then(|| "...".to_owned()));
    let on_other_address = listeners.iter().any(|it| it.port() == port);
    TaskFault::PortClosed { port, listeners: listed, on_other_address }
}
