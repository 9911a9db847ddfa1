//! Networks of the cluster.

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::{Network, NetworkId};

use crate::resolve::pick;
use crate::retry::{call, read};
use crate::services::{answer, request_id};
use crate::{Answer, CALL_DEADLINE, Client, ClientError, Consistency};

/// A new network.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedNetwork {
    /// The network.
    pub network: Network,
    /// Warnings for the user. The network was created.
    pub warnings: Vec<String>,
}

impl Client {
    /// Creates a network.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the spec is invalid or the name is in use.
    pub fn create_network<'a>(
        &'a self,
        spec: &'a NetworkSpec,
    ) -> BoxFuture<'a, Result<CreatedNetwork, ClientError>> {
        Box::pin(async move {
            let request =
                v1::CreateNetworkRequest { request_id: request_id(), spec: Some(spec.into()) };
            let created = call!(self.control().create_network(request))?;
            let network = field::part(created.network, "network");
            let network = network.map_err(|error| self.unreadable(error))?;
            Ok(CreatedNetwork { network, warnings: created.warnings })
        })
    }

    /// All networks by id.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader, unless `consistency` allows a stale answer.
    pub fn networks(
        &self,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<Answer<Vec<Network>>, ClientError>> {
        Box::pin(async move {
            let request = v1::ListNetworksRequest { stale: consistency == Consistency::Stale };
            let listed = read!(self.control().list_networks(request))?;
            let networks: Result<Vec<Network>, _> =
                listed.networks.into_iter().map(Network::try_from).collect();
            let value = networks.map_err(|error| self.unreadable(error))?;
            Ok(answer(value, listed.applied_index, listed.age_ms))
        })
    }

    /// Finds a network by id, name or unique start of an id.
    ///
    /// # Errors
    ///
    /// [`ClientError::NotFound`], [`ClientError::Ambiguous`], and those of [`Self::networks`].
    pub fn network<'a>(
        &'a self,
        wanted: &'a str,
        consistency: Consistency,
    ) -> BoxFuture<'a, Result<Answer<Network>, ClientError>> {
        Box::pin(async move {
            let networks = self.networks(consistency).await?.value;
            let found = pick(
                "network",
                wanted,
                &networks,
                |it| it.id.as_str(),
                |it| &it.spec.annotations.name,
            )?;
            let request = v1::GetNetworkRequest {
                id: field::put_id(found.id),
                stale: consistency == Consistency::Stale,
            };
            let got = read!(self.control().get_network(request))?;
            let network =
                field::part(got.network, "network").map_err(|error| self.unreadable(error))?;
            Ok(answer(network, got.applied_index, got.age_ms))
        })
    }

    /// Removes a network, and returns warnings.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if a service, a task, a revision or an unfinished update needs it.
    pub fn remove_network(&self, id: NetworkId) -> BoxFuture<'_, Result<Vec<String>, ClientError>> {
        Box::pin(async move {
            let request = v1::RemoveNetworkRequest {
                request_id: request_id(),
                id: field::put_id(id),
                prune: false,
            };
            Ok(call!(self.control().remove_network(request))?.warnings)
        })
    }

    /// Removes a network as part of a prune.
    ///
    /// # Errors
    ///
    /// As [`Self::remove_network`], and also if the previous spec of a service needs it.
    pub fn prune_network(&self, id: NetworkId) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::RemoveNetworkRequest {
                request_id: request_id(),
                id: field::put_id(id),
                prune: true,
            };
            call!(self.control().remove_network(request)).map(drop)
        })
    }

    /// The cluster's networks on the asked node, without labels and versions. Works without a
    /// manager.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn local_networks(&self) -> BoxFuture<'_, Result<Vec<Network>, ClientError>> {
        Box::pin(async move {
            let answer = read!(self.local().networks(v1::ListLocalNetworksRequest::default()))?;
            let networks = answer.networks.into_iter().map(Network::try_from);
            let networks = networks.collect::<Result<_, _>>();
            networks.map_err(|error| self.unreadable(error))
        })
    }

    /// The networks that exist only on the asked node.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn bridge_networks(&self) -> BoxFuture<'_, Result<Vec<Network>, ClientError>> {
        Box::pin(async move {
            let answer = read!(self.local().networks(v1::ListLocalNetworksRequest::default()))?;
            let networks = answer.local.into_iter().map(Network::try_from);
            networks.collect::<Result<_, _>>().map_err(|error| self.unreadable(error))
        })
    }

    /// The name of the link of the network `bridge`, and the node's address on it. The node has none
    /// if it cannot make the bridge. Only a call of an admin makes it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn default_bridge(&self) -> BoxFuture<'_, Result<(String, String), ClientError>> {
        Box::pin(async move {
            let request = v1::ListLocalNetworksRequest { open_bridge: true };
            let answer = call!(self.local().networks(request))?;
            Ok((answer.bridge, answer.bridge_gateway))
        })
    }

    /// Creates a network that exists only on the asked node.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the spec is invalid, or the name or the subnet is in use.
    pub fn create_bridge_network<'a>(
        &'a self,
        spec: &'a NetworkSpec,
    ) -> BoxFuture<'a, Result<Network, ClientError>> {
        Box::pin(async move {
            let request = v1::CreateLocalNetworkRequest { spec: Some(spec.into()) };
            let mut service = self.local();
            // A second call would find the name in use.
            let created = self.call_once(service.create_network(request), CALL_DEADLINE).await?;
            field::part(created.network, "network").map_err(|error| self.unreadable(error))
        })
    }

    /// Removes such a network.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] while a container that runs is on it.
    pub fn remove_bridge_network(&self, id: NetworkId) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let request = v1::RemoveLocalNetworkRequest { network: field::put_id(id) };
            let mut service = self.local();
            self.call_once(service.remove_network(request), CALL_DEADLINE).await.map(drop)
        })
    }
}
