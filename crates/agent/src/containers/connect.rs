//! The networks, ports and addresses of a container.

use std::net::{IpAddr, Ipv6Addr};

use ipnetwork::IpNetwork;
use sha2::{Digest, Sha256};
use swarm_net::{Attached, MacAddress, Mode, netns};
use swarm_proto::v1::local_container::Phase;
use swarm_proto::v1::{ContainerEndpoint, ContainerNetwork, NetworkAttachmentConfig};
use swarm_proto::{DecodeError, field};
use swarm_types::TaskId;
use swarm_types::spec::service::PortConfig;
use swarm_types::spec::task::{self, NetworkTarget};
use swarm_types::unsupported::is_endpoint_setting;
use tracing::warn;

use super::owner::Owner;
use super::{ContainerError, Parts, host_binding, links, peers, records};
use crate::executor::plain::{ConnectOptions, NetworkOf};
use crate::executor::{ExecError, config};
use crate::network::{Member, mac_of};

/// The default network, for a container that names no other.
pub(super) const BRIDGE: &str = "bridge";
const ON_HOST: &str =
    "container cannot be disconnected from host network or connected to host network";

impl Parts {
    /// The name of the network that a container asks for by name or id.
    fn network_name(&self, wanted: &str) -> Result<String, ContainerError> {
        if wanted == BRIDGE {
            return Ok(BRIDGE.to_owned());
        }
        self.networks.name_of(wanted).ok_or_else(|| ContainerError::NoNetwork(wanted.to_owned()))
    }

    /// A network that a container asks for, by its name. Refuses settings that cannot work.
    pub(super) fn checked(
        &self,
        wanted: ContainerNetwork,
    ) -> Result<ContainerNetwork, ContainerError> {
        let network = self.network_name(&wanted.network)?;
        mac_of(&wanted).map_err(|error| ContainerError::Invalid(error.to_string()))?;
        if let Some(key) = wanted.driver_options.keys().find(|key| is_endpoint_setting(key)) {
            let why =
                format!("not supported yet: DriverOpts {key} of network {network} (leave it out)");
            return Err(ContainerError::Invalid(why));
        }
        let ipv6 = &wanted.ipv6_address;
        if !ipv6.is_empty() && ipv6.parse::<Ipv6Addr>().is_err() {
            return Err(ContainerError::Invalid(format!("invalid IPv6 address: {ipv6}")));
        }
        let fixed = [&wanted.address, ipv6].map(|it| it.parse::<IpAddr>().ok());
        if let Some(address) =
            fixed.into_iter().flatten().find(|it| self.networks.lacks(&network, *it))
        {
            return Err(ContainerError::Invalid(format!(
                "invalid config for network {network}: invalid endpoint settings:\nno configured \
                 subnet or ip-range contain the IP address {address}"
            )));
        }
        if network == BRIDGE {
            if !wanted.address.is_empty() || !wanted.ipv6_address.is_empty() {
                let why = "user specified IP address is supported on user defined networks only";
                return Err(ContainerError::Invalid(why.to_owned()));
            }
            let mut linked = wanted.links.iter().map(|link| links::split(link).0);
            if let Some(name) = linked.find(|it| peers::find(&self.peers.borrow(), it).is_none()) {
                let why = format!("could not get container for {name}: No such container: {name}");
                return Err(ContainerError::Invalid(why));
            }
        }
        Ok(ContainerNetwork { network, ..wanted })
    }
}

impl Owner {
    /// Connects a container that runs to its networks. Keeps the addresses that it has.
    pub(super) async fn connect(&mut self) -> Result<(), ExecError> {
        self.connect_in(Phase::Running).await
    }

    /// Connects a container that runs, or one that is about to start with [`Phase::Created`].
    pub(super) async fn connect_in(&mut self, phase: Phase) -> Result<(), ExecError> {
        let request = self.record.settings.clone().unwrap_or_default();
        let networks = &self.parts.networks;
        let executor = &self.parts.executor;
        if let Some(of) = self.network_of() {
            let is_there = netns::number(&networks.netns(of.container)).is_some();
            return if is_there { Ok(()) } else { Err(not_running(of.container)) };
        }
        let (bridge, others): (Vec<_>, Vec<_>) =
            self.networks().into_iter().partition(|it| it.network == BRIDGE);
        self.task.networks = networks.join(&self.member(), &others).await?;
        let hosts = self.hosts_of_links();
        let options = ConnectOptions {
            ranges: &request.port_ranges,
            bridge: bridge.first().map(|it| Mode::Bridge { mac: mac_of(it).ok().flatten() }),
            hosts: hosts.clone(),
            aliases: self.aliases_of_links(),
            is_starting: phase == Phase::Created,
        };
        let task = host_binding::apply(&self.task, &networks.local(), !bridge.is_empty());
        let attached = executor.connect_plain(&task, options).await?;
        networks.leave(self.id(), &self.task.networks)?;
        self.live.endpoints = self.endpoints(attached.as_ref()).await?;
        let ports = config::bound(&task, attached.as_ref());
        let has_ipv6 = attached.is_some_and(|it| it.has_ipv6);
        self.live.ports = by_version(ports, has_ipv6);
        self.live.hosts = hosts;
        Ok(())
    }

