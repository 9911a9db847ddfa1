//! The parts of a node that belong to its cluster: the agent, the manager, the server for other
//! nodes, and the background tasks that renew their files and report events.
//!
//! Only [`crate::lifecycle`] starts and stops them. [`crate::daemon`] has the parts that run in every
//! state.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use swarm_agent::{Agent, AgentState, Known};
use swarm_crypto::KeyFile;
use swarm_node_services::{LocalNode, Member};
use swarm_supervisor::{Outcome, Part, spawn_until};
use swarm_types::StopNotice;
use swarm_types::object::node::{NodeState, TlsInfo};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::daemon::Daemon;
use crate::data_path::DataPath;
use crate::event::Event;
use crate::identity::NodeIdentity;
use crate::manager::own_key::OwnKey;
use crate::manager::raft_join::RaftJoin;
use crate::manager::{self, ManagerParts, address_change, autolock};
use crate::node_config::NodeConfig;
use crate::peer_port::PeerPort;
use crate::renewal::{self, RootRotation, Signer};
use crate::view::MemberView;
use crate::{NodeError, advertise, role_change};

/// How long the cluster may take to show a new member as READY.
const READY_DEADLINE: Duration = Duration::from_secs(20);

/// The running parts of a node in a cluster.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) view: MemberView,
    pub(crate) manager: Option<ManagerParts>,
    /// True if the parts listen on the node's port without a manager.
    pub(crate) has_own_listener: bool,
    agent: Agent,
    background: Background,
    /// Returns the keys of the manager's store when the background tasks end.
    keys: Option<JoinHandle<KeyFile>>,
}

/// Why the parts stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    /// The state changes, and other parts start at once.
    Restart,
    /// The node leaves its cluster, and its tasks end.
    Leave,
    /// The daemon or the host stops.
    Daemon(StopNotice),
}

impl Parts {
    /// `agent` and `manager` run already.
    pub(crate) fn new(
        config: NodeConfig,
        agent: Agent,
        manager: Option<ManagerParts>,
        events: mpsc::Sender<Event>,
    ) -> Self {
        let member = Member {
            node: config.node,
            role: config.part.role(),
            tasks: agent.tasks(),
            attachments: agent.attachments(),
            volumes: agent.volumes(),
            images: agent.peer_images(),
            spare_images: agent.spare_images(),
            manager: manager.as_ref().map(|manager| manager.server.handle()),
        };
        let control = manager.as_ref().map(|manager| manager.server.local_control());
        let view = MemberView { config, agent: agent.state(), control, parts: Arc::new(member) };
        let background =
            Background { stop: CancellationToken::new(), tasks: TaskTracker::new(), events };
        Self { view, manager, has_own_listener: false, agent, background, keys: None }
    }

    /// Serves other nodes as a background task. The port is free again when those tasks have stopped.
    pub(crate) fn serve_peers(
        &mut self,
        mut port: PeerPort,
        local: LocalNode,
        identity: &NodeIdentity,
    ) {
        self.has_own_listener = matches!(port, PeerPort::Own(..));
        let credentials = identity.credentials.clone();
        let stop = self.background.stop.clone();
        self.background.tasks.spawn(stop.clone().run_until_cancelled_owned(async move {
            let mut part = Part::new("server for other nodes");
            loop {
                let served = port.serve(local.clone(), credentials.clone(), stop.clone());
                if part.run(served).await.is_some() {
                    return;
                }
            }
        }));
    }

