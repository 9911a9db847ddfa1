//! Containers that belong to no service, on local networks and on attachable ones of the cluster.
//!
//! The node gives them addresses on local networks. For a network of the cluster, the managers make an
//! attachment task, which has the address. The link belongs to the container all the same.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ipnetwork::{IpNetwork, Ipv4Network};
use swarm_net::{Endpoint, InvalidMac, MacAddress};
use swarm_proto::v1;
use swarm_types::lookup::Match;
use swarm_types::object::task::NetworkAttachment;
use swarm_types::spec::network::NetworkSpec;
use swarm_types::text::short_id;
use swarm_types::{Network, NetworkId, TaskId};

use super::local::LocalNetworkError;
use super::model::ClusterNetworks;
use super::{Networks, Shared};
use crate::attachments::AttachError;
use crate::executor::ExecError;

/// A container that joins networks.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) id: TaskId,
    pub(crate) name: String,
    /// Empty if it has none of its own.
    pub(crate) hostname: String,
    /// The addresses that other containers ask for, running or not, each with its network's name.
    pub(crate) reserved: Vec<(String, IpAddr)>,
}

impl Member {
    /// Its aliases on a network. The host name is one of them, if DNS can have that name.
    fn aliases(&self, network: &v1::ContainerNetwork) -> Vec<String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
        let hostname = Some(&self.hostname).filter(|it| !it.is_empty() && it.bytes().all(is_plain));
        network.aliases.iter().chain(hostname).cloned().collect()
    }
}

/// The hardware address that a container asks for on a network.
pub(crate) fn mac_of(wanted: &v1::ContainerNetwork) -> Result<Option<MacAddress>, InvalidMac> {
    Some(wanted.mac_address.as_str()).filter(|it| !it.is_empty()).map(str::parse).transpose()
}

impl Networks {
    /// The networks that exist only on this node.
    #[must_use]
    pub fn local(&self) -> Vec<Network> {
        self.shared.local.list()
    }

    /// Creates a network that exists only on this node.
    ///
    /// # Errors
    ///
    /// [`LocalNetworkError`]. A failed call leaves no part of the network behind.
    pub async fn create(&self, spec: NetworkSpec) -> Result<Network, LocalNetworkError> {
        let mut used: Vec<Ipv4Network> =
            self.shared.received().networks.values().map(|network| network.subnet).collect();
        // Ignore a failure to open the host's network here. Containers report it when they join.
        if let Ok(net) = self.net().await {
            used.push(net.subnet());
            // A macvlan network has the subnet of a link of the host.
            if !spec.is_macvlan() {
                used.extend(net.current_facts().await.subnets);
            }
        }
        self.shared.local.create(spec, &used)
    }

    /// Removes such a network.
    ///
    /// # Errors
    ///
    /// [`LocalNetworkError::InUse`] while a container that runs is on it.
    pub fn remove(&self, id: NetworkId) -> Result<(), LocalNetworkError> {
        self.shared.local.remove(id)
    }

    /// Resolves the name or id of a network to its name; `None` if there is no such network. An unknown
    /// name may belong to a network of the cluster.
    pub(crate) fn name_of(&self, wanted: &str) -> Option<String> {
        let in_cluster = self.shared.attachments().is_some();
        let local = if in_cluster {
            self.find_local(wanted)
        } else {
            self.shared.local.find(wanted).map(|it| it.0)
        };
        let local = local.map(|network| network.spec.annotations.name);
        local.or_else(|| in_cluster.then(|| wanted.to_owned()))
    }

    /// The local network that `wanted` means. A node does not know the names of all networks of its cluster,
    /// and none while its daemon starts. So an id prefix must be at least as long as the short ids in
    /// listings.
    pub(crate) fn find_local(&self, wanted: &str) -> Option<Network> {
        let (network, how) = self.shared.local.find(wanted)?;
        let is_short = how == Match::IdPrefix && wanted.len() < short_id(network.id.as_str()).len();
        (!is_short).then_some(network)
    }

    /// Releases the addresses of all containers on local networks but `running`.
    pub(crate) fn keep_only(&self, running: &[TaskId]) {
        self.shared.local.keep_only(running);
    }

    /// Assigns a container an address on each network, in the given order. Existing addresses stay.
    ///
    /// # Errors
    ///
    /// [`ExecError::Spec`] if a network does not exist or does not take the container.
    pub(crate) async fn join(
        &self,
        member: &Member,
        wanted: &[v1::ContainerNetwork],
    ) -> Result<Vec<NetworkAttachment>, ExecError> {
        let mut joined = Vec::new();
        for network in wanted {
            joined.push(match self.find_local(&network.network) {
                Some(local) => {
                    let names = [member.name.clone(), member.id.short_hex()];
                    let names = names.into_iter().chain(member.aliases(network)).collect();
                    let reserved = member.reserved.iter().filter(|(of, _)| *of == network.network);
                    let reserved: Vec<_> = reserved.map(|(_, address)| *address).collect();
                    let joined =
                        self.shared.local.join(local.id, member.id, network, names, &reserved);
                    joined.map_err(|error| match error {
                        LocalNetworkError::Address { .. } => {
                            ExecError::Failed { verb: "connect", source: Box::new(error) }
                        }
                        error => spec(&error),
                    })?
                }
                None => {
                    let attachment = self.join_cluster(member, network).await?;
                    check_cluster_mac(network, &attachment)?;
                    NetworkAttachment { aliases: network.aliases.clone(), ..attachment }
                }
            });
        }
        if !joined.is_empty() {
            self.shared.changed.notify_one();
        }
        Ok(joined)
    }