    fn member(&self) -> Member {
        let peers = self.parts.peers.borrow();
        let others = peers.iter().filter(|(id, _)| **id != self.id());
        let hostname = self.task.spec().container().map(|spec| spec.hostname.clone());
        Member {
            id: self.id(),
            name: self.task.template.service_annotations.name.clone(),
            hostname: hostname.unwrap_or_default(),
            reserved: others.flat_map(|(_, peer)| peer.fixed.clone()).collect(),
        }
    }

    /// The links of the container, which has just been connected.
    async fn endpoints(
        &self,
        attached: Option<&Attached>,
    ) -> Result<Vec<ContainerEndpoint>, ExecError> {
        let networks = &self.parts.networks;
        let mut attachments = self.task.networks.iter();
        let mut endpoints = Vec::new();
        for wanted in self.networks() {
            let chosen = mac_of(&wanted).ok().flatten();
            let (id, address, prefix, gateway, chosen) = if wanted.network == BRIDGE {
                let prefix = networks.subnet().await?.prefix();
                let Some(attached) = attached else { continue };
                (None, attached.address, prefix, attached.gateway, chosen)
            } else {
                let Some(attachment) = attachments.next() else { break };
                let id = attachment.network;
                let own = attachment.addresses.first();
                let address = own.map(IpNetwork::ip);
                let prefix = own.map_or(0, IpNetwork::prefix);
                let chosen = if networks.is_local(id) { chosen } else { None };
                (Some(id), address, prefix, networks.gateway_of(id, IpAddr::is_ipv4), chosen)
            };
            let Some(IpAddr::V4(address)) = address else { continue };
            let own = self.task.networks.iter().filter(|it| Some(it.network) == id);
            let ipv6 = own.flat_map(|it| &it.addresses).find(|it| it.is_ipv6());
            let ipv6_gateway = id.and_then(|id| networks.gateway_of(id, IpAddr::is_ipv6));
            let run = format!("{} {} {}", self.id(), wanted.network, self.record.started_at_ns);
            endpoints.push(ContainerEndpoint {
                network: wanted.network,
                network_id: id.map(field::put_id).unwrap_or_default(),
                id: Sha256::digest(run)
                    .iter()
                    .map(|byte| format!("{byte:02x}"))
                    .collect::<Vec<_>>()
                    .concat(),
                mac_address: chosen.unwrap_or(MacAddress::of(address)).to_string(),
                address: address.to_string(),
                prefix_length: prefix.into(),
                gateway: gateway.map(|it| it.to_string()).unwrap_or_default(),
                ipv6_address: ipv6.map(ToString::to_string).unwrap_or_default(),
                ipv6_gateway: ipv6_gateway.map(|it| it.to_string()).unwrap_or_default(),
            });
        }
        Ok(endpoints)
    }

    /// Refuses a start while a container that this one needs does not run, and passes on their settings.
    pub(super) async fn prepare_peers(&mut self) -> Result<(), ContainerError> {
        if let Some((of, parent)) = self.network_of().zip(self.parent()) {
            if parent.pid == 0 {
                return Err(not_running(of.container).into());
            }
            self.live.parent_pid = parent.pid;
        }
        if self.bridge_links().is_empty() {
            return Ok(());
        }
        self.check_links()?;
        self.set_env_of_links().await
    }

    /// The container whose network this one shares.
    pub(super) fn network_of(&self) -> Option<NetworkOf> {
        let request = self.record.settings.as_ref()?;
        let container: TaskId = field::id(&request.network_of, "network_of").ok()?;
        let dirs = [&self.parts.executor.files, &self.parts.files_of_tasks];
        let dirs = dirs.map(|dir| dir.join(container.as_str()));
        let files = dirs.into_iter().find(|dir| dir.exists()).unwrap_or_default();
        Some(NetworkOf { container, files })
    }

    pub(super) async fn rename(&mut self, name: &str) -> Result<(), ContainerError> {
        let before = self.record.clone();
        self.record.settings.get_or_insert_default().name = name.to_owned();
        if let Err(error) = self.keep() {
            self.record = before;
            return Err(error);
        }
        self.read_record()?;
        if self.runs()
            && let Err(error) = self.connect().await
        {
            let error = error.in_full();
            warn!(container = %self.id(), error, "other containers know its old name until it restarts");
        }
        Ok(())
    }

