//! Calls that concern the node behind the socket: create, join and leave a cluster, and query its
//! state.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::v1::node_local_client::NodeLocalClient;
use swarm_proto::{DecodeError, field, v1};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::node::{Availability, NodeRole};
use swarm_types::{ClusterId, NodeId, Sensitive};

use crate::retry::{call, read};
use crate::services::request_id;
use crate::transport::Transport;
use crate::{Client, ClientError, MAX_ANSWER};

/// How long creating a cluster may take. The daemon gives up earlier.
const INIT_DEADLINE: Duration = Duration::from_secs(90);

/// How long joining may take. The node asks every manager, and waits until it is READY.
const JOIN_DEADLINE: Duration = Duration::from_secs(120);
/// How long leaving may take, including a demotion and the grace periods of tasks.
const LEAVE_DEADLINE: Duration = Duration::from_secs(130);

/// A new cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founded {
    /// Its first node.
    pub node: NodeId,
    /// The cluster.
    pub cluster: ClusterId,
    /// Join token for workers.
    pub worker: JoinToken,
    /// The key that unlocks its managers; empty without autolock.
    pub unlock_key: Sensitive,
    /// Warnings for the user. The cluster was created.
    pub warnings: Vec<String>,
}

/// Join token for one role. It is a secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinToken {
    /// The token.
    pub token: Sensitive,
    /// Address of a manager for joining nodes, `HOST:PORT`.
    pub manager: String,
}

/// Settings for joining a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joining {
    /// The token. It may be empty for a worker that has lost its managers.
    pub token: Sensitive,
    /// Addresses of managers, `HOST:PORT` each.
    pub managers: Vec<String>,
    /// IP address or network interface that the node advertises, with or without a port. If empty,
    /// the managers use the address that they see.
    pub advertise: String,
    /// IP address or network interface, with or without a port, on which the daemon must already
    /// listen. Empty accepts any.
    pub listen: String,
    /// IPv4 address or network interface for traffic between containers. If empty, the node uses
    /// its advertised address.
    pub data_path: String,
    /// Whether the node runs tasks.
    pub availability: Availability,
}

/// Result of joining a cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joined {
    /// The new node.
    pub node: NodeId,
    /// The cluster.
    pub cluster: ClusterId,
    /// Role of the node.
    pub role: NodeRole,
    /// Why the node cannot take part in the cluster's networks, and what to do.
    pub warnings: Vec<String>,
}

/// Whether a manager may leave. It then deletes its replica of the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leaving {
    /// Only a worker may leave.
    WorkerOnly,
    /// A manager may leave too.
    Forced,
}

/// State of a node and its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Info {
    /// The node; `None` if it is not in a cluster.
    pub node: Option<NodeId>,
    /// State of the node.
    pub state: LocalState,
    /// Whether it is a manager.
    pub is_manager: bool,
    /// Its cluster; `None` if the node is not a manager.
    pub cluster: Option<ClusterId>,
    /// The node of the present leader, if it is known.
    pub leader: Option<NodeId>,
    /// Nodes of the reachable managers, including this one. Empty while a leader is known.
    pub reachable: Vec<NodeId>,
    /// Number of nodes in the cluster; 0 if this node is not a manager.
    pub nodes: u32,
    /// Number of voting managers. A majority of them must be reachable.
    pub managers: u32,
    /// Settings of the cluster; `None` if the node is locked or not a manager.
    pub settings: Option<ClusterSpec>,
    /// Index of the last log entry that the node has applied.
    pub applied_index: u64,
    /// UDP port for traffic between containers; 0 if the node is locked or not a manager.
    pub data_path_port: u32,
    /// Address of the node for other nodes.
    pub address: String,
    /// Its address for traffic between containers; empty if it is the same.
    pub data_path_address: String,
    /// Its address for users; `None` if it is the same, or if the node is not a manager.
    pub public_address: Option<IpAddr>,
    /// Whether the node is part of a drill.
    pub is_drill: bool,
    /// Whether the caller may not give containers access to a host, such as by a bind mount.
    pub denies_host_access: bool,
    /// Addresses of the managers that the node knows, `HOST:PORT` each.
    pub manager_addresses: Vec<String>,
    /// Where users reach the managers, public addresses first; empty if the node is not a manager.
    pub managers_for_users: Vec<String>,
    /// Version of the daemon.
    pub version: String,
    /// Version of containerd; empty if containerd does not answer.
    pub containerd_version: String,
    /// An error for the user; empty without one.
    pub error: String,
}

impl Info {
    /// [`Self::address`] without the port of the manager.
    #[must_use]
    pub fn host(&self) -> String {
        let socket = self.address.parse::<SocketAddr>();
        socket.map_or_else(|_| self.address.clone(), |socket| socket.ip().to_string())
    }
}

/// Versions of the programs on a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Versions {
    /// Version of the daemon.
    pub daemon: String,
    /// Version of containerd.
    pub containerd: String,
    /// Version of runc; empty if unknown.
    pub runc: String,
}

