//! Finds secrets and configs that no present spec names but that are still needed, by a running
//! task or by the spec that an update may return to.

use swarm_state::Snapshot;
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::task::{ResourceReference, TaskSpec};
use swarm_types::{Change, ObjectId, RequestId};
use tonic::Status;

use super::Control;

impl Control {
    /// Removes a secret or config that nothing needs. `name` finds the object for messages. Returns the
    /// warnings of [`check_removal`]; a retry has none.
    pub(super) async fn remove_unneeded(
        &self,
        request: RequestId,
        (object, change): (ObjectId, Change),
        name: impl FnOnce(&Snapshot) -> Result<String, Status> + Send,
    ) -> Result<Vec<String>, Status> {
        let snapshot = self.view(false).await?.snapshot;
        let warnings = match snapshot.request(&request) {
            Some(_) => Vec::new(),
            None => check_removal(&snapshot, object, &name(&snapshot)?)?,
        };
        self.change(request, Vec::new(), change).await?;
        Ok(warnings)
    }
}

/// Checks the removal of a secret or config. Returns a warning for each service that needs it for a
/// later rollback.
///
/// # Errors
///
/// A task uses the object, or an unfinished update may roll back to it.
pub fn check_removal(
    snapshot: &Snapshot,
    object: ObjectId,
    name: &str,
) -> Result<Vec<String>, Status> {
    let backup = snapshot.cluster().and_then(|cluster| cluster.spec.backup.as_ref());
    let secret = backup.and_then(|backup| snapshot.secret_by_name(&backup.secret));
    if secret.is_some_and(|secret| object == ObjectId::Secret(secret.id)) {
        return Err(Status::failed_precondition(format!(
            "{name} is in use by the cluster's backups: first choose another one with `swarm update \
             --backup-secret`"
        )));
    }
    if snapshot.services().any(|service| names(&service.spec.task, object)) {
        // A present spec names the object. The state rejects the removal, with the names of these
        // services.
        return Ok(Vec::new());
    }
    let mut warnings = Vec::new();
    for service in snapshot.services() {
        let of_service = &service.spec.annotations.name;
        let mut tasks = snapshot.tasks_of_service(&service.id);
        if let Some(task) = tasks.find(|task| task.may_run() && names(task.spec(), object)) {
            return Err(Status::failed_precondition(format!(
                "{name} is in use by task {}: remove it when the update of service {of_service} has \
                 replaced the task",
                task.name()
            )));
        }
        let needs = |spec: &ServiceSpec| {
            let mut secrets =
                spec.certificate_secrets().filter_map(|it| snapshot.secret_by_name(it));
            names(&spec.task, object) || secrets.any(|it| object == ObjectId::Secret(it.id))
        };
        // The state rejects the removal of a secret with a present certificate.
        if needs(&service.spec) || service.previous.as_ref().is_none_or(|back| !needs(&back.spec)) {
            continue;
        }
        if service.is_updating() || service.is_paused() {
            return Err(Status::failed_precondition(format!(
                "{name} is in use by the previous spec of service {of_service}, whose update is not \
                 over: remove it when the update has completed"
            )));
        }
        warnings.push(format!(
            "service {of_service} cannot be rolled back any more: its previous spec needs {name}"
        ));
    }
    Ok(warnings)
}

fn names(spec: &TaskSpec, object: ObjectId) -> bool {
    let container = spec.container();
    match object {
        ObjectId::Secret(id) => {
            container.is_some_and(|it| it.secrets.iter().any(|secret| secret.id == id))
                || spec.references.contains(&ResourceReference::Secret(id))
        }
        ObjectId::Config(id) => {
            container.is_some_and(|it| it.configs.iter().any(|config| config.id == id))
                || spec.references.contains(&ResourceReference::Config(id))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::object::service::{UpdateState, UpdateStatus};
    use swarm_types::spec::service::ServiceSpec;
    use swarm_types::{SecretId, Service};
    use testkit::objects;

    use super::*;
    use crate::testing::World;

    #[tokio::test]
    async fn a_secret_stays_while_an_update_can_be_rolled_back() {
        let mut world = World::new().await;
        let secret: SecretId = world.ids.draw();
        let stored = objects::secret(secret, Default::default());
        world.change(Change::CreateSecret(Box::new(stored))).await;
        let mut spec = ServiceSpec::default();
        "web".clone_into(&mut spec.annotations.name);
        spec.task.references = vec![ResourceReference::Secret(secret)];
        let id = world.ids.draw();
        let service = Service::new(id, spec.clone());
        world.change(Change::CreateService(Box::new(service))).await;
        spec.task.references.clear();
        world.change(Change::UpdateService(id, Box::new(spec))).await;

        let mut removal = Vec::new();
        for state in [UpdateState::Updating, UpdateState::Paused, UpdateState::Completed] {
            let (started_at, completed_at, message) = (None, None, String::new());
            let status =
                UpdateStatus { state, started_at, completed_at, unplaced_tasks: 0, message };
            world.change(Change::SetUpdateStatus(id, Box::new(status))).await;
            let snapshot = world.core.raft.snapshot();
            removal.push(check_removal(&snapshot, ObjectId::Secret(secret), "secret key"));
        }

        let [Err(updating), Err(paused), Ok(warnings)] = &removal[..] else {
            panic!("{removal:?}")
        };
        assert!(updating.message().contains("previous spec of service web"), "{updating}");
        assert_eq!(updating.message(), paused.message());
        assert!(warnings[0].ends_with("its previous spec needs secret key"), "{warnings:?}");
    }
}