    pub(super) async fn add_network(
        &mut self,
        wanted: ContainerNetwork,
    ) -> Result<(), ContainerError> {
        let mut networks = self.networks();
        if wanted.network == "host" {
            return Err(ContainerError::Invalid(ON_HOST.to_owned()));
        }
        let wanted = self.parts.checked(wanted)?;
        if self.runs() && networks.iter().any(|it| it.network == wanted.network) {
            let name = self.task.name();
            let network = wanted.network;
            let why = format!("endpoint with name {name} already exists in network {network}");
            return Err(ContainerError::EndpointTaken(why));
        }
        networks.retain(|it| it.network != wanted.network);
        networks.push(wanted);
        super::validate::gateway(&networks).map_err(ContainerError::Invalid)?;
        self.set_networks(networks, Vec::new()).await
    }

    pub(super) async fn remove_network(&mut self, wanted: &str) -> Result<(), ContainerError> {
        let before = self.networks();
        let mut networks = self.networks();
        let name = self.parts.network_name(wanted).unwrap_or_else(|_| wanted.to_owned());
        networks.retain(|it| it.network != name);
        if networks == before {
            return Err(ContainerError::State(format!(
                "container {} is not connected to network {wanted}",
                self.id().to_hex()
            )));
        }
        // Without this, a container that leaves its last network would be on the bridge of the node.
        let none = task::NetworkAttachmentConfig {
            target: NetworkTarget::None,
            ..task::NetworkAttachmentConfig::default()
        };
        let others = if networks.is_empty() { vec![(&none).into()] } else { Vec::new() };
        self.set_networks(networks, others).await
    }

    /// The networks that the container is on. A request that names no network means `bridge`.
    pub(super) fn networks(&self) -> Vec<ContainerNetwork> {
        let named = self.record.settings.as_ref().map(|it| it.networks.clone()).unwrap_or_default();
        if named.is_empty() && self.task.spec().networks.is_empty() {
            return vec![ContainerNetwork {
                network: BRIDGE.to_owned(),
                ..ContainerNetwork::default()
            }];
        }
        named
    }

    /// Changes the networks, also while the container runs. `others` is the host's network, or none.
    pub(super) async fn set_networks(
        &mut self,
        networks: Vec<ContainerNetwork>,
        others: Vec<NetworkAttachmentConfig>,
    ) -> Result<(), ContainerError> {
        let on_host = self.task.spec().networks.iter().any(|it| it.target == NetworkTarget::Host);
        if on_host || self.network_of().is_some() {
            return Err(ContainerError::Invalid(ON_HOST.to_owned()));
        }
        let before = self.record.clone();
        let had_links = !self.bridge_links().is_empty();
        let request = self.record.settings.get_or_insert_default();
        request.networks = networks;
        request.spec.get_or_insert_default().networks = others;
        let endpoints = self.live.endpoints.clone();
        let changed = self.apply_networks().await;
        if changed.is_err() {
            self.record = before;
            self.read_record()?;
            if self.runs()
                && let Err(error) = self.connect().await
            {
                let error = error.in_full();
                warn!(container = %self.id(), error, "a container lost its networks");
            }
        }
        self.note_reconnection(&endpoints);
        if had_links && self.bridge_links().is_empty() {
            self.set_env_of_links().await?;
        }
        changed
    }

    async fn apply_networks(&mut self) -> Result<(), ContainerError> {
        self.read_record()?;
        if self.runs() {
            self.connect().await?;
        }
        self.keep()
    }

    pub(super) fn runs(&self) -> bool {
        matches!(self.record.phase(), Phase::Running | Phase::Paused)
    }

    /// Reloads the container's settings after its record has changed.
    pub(super) fn read_record(&mut self) -> Result<(), DecodeError> {
        let networks = std::mem::take(&mut self.task.networks);
        self.task = records::task(&self.record)?;
        self.task.networks = networks;
        Ok(())
    }
}

/// Lists a port without an address a second time at `::`, as Docker does, if it takes clients with IPv6.
fn by_version(ports: Vec<PortConfig>, has_ipv6: bool) -> Vec<PortConfig> {
    let both = |port: PortConfig| {
        let host_ip = Some(Ipv6Addr::UNSPECIFIED.into());
        let is_both = has_ipv6 && port.host_ip.is_none();
        let second = is_both.then(|| PortConfig { host_ip, ..port.clone() });
        [port].into_iter().chain(second)
    };
    ports.into_iter().flat_map(both).collect()
}

fn not_running(parent: TaskId) -> ExecError {
    let why = format!("cannot join network of a non running container: {}", parent.to_hex());
    ExecError::Spec { field: "Network", why }
}
