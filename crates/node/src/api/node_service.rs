//! `NodeLocal`: create, join and leave a cluster, and query the state of the node. `Info` always
//! answers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use swarm_access::Caller;
use swarm_crypto::UnlockKey;
use swarm_crypto::ca::JoinToken;
use swarm_manager::ManagerHandle;
use swarm_proto::v1::node_local_server::NodeLocal;
use swarm_proto::{DecodeError, RefusalCode, field, v1};
use swarm_types::spec::cluster::ClusterSpec;
use swarm_types::spec::node::Availability;
use swarm_types::text::with_causes;
use swarm_types::validate::validate;
use swarm_types::{IdSource, Timestamp};
use tonic::{Request, Response, Status, Streaming};

use super::control::{CHANGING, LOCKED, no_manager};
use super::{metrics, networks, page};
use crate::command::{Command, Handle};
use crate::daemon::Daemon;
use crate::host::check;
use crate::join::{Addresses, Joining};
use crate::new_cluster::{NetworkSettings, bootstrap_objects};
use crate::node_config::NodeConfig;
use crate::state::NodeState;
use crate::view::{MemberView, View};
use crate::{NodeError, advertise, backup, leave};

/// How long `Info` and `Metrics` wait for a change of the node's state.
const BUSY: Duration = Duration::from_millis(200);
/// How long other calls wait for it.
const STATE_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The node's own service.
#[derive(Clone, Debug)]
pub(crate) struct NodeService {
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) lifecycle: Handle,
}

impl NodeLocal for NodeService {
    async fn init(
        &self,
        request: Request<v1::InitRequest>,
    ) -> Result<Response<v1::InitResponse>, Status> {
        let this = self.clone();
        let request = request.into_inner();
        if request.force_new_cluster {
            return self.change(async move { this.forced(request).await }).await;
        }
        self.change(async move { this.founded(request).await }).await
    }

    async fn join(
        &self,
        request: Request<v1::JoinRequest>,
    ) -> Result<Response<v1::JoinResponse>, Status> {
        let this = self.clone();
        let request = request.into_inner();
        self.change(async move {
            this.command(Command::Join(Box::new(joining(request)?))).await?;
            let MemberView { config, .. } = this.member().await?;
            let net = this.daemon.net.get().await.map_err(|error| refused(&error.into()))?;
            let fault = net.encryption_fault().await;
            Ok(v1::JoinResponse {
                warnings: fault.iter().map(|it| it.with_advice()).collect(),
                node_id: field::put_id(config.node),
                cluster_id: field::put_id(config.cluster),
                role: field::put_word(config.part.role()),
            })
        })
        .await
    }

    async fn unlock(
        &self,
        request: Request<v1::UnlockRequest>,
    ) -> Result<Response<v1::UnlockResponse>, Status> {
        let this = self.clone();
        self.change(async move {
            let key = field::part(request.into_inner().key, "key").map_err(|error| bad(&error))?;
            let key = UnlockKey::parse(&key).map_err(|error| bad(&error))?;
            this.command(Command::Unlock(key)).await?;
            Ok(v1::UnlockResponse {})
        })
        .await
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveRequest>,
    ) -> Result<Response<v1::LeaveResponse>, Status> {
        let this = self.clone();
        let force = request.into_inner().force;
        self.change(async move {
            if !force {
                leave::settle(&this.lifecycle).await;
            }
            let counted = this.command(Command::Leave { force }).await?;
            Ok(v1::LeaveResponse { counted })
        })
        .await
    }

    type BackupStream = BoxStream<'static, Result<v1::BackupResponse, Status>>;

    async fn backup(
        &self,
        _: Request<v1::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let state = backup::newest_state(self.view().await?).await.map_err(|it| refused(&it))?;
        Ok(Response::new(backup::send(state)))
    }

    async fn restore(
        &self,
        request: Request<Streaming<v1::RestoreRequest>>,
    ) -> Result<Response<v1::InitResponse>, Status> {
        let this = self.clone();
        let parts = request.into_inner();
        self.change(async move { this.restored(parts).await }).await
    }

