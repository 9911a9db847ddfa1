//! `AttachNetwork`: connects a container of another program to an attachable network.
//!
//! The container gets a task without a service, so that planner, networks and names treat it as any
//! other task. Its node ends the task with a report, and the planner deletes it then.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use swarm_proto::{field, v1};
use swarm_raft::Lane;
use swarm_state::Snapshot;
use swarm_types::spec::node::NodeRole;
use swarm_types::spec::task::{
    ContainerRef, NetworkAttachmentConfig, NetworkTarget, TaskRuntime, TaskSpec,
};
use swarm_types::{
    Change, ClusterTime, CreateTask, Group, IdSource, Network, NewTemplate, NodeId, Reason, Task,
    TaskId, TaskState,
};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{Dispatcher, check_epoch};
use crate::errors;

/// Timeout for committing the task, and separately for its assignment.
const DEADLINE: Duration = Duration::from_secs(5);
/// Interval between two checks of the task.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of attachments of one node, so that a hostile node cannot fill the state of the
/// cluster.
const MAX_ATTACHMENTS: usize = 1_000;
/// Maximum number of aliases of one container.
const MAX_ALIASES: usize = 32;

impl Dispatcher {
    pub(super) async fn attach(
        &self,
        node: NodeId,
        snapshot: &Snapshot,
        request: v1::AttachNetworkRequest,
    ) -> Result<v1::AttachNetworkResponse, Status> {
        check_epoch(snapshot, request.epoch)?;
        self.core.require_fit()?;
        self.live(node, &request.session_id)?;
        let id: TaskId = field::id(&request.task, "task").map_err(|error| bad(&error))?;
        let spec = spec(snapshot, request)?;
        match snapshot.task(&id) {
            Some(known) if known.node == Some(node) && *known.spec() == spec => {}
            Some(_) => return Err(Status::already_exists(format!("task {id} exists already"))),
            None => {
                let busy = |_| {
                    Status::unavailable(
                        "too many containers are attaching at the same time: try again",
                    )
                };
                let _turn = timeout(DEADLINE, self.attaching.lock()).await.map_err(busy)?;
                check_limits(&self.core.raft.snapshot(), node, &spec)?;
                // Every attachment adds an entry to the Raft log.
                if !self.core.sessions.admit_reports(node, 1) {
                    let text = "this node is sending too many requests: try again in a few seconds";
                    return Err(Status::resource_exhausted(text));
                }
                self.propose_one(Change::CreateTask(Box::new(new_task(id, node, spec)))).await?;
                tracing::info!(%node, task = %id, "a container joins a network");
            }
        }
        self.assigned(id).await
    }