/// Whether a node is in a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LocalState {
    /// Not in a cluster.
    Inactive,
    /// Joining a cluster.
    Pending,
    /// In a cluster.
    Active,
    /// In a cluster, with an error.
    Error,
    /// In a cluster, but the manager waits for the unlock key.
    Locked,
}

impl fmt::Display for LocalState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Active => "active",
            Self::Error => "error",
            Self::Locked => "locked",
        })
    }
}

/// Settings for a new cluster. The daemon validates them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewCluster {
    /// IP address or network interface that the node advertises, with or without a port. If empty,
    /// the daemon chooses one.
    pub advertise: String,
    /// As in [`Joining`].
    pub listen: String,
    /// As in [`Joining`].
    pub data_path: String,
    /// UDP port for traffic between containers, on all nodes. It cannot change later. 0 means 4789.
    pub data_path_port: u32,
    /// Whether the node runs tasks.
    pub availability: Availability,
    /// Settings of the cluster.
    pub spec: ClusterSpec,
    /// Address pools for the subnets of networks; empty means 10.0.0.0/8.
    pub address_pools: Vec<String>,
    /// Prefix length of each network's subnet; 0 means 24.
    pub mask_length: u32,
}

impl Client {
    pub(crate) fn local(&self) -> NodeLocalClient<Transport> {
        NodeLocalClient::new(self.channel.clone()).max_decoding_message_size(MAX_ANSWER)
    }

    /// Creates a cluster with this node as its only manager. `advertise` is the IP address or
    /// network interface for other nodes, with or without a port. If it is empty, the daemon
    /// chooses one.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is part of a cluster.
    pub fn init<'a>(&'a self, advertise: &'a str) -> BoxFuture<'a, Result<Founded, ClientError>> {
        Box::pin(async move {
            let advertise = advertise.to_owned();
            self.init_with(&NewCluster { advertise, ..NewCluster::default() }).await
        })
    }