    async fn networks(
        &self,
        request: Request<v1::ListLocalNetworksRequest>,
    ) -> Result<Response<v1::ListLocalNetworksResponse>, Status> {
        // A host without a bridge still lists its networks. The start of a container names the cause.
        if request.into_inner().open_bridge
            && let Err(error) = self.daemon.net.get().await
        {
            tracing::debug!(%error, "cannot make the bridge of the node");
        }
        let networks = networks::read(&self.daemon.options.run_dir);
        let networks = networks.map_err(|error| Status::internal(error.to_string()))?;
        let networks = networks.iter().map(Into::into).collect();
        let local = self.daemon.networks.local().iter().map(Into::into).collect();
        let (bridge, gateway) = self.daemon.net.bridge().await;
        let bridge_gateway = gateway.map(|it| it.to_string()).unwrap_or_default();
        Ok(Response::new(v1::ListLocalNetworksResponse { networks, local, bridge, bridge_gateway }))
    }

    async fn create_network(
        &self,
        request: Request<v1::CreateLocalNetworkRequest>,
    ) -> Result<Response<v1::CreateLocalNetworkResponse>, Status> {
        let spec = request.into_inner().spec.unwrap_or_default().try_into();
        let spec =
            spec.map_err(|error: DecodeError| Status::invalid_argument(error.to_string()))?;
        let network = self.daemon.networks.create(spec).await;
        let network = network.map_err(|error| networks::refused(&error))?;
        self.daemon.runtime.events().publish(networks::event("create", &network));
        Ok(Response::new(v1::CreateLocalNetworkResponse { network: Some((&network).into()) }))
    }

    async fn remove_network(
        &self,
        request: Request<v1::RemoveLocalNetworkRequest>,
    ) -> Result<Response<v1::RemoveLocalNetworkResponse>, Status> {
        let id = field::id(&request.into_inner().network, "network");
        let id = id.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let network = self.daemon.networks.local().into_iter().find(|it| it.id == id);
        self.daemon.networks.remove(id).map_err(|error| networks::refused(&error))?;
        if let Some(network) = &network {
            self.daemon.runtime.events().publish(networks::event("destroy", network));
        }
        Ok(Response::new(v1::RemoveLocalNetworkResponse {}))
    }

    async fn info(
        &self,
        _: Request<v1::InfoRequest>,
    ) -> Result<Response<v1::InfoResponse>, Status> {
        let mut info = v1::InfoResponse {
            version: self.daemon.options.version.clone(),
            containerd_version: self.daemon.runtime.version().to_owned(),
            hostname: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            ..v1::InfoResponse::default()
        };
        let view = self.lifecycle.settled(BUSY).await;
        let Some(view) = view else {
            info.set_state(v1::LocalState::Pending);
            return Ok(Response::new(info));
        };
        describe(&mut info, &view);
        // Without a leader, ask which managers can be reached.
        if let Some(manager) = view.manager().filter(|manager| manager.leader().is_none()) {
            let reachable = manager.raft().roll_call().await;
            info.reachable = reachable.into_iter().map(field::put_id).collect();
        }
        Ok(Response::new(info))
    }

    async fn metrics(
        &self,
        _: Request<v1::MetricsRequest>,
    ) -> Result<Response<v1::MetricsResponse>, Status> {
        let Some(view) = self.lifecycle.settled(BUSY).await else {
            return Ok(Response::new(v1::MetricsResponse::default()));
        };
        Ok(Response::new(metrics::of(&view, &self.daemon).await))
    }

    async fn open_page(
        &self,
        request: Request<v1::OpenPageRequest>,
    ) -> Result<Response<v1::OpenPageResponse>, Status> {
        let (manager, config) = self.page_manager().await?;
        let Some(address) = page::address(&self.daemon.options, &config) else {
            return Err(Status::failed_precondition(
                "the web page of this manager is off: remove `page_addr` from its daemon.toml",
            ));
        };
        if let Some(error) = self.daemon.page_port_error.borrow().clone() {
            return Err(Status::failed_precondition(format!("{error}; {}", page::FIX)));
        }
        let token = manager.page_sessions().create_link(caller(&request)?, &request).await?;
        Ok(Response::new(v1::OpenPageResponse {
            hosts: page::hosts(&manager, &config, address.ip()),
            port: address.port().into(),
            token: Some((&token).into()),
        }))
    }

