//! Networks. Only the labels of their spec change; names, identifiers and the mesh are claims.

use std::collections::BTreeMap;

use swarm_types::spec::Annotations;
use swarm_types::spec::network::IpamConfig;
use swarm_types::spec::service::PublishMode;
use swarm_types::{Network, NetworkId, Node, ObjectId, Refusal};

use super::{Txn, Writer, invalid};

impl Txn {
    pub(super) fn create_network(&mut self, network: &Network) -> Result<(), Refusal> {
        self.need_absent::<Network>(network.id)?;
        self.need_own_subnets(network.id, &network.ipam)?;
        self.create(network.clone())
    }

    pub(super) fn set_network(
        &mut self,
        id: NetworkId,
        ipam: &[IpamConfig],
        vnis: &[u32],
        driver_options: &BTreeMap<String, String>,
    ) -> Result<(), Refusal> {
        let old = self.need::<Network>(id)?;
        self.need_own_subnets(id, ipam)?;
        let ipam = ipam.to_vec();
        let vnis = vnis.to_vec();
        let driver_options = driver_options.clone();
        self.update(Network { ipam, vnis, driver_options, ..(**old).clone() }, Writer::Planner)
    }

    pub(super) fn set_network_labels(
        &mut self,
        id: NetworkId,
        labels: &Annotations,
    ) -> Result<(), Refusal> {
        let mut network = Network::clone(self.need::<Network>(id)?);
        network.spec.annotations.copy_labels(labels);
        self.update(network, Writer::User)
    }

    pub(super) fn remove_network(&mut self, id: NetworkId) -> Result<(), Refusal> {
        let network = self.need::<Network>(id)?;
        if network.spec.annotations.fields.predefined {
            return invalid(format!("network {id} is predefined and cannot be removed"));
        }
        let ingress = network.spec.ingress;
        self.need_unused(ObjectId::Network(id))?;
        if ingress {
            self.need_no_ingress_port(id)?;
            self.detach_nodes(id)?;
        }
        self.need_no_address(id)?;
        self.remove::<Network>(id)
    }

    /// Releases the nodes' own addresses on the ingress network, which exist only to serve its ports.
    fn detach_nodes(&mut self, id: NetworkId) -> Result<(), Refusal> {
        let is_on = |node: &Node| node.attachments.iter().any(|it| it.network == id);
        let nodes = self.tables.nodes.into_iter().map(|(_, node)| node);
        let attached: Vec<_> = nodes.filter(|node| is_on(node)).cloned().collect();
        for node in attached {
            let mut node = Node::clone(&node);
            node.attachments.retain(|it| it.network != id);
            self.update(node, Writer::Report)?;
        }
        Ok(())
    }

    /// Two allocators that do not know of each other must not hand out one subnet twice.
    fn need_own_subnets(&self, id: NetworkId, ipam: &[IpamConfig]) -> Result<(), Refusal> {
        for (other, network) in &self.tables.networks {
            if *other == id {
                continue;
            }
            let taken = ipam.iter().find(|our| network.ipam.iter().any(|it| it.overlaps(our)));
            if let Some(config) = taken {
                let name = &network.spec.annotations.name;
                let subnet = config.subnet;
                return invalid(format!("subnet {subnet} overlaps with that of network {name}"));
            }
        }
        Ok(())
    }

    fn need_no_address(&self, id: NetworkId) -> Result<(), Refusal> {
        let user = self.tables.address_holder(id);
        user.map_or(Ok(()), |user| self.network_in_use(id, user))
    }

    /// Ports that are not allocated yet count too, because they cannot be allocated without the routing mesh.
    fn need_no_ingress_port(&self, id: NetworkId) -> Result<(), Refusal> {
        let user = self.tables.services.into_iter().find(|(_, service)| {
            let mut ports = service.spec.endpoint.ports.iter().chain(&service.endpoint.ports);
            ports.any(|port| port.mode == PublishMode::Ingress)
        });
        user.map_or(Ok(()), |(user, _)| self.network_in_use(id, ObjectId::Service(*user)))
    }

    fn network_in_use(&self, id: NetworkId, user: ObjectId) -> Result<(), Refusal> {
        let by_task = matches!(user, ObjectId::Task(_));
        Err(Refusal::InUse { object: ObjectId::Network(id), user: self.describe(user), by_task })
    }
}