    async fn join_cluster(
        &self,
        member: &Member,
        wanted: &v1::ContainerNetwork,
    ) -> Result<NetworkAttachment, ExecError> {
        if let Some(known) = self.shared.known(member.id, wanted) {
            return Ok(known);
        }
        let attachments = self.shared.attachments().clone();
        let missing = || spec(&LocalNetworkError::Missing(wanted.network.clone()));
        let named = v1::ContainerNetwork { aliases: member.aliases(wanted), ..wanted.clone() };
        let joined = attachments.ok_or_else(missing)?.join(member.id, &member.name, &named).await;
        joined.map_err(|error| match error {
            AttachError::Refused(status) => spec(&status.message()),
            error => ExecError::Later { verb: "connect", source: Box::new(error) },
        })
    }

    /// Whether the network exists only on this node.
    pub(crate) fn is_local(&self, id: NetworkId) -> bool {
        self.shared.local.find(id.as_str()).is_some()
    }

    /// Whether the network with this name is a local one, and none of its subnets has the address.
    pub(crate) fn lacks(&self, name: &str, address: IpAddr) -> bool {
        let local = self.find_local(name);
        local.is_some_and(|network| network.ipam.iter().all(|it| !it.subnet.contains(address)))
    }

    /// The host's address of an IP version on a local network that is not internal.
    pub(crate) fn gateway_of(&self, id: NetworkId, version: fn(&IpAddr) -> bool) -> Option<IpAddr> {
        let (network, _) = self.shared.local.find(id.as_str())?;
        if network.spec.internal {
            return None;
        }
        network.ipam.iter().filter_map(|it| it.gateway).find(version)
    }

    /// Releases the addresses of a container on all networks but `retained`.
    ///
    /// # Errors
    ///
    /// [`ExecError::Later`] if the disk fails.
    pub(crate) fn leave(
        &self,
        container: TaskId,
        retained: &[NetworkAttachment],
    ) -> Result<(), ExecError> {
        if self.shared.local.leave(container, retained) {
            self.shared.changed.notify_one();
        }
        let records = self.shared.records.of_container(container);
        for record in records {
            let own = self.shared.find(&record.request.network);
            if own.is_none_or(|id| retained.iter().all(|it| it.network.as_str() != id)) {
                let forgotten = self.shared.records.forget(record.task);
                forgotten.map_err(|source| ExecError::Later {
                    verb: "disconnect",
                    source: Box::new(source),
                })?;
            }
        }
        Ok(())
    }
}

impl Shared {
    /// Id of a network of the cluster by name or id.
    fn find(&self, wanted: &str) -> Option<String> {
        let received = self.received();
        let found = received.networks.values().find(|it| it.name == wanted || it.id == wanted);
        found.map(|network| network.id.clone())
    }

    /// The address that a container has on a network of the cluster since before the daemon started.
    fn known(&self, container: TaskId, wanted: &v1::ContainerNetwork) -> Option<NetworkAttachment> {
        let records = self.records.of_container(container);
        let record = records.into_iter().find(|it| it.request.network == wanted.network)?;
        let id = self.find(&wanted.network)?;
        let received = self.received();
        let network = received.networks.get(&id)?;
        let is_own = |endpoint: &Endpoint| {
            let task = endpoint.task.as_deref();
            task == Some(record.task.as_str()) || task == Some(container.as_str())
        };
        let (address, endpoint) =
            network.endpoints.iter().find(|(_, endpoint)| is_own(endpoint))?;
        let address = IpNetwork::new(IpAddr::V4(*address), network.subnet.prefix()).ok()?;
        let ipv6 = endpoint.ipv6.zip(network.ipv6_gateway);
        let ipv6 = ipv6.and_then(|(own, subnet)| IpNetwork::new(own.into(), subnet.prefix()).ok());
        Some(NetworkAttachment {
            network: id.parse().ok()?,
            addresses: [address].into_iter().chain(ipv6).collect(),
            aliases: wanted.aliases.clone(),
        })
    }

    /// Replaces the ids of attachment tasks with those of their containers, because links carry the
    /// container's id.
    pub(super) fn name_containers(&self, networks: &mut ClusterNetworks) {
        for record in self.records.all().into_iter().filter(|record| record.is_own()) {
            let is_task =
                |endpoint: &Endpoint| endpoint.task.as_deref() == Some(record.task.as_str());
            for network in networks.values_mut().filter(|it| it.endpoints.values().any(is_task)) {
                let endpoints = Arc::make_mut(network).endpoints.values_mut();
                for endpoint in endpoints.filter(|endpoint| is_task(endpoint)) {
                    endpoint.task = Some(record.request.container.clone());
                }
            }
        }
    }
}

/// Other nodes compute hardware addresses from IP addresses, so a container cannot choose one. Tools that
/// recreate a container copy its old address, which does not count as a choice.
fn check_cluster_mac(
    wanted: &v1::ContainerNetwork,
    attachment: &NetworkAttachment,
) -> Result<(), ExecError> {
    let Some(mac) = mac_of(wanted).map_err(|error| spec(&error))? else { return Ok(()) };
    let is_within = |ip: Ipv4Addr| attachment.addresses.iter().any(|it| it.contains(ip.into()));
    if mac.address().is_some_and(is_within) {
        return Ok(());
    }
    Err(spec(&format!(
        "--mac-address is not supported on {}, a network of the cluster: use a network of this node",
        wanted.network
    )))
}

fn spec(why: &dyn ToString) -> ExecError {
    ExecError::Spec { field: "Networks", why: why.to_string() }
}