    async fn end_page_sessions(
        &self,
        request: Request<v1::EndPageSessionsRequest>,
    ) -> Result<Response<v1::EndPageSessionsResponse>, Status> {
        let sessions = self.page_manager().await?.0.page_sessions();
        let ended = sessions.end_all(caller(&request)?).await?;
        Ok(Response::new(v1::EndPageSessionsResponse { ended: ended as u64 }))
    }

    async fn version(
        &self,
        _: Request<v1::VersionRequest>,
    ) -> Result<Response<v1::VersionResponse>, Status> {
        Ok(Response::new(v1::VersionResponse {
            version: self.daemon.options.version.clone(),
            containerd_version: self.daemon.runtime.version().to_owned(),
            runc_version: check::runc_version().await.unwrap_or_default(),
        }))
    }
}

impl NodeService {
    /// Runs a change in a task of its own, so that it completes even if the caller hangs up.
    async fn change<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let changed = self.daemon.tracker.spawn(change).await;
        changed.unwrap_or_else(|_| Err(refused(&NodeError::Stopping))).map(Response::new)
    }

    async fn command(&self, command: Command) -> Result<String, Status> {
        self.lifecycle.change(command).await.map_err(|error| refused(&error))
    }

    async fn view(&self) -> Result<View, Status> {
        self.lifecycle
            .settled(STATE_CHANGE_TIMEOUT)
            .await
            .ok_or_else(|| Status::unavailable(CHANGING))
    }

    async fn member(&self) -> Result<MemberView, Status> {
        let member = self.view().await?.member;
        member.ok_or_else(|| Status::aborted("the node has left the cluster already"))
    }

    async fn page_manager(&self) -> Result<(ManagerHandle, NodeConfig), Status> {
        let view = self.view().await?;
        match (view.manager(), &view.member) {
            (Some(manager), Some(member)) => Ok((manager.clone(), member.config.clone())),
            _ => Err(no_manager(view.state)),
        }
    }

    /// Fails if the node is in a cluster. The lifecycle task checks this too, but only after the
    /// request is prepared.
    async fn refuse_member(&self) -> Result<(), Status> {
        match self.view().await?.member {
            Some(_) => Err(refused(&NodeError::Member)),
            None => Ok(()),
        }
    }

    /// Creates a cluster.
    async fn founded(&self, request: v1::InitRequest) -> Result<v1::InitResponse, Status> {
        self.refuse_member().await?;
        let availability = availability(request.availability())?;
        let networks = NetworkSettings::read(
            &request.address_pools,
            request.subnet_size,
            request.data_path_port,
        );
        let mut networks = networks.map_err(Status::invalid_argument)?;
        let net = self.daemon.net.get().await.map_err(|error| refused(&error.into()))?;
        networks.host = net.current_facts().await;
        // `Init` opens the network again if the request changes the managers' port.
        drop(net);
        let spec = settings(request.spec)?;
        let ids = &mut IdSource::system();
        let now = Timestamp::now();
        let new = bootstrap_objects(availability, spec, &networks, ids, now);
        let new = Box::new(new.map_err(|error| refused(&error))?);
        let listen = request.listen_addr;
        let data_path = request.data_path_addr;
        let addresses = Addresses { advertise: request.advertise_addr, data_path, listen };
        self.command(Command::Init(new, addresses)).await?;
        Ok(v1::InitResponse { warnings: networks.warnings(), ..self.cluster().await? })
    }

    /// Creates a new cluster from this manager's state.
    async fn forced(&self, request: v1::InitRequest) -> Result<v1::InitResponse, Status> {
        if request.spec.is_some() {
            return Err(Status::invalid_argument(
                "a forced new cluster keeps its settings: change them with `swarm update`",
            ));
        }
        let given = (request.address_pools.len(), request.subnet_size, request.data_path_port);
        if given != (0, 0, 0) {
            return Err(Status::invalid_argument(
                "a forced new cluster keeps its networks: leave out address_pools, subnet_size \
                 and data_path_port",
            ));
        }
        let view = self.view().await?;
        let listened = view.member.map(|member| member.config.listened(&self.daemon.options));
        check_listened(&request.listen_addr, listened.unwrap_or(self.daemon.options.listen_addr))?;
        let listen = request.listen_addr;
        let data_path = request.data_path_addr;
        let addresses = Addresses { advertise: request.advertise_addr, data_path, listen };
        self.command(Command::ForceNewCluster(addresses)).await?;
        self.cluster().await
    }

    /// Makes the node the manager of the cluster in a backup.
    async fn restored(
        &self,
        mut parts: Streaming<v1::RestoreRequest>,
    ) -> Result<v1::InitResponse, Status> {
        let settings = backup::settings(&mut parts).await?;
        let availability = availability(settings.availability())?;
        self.refuse_member().await?;
        let mut state = backup::receive(parts).await?;
        let prepared = crate::drill::prepare(&mut state, settings.is_drill, Timestamp::now());
        prepared.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let new = backup::restored_cluster(state, &settings, availability, Timestamp::now());
        let new = Box::new(new.map_err(|error| refused(&error))?);
        let listen = settings.listen_addr;
        let data_path = settings.data_path_addr;
        let addresses = Addresses { advertise: settings.advertise_addr, data_path, listen };
        self.command(Command::Init(new, addresses)).await?;
        self.cluster().await
    }

    /// Describes the cluster that this node has just created.
    async fn cluster(&self) -> Result<v1::InitResponse, Status> {
        let member = self.member().await?;
        let snapshot = member.parts.manager.as_ref().map(|manager| manager.raft().snapshot());
        let cluster = snapshot.as_ref().and_then(|snapshot| snapshot.cluster());
        let cluster = cluster.ok_or_else(|| Status::aborted("the node is no longer a manager"))?;
        let token = |value: &swarm_types::Sensitive| Some(value.into());
        Ok(v1::InitResponse {
            node_id: field::put_id(member.config.node),
            cluster_id: field::put_id(member.config.cluster),
            worker_token: token(&cluster.root_ca.worker_token),
            manager_token: token(&cluster.root_ca.manager_token),
            advertise_addr: member.address(),
            unlock_key: token(&cluster.unlock_key),
            warnings: Vec::new(),
        })
    }
}

