//! The containers and nodes that are on a network.

use std::collections::{BTreeMap, BTreeSet};

use swarm_client::{Consistency, LocalTask, TaskFilter};
use swarm_types::{NodeId, Task};

use crate::api::{Api, containers};
use crate::http::ApiError;
use crate::schema::network::{Member, Network, Peer};

/// The network with the running containers of this node that are on it.
pub(super) async fn with_members(api: &Api, mut network: Network) -> Result<Network, ApiError> {
    let mut members = BTreeMap::new();
    for local in containers::own(&api.client).await? {
        members.extend(member(&local, &network).map(|it| (local.task.id.to_hex(), it)));
    }
    let attachments = api.client.attachments().await?;
    for attachment in attachments.iter().filter(|it| network.id == it.network_id.as_str()) {
        if let Some(link) = attachment.links.first() {
            let member = entry(&attachment.container, "", &link.mac, &link.address);
            members.insert(attachment.container.clone(), member);
        }
    }
    network.containers = Some(members);
    if network.scope == "swarm" {
        network.peers = peers(api, &network).await;
    }
    Ok(network)
}

/// The entry of a container or task; `None` unless it runs on the network.
fn member(local: &LocalTask, network: &Network) -> Option<Member> {
    let task = &local.task;
    let id = network.id.as_str();
    if let Some(container) = &local.container {
        let own = container.endpoints.iter().find(|it| {
            if it.network_id.is_empty() {
                network.scope == "local" && network.name == it.network
            } else {
                it.network_id == id.as_bytes()
            }
        })?;
        let address = format!("{}/{}", own.address, own.prefix_length);
        let member = entry(&task.docker_name(), &own.id, &own.mac_address, &address);
        return Some(Member { ipv6_address: own.ipv6_address.clone(), ..member });
    }
    let attachment = task.networks.iter().find(|it| it.network.as_str() == id)?;
    let address = attachment.addresses.iter().find(|it| it.is_ipv4());
    let address = address.map(ToString::to_string).unwrap_or_default();
    let ipv6 = attachment.addresses.iter().find(|it| it.is_ipv6());
    let ipv6_address = ipv6.map(ToString::to_string).unwrap_or_default();
    let member = Member { ipv6_address, ..entry(&task.docker_name(), "", "", &address) };
    (!task.status.state.is_terminal()).then_some(member)
}

fn entry(name: &str, endpoint: &str, mac: &str, address: &str) -> Member {
    Member {
        name: name.to_owned(),
        endpoint_id: endpoint.to_owned(),
        mac_address: mac.to_owned(),
        ipv4_address: address.to_owned(),
        ipv6_address: String::new(),
    }
}

/// The nodes with tasks on a network, as Docker shows them; none on a worker, which does not know them.
async fn peers(api: &Api, network: &Network) -> Vec<Peer> {
    let all = TaskFilter::default();
    let (tasks, nodes) = tokio::join!(
        api.client.tasks(&all, Consistency::Stale),
        api.client.nodes(Consistency::Stale)
    );
    let (Ok(tasks), Ok(nodes)) = (tasks, nodes) else { return Vec::new() };
    let is_on = |task: &&Task| {
        task.may_run() && task.networks.iter().any(|it| network.id == it.network.as_str())
    };
    let on: BTreeSet<NodeId> = tasks.value.iter().filter(is_on).filter_map(|it| it.node).collect();
    let nodes = nodes.value.iter().filter(|node| on.contains(&node.id));
    nodes
        .map(|node| Peer { name: node.description.hostname.clone(), ip: node.status.addr.clone() })
        .collect()
}
