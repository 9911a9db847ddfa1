//! Networks: create, list, get, remove.

use swarm_planner::{ConflictPolicy, Submission};
use swarm_proto::{field, v1};
use swarm_state::{Removal, Snapshot};
use swarm_types::object::node::NodeState;
use swarm_types::{Change, NetworkId, ObjectId, RequestId, Task};
use tonic::Status;

use super::{Control, invalid, object_id};

impl Control {
    pub(super) async fn create_network(
        &self,
        request: RequestId,
        spec: Option<v1::NetworkSpec>,
    ) -> Result<v1::CreateNetworkResponse, Status> {
        let id = request.created();
        let spec = field::part(spec, "spec").map_err(invalid)?;
        let submission = Submission::CreateNetwork(id, spec);
        let warnings = self.submit(request, submission, &ConflictPolicy::default()).await?;
        let snapshot = self.core.raft.snapshot();
        let network = snapshot.network(&id).ok_or_else(|| {
            Status::aborted(format!("network {id} was created, and removed right after that"))
        })?;
        Ok(v1::CreateNetworkResponse { network: Some(network.as_ref().into()), warnings })
    }

    pub(super) async fn networks(
        &self,
        request: v1::ListNetworksRequest,
    ) -> Result<v1::ListNetworksResponse, Status> {
        let view = self.view(request.stale).await?;
        Ok(v1::ListNetworksResponse {
            networks: view.snapshot.networks().map(|it| it.as_ref().into()).collect(),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn network(
        &self,
        request: v1::GetNetworkRequest,
    ) -> Result<v1::GetNetworkResponse, Status> {
        let id: NetworkId = object_id(&request.id)?;
        let view = self.view(request.stale).await?;
        let network = view.snapshot.network(&id);
        let network =
            network.ok_or_else(|| Status::not_found(format!("network {id} not found")))?;
        Ok(v1::GetNetworkResponse {
            network: Some(network.as_ref().into()),
            applied_index: view.index(),
            age_ms: view.age_ms,
        })
    }

    pub(super) async fn remove_network(
        &self,
        request: RequestId,
        id: NetworkId,
        removal: Removal,
    ) -> Result<v1::RemoveNetworkResponse, Status> {
        let check = |view: &Snapshot| {
            left_user(view, id).map(Status::failed_precondition).map_or(Ok(()), Err)
        };
        let change = Change::RemoveNetwork(id);
        let warnings =
            self.remove_unneeded(request, ObjectId::Network(id), change, removal, check).await?;
        Ok(v1::RemoveNetworkResponse { warnings })
    }
}

/// Why a network that no service names is still in use, and how to free it. `None` if it is unused,
/// or if only ending tasks use it.
fn left_user(snapshot: &Snapshot, id: NetworkId) -> Option<String> {
    let network = &snapshot.network(&id)?.spec.annotations.name;
    let uses_it = |task: &Task| {
        let has_service = task.service().is_some_and(|it| snapshot.service(&it).is_some());
        !has_service
            && !task.status.state.is_terminal()
            && task.networks.iter().any(|it| it.network == id)
    };
    snapshot.tasks().filter(|task| uses_it(task)).find_map(|task| {
        let node = task.node.and_then(|node| snapshot.node(&node))?;
        let name = task.name();
        let host = &node.description.hostname;
        let kind = if task.service().is_none() { "container" } else { "task" };
        let remedy = match node.status.state {
            NodeState::Down => {
                let remove = super::node::removal_command(snapshot, node);
                let caveat = swarm_planner::removal_caveat(snapshot, node);
                format!(", which is down: if the node does not come back, run `{remove}`{caveat}")
            }
            _ if task.service().is_none() => ": remove the container first".to_owned(),
            _ => return None,
        };
        Some(format!("network {network} is in use by {kind} {name} on node {host}{remedy}"))
    })
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::NodeFault;
    use swarm_types::object::task::NetworkAttachment;
    use swarm_types::spec::Annotations;
    use swarm_types::spec::network::NetworkSpec;
    use swarm_types::{
        AssignTask, ClusterTime, CreateTask, NewTemplate, ServiceId, TaskId, TaskState,
    };

    use super::*;
    use crate::access::Access;
    use crate::testing::{self, World};

    #[tokio::test]
    async fn a_network_that_a_lost_node_holds_names_the_way_out() {
        let mut world = World::new().await;
        world.describe("w2", |_| {}).await;
        let control = Control::new(world.core.clone(), Access::Local);
        let annotations = Annotations { name: "back".to_owned(), ..Annotations::default() };
        let back = NetworkSpec { annotations, ..NetworkSpec::default() };
        let network: NetworkId = {
            let request = world.request();
            control.create_network(request, Some((&back).into())).await.unwrap();
            request.created()
        };
        let request = world.request();
        control.create(request, testing::create(testing::spec("web", 1))).await.unwrap();
        let service: ServiceId = request.created();
        let snapshot = world.core.raft.snapshot();
        let spec_version = snapshot.service(&service).unwrap().meta.spec_version;
        let id: TaskId = world.ids.draw();
        let create = CreateTask {
            id,
            template: NewTemplate::Service { service, spec_version },
            slot: 1,
            node: None,
            desired: TaskState::Running,
            replaces: None,
            start_after: ClusterTime::default(),
            job_iteration: None,
            earlier_attempts: 0,
            is_move: false,
            earlier_starts: Vec::new(),
        };
        let attachment = NetworkAttachment { network, addresses: Vec::new(), aliases: Vec::new() };
        let assign = AssignTask {
            task: id,
            node: world.node,
            primary: None,
            outlives_primary: false,
            generic: Vec::new(),
            message: String::new(),
            volumes: Vec::new(),
        };
        world.change(Change::CreateTask(Box::new(create))).await;
        world.change(Change::SetTaskPending(id, vec![attachment])).await;
        world.change(Change::AssignTask(Box::new(assign))).await;
        world.change(Change::RemoveService(service)).await;
        let held = |world: &World| left_user(&world.core.raft.snapshot(), network);
        assert_eq!(held(&world), None, "the task is about to end");

        let session = snapshot.node(&world.node).unwrap().session.as_ref().map(|it| it.id);

        world
            .change(Change::NodeDown {
                node: world.node,
                session,
                fault: NodeFault::HeartbeatFailure,
            })
            .await;

        let refused =
            control.remove_network(world.request(), network, Removal::Named).await.unwrap_err();
        assert!(
            refused.message().starts_with("network back is in use by task web.1."),
            "{refused}"
        );
        let advice = "run `swarm node demote w2 && swarm node rm w2`";
        assert!(refused.message().ends_with(advice), "{refused}");
    }
}