    /// Waits until the task is assigned. Removes the task if that takes too long.
    async fn assigned(&self, id: TaskId) -> Result<v1::AttachNetworkResponse, Status> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let task = self.core.raft.snapshot().task(&id).cloned();
            if task.as_ref().is_some_and(|task| task.status.state >= TaskState::Assigned) {
                return Ok(v1::AttachNetworkResponse {});
            }
            if Instant::now() >= deadline {
                self.propose_one(Change::SetDesired {
                    task: id,
                    desired: TaskState::Remove,
                    reason: Reason::AttachTimeout,
                })
                .await?;
                return Err(Status::failed_precondition(unassigned(task.as_deref())));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn propose_one(&self, change: Change) -> Result<(), Status> {
        let group =
            Group { request: IdSource::system().draw(), expect: Vec::new(), changes: vec![change] };
        let deadline = Instant::now() + DEADLINE;
        let proposed = self.core.raft.propose(Lane::Control, group, deadline.into_std()).await;
        proposed.map(drop).map_err(|error| errors::not_proposed(&error))
    }
}

/// Refuses another attachment of a node that has its share of the cluster or of the network.
fn check_limits(snapshot: &Snapshot, node: NodeId, spec: &TaskSpec) -> Result<(), Status> {
    let attached = || snapshot.tasks_on_node(&node).take_while(|it| it.service().is_none());
    if attached().count() >= MAX_ATTACHMENTS {
        let text = format!("this node has {MAX_ATTACHMENTS} attached containers already");
        return Err(Status::resource_exhausted(text));
    }
    // A manager could take the addresses anyway, and may be the only node.
    if snapshot.node(&node).is_some_and(|it| it.role == NodeRole::Manager) {
        return Ok(());
    }
    for wanted in &spec.networks {
        let NetworkTarget::Network(id) = wanted.target else { continue };
        let Some(network) = snapshot.network(&id) else { continue };
        let is_on = |task: &Task| task.spec().networks.iter().any(|it| it.target == wanted.target);
        let count = attached().filter(|task| is_on(task)).count();
        if count as u64 >= share(network) {
            return Err(Status::failed_precondition(format!(
                "cannot attach to network {}: this node's {count} containers use half of its \
                 addresses; create a network with a larger subnet",
                network.spec.annotations.name
            )));
        }
    }
    Ok(())
}

/// Maximum number of one node's attachments to a network: half of the addresses of its smallest
/// subnet. The rest is left for services and other nodes. A network that has no subnet yet
/// counts as a /24.
fn share(network: &Network) -> u64 {
    let pools = network.ipam.iter().map(|it| it.range.unwrap_or(it.subnet));
    let bits = pools.map(|pool| (if pool.is_ipv4() { 32_u8 } else { 128 }) - pool.prefix());
    (1_u64 << bits.min().unwrap_or(8).min(32)).div_ceil(2)
}

/// Why the managers did not assign the task.
fn unassigned(task: Option<&Task>) -> String {
    let why = task.and_then(|task| task.status.fault.as_ref());
    let why = why.map(|why| format!(": {}", why.message())).unwrap_or_default();
    format!(
        "the managers did not give the container an address within {} s{why}",
        DEADLINE.as_secs()
    )
}

fn new_task(id: TaskId, node: NodeId, spec: TaskSpec) -> CreateTask {
    CreateTask {
        id,
        template: NewTemplate::Attachment(Box::new(spec)),
        slot: 0,
        node: Some(node),
        desired: TaskState::Running,
        replaces: None,
        start_after: ClusterTime::default(),
        job_iteration: None,
        earlier_attempts: 0,
        is_move: false,
        earlier_starts: Vec::new(),
    }
}

fn spec(snapshot: &Snapshot, request: v1::AttachNetworkRequest) -> Result<TaskSpec, Status> {
    let v1::AttachNetworkRequest { container, network, aliases, address, ipv6_address, .. } =
        request;
    let network = attachable(snapshot, &network)?;
    let has_valid_aliases =
        aliases.len() <= MAX_ALIASES && aliases.iter().all(|alias| is_container_name(alias));
    if !is_container_name(&container) || !has_valid_aliases {
        return Err(bad(&format!(
            "a container name must have 1 to 253 of the characters a-z, A-Z, 0-9, _, . and -, and \
             a container can have at most {MAX_ALIASES} aliases"
        )));
    }
    if !address.is_empty() && address.parse::<Ipv4Addr>().is_err() {
        return Err(bad(&format!("{address:?} is not an IPv4 address")));
    }
    if !ipv6_address.is_empty() && ipv6_address.parse::<Ipv6Addr>().is_err() {
        return Err(bad(&format!("{ipv6_address:?} is not an IPv6 address")));
    }
    let wanted = NetworkAttachmentConfig {
        target: NetworkTarget::Network(network.id),
        aliases,
        addresses: [address, ipv6_address].into_iter().filter(|it| !it.is_empty()).collect(),
        ..NetworkAttachmentConfig::default()
    };
    Ok(TaskSpec {
        runtime: TaskRuntime::Attachment(ContainerRef { id: container }),
        networks: vec![wanted],
        ..TaskSpec::default()
    })
}

fn is_container_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    (1..=253).contains(&name.len()) && name.bytes().all(is_plain)
}