/// Fills in state, cluster and role of the node.
fn describe(info: &mut v1::InfoResponse, view: &View) {
    if let Some(member) = &view.member {
        info.node_id = Some(field::put_id(member.config.node));
        info.advertise_addr = member.address();
        info.is_drill = member.config.is_drill;
        let data_path = member.config.data_path.as_ref();
        let data_path = data_path.map(|it| it.present(&advertise::interfaces()).to_string());
        info.data_path_addr = data_path.unwrap_or_default();
        info.manager_addrs = member.managers();
        info.error = member.error();
    }
    if let Some(manager) = view.manager() {
        describe_cluster(info, manager);
    }
    if let Some(failure) = &view.failure {
        info.error = failure.to_string();
    }
    info.set_state(match view.state {
        NodeState::Inactive => v1::LocalState::Inactive,
        NodeState::Failed => v1::LocalState::Error,
        _ if !info.error.is_empty() => v1::LocalState::Error,
        NodeState::Worker | NodeState::Manager => v1::LocalState::Active,
        NodeState::Locked => v1::LocalState::Locked,
    });
    if info.state() == v1::LocalState::Locked {
        info.error = LOCKED.to_owned();
    }
}

/// Fills in the fields that only managers know.
fn describe_cluster(info: &mut v1::InfoResponse, manager: &ManagerHandle) {
    let snapshot = manager.raft().snapshot();
    // Voters, because a node that has left keeps the role of a manager until it is demoted.
    info.managers = u32::try_from(manager.raft().info().voters.len()).unwrap_or(u32::MAX);
    info.nodes = u32::try_from(snapshot.nodes().count()).unwrap_or(u32::MAX);
    info.cluster = snapshot.cluster().map(|cluster| cluster.as_ref().into());
    info.is_manager = true;
    info.applied_index = snapshot.applied();
    info.leader = manager.leader().map(field::put_id);
    info.public_addr = manager.public_addr().map(|it| it.to_string()).unwrap_or_default();
    info.manager_addrs_for_users = manager.managers_for_users();
}

