//! The networks, ports and addresses of a container.

use std::net::IpAddr;

use swarm_net::netns;
use swarm_proto::v1::local_container::Phase;
use swarm_proto::v1::{ContainerNetwork, NetworkAttachmentConfig};
use swarm_proto::{DecodeError, field};
use swarm_types::TaskId;
use swarm_types::spec::task::{self, NetworkTarget};
use tracing::warn;

use super::owner::Owner;
use super::{ContainerError, Parts, records};
use crate::executor::ExecError;
use crate::executor::plain::NetworkOf;

/// The network that a container has without others. It is no object that others could join.
const BRIDGE: &str = "bridge";

impl Parts {
    /// The name of the network that a container asks for by name or id.
    pub(super) fn network_name(&self, wanted: &str) -> Result<String, ContainerError> {
        if wanted == BRIDGE {
            return Ok(BRIDGE.to_owned());
        }
        self.networks.name_of(wanted).ok_or_else(|| ContainerError::NoNetwork(wanted.to_owned()))
    }
}

impl Owner {
    /// Connects the container to its networks, also while it runs. Keeps the addresses that it has.
    pub(super) async fn connect(&mut self) -> Result<(), ExecError> {
        let request = self.record.request.clone().unwrap_or_default();
        let (networks, executor) = (&self.parts.networks, &self.parts.executor);
        if let Some(of) = self.network_of() {
            let is_there = netns::number(&networks.netns(of.container)).is_some();
            let why = format!(
                "cannot join network of a non running container: {}",
                of.container.to_hex()
            );
            return if is_there { Ok(()) } else { Err(ExecError::Spec { field: "Network", why }) };
        }
        let (bridge, others): (Vec<_>, Vec<_>) =
            self.networks().into_iter().partition(|it| it.network == BRIDGE);
        self.task.networks = networks.join(self.id(), &request.name, &others).await?;
        let (ports, on_bridge) =
            executor.connect_plain(&self.task, &request.port_ranges, !bridge.is_empty()).await?;
        networks.leave(self.id(), &self.task.networks)?;
        self.live.ports = ports;
        let text = |address: Option<IpAddr>| address.map(|it| it.to_string()).unwrap_or_default();
        self.live.address = text(on_bridge.address);
        self.live.gateway = text(on_bridge.gateway);
        Ok(())
    }

    /// The container whose network this one shares.
    pub(super) fn network_of(&self) -> Option<NetworkOf> {
        let request = self.record.request.as_ref()?;
        let container: TaskId = field::id(&request.network_of, "network_of").ok()?;
        let dirs = [&self.parts.executor.files, &self.parts.files_of_tasks];
        let dirs = dirs.map(|dir| dir.join(container.as_str()));
        let files = dirs.into_iter().find(|dir| dir.exists()).unwrap_or_default();
        Some(NetworkOf { container, files })
    }

    pub(super) async fn rename(&mut self, name: &str) -> Result<(), ContainerError> {
        let before = self.record.clone();
        self.record.request.get_or_insert_default().name = name.to_owned();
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
        let network = self.parts.network_name(&wanted.network)?;
        networks.retain(|it| it.network != network);
        networks.push(ContainerNetwork { network, ..wanted });
        self.set_networks(networks, Vec::new()).await
    }

    pub(super) async fn remove_network(&mut self, wanted: &str) -> Result<(), ContainerError> {
        let (before, mut networks) = (self.networks(), self.networks());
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
    fn networks(&self) -> Vec<ContainerNetwork> {
        let named = self.record.request.as_ref().map(|it| it.networks.clone()).unwrap_or_default();
        if named.is_empty() && self.task.spec().networks.is_empty() {
            return vec![ContainerNetwork {
                network: BRIDGE.to_owned(),
                ..ContainerNetwork::default()
            }];
        }
        named
    }

    /// Changes the networks, also while the container runs. `others` is the host's network, or none.
    async fn set_networks(
        &mut self,
        networks: Vec<ContainerNetwork>,
        others: Vec<NetworkAttachmentConfig>,
    ) -> Result<(), ContainerError> {
        let on_host = self.task.spec().networks.iter().any(|it| it.target == NetworkTarget::Host);
        if on_host || self.network_of().is_some() {
            let why =
                "container cannot be disconnected from host network or connected to host network";
            return Err(ContainerError::State(why.to_owned()));
        }
        let before = self.record.clone();
        let request = self.record.request.get_or_insert_default();
        request.networks = networks;
        request.spec.get_or_insert_default().networks = others;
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
        changed
    }

    async fn apply_networks(&mut self) -> Result<(), ContainerError> {
        self.read_record()?;
        if self.runs() {
            self.connect().await?;
        }
        self.keep()
    }

    fn runs(&self) -> bool {
        matches!(self.record.phase(), Phase::Running | Phase::Paused)
    }

    /// Takes over a change of the record.
    pub(super) fn read_record(&mut self) -> Result<(), DecodeError> {
        let networks = std::mem::take(&mut self.task.networks);
        self.task = records::task(&self.record)?;
        self.task.networks = networks;
        Ok(())
    }
}
