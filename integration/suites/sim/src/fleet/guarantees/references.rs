//! G5: a network or secret stays while a task, a service or a rollback needs it.

use swarm_state::Snapshot;
use swarm_types::Object;
use swarm_types::object::deployment::DeploymentState;
use swarm_types::spec::task::{NetworkTarget, TaskSpec};

use super::{Command, Guarantees};

impl Guarantees {
    /// `view` is the state after the removal.
    pub(super) fn check_removal(
        &mut self,
        view: &Snapshot,
        object: &Object,
        command: Option<&Command>,
    ) {
        let (name, [of_previous, of_revision]) = match object {
            Object::Network(it) => (
                &it.spec.annotations.name,
                ["network-of-previous-spec-removed", "network-of-revision-removed"],
            ),
            Object::Secret(it) => (
                &it.spec.annotations.name,
                ["secret-of-previous-spec-removed", "secret-of-revision-removed"],
            ),
            _ => return,
        };
        let is_needed = |spec: &TaskSpec| match object {
            Object::Network(network) => {
                spec.networks.iter().any(|it| it.target == NetworkTarget::Network(network.id))
            }
            Object::Secret(secret) => {
                spec.container().unwrap().secrets.iter().any(|it| it.id == secret.id)
            }
            _ => false,
        };
        for service in view.services() {
            let user = &service.spec.annotations.name;
            let mut tasks = view.tasks_of_service(&service.id);
            if is_needed(&service.spec.task) || tasks.any(|it| it.may_run() && is_needed(it.spec()))
            {
                self.fail("removed-in-use", &(name, user));
            }
            let is_allowed = !service.is_updating() && command.is_some_and(|it| it.warns_of(user));
            if !is_allowed && service.previous_spec().is_some_and(|it| is_needed(&it.task)) {
                self.fail(of_previous, &(name, user));
            }
        }
        let targets = view.deployments().filter(|it| it.status.state == DeploymentState::Completed);
        let mut specs = targets.flat_map(|it| &it.services).filter_map(|it| it.spec.as_ref());
        if specs.any(|it| is_needed(&it.task)) {
            self.fail(of_revision, name);
        }
    }
}