/// Refuses to move the port of a manager that runs.
fn check_listened(requested: &str, listened: SocketAddr) -> Result<(), Status> {
    let same =
        advertise::listened(requested, &advertise::interfaces()).is_ok_and(|it| it == listened);
    if requested.is_empty() || same {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "a forced new cluster keeps its port: this node listens on {listened}, not on {requested}; \
         leave out --listen-addr"
    )))
}

fn joining(request: v1::JoinRequest) -> Result<Joining, Status> {
    let availability = availability(request.availability())?;
    let text = request.token.as_ref().map(|token| token.value.as_slice()).unwrap_or_default();
    let token =
        (!text.is_empty()).then(|| JoinToken::parse(std::str::from_utf8(text).unwrap_or_default()));
    Ok(Joining {
        token: token.transpose().map_err(|error| bad(&error))?,
        remotes: request.remote_addrs,
        addresses: Addresses {
            advertise: request.advertise_addr,
            data_path: request.data_path_addr,
            listen: request.listen_addr,
        },
        availability,
    })
}

/// The settings a cluster begins with.
fn settings(spec: Option<v1::ClusterSpec>) -> Result<ClusterSpec, Status> {
    let Some(spec) = spec else { return Ok(ClusterSpec::default()) };
    let spec: ClusterSpec = field::part(Some(spec), "spec").map_err(|error| bad(&error))?;
    let spec = validate(spec, &mut IdSource::system()).map_err(|error| bad(&error))?;
    let unserved = |field: &str| Err(Status::unimplemented(format!("not supported yet: {field}")));
    match () {
        () if !spec.ca.external_cas.is_empty() => unserved("CAConfig.ExternalCAs"),
        () if !spec.ca.signing_cert.is_empty() => unserved("CAConfig.SigningCACert"),
        () if spec.default_log_driver.is_some() => unserved("TaskDefaults.LogDriver"),
        () => Ok((*spec).clone()),
    }
}

fn bad(error: &impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

fn availability(value: v1::Availability) -> Result<Availability, Status> {
    match value {
        v1::Availability::Active => Ok(Availability::Active),
        v1::Availability::Pause => Ok(Availability::Pause),
        v1::Availability::Drain => Ok(Availability::Drain),
        v1::Availability::Unspecified => Err(Status::invalid_argument("availability is missing")),
    }
}

/// The caller that the gate has admitted.
fn caller<T>(request: &Request<T>) -> Result<&Caller, Status> {
    let caller = request.extensions().get::<Arc<Caller>>().map(Arc::as_ref);
    caller.ok_or_else(|| Status::unauthenticated("the call has no caller"))
}

fn refused(error: &NodeError) -> Status {
    let status = status_of(error);
    let code = match error {
        NodeError::Member => RefusalCode::Member,
        NodeError::NoMember => RefusalCode::NoMember,
        NodeError::Locked => RefusalCode::Locked,
        NodeError::ManagerStays => RefusalCode::ManagerStays,
        NodeError::LastManagerStays => RefusalCode::LastManagerStays,
        _ => return status,
    };
    code.on(status)
}

fn status_of(error: &NodeError) -> Status {
    let text = with_causes(error);
    match error {
        NodeError::Member
        | NodeError::NoMember
        | NodeError::Removed
        | NodeError::NoManager
        | NodeError::HasQuorum
        | NodeError::Locked
        | NodeError::ManagerStays
        | NodeError::LastManagerStays
        | NodeError::VolumesStay(_)
        | NodeError::NotLocked => Status::failed_precondition(text),
        NodeError::WrongKey => Status::unauthenticated(text),
        NodeError::NoAddress { .. }
        | NodeError::Elsewhere { .. }
        | NodeError::DataPath { .. }
        | NodeError::Backup(_)
        | NodeError::NoToken
        | NodeError::Expired
        | NodeError::KeepsAvailability
        | NodeError::Remote { .. } => Status::invalid_argument(text),
        NodeError::NotAdmitted { code, .. } => Status::new(*code, text),
        NodeError::Listen { .. }
        | NodeError::NotReady { .. }
        | NodeError::Read(_)
        | NodeError::Unreached { .. }
        | NodeError::Stopping => Status::unavailable(text),
        _ => Status::internal(text),
    }
}
