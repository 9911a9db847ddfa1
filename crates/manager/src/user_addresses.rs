//! The addresses at which users reach the managers.
//!
//! A laptop is usually outside of the nodes' private network, and a CI runner may be inside. So users get
//! both addresses of each manager, and try the public ones first.

use std::net::{IpAddr, SocketAddr};

use swarm_types::Node;

use crate::{Core, ManagerHandle};

impl Core {
    /// The address at which users reach this node, if it is not the advertised one.
    pub(crate) fn public_addr(&self) -> Option<IpAddr> {
        self.raft.snapshot().node(&self.node)?.public_addr()
    }

    /// `HOST:PORT` for a user's first connection to this manager.
    pub(crate) fn address_for_users(&self) -> String {
        let advertised = self.address_of(self.node).unwrap_or_default();
        match self.public_addr().zip(advertised.parse::<SocketAddr>().ok()) {
            Some((ip, socket)) => SocketAddr::new(ip, socket.port()).to_string(),
            None => advertised,
        }
    }

    /// `HOST:PORT` of all managers. A promoted node is listed before it votes, so the command that
    /// promotes it learns of it.
    pub(crate) fn managers_for_users(&self) -> Vec<String> {
        let snapshot = self.raft.snapshot();
        let mut managers: Vec<(&Node, SocketAddr)> = Vec::new();
        for node in snapshot.nodes().filter(|node| node.is_manager()) {
            let in_raft = self.address_of(node.id).and_then(|it| it.parse().ok());
            managers.extend(in_raft.or(node.peer_addr()).map(|address| (node.as_ref(), address)));
        }
        managers.sort_by_key(|(_, address)| *address);
        let public = managers.iter().flat_map(|(node, address)| node.public_sockets(*address));
        let advertised = managers.iter().map(|(_, address)| *address);
        public.chain(advertised).map(|it| it.to_string()).collect()
    }
}

impl ManagerHandle {
    /// The address at which users reach this node, if it is not the advertised one.
    #[must_use]
    pub fn public_addr(&self) -> Option<IpAddr> {
        self.core.public_addr()
    }

    /// `HOST:PORT` at which users reach the managers, public addresses first.
    #[must_use]
    pub fn managers_for_users(&self) -> Vec<String> {
        self.core.managers_for_users()
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::node::NodeRole;
    use swarm_types::{Change, NodeId, OpenSession};

    use crate::testing::{World, manager};

    /// Adds a worker with these addresses on its private network and on its default route.
    async fn add_worker(world: &mut World, advertised: &str, outbound: &str) -> NodeId {
        let mut node = manager(world.ids.draw());
        node.role = NodeRole::Worker;
        node.spec.role = NodeRole::Worker;
        node.description.peer_port = 2377;
        node.description.outbound_addr = outbound.parse().ok();
        let open = OpenSession {
            node: node.id,
            session: world.ids.draw(),
            manager: world.node,
            boot_id: "boot".to_owned(),
            description: Box::new(node.description.clone()),
            addr: advertised.to_owned(),
        };
        let id = node.id;
        world.change(Change::CreateNode(Box::new(node))).await;
        world.change(Change::OpenSession(Box::new(open))).await;
        id
    }

    #[tokio::test]
    async fn promoted_node_is_listed_at_its_public_and_its_private_address() {
        for (advertised, outbound, set, expected) in [
            ("10.0.0.2", "203.0.113.2", "", "203.0.113.2:2377 10.0.0.2:2377"),
            (
                "10.0.0.2",
                "203.0.113.2",
                "100.64.0.2",
                "100.64.0.2:2377 203.0.113.2:2377 10.0.0.2:2377",
            ),
            ("10.0.0.2", "172.31.0.2", "203.0.113.2", "203.0.113.2:2377 10.0.0.2:2377"),
            ("10.0.0.2", "172.31.0.2", "", "10.0.0.2:2377"),
            ("10.0.0.2", "", "10.0.0.2", "10.0.0.2:2377"),
            ("192.0.2.2", "203.0.113.2", "", "192.0.2.2:2377"),
        ] {
            let mut world = World::new().await;
            let own = world.core.managers_for_users();
            let id = add_worker(&mut world, advertised, outbound).await;
            assert_eq!(world.core.managers_for_users(), own);

            let mut spec = world.core.raft.snapshot().node(&id).unwrap().spec.clone();
            spec.role = NodeRole::Manager;
            spec.public_addr = set.parse().ok();
            world.change(Change::UpdateNode(id, spec)).await;

            let mut listed = world.core.managers_for_users();
            listed.retain(|it| !own.contains(it));
            assert_eq!(listed.join(" "), expected);
        }
    }
}
