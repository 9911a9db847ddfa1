//! Finds the containers of the asked node, whether a task or a user owns them.

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::Task;
use swarm_types::lookup::{self, Match, Miss};
use swarm_types::spec::task::NetworkTarget;

use crate::task_lookup::{with_container_name, with_data_hostname};
use crate::{Client, ClientError, LocalTask, Prefer};

/// Selects a container by id, name, default host name or unique start of an id. The name of a service is
/// never taken for the start of an id: `docker exec db` must not reach the container `db12...`.
///
/// # Errors
///
/// [`Miss`]
pub fn pick_container<'a>(all: &'a [LocalTask], wanted: &str) -> Result<&'a LocalTask, Miss> {
    let holders = if all.iter().any(|it| it.task.name() == wanted) {
        Vec::new()
    } else {
        let tasks = all.iter().map(|it| &it.task);
        let mut holders = with_container_name(tasks.clone(), wanted, Prefer::Running);
        holders.extend(with_data_hostname(tasks, wanted));
        holders
    };
    let matches = |it: &&LocalTask| {
        let is_name = it.task.name() == wanted || holders.contains(&it.task.id);
        Match::of(wanted, &it.task.id.to_hex(), is_name)
    };
    let is_service = |it: &LocalTask| it.task.template.service_annotations.name == wanted;
    match lookup::find(all, matches)? {
        (_, Match::IdPrefix) if all.iter().any(is_service) => Err(Miss::Unknown),
        (found, _) => Ok(found),
    }
}

impl Client {
    /// All containers of the asked node, also while no manager answers.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] and the like when the node does not answer.
    pub fn local_containers(&self) -> BoxFuture<'_, Result<Vec<LocalTask>, ClientError>> {
        Box::pin(async move {
            let (tasks, others) = tokio::join!(self.local_tasks(), self.containers());
            let mut tasks = tasks?;
            tasks.retain(|local| local.task.status.container.is_some());
            tasks.extend(others?);
            Ok(tasks)
        })
    }

    /// Fills in the containers whose namespaces a new container shares. `network`, `pid` and
    /// `ipc` are the modes as the user wrote them; only `container:NAME` has an effect.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] when the node has no such container.
    pub async fn share_namespaces(
        &self,
        request: &mut v1::ContainerSettings,
        network: &str,
        pid: &str,
        ipc: &str,
    ) -> Result<(), ClientError> {
        if let Some(other) = self.container_of_mode(network).await? {
            match other.spec().networks.iter().find(|it| it.target == NetworkTarget::Host) {
                Some(host) => request.spec.get_or_insert_default().networks = vec![host.into()],
                None => request.network_of = field::put_id(other.id),
            }
            request.notation.get_or_insert_default().network_mode =
                format!("container:{}", other.id.to_hex());
        }
        if let Some(other) = self.container_of_mode(pid).await? {
            request.options.get_or_insert_default().pid_of = field::put_id(other.id);
        }
        if let Some(other) = self.container_of_mode(ipc).await? {
            request.options.get_or_insert_default().ipc_of = field::put_id(other.id);
        }
        Ok(())
    }

    /// The tasks among the containers that `--volumes-from` names.
    pub(crate) async fn source_tasks(
        &self,
        volumes_from: &[String],
    ) -> Result<Vec<v1::Task>, ClientError> {
        if volumes_from.is_empty() {
            return Ok(Vec::new());
        }
        let all = self.local_containers().await?;
        let names = volumes_from.iter().filter_map(|it| it.split(':').next());
        let sources = names.filter_map(|name| pick_container(&all, name).ok());
        Ok(sources.filter(|it| it.task.service().is_some()).map(|it| (&it.task).into()).collect())
    }

    /// Refuses the `container_name` of a task on the node. The node itself compares only its other containers.
    pub(crate) async fn check_name_is_free(&self, name: &str) -> Result<(), ClientError> {
        if name.is_empty() {
            return Ok(());
        }
        // Plain containers must work while the node changes its role, too.
        let tasks = self.local_tasks().await.unwrap_or_default();
        let mut wanted = tasks.iter().map(|it| &it.task).filter(|task| task.wanted());
        let Some(holder) = wanted.find(|task| task.container_name() == Some(name)) else {
            return Ok(());
        };
        let id = holder.id.to_hex();
        let service = &holder.template.service_annotations.name;
        let status = tonic::Status::already_exists(format!(
            "Conflict. The container name \"/{name}\" is already in use by container \"{id}\" of \
             service {service}: choose another name, or remove that service"
        ));
        Err(ClientError::of(&self.target, status))
    }

    async fn container_of_mode(&self, mode: &str) -> Result<Option<Task>, ClientError> {
        let Some(name) = mode.strip_prefix("container:") else { return Ok(None) };
        let all = self.local_containers().await?;
        // `docker run` would take NOT_FOUND for a missing image.
        let missing = |_| tonic::Status::invalid_argument(format!("No such container: {name}"));
        let found = pick_container(&all, name.trim_start_matches('/')).map_err(missing);
        Ok(Some(found.map_err(|status| ClientError::of(&self.target, status))?.task.clone()))
    }
}
