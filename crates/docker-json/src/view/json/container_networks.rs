//! The networks and ports of a container.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnetwork::IpNetwork;
use swarm_proto::v1::ContainerNetwork;
use swarm_types::spec::service::{PortConfig, PublishMode};
use swarm_types::spec::sidecar::service_of;
use swarm_types::spec::task::NetworkTarget;
use swarm_types::text::grammar::port_key;

use super::words::{self, BRIDGE};
use super::{Instance, NetworkNames, container_state, node_network_id};
use crate::schema::{
    DefaultNetwork, EndpointIpam, EndpointSettings, NetworkSettings, Port, PortBinding,
};

impl Instance<'_> {
    /// Docker's form of a namespace mode by which a sidecar joins its primary; `None` for other modes.
    pub(super) fn joined_mode(&self, mode: &str) -> Option<String> {
        let primary = service_of(mode).and(self.local.task.primary)?;
        Some(format!("container:{}", primary.to_hex()))
    }

    pub(super) fn network_mode(&self) -> String {
        if let Some(mode) = self.joined_mode(&self.spec.network_mode) {
            return mode;
        }
        let first = self.local.task.spec().networks.first().map(|it| words::network(it.target));
        match self.notation.network_mode.as_str() {
            "" | "default" if self.notation.network_disabled => BRIDGE.to_owned(),
            "" | "default" => first.unwrap_or_else(|| BRIDGE.to_owned()),
            given => given.to_owned(),
        }
    }

    pub(super) fn network_settings(&self, names: &NetworkNames) -> NetworkSettings {
        let networks = self.endpoints(names);
        let bridge = networks.get(BRIDGE).cloned().unwrap_or_default();
        let netns = match &self.local.container {
            Some(container) if !self.network_mode().starts_with("container:") => {
                container.netns.clone()
            }
            _ => String::new(),
        };
        // The namespace lasts as long as its container. Its id must still not find that container.
        let sandbox_id = self.local.task.id.to_hex().chars().rev().collect();
        NetworkSettings {
            sandbox_id: if netns.is_empty() { String::new() } else { sandbox_id },
            sandbox_key: netns,
            ports: self.port_map(),
            default_network: Some(DefaultNetwork {
                endpoint_id: bridge.endpoint_id,
                gateway: bridge.gateway,
                ip_address: bridge.ip_address,
                ip_prefix_len: bridge.ip_prefix_len,
                mac_address: bridge.mac_address,
                ..DefaultNetwork::default()
            }),
            networks,
        }
    }

    /// Whether [`Self::endpoints`] needs the names of networks.
    pub fn has_named_networks(&self) -> bool {
        !self.local.task.networks.is_empty()
            || self.settings.networks.iter().any(|it| it.network != BRIDGE)
    }

    /// Its networks by name; by id where the name is not known, as on a worker.
    pub fn endpoints(&self, names: &NetworkNames) -> BTreeMap<String, EndpointSettings> {
        let task = &self.local.task;
        if self.notation.network_disabled || self.network_mode().starts_with("container:") {
            return BTreeMap::new();
        }
        let mut endpoints: BTreeMap<_, _> = self
            .settings
            .networks
            .iter()
            .map(|it| (it.network.clone(), self.wanted_endpoint(it, names)))
            .collect();
        for attachment in &task.networks {
            let name = names
                .get(&attachment.network)
                .cloned()
                .unwrap_or_else(|| attachment.network.to_string());
            let of_task = || EndpointSettings {
                aliases: attachment.aliases.clone(),
                gw_priority: Some(0),
                ..EndpointSettings::default()
            };
            let endpoint = endpoints.entry(name).or_insert_with(of_task);
            endpoint.network_id = attachment.network.to_string();
            if let Some(address) = attachment.addresses.first() {
                endpoint.ip_address = address.ip().to_string();
                endpoint.ip_prefix_len = address.prefix();
            }
            set_ipv6(endpoint, attachment.addresses.iter().copied().find(IpNetwork::is_ipv6));
        }
        if endpoints.is_empty() {
            let network = match task.spec().networks.first().map(|it| it.target) {
                Some(target @ (NetworkTarget::Host | NetworkTarget::None)) => {
                    words::network(target)
                }
                _ => BRIDGE.to_owned(),
            };
            let wanted = ContainerNetwork { network, ..ContainerNetwork::default() };
            endpoints.insert(wanted.network.clone(), self.wanted_endpoint(&wanted, names));
        }
        for live in self.local.container.iter().flat_map(|it| &it.endpoints) {
            let Some(endpoint) = endpoints.get_mut(&live.network) else { continue };
            endpoint.endpoint_id.clone_from(&live.id);
            endpoint.mac_address.clone_from(&live.mac_address);
            endpoint.ip_address.clone_from(&live.address);
            endpoint.ip_prefix_len = live.prefix_length.try_into().unwrap_or_default();
            endpoint.gateway.clone_from(&live.gateway);
            endpoint.ipv6_gateway.clone_from(&live.ipv6_gateway);
            set_ipv6(endpoint, live.ipv6_address.parse().ok());
        }
        endpoints
    }

    /// An endpoint without the addresses that it has while the container runs.
    fn wanted_endpoint(&self, wanted: &ContainerNetwork, names: &NetworkNames) -> EndpointSettings {
        let ipv4_address = wanted.address.clone();
        let ipv6_address = wanted.ipv6_address.clone();
        let fixed = EndpointIpam { ipv4_address, ipv6_address, ..EndpointIpam::default() };
        let mut endpoint = EndpointSettings {
            ipam_config: Some(fixed).filter(|it| *it != EndpointIpam::default()),
            // `HostConfig.Links` has those of the default bridge.
            links: if wanted.network == BRIDGE { Vec::new() } else { wanted.links.clone() },
            aliases: wanted.aliases.clone(),
            driver_opts: wanted.driver_options.clone(),
            mac_address: wanted.mac_address.clone(),
            gw_priority: Some(wanted.gateway_priority),
            ..EndpointSettings::default()
        };
        if container_state(self.local) == "created" {
            return endpoint;
        }
        if let Some((id, _)) = names.iter().find(|(_, name)| **name == wanted.network) {
            endpoint.network_id = id.to_string();
            endpoint.dns_names = self.dns_names(wanted);
        } else if let Some(id) = node_network_id(&wanted.network) {
            endpoint.network_id = id;
        }
        endpoint
    }

    fn dns_names(&self, network: &ContainerNetwork) -> Vec<String> {
        let task = &self.local.task;
        let mut names = vec![task.name()];
        for name in network.aliases.iter().chain([&task.default_hostname(), &self.spec.hostname]) {
            if !name.is_empty() && !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }

    /// `HostConfig.Links`
    pub(super) fn bridge_links(&self) -> Vec<String> {
        let links = self
            .settings
            .networks
            .iter()
            .filter(|it| it.network == BRIDGE)
            .flat_map(|it| &it.links);
        let links = links.filter_map(|link| link.split_once(':'));
        links.map(|(name, alias)| format!("/{name}:/{}/{alias}", self.local.task.name())).collect()
    }

    /// `HostConfig.PortBindings`: the ports as the user asked for them.
    pub(super) fn port_bindings(&self) -> BTreeMap<String, Vec<PortBinding>> {
        let wanted: Vec<PortConfig> = match self.local.container {
            Some(_) => {
                self.settings.ports.iter().filter_map(|it| it.clone().try_into().ok()).collect()
            }
            None => on_host(&self.local.task.template.endpoint.ports).cloned().collect(),
        };
        let mut bindings = BTreeMap::<_, Vec<_>>::new();
        for port in wanted {
            let host_port =
                match (port.published, self.settings.port_ranges.get(&port.published.into())) {
                    (0, _) => String::new(),
                    (first, Some(last)) => format!("{first}-{last}"),
                    (only, None) => only.to_string(),
                };
            let host_ip = port.host_ip.map(|it| it.to_string()).unwrap_or_default();
            bindings.entry(key(&port)).or_default().push(PortBinding { host_ip, host_port });
        }
        bindings
    }

    /// The ports of a running container with a network of its own: the published ones, then the exposed ones.
    pub(super) fn port_list(&self) -> Vec<Port> {
        let task = &self.local.task;
        let is_own =
            task.spec().networks.iter().all(|it| matches!(it.target, NetworkTarget::Network(_)));
        if !self.runs() {
            return Vec::new();
        }
        let published = on_host(&task.status.ports).map(|port| Port {
            ip: port.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()).to_string(),
            private_port: port.target,
            public_port: port.published,
            protocol: port.protocol.as_str(),
        });
        let mut ports: Vec<Port> = published.collect();
        if !is_own || !self.settings.network_of.is_empty() {
            return ports;
        }
        let exposed = self.settings.exposed_ports.iter();
        for (private_port, protocol) in exposed.filter_map(|key| port_key(key).ok()) {
            let protocol = protocol.as_str();
            if ports.iter().all(|it| (it.private_port, it.protocol) != (private_port, protocol)) {
                ports.push(Port { private_port, protocol, ..Port::default() });
            }
        }
        ports
    }

    /// `NetworkSettings.Ports`
    fn port_map(&self) -> BTreeMap<String, Option<Vec<PortBinding>>> {
        let mut map = BTreeMap::<_, Option<Vec<_>>>::new();
        for port in self.port_list() {
            let bindings =
                map.entry(format!("{}/{}", port.private_port, port.protocol)).or_default();
            if !port.ip.is_empty() {
                let binding =
                    PortBinding { host_ip: port.ip, host_port: port.public_port.to_string() };
                bindings.get_or_insert_default().push(binding);
            }
        }
        map
    }

    /// The ports that the image or the user names, as `80/tcp`. A task also exposes the ports that it publishes.
    pub fn exposed_ports(&self) -> impl Iterator<Item = String> {
        let published: &[PortConfig] =
            if self.local.container.is_none() { &self.local.task.status.ports } else { &[] };
        self.settings.exposed_ports.iter().cloned().chain(on_host(published).map(key))
    }
}

fn set_ipv6(endpoint: &mut EndpointSettings, address: Option<IpNetwork>) {
    (endpoint.global_ipv6_address, endpoint.global_ipv6_prefix_len) =
        address.map(|it| (it.ip().to_string(), it.prefix())).unwrap_or_default();
}

fn on_host(ports: &[PortConfig]) -> impl Iterator<Item = &PortConfig> {
    ports.iter().filter(|port| port.mode == PublishMode::Host)
}

fn key(port: &PortConfig) -> String {
    format!("{}/{}", port.target, port.protocol.as_str())
}
