//! A deployment as JSON. Its sentences are those of the table and the result that a deploy prints.

use serde_json::{Value, json};
use swarm_client::deployment_report::status;
use swarm_types::object::deployment::{
    DeployAction, DeploymentFailure, DeploymentView, RolloutState, ServiceView,
};

use super::fault;

/// The fields of the event `deployment`.
pub(crate) fn json(deployment: &DeploymentView) -> Value {
    json!({
        "Stack": deployment.stack,
        "Revision": deployment.revision,
        "State": deployment.state.as_str(),
        "Services": Vec::from_iter(deployment.services.iter().map(|it| service(deployment, it))),
        "Failures": Vec::from_iter(deployment.failures.iter().map(failure)),
    })
}

fn service(deployment: &DeploymentView, service: &ServiceView) -> Value {
    let image = |image: &str| (!image.is_empty()).then(|| image.to_owned());
    json!({
        "Name": service.name,
        "Action": action(service.action),
        "State": state(service.state),
        "Status": status(deployment, service),
        "OldImage": image(&service.old_image),
        "NewImage": image(&service.new_image),
        "Desired": service.desired,
        "Serving": service.serving,
        "Ready": service.ready,
        "Fault": service.waits_for.as_ref().filter(|it| !it.code.is_empty()).map(fault),
    })
}

fn failure(failure: &DeploymentFailure) -> Value {
    json!({
        "Service": Some(&failure.service).filter(|it| !it.is_empty()),
        "Task": failure.task.map(|it| it.to_string()),
        "OfRollback": failure.is_of_rollback,
        "Message": failure.to_string(),
        "Fault": fault(&failure.fault.to_fault()),
    })
}

/// The name of an action in JSON.
pub(crate) const fn action(action: DeployAction) -> &'static str {
    match action {
        DeployAction::Keep => "keep",
        DeployAction::Await => "await",
        DeployAction::Create => "create",
        DeployAction::Update => "update",
        DeployAction::Remove => "remove",
    }
}

const fn state(state: RolloutState) -> &'static str {
    match state {
        RolloutState::Unchanged => "unchanged",
        RolloutState::InProgress => "in progress",
        RolloutState::Healthy => "healthy",
        RolloutState::Failed => "failed",
        RolloutState::RollingBack => "rolling back",
        RolloutState::RolledBack => "rolled back",
        RolloutState::Retained => "not rolled back",
        RolloutState::Cancelled => "cancelled",
    }
}