    /// Starts the background tasks. `role_attempts` is the number of failed changes of the role.
    pub(crate) fn watch(
        &mut self,
        daemon: &Daemon,
        identity: &NodeIdentity,
        rotation: RootRotation,
        keys: Option<KeyFile>,
        role_attempts: u32,
    ) {
        let background = &self.background;
        let agent = self.agent.state();
        let files = identity.files.clone();
        let credentials = identity.credentials.clone();
        let signer = match &self.manager {
            Some(manager) => Signer::Own(manager.server.authority()),
            None => Signer::Session(agent.clone(), credentials.clone()),
        };
        background.spawn("role monitor", {
            let role = self.view.config.part.role();
            let files = files.clone();
            let credentials = credentials.clone();
            let agent = agent.clone();
            let events = background.events.clone();
            move || {
                role_change::watch(
                    role,
                    role_attempts,
                    files.clone(),
                    credentials.clone(),
                    agent.clone(),
                    events.clone(),
                )
            }
        });
        background.report("agent monitor", {
            let agent = agent.clone();
            move || failure(agent.clone())
        });
        let rotation = Arc::new(rotation);
        background.spawn("node certificate renewal", move || {
            renewal::keep_valid(
                files.clone(),
                credentials.clone(),
                signer.clone(),
                agent.clone(),
                rotation.clone(),
            )
        });
        self.watch_manager(daemon, identity, keys);
    }

    fn watch_manager(&mut self, daemon: &Daemon, identity: &NodeIdentity, keys: Option<KeyFile>) {
        let (Some(manager), config) = (&self.manager, &self.view.config) else { return };
        let background = &self.background;
        let raft = manager.raft.clone();
        background.report("Raft monitor", {
            let raft = raft.clone();
            move || manager::failure(raft.clone())
        });
        let join = RaftJoin::new(daemon, config, &raft, identity);
        background.report("Raft membership check", move || {
            join.clone().keep().map(|manager| Event::StoreRemoved { manager })
        });
        if let Some(advertise) = config.part.advertise() {
            let node = config.node;
            let listened = config.listened(&daemon.options);
            let raft = raft.clone();
            background.report("address monitor", move || {
                let changed = address_change::changed(node, advertise, listened, raft.clone());
                changed.map(|managers| Event::AddressChanged { managers })
            });
        }
        let Some(mut keys) = keys else { return };
        let mut own_key = OwnKey {
            file: daemon.dir.manager_keys(),
            authority: manager.server.authority(),
            credentials: identity.manager.clone(),
            committed: None,
        };
        let index = manager.server.key_file_index();
        let path = daemon.dir.key_file();
        let mut agent = self.agent.state();
        let stop = background.stop.clone();
        self.keys = Some(background.tasks.spawn(async move {
            let mut part = Part::new("autolock");
            loop {
                let follow =
                    autolock::follow(&raft, &mut keys, &path, &mut own_key, &index, &mut agent);
                let has_failed = stop.run_until_cancelled(part.run(follow)).await == Some(None);
                if !has_failed {
                    return keys;
                }
            }
        }));
    }

    /// Stops the background tasks. After that, none of them changes files or the raft group.
    pub(crate) async fn stop_background(&self) {
        self.background.stop.cancel();
        self.background.tasks.close();
        self.background.tasks.wait().await;
    }

    /// Stops background tasks, agent and manager, in this order. Returns the keys of the manager's
    /// store. Containers keep running, except for a leave and a host that stops.
    pub(crate) async fn stop(self, why: Stop) -> Option<KeyFile> {
        self.stop_background().await;
        match why {
            Stop::Restart => self.agent.stop().await,
            Stop::Leave => self.agent.leave().await,
            Stop::Daemon(notice) => {
                if notice == StopNotice::Host {
                    self.agent.drain_for_shutdown().await;
                }
                self.agent.stop_daemon().await;
            }
        }
        if let Some(manager) = self.manager {
            manager.stop().await;
        }
        match self.keys {
            Some(keys) => keys.await.ok(),
            None => None,
        }
    }

