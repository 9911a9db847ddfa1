//! The questions about a node: drain and activate.

use std::collections::BTreeSet;

use swarm_client::{Client, ClientError, ClusterVolume, Consistency, TaskFilter};
use swarm_types::spec::node::{Availability, NodeSpec};
use swarm_types::{Node, Task};

use super::{Question, Refusal, Write, names, tasks};

pub(super) async fn drain(client: &Client, id: &str) -> Result<Question, Refusal> {
    let (node, others) = read(client, id).await?;
    let filter = TaskFilter { nodes: vec![node.id], ..TaskFilter::default() };
    let own = client.tasks(&filter, Consistency::Linearizable).await?.value;
    let volumes = client.cluster_volumes(Consistency::Linearizable).await?.value;
    let effects = drain_effects(&node, &others, &own, &volumes);
    question(node, Availability::Drain, "Drain", effects)
}

pub(super) async fn activate(client: &Client, id: &str) -> Result<Question, Refusal> {
    let effects = vec![
        "The node will take tasks again: those of global services, and those that wait for a node."
            .to_owned(),
    ];
    question(read(client, id).await?.0, Availability::Active, "Activate", effects)
}

fn drain_effects(
    node: &Node,
    others: &[Node],
    own: &[Task],
    volumes: &[ClusterVolume],
) -> Vec<String> {
    let pinned: Vec<&ClusterVolume> =
        volumes.iter().filter(|it| it.node == Some(node.id) && it.volume.copy.has_data()).collect();
    let has_room = others.iter().any(Node::takes_tasks);
    let fate = |task: &Task| match task {
        it if it.template.global => "stop, because their services are global",
        it if pinned.iter().any(|listed| it.mounts_volume(listed.volume.name())) => {
            "stop until this node is active again, because their volumes are here"
        }
        _ if has_room => "move to other nodes, as far as these can take them",
        _ => "find no other node, because none is active",
    };
    let running: Vec<&Task> = own.iter().filter(|it| it.wanted() && it.may_run()).collect();
    let mut effects = vec!["The node will take no tasks until you activate it.".to_owned()];
    for outcome in running.iter().map(|it| fate(it)).collect::<BTreeSet<_>>() {
        let group = running.iter().filter(|it| fate(it) == outcome);
        let services: BTreeSet<String> =
            group.clone().map(|it| it.template.service_annotations.name.clone()).collect();
        let count = tasks(group.count() as u64);
        let services = names(&Vec::from_iter(services));
        effects.push(format!("Tasks of {services} will {outcome} ({count})."));
    }
    if !pinned.is_empty() {
        effects.push(format!(
            "To move the volumes too, run `swarm node update --availability drain --move-volumes {}`.",
            node.reference(others.iter().chain([node]))
        ));
    }
    effects
}

/// The node with this id, and all other nodes.
async fn read(client: &Client, id: &str) -> Result<(Node, Vec<Node>), Refusal> {
    let mut nodes = client.nodes(Consistency::Linearizable).await?.value;
    let index = nodes.iter().position(|node| node.id.as_str() == id);
    let index =
        index.ok_or_else(|| ClientError::not_found("node", id, std::iter::empty::<&str>()))?;
    Ok((nodes.swap_remove(index), nodes))
}

fn question(
    node: Node,
    availability: Availability,
    verb: &str,
    effects: Vec<String>,
) -> Result<Question, Refusal> {
    if node.spec.availability == availability {
        return Err(Refusal::outdated());
    }
    let spec = Box::new(NodeSpec { availability, ..node.spec.clone() });
    let title = format!("{verb} {}", node.description.hostname);
    let version = node.meta.spec_version;
    Ok(Question { title, effects, version, write: Write::UpdateNode(Box::new(node), spec) })
}