/// The network with that name or id. Nodes may only attach containers to networks for which a user
/// has allowed it.
fn attachable<'a>(snapshot: &'a Snapshot, wanted: &str) -> Result<&'a Network, Status> {
    let by_id = || snapshot.network(&wanted.parse().ok()?);
    let network = snapshot.network_by_name(wanted).or_else(by_id);
    let network = network.ok_or_else(|| {
        Status::not_found(format!(
            "network {wanted} not found: `swarm network ls` on a manager lists them"
        ))
    })?;
    let name = &network.spec.annotations.name;
    if snapshot.fork_of(network.spec.annotations.stack()).is_some() {
        return Err(Status::failed_precondition(format!(
            "network {name} belongs to a fork, which reaches no other container: use `swarm run --like SERVICE`"
        )));
    }
    if network.spec.attachable {
        return Ok(network);
    }
    Err(Status::failed_precondition(format!(
        "network {name} is not attachable: only services can use it; create one with \
         `swarm network create --attachable`"
    )))
}

fn bad(error: &impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::network::{IpamConfig, NetworkSpec};
    use tonic::Code;

    use super::*;
    use crate::testing::{World, manager};

    #[tokio::test]
    async fn worker_gets_half_of_the_addresses_of_a_network() {
        let mut world = World::new().await;
        let mut spec = NetworkSpec { attachable: true, ..NetworkSpec::default() };
        "back".clone_into(&mut spec.annotations.name);
        let mut network = Network::new(world.ids.draw(), spec);
        let subnet = "10.9.0.0/29".parse().unwrap();
        let reserved = Default::default();
        network.ipam = vec![IpamConfig { subnet, range: None, gateway: None, reserved }];
        world.change(Change::CreateNetwork(Box::new(network))).await;
        let network = "back".to_owned();
        let container = "mine".to_owned();
        let request = v1::AttachNetworkRequest { network, container, ..Default::default() };
        let spec = super::spec(&world.core.raft.snapshot(), request).unwrap();

        for _ in 0..4 {
            check_limits(&world.core.raft.snapshot(), world.node, &spec).unwrap();
            let task = new_task(world.ids.draw(), world.node, spec.clone());
            world.change(Change::CreateTask(Box::new(task))).await;
        }

        let view = world.core.raft.snapshot();
        check_limits(&view, world.node, &spec).unwrap();
        let successor = Change::CreateNode(Box::new(manager(world.ids.draw())));
        let view =
            view.after(&[successor, Change::SetNodeRole(world.node, NodeRole::Worker)]).unwrap();
        let refusal = check_limits(&view, world.node, &spec).unwrap_err();
        assert!(refusal.message().contains("half of its addresses"), "{refusal}");
        check_limits(&view, world.ids.draw(), &spec).unwrap();
    }

    #[tokio::test]
    async fn only_attachable_networks_take_containers() {
        let mut world = World::new().await;
        for (name, attachable) in [("back", true), ("closed", false)] {
            let mut spec = NetworkSpec { attachable, ..NetworkSpec::default() };
            name.clone_into(&mut spec.annotations.name);
            let network = Network::new(world.ids.draw(), spec);
            world.change(Change::CreateNetwork(Box::new(network))).await;
        }
        let view = world.core.raft.snapshot();
        let back = view.network_by_name("back").unwrap().id;
        let ask = |network: &str, container: &str, address: &str| {
            let request = v1::AttachNetworkRequest {
                network: network.to_owned(),
                container: container.to_owned(),
                address: address.to_owned(),
                ..v1::AttachNetworkRequest::default()
            };
            spec(&view, request).map_err(|refusal| refusal.code())
        };

        for name in ["back", back.as_str()] {
            let networks = ask(name, "default-mine", "10.0.0.9").unwrap().networks;
            assert_eq!(networks[0].target, NetworkTarget::Network(back));
        }
        assert_eq!(ask("closed", "mine", ""), Err(Code::FailedPrecondition));
        assert_eq!(ask("other", "mine", ""), Err(Code::NotFound));
        for (container, address) in [("", ""), ("a b", ""), ("mine", "10.0.0")] {
            assert_eq!(ask("back", container, address), Err(Code::InvalidArgument), "{container}");
        }
    }
}