    /// Waits until the agent has a session and the cluster shows the node as READY.
    pub(crate) async fn ready(&self) -> Result<(), NodeError> {
        let mut state = self.agent.state();
        let ready = |state: &AgentState| {
            matches!(state, AgentState::Connected { node: Some(node), .. }
                if node.status.state == NodeState::Ready)
        };
        let is_ready = matches!(timeout(READY_DEADLINE, state.wait_for(ready)).await, Ok(Ok(_)));
        if is_ready {
            // The next command may be a deploy that needs one of this node's volumes. The call has a
            // deadline, and the agent retries a report that fails.
            let _ = self.view.parts.volumes.report().await;
            return Ok(());
        }
        let state = match &*self.agent.state().borrow() {
            AgentState::Searching { why, .. } => format!("no session with a manager: {why}"),
            AgentState::Removed { why } => why.clone(),
            AgentState::Connected { .. } => {
                "it is connected to a manager, but the cluster does not show that yet".into()
            }
            AgentState::Failed { why } => why.clone(),
            AgentState::Stopped => "its agent has stopped".into(),
        };
        Err(NodeError::NotReady { waited_s: READY_DEADLINE.as_secs(), state })
    }
}

/// Tasks that end with the parts.
#[derive(Debug)]
struct Background {
    stop: CancellationToken,
    tasks: TaskTracker,
    events: mpsc::Sender<Event>,
}

impl Background {
    fn spawn<W>(&self, part: &'static str, start: impl FnMut() -> W + Send + 'static)
    where
        W: Future<Output: Outcome> + Send + 'static,
    {
        spawn_until(&self.tasks, &self.stop, part, start);
    }

    /// Reports an event once it happens.
    fn report<W>(&self, part: &'static str, mut watch: impl FnMut() -> W + Send + 'static)
    where
        W: Future<Output = Event> + Send + 'static,
    {
        let events = self.events.clone();
        self.spawn(part, move || {
            let event = watch();
            let events = events.clone();
            async move {
                // Without a receiver the parts are about to stop.
                let _ = events.send(event.await).await;
            }
        });
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// Waits until the agent fails.
async fn failure(mut agent: watch::Receiver<AgentState>) -> Event {
    let failed = agent.wait_for(|state| matches!(state, AgentState::Failed { .. })).await;
    let why = failed.ok().and_then(|state| match &*state {
        AgentState::Failed { why } => Some(why.clone()),
        _ => None,
    });
    // This task stops before the agent does, so only a panic closes the channel.
    let why = why.unwrap_or_else(|| "the agent has panicked".to_owned());
    Event::Crashed(NodeError::Agent { why })
}

/// Starts the agent. `own` is the address of the manager on this node.
pub(crate) async fn start_agent(
    daemon: &Daemon,
    containers: &LocalNode,
    config: &NodeConfig,
    own: Option<SocketAddr>,
    peer_port: u16,
    identity: &NodeIdentity,
    tls: watch::Receiver<TlsInfo>,
) -> Result<Agent, NodeError> {
    daemon.net.set_isolated(config.is_drill).await?;
    let (calls, connections) = mpsc::channel(1);
    containers.serve_managers(connections);
    let options = swarm_agent::Options {
        runtime: daemon.runtime.clone(),
        net: daemon.net.get().await?,
        networks: daemon.networks.clone(),
        containers: Some(daemon.containers.clone()),
        state_dir: daemon.dir.worker(),
        run_dir: daemon.options.run_dir.clone(),
        engine_version: daemon.options.version.clone(),
        builder_image: daemon.options.builds.image(),
        hostname: String::new(),
        labels: daemon.options.labels.clone(),
        addr: config.part.advertise().as_ref().map(SocketAddr::ip),
        data_path_addr: config.data_path.as_ref().map(data_path_addr),
        peer_port,
        calls,
        tls,
    };
    let managers = Known {
        own: own.map(|address| address.to_string()),
        others: config.part.managers().clone(),
    };
    Ok(Agent::start(options, managers, identity.credentials.clone()).await?)
}

/// The node's address for the traffic of containers; warns when this host does not have it.
fn data_path_addr(chosen: &DataPath) -> Ipv4Addr {
    let interfaces = advertise::interfaces();
    let addr = chosen.present(&interfaces);
    if !interfaces.iter().any(|it| it.ip == addr) {
        tracing::warn!(
            %addr,
            "containers do not reach other nodes: this host lost the address of --data-path-addr; \
             restore it, or restart the daemon when its interface has another one"
        );
    }
    addr
}