    /// Creates a new cluster from the state of this manager, after the permanent loss of the
    /// quorum. `advertise` is as in [`Self::init`], `listen` and `data_path` as in [`Joining`].
    /// Empty addresses keep their present values. The other managers are no longer members.
    ///
    /// # Errors
    ///
    /// As [`Self::init`], and [`ClientError::Refused`] if a quorum answers.
    pub fn force_new<'a>(
        &'a self,
        advertise: &'a str,
        listen: &'a str,
        data_path: &'a str,
    ) -> BoxFuture<'a, Result<Founded, ClientError>> {
        Box::pin(async move {
            self.founded(v1::InitRequest {
                listen_addr: listen.to_owned(),
                advertise_addr: advertise.to_owned(),
                data_path_addr: data_path.to_owned(),
                force_new_cluster: true,
                ..v1::InitRequest::default()
            })
            .await
        })
    }

    /// As [`Self::init`], with all settings.
    ///
    /// # Errors
    ///
    /// As [`Self::init`], and [`ClientError::Refused`] if a setting is invalid.
    pub fn init_with<'a>(
        &'a self,
        new: &'a NewCluster,
    ) -> BoxFuture<'a, Result<Founded, ClientError>> {
        Box::pin(async move {
            let request = v1::InitRequest {
                listen_addr: new.listen.clone(),
                advertise_addr: new.advertise.clone(),
                availability: field::put_word(new.availability),
                spec: Some((&new.spec).into()),
                force_new_cluster: false,
                address_pools: new.address_pools.clone(),
                subnet_size: new.mask_length,
                data_path_port: new.data_path_port,
                data_path_addr: new.data_path.clone(),
            };
            self.founded(request).await
        })
    }

    async fn founded(&self, request: v1::InitRequest) -> Result<Founded, ClientError> {
        // The call has no request id and is not repeated: a second one would fail because the node
        // is in a cluster.
        let mut local = self.local();
        let answer = self.call_once(local.init(request), INIT_DEADLINE).await?;
        self.read_founded(answer)
    }

    pub(crate) fn read_founded(&self, answer: v1::InitResponse) -> Result<Founded, ClientError> {
        let unreadable = |error| self.unreadable(error);
        Ok(Founded {
            node: field::id(&answer.node_id, "node_id").map_err(unreadable)?,
            cluster: field::id(&answer.cluster_id, "cluster_id").map_err(unreadable)?,
            worker: JoinToken {
                token: field::part(answer.worker_token, "worker_token").map_err(unreadable)?,
                manager: answer.advertise_addr,
            },
            unlock_key: field::part(answer.unlock_key, "unlock_key").map_err(unreadable)?,
            warnings: answer.warnings,
        })
    }

    /// Adds the node to a cluster. Returns once it is READY.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is already in a cluster, or if the token is invalid.
    pub fn join<'a>(&'a self, with: &'a Joining) -> BoxFuture<'a, Result<Joined, ClientError>> {
        Box::pin(async move {
            let request = v1::JoinRequest {
                token: Some((&with.token).into()),
                remote_addrs: with.managers.clone(),
                listen_addr: with.listen.clone(),
                advertise_addr: with.advertise.clone(),
                availability: field::put_word(with.availability),
                data_path_addr: with.data_path.clone(),
            };
            // The call has no request id and is not repeated: a second one would fail because the node
            // is in a cluster.
            let mut local = self.local();
            let answer = self.call_once(local.join(request), JOIN_DEADLINE).await?;
            let unreadable = |error| self.unreadable(error);
            Ok(Joined {
                node: field::id(&answer.node_id, "node_id").map_err(unreadable)?,
                cluster: field::id(&answer.cluster_id, "cluster_id").map_err(unreadable)?,
                role: field::word(answer.role, "role").map_err(unreadable)?,
                warnings: answer.warnings,
            })
        })
    }

    /// Stops the node's tasks and removes it from its cluster. Returns a message if the remaining
    /// managers may still list the node. The message says why, and what to do there.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node is not in a cluster, or if it is a manager and
    /// `leaving` does not force it.
    pub fn leave(&self, leaving: Leaving) -> BoxFuture<'_, Result<Option<String>, ClientError>> {
        Box::pin(async move {
            let request = v1::LeaveRequest { force: leaving == Leaving::Forced };
            let mut local = self.local();
            let answer = self.call_once(local.leave(request), LEAVE_DEADLINE).await?;
            Ok(Some(answer.counted).filter(|counted| !counted.is_empty()))
        })
    }

    /// The join token for a role.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] without a leader.
    pub fn join_token(&self, role: NodeRole) -> BoxFuture<'_, Result<JoinToken, ClientError>> {
        Box::pin(async move {
            let request = v1::GetJoinTokenRequest { role: field::put_word(role) };
            let answer = read!(self.control().get_join_token(request))?;
            read_token(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// Replaces the join token for a role.
    ///
    /// # Errors
    ///
    /// As [`Self::join_token`].
    pub fn rotate_join_token(
        &self,
        role: NodeRole,
    ) -> BoxFuture<'_, Result<JoinToken, ClientError>> {
        Box::pin(async move {
            let role = field::put_word(role);
            let request = v1::RotateJoinTokenRequest { request_id: request_id(), role };
            let answer = call!(self.control().rotate_join_token(request))?;
            read_token(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// State of the node. Also works without a cluster and without a leader.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn info(&self) -> BoxFuture<'_, Result<Info, ClientError>> {
        Box::pin(async move {
            let answer = self
                .ask(|| {
                    let mut local = NodeLocalClient::new(self.direct.clone())
                        .max_decoding_message_size(MAX_ANSWER);
                    async move { local.info(v1::InfoRequest {}).await }
                })
                .await?;
            Self::read_info(answer).map_err(|error| self.unreadable(error))
        })
    }

    /// Versions of the programs on the node.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unreachable`] if the daemon does not run.
    pub fn versions(&self) -> BoxFuture<'_, Result<Versions, ClientError>> {
        Box::pin(async move {
            let answer = self
                .ask(|| {
                    let mut local = self.local();
                    async move { local.version(v1::VersionRequest {}).await }
                })
                .await?;
            Ok(Versions {
                daemon: answer.version,
                containerd: answer.containerd_version,
                runc: answer.runc_version,
            })
        })
    }

    fn read_info(answer: v1::InfoResponse) -> Result<Info, DecodeError> {
        let state = match answer.state() {
            v1::LocalState::Inactive => LocalState::Inactive,
            v1::LocalState::Pending => LocalState::Pending,
            v1::LocalState::Active => LocalState::Active,
            v1::LocalState::Locked => LocalState::Locked,
            // Treat a state that this version does not know as an error.
            v1::LocalState::Error | v1::LocalState::Unspecified => LocalState::Error,
        };
        let id = |bytes: &Vec<u8>| field::id(bytes, "id");
        let cluster = answer.cluster.as_ref().map(|it| field::id(&it.id, "cluster.id"));
        let data_path_port = answer.cluster.as_ref().map_or(0, |it| it.data_path_port);
        let settings = answer.cluster.and_then(|it| it.spec);
        let settings = settings.map(|spec| field::part(Some(spec), "cluster.spec"));
        Ok(Info {
            node: answer.node_id.as_ref().map(id).transpose()?,
            state,
            is_manager: answer.is_manager,
            cluster: cluster.transpose()?,
            leader: answer.leader.as_ref().map(id).transpose()?,
            reachable: answer.reachable.iter().map(id).collect::<Result<_, _>>()?,
            nodes: answer.nodes,
            managers: answer.managers,
            settings: settings.transpose()?,
            applied_index: answer.applied_index,
            data_path_port,
            address: answer.advertise_addr,
            data_path_address: answer.data_path_addr,
            public_address: answer.public_addr.parse().ok(),
            is_drill: answer.is_drill,
            denies_host_access: answer.denies_host_access,
            manager_addresses: answer.manager_addrs,
            managers_for_users: answer.manager_addrs_for_users,
            version: answer.version,
            containerd_version: answer.containerd_version,
            error: answer.error,
        })
    }
}

fn read_token(answer: v1::JoinTokenResponse) -> Result<JoinToken, DecodeError> {
    let token: Sensitive = field::part(answer.token, "token")?;
    Ok(JoinToken { token, manager: answer.manager_addr })
}
