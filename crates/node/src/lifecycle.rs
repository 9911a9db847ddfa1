//! The owner of the node's state.
//!
//! One task owns the state, the parts that belong to it, and the files that decide it. It carries out
//! commands of users and events of the parts, one after the other. A change writes the files, stops
//! the parts, and starts those that the files describe ([`Lifecycle::start_parts`]).
//! So a start after a crash and a promotion run the same code. Restarting only the parts that differ
//! would be faster, but would need a path from each state to every other.
//!
//! A crashed agent or store takes that path too. The opened keys stay in this process, so the manager is not
//! locked afterwards.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_crypto::key_file::KeyFileError;
use swarm_crypto::{KeyFile, UnlockKey};
use swarm_node_services::{LocalNode, Membership, UsageSeries};
use swarm_supervisor::{self as supervisor, has_descriptors, has_threads};
use swarm_types::StopNotice;
use swarm_types::spec::node::NodeRole;
use swarm_types::text::with_causes;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

use crate::command::{Command, Handle, Message};
use crate::daemon::Daemon;
use crate::data_path::DataPath;
use crate::event::Event;
use crate::force_new_cluster::refuse_with_majority;
use crate::host::node_check;
use crate::identity::NodeIdentity;
use crate::join::{Addresses, Admitted, Joining};
use crate::leave::{self, StillCounted};
use crate::manager::{ManagerParts, StoreSource, listen, peers};
use crate::new_cluster::{Content, NewCluster};
use crate::node_config::{NodeConfig, Part};
use crate::parts::{Parts, Stop, start_agent};
use crate::peer_port::{self, PeerPort};
use crate::renewal::RootRotation;
use crate::state::{NodeState, Store};
use crate::view::View;
use crate::{NodeError, advertise, drill, rejoin};

/// Longest pause before crashed parts restart. A manager votes during most of it if only its agent has crashed.
const LONGEST_CRASH_PAUSE: Duration = Duration::from_secs(30);
/// Pause after a failed start, and while the host refuses threads or descriptors.
const START_RETRY: Duration = Duration::from_secs(1);
/// Failed starts in a row after which the daemon exits. Those that lack threads or descriptors don't count.
const MAX_FAILED_STARTS: u32 = 3;

/// The state, and everything that changes with it.
pub(crate) struct Lifecycle {
    daemon: Arc<Daemon>,
    containers: LocalNode,
    state: NodeState,
    failure: Option<Arc<NodeError>>,
    parts: Option<Parts>,
    /// Events of these parts. Each start creates a new channel, so that no event of former parts
    /// arrives.
    events: mpsc::Receiver<Event>,
    /// The opened keys of the manager's store, while no manager uses them.
    keys: Option<KeyFile>,
    /// Failed attempts to change the role.
    role_attempts: u32,
    /// The backoff for crashes of the parts.
    crashes: supervisor::Part,
    /// When the parts restart, if one of them has crashed.
    restart_at: Option<Instant>,
    view: watch::Sender<Option<View>>,
    membership: watch::Sender<Membership>,
}

impl Lifecycle {
    /// Starts the parts that the files describe, and the task that owns them.
    pub(crate) async fn resume(
        daemon: Arc<Daemon>,
    ) -> Result<(Handle, LocalNode, JoinHandle<()>), NodeError> {
        let (membership, present) = watch::channel(Membership::Changing);
        let view = watch::Sender::new(None);
        let containers = LocalNode {
            runtime: daemon.runtime.clone(),
            containers: daemon.containers.clone(),
            builders: daemon.builders(present.clone()),
            membership: present,
            host_check: node_check::of(&daemon, view.subscribe()),
            tracker: daemon.tracker.clone(),
            stopping: daemon.stopping.clone(),
            usage: UsageSeries::default(),
            audit: daemon.audit.clone(),
        };
        let mut this = Self {
            daemon: daemon.clone(),
            containers: containers.clone(),
            state: NodeState::Inactive,
            failure: None,
            parts: None,
            events: mpsc::channel(1).1,
            keys: None,
            role_attempts: 0,
            crashes: supervisor::Part::new("cluster membership")
                .with_longest_pause(LONGEST_CRASH_PAUSE),
            restart_at: None,
            view,
            membership,
        };
        if let Some(config) = NodeConfig::load(daemon.dir.path())? {
            // If `node.toml` were lost later, a stale `founding.toml` would mark the store as
            // disposable.
            NodeConfig::forget(daemon.dir.path())?;
            this.start_parts(config, StoreSource::Disk).await?;
        }
        this.publish();
        let (handle, messages) = Handle::new(this.view.subscribe());
        Ok((handle, containers, tokio::spawn(this.supervise(messages))))
    }

    async fn supervise(mut self, mut messages: mpsc::Receiver<Message>) {
        let mut part = supervisor::Part::main_loop("node lifecycle");
        while part.run(self.run(&mut messages)).await.is_none() {
            if self.daemon.stopping.is_cancelled() {
                return self.stop_parts(Stop::Daemon(StopNotice::Daemon)).await;
            }
            // The panic may have interrupted a change. The files say how to continue, as after a crash.
            if !matches!(self.config(), Err(NodeError::NoMember)) {
                self.restart_at = Some(Instant::now());
            }
            self.publish();
        }
    }

    async fn run(&mut self, messages: &mut mpsc::Receiver<Message>) {
        loop {
            tokio::select! {
                message = messages.recv() => match message {
                    Some(Message::Change(command, reply)) => {
                        let outcome = self.change(command).await;
                        // The caller may look at the new state at once.
                        self.publish();
                        let _ = reply.send(outcome);
                    }
                    Some(Message::Stop(notice)) => return self.stop_parts(Stop::Daemon(notice)).await,
                    None => return,
                },
                Some(event) = self.events.recv() => {
                    self.follow(event).await;
                    self.publish();
                }
                () = until(self.restart_at) => {
                    self.recover().await;
                    self.publish();
                }
            }
        }
    }

    async fn change(&mut self, command: Command) -> Result<String, NodeError> {
        if self.restart_at.is_some() {
            // A leave needs an agent to stop the tasks.
            self.recover().await;
        }
        if self.daemon.stopping.is_cancelled() || self.state == NodeState::Failed {
            return Err(NodeError::Stopping);
        }
        match command {
            Command::Init(cluster, addresses) => self.init(*cluster, &addresses).await?,
            Command::ForceNewCluster(addresses) => self.force_new_cluster(&addresses).await?,
            Command::Join(joining) => self.join(&joining).await?,
            Command::Leave { force } => return self.leave(force).await,
            Command::Unlock(key) => self.unlock(&key).await?,
        }
        Ok(String::new())
    }

    async fn follow(&mut self, event: Event) {
        if self.daemon.stopping.is_cancelled() || self.state == NodeState::Failed {
            return;
        }
        match event {
            Event::Role { role, manager, attempts } => {
                self.role_attempts = attempts;
                if let Err(error) = self.change_role(role, manager).await {
                    tracing::warn!(%error, role = role.as_str(), "the node's role does not change yet");
                }
            }
            Event::StoreRemoved { manager } => self.replace_store(manager).await,
            Event::AddressChanged { managers } => self.restart(managers).await,
            Event::Crashed(_) if self.parts.is_none() => {}
            Event::Crashed(error) => {
                self.restart_at = Some(Instant::now() + self.crashes.fail(with_causes(&error)));
            }
            Event::Failed(error) => self.fail(error),
        }
    }

    /// Restarts the parts after a crash. Those that still work keep running until new ones can start.
    async fn recover(&mut self) {
        self.restart_at = None;
        if self.daemon.stopping.is_cancelled() || self.state == NodeState::Failed {
            return;
        }
        if has_resources() {
            self.restart(Vec::new()).await;
        } else {
            self.restart_at = Some(Instant::now() + START_RETRY);
        }
    }

    /// Creates a cluster, or continues an `init` that wrote `node.toml` but did not start the parts.
    async fn init(&mut self, new: NewCluster, addresses: &Addresses) -> Result<(), NodeError> {
        if self.parts.is_some() {
            return Err(NodeError::Member);
        }
        self.changing();
        let daemon = self.daemon.clone();
        let dir = &daemon.dir;
        let is_drill = matches!(&new.content, Content::Backup { state, .. } if state.is_drill());
        if let Some(config) = NodeConfig::load(dir.path())? {
            let is_backup = matches!(new.content, Content::Backup { .. });
            // Each attempt of a drill draws another id.
            let is_other_cluster = is_backup && !is_drill && config.cluster != new.cluster;
            if is_other_cluster || config.is_drill != is_drill {
                return Err(NodeError::Member);
            }
            self.start_parts(config, StoreSource::Disk).await?;
            return self.ready().await;
        }
        let interfaces = advertise::interfaces();
        let listen = addresses.listen(&daemon.options)?;
        let listened = listen.unwrap_or(daemon.options.listen_addr);
        let advertise = advertise::choose(&addresses.advertise, listened, &interfaces)?;
        let data_path = DataPath::choose(&addresses.data_path, &interfaces)?;
        let NewCluster { node, cluster, certificate, root_pem, unlock_key, mut content } = new;
        let source = data_path.as_ref().map_or(advertise.ip(), |it| it.present(&interfaces).into());
        content
            .set_underlay_mtu(swarm_net::underlay_mtu(source).ok().flatten().unwrap_or_default());
        let part = Part::Manager { advertise, managers: Vec::new() };
        let config = NodeConfig { node, cluster, part, data_path, listen, is_drill };
        dir.clear()?;
        config.announce(dir.path())?;
        NodeIdentity::save(&dir.certificates(), &certificate, &root_pem)?;
        self.keys = Some(dir.new_keys(&unlock_key)?);
        self.start_parts(config, StoreSource::New(content)).await?;
        self.ready().await?;
        tracing::info!(%node, %cluster, "cluster founded");
        Ok(())
    }

    async fn join(&mut self, joining: &Joining) -> Result<(), NodeError> {
        if let Some(member) = self.parts.as_ref().map(|parts| parts.view.clone()) {
            let config = rejoin::prepare(&self.daemon, member, joining);
            self.daemon.unless_stopping(config).await??.save(self.daemon.dir.path())?;
            self.restart(Vec::new()).await;
            return self.ready().await;
        }
        joining.token()?;
        self.changing();
        let daemon = self.daemon.clone();
        let dir = &daemon.dir;
        // An earlier join wrote `node.toml` but did not start the parts.
        if let Some(config) = NodeConfig::load(dir.path())? {
            self.start_parts(config, StoreSource::Disk).await?;
            return Err(NodeError::Member);
        }
        let listen = joining.addresses.listen(&daemon.options)?;
        let listened = listen.unwrap_or(daemon.options.listen_addr);
        joining.check(listened)?;
        let interfaces = advertise::interfaces();
        let advertise = match joining.addresses.advertise.as_str() {
            "" => None,
            requested => Some(advertise::choose(requested, listened, &interfaces)?),
        };
        let data_path = DataPath::choose(&joining.addresses.data_path, &interfaces)?;
        dir.clear()?;
        self.keys = None;
        // Run the local checks first: once the request succeeds, the cluster lists this node.
        daemon.net.set_manager_port(listened.port()).await?;
        let _ = daemon.net.get().await?;
        let as_manager = manager_address(listened, advertise, &joining.remotes).await;
        let admitted = daemon.unless_stopping(joining.request(dir.path())).await??;
        let Admitted { node, cluster, role, certificate, root_pem, managers, epoch, is_drill } =
            admitted;
        let part = match role {
            NodeRole::Manager => Part::Manager { advertise: as_manager?, managers },
            NodeRole::Worker => Part::Worker { advertise, managers },
        };
        let config = NodeConfig { node, cluster, part, data_path, listen, is_drill };
        config.announce(dir.path())?;
        NodeIdentity::save(&dir.certificates(), &certificate, &root_pem)?;
        // The cluster may count the vote of a new manager from the first request on. After a crash, the
        // node therefore has to continue as a member.
        NodeConfig::confirm(dir.path())?;
        self.start_parts(config, StoreSource::Joining { epoch }).await?;
        NodeConfig::forget_joining(dir.path())?;
        let manager = self.parts.as_mut().and_then(|parts| parts.manager.as_mut());
        if let Some(undecided) = manager.and_then(|manager| manager.undecided.take()) {
            return Err(undecided);
        }
        self.ready().await?;
        tracing::info!(%node, %cluster, role = role.as_str(), "joined a cluster");
        Ok(())
    }

    /// Leaves the cluster. Only volumes and images stay. Returns a warning if the raft group may still
    /// list this manager as a voter, or if a volume of a drill keeps its name.
    async fn leave(&mut self, force: bool) -> Result<String, NodeError> {
        let daemon = self.daemon.clone();
        // A manager without a store runs as a worker. Only `node.toml` has its role.
        let mut config = self.config()?;
        let is_manager = config.part.role() == NodeRole::Manager
            && !self.parts.as_ref().is_some_and(leave::is_released);
        if is_manager && !force {
            return Err(leave::refusal(self.parts.as_ref()));
        }
        if !force {
            let checked = leave::check_volumes(&daemon.runtime, self.parts.as_ref());
            daemon.unless_stopping(checked).await??;
        }
        let deregistered = match &self.parts {
            Some(parts) => daemon.unless_stopping(leave::withdraw(parts)).await?,
            None => None,
        };
        daemon.unless_stopping(self.stop_parts(Stop::Leave)).await?;
        daemon.networks.leave_cluster().await?;
        let why = match deregistered {
            Some(deregistered) => deregistered.err().map(|error| error.to_string()),
            None if is_manager => {
                let known = peers::update(&daemon, &mut config).await;
                let is_alone = known.is_ok() && config.part.managers().is_empty();
                let why = "its store is locked or empty, so it could not notify them";
                (!is_alone).then(|| why.to_owned())
            }
            None => None,
        };
        let warning = why.map(|why| StillCounted { node: config.node, why }.to_string());
        if let Some(warning) = &warning {
            tracing::warn!("{warning}");
        }
        let mut warnings = Vec::from_iter(warning);
        if config.is_drill {
            warnings.extend(drill::set_aside_copies(&daemon.runtime).await);
        }
        daemon.dir.forget()?;
        self.keys = None;
        daemon.net.set_isolated(false).await?;
        tracing::info!("left the cluster");
        Ok(warnings.join("; "))
    }

    async fn unlock(&mut self, with: &UnlockKey) -> Result<(), NodeError> {
        match self.state {
            NodeState::Locked => {}
            NodeState::Inactive => return Err(NodeError::NoMember),
            _ => return Err(NodeError::NotLocked),
        }
        let keys =
            KeyFile::unlock(&self.daemon.dir.key_file(), with).map_err(|error| match error {
                KeyFileError::WrongKey { .. } => NodeError::WrongKey,
                other => NodeError::certificates(other),
            })?;
        let config = self.config()?;
        self.stop_parts(Stop::Restart).await;
        self.keys = Some(keys);
        if let Err(error) = self.start_parts(config, StoreSource::Disk).await {
            // The tasks need an agent, so the node is locked again.
            self.keys = None;
            self.restart(Vec::new()).await;
            return Err(error);
        }
        tracing::info!("unlocked");
        Ok(())
    }

    async fn force_new_cluster(&mut self, addresses: &Addresses) -> Result<(), NodeError> {
        let parts = self.parts.as_ref().ok_or(NodeError::NoMember)?;
        if self.state == NodeState::Locked {
            return Err(NodeError::Locked);
        }
        let manager = parts.manager.as_ref().ok_or(NodeError::NoManager)?;
        refuse_with_majority(&manager.raft).await?;
        let before = parts.view.config.clone();
        let interfaces = advertise::interfaces();
        let advertise = match (addresses.advertise.as_str(), before.part.advertise()) {
            ("", Some(present)) => present,
            (requested, _) => advertise::choose(requested, manager.server.address(), &interfaces)?,
        };
        let data_path = DataPath::choose(&addresses.data_path, &interfaces)?;
        let part = Part::Manager { advertise, managers: Vec::new() };
        let config = NodeConfig { part, data_path: data_path.or(before.data_path), ..before };
        config.save(self.daemon.dir.path())?;
        self.stop_parts(Stop::Restart).await;
        if let Err(error) = self.start_parts(config, StoreSource::Forced).await {
            // The tasks need an agent. If the store has changed already, this completes the change.
            self.restart(Vec::new()).await;
            return Err(error);
        }
        self.ready().await
    }

    /// Gives the node the role that the cluster wants. `manager` signed its certificate.
    async fn change_role(&mut self, role: NodeRole, manager: String) -> Result<(), NodeError> {
        let Some(view) = self.parts.as_ref().map(|parts| parts.view.clone()) else { return Ok(()) };
        if view.config.part.role() == role {
            return Ok(());
        }
        let advertise = view.config.part.advertise();
        let listened = view.config.listened(&self.daemon.options);
        let mut managers = view.managers();
        managers.retain(|known| *known != manager);
        managers.insert(0, manager);
        let part = match (role, advertise) {
            (NodeRole::Manager, advertise) => {
                // Check first what may fail.
                self.open_keys()?;
                let advertise = advertise.or_else(|| advertise::towards(&managers, listened));
                // The restart frees the port of the worker for the manager.
                if !self.parts.as_ref().is_some_and(|parts| parts.has_own_listener) {
                    drop(listen(listened).await?);
                }
                let advertise =
                    advertise.map_or_else(|| advertise::usual(&managers, listened), Ok)?;
                Part::Manager { advertise, managers }
            }
            (NodeRole::Worker, None) => Part::Worker { advertise, managers },
            (NodeRole::Worker, Some(own)) => {
                let interfaces = advertise::interfaces();
                let managers = advertise::without_own(&managers, own, listened, &interfaces);
                Part::Worker { advertise, managers }
            }
        };
        NodeConfig { part, ..view.config }.save(self.daemon.dir.path())?;
        tracing::info!(role = role.as_str(), "the node changes its role");
        self.restart(Vec::new()).await;
        Ok(())
    }

    /// Restarts the manager with an empty store, because the cluster has removed the present one.
    async fn replace_store(&mut self, manager: String) {
        tracing::info!(manager, "this manager was removed from Raft and will rejoin");
        let members = self.parts.as_ref().map(|parts| parts.view.managers()).unwrap_or_default();
        self.stop_parts(Stop::Restart).await;
        match self.daemon.dir.replace_store() {
            Ok(()) => self.restart([vec![manager], members].concat()).await,
            Err(error) => self.fail(error),
        }
    }

    /// Restarts the parts as the files describe them. `managers` are more recent addresses than those in
    /// `node.toml`. A lasting error fails the node, because tasks without an agent must not go unnoticed.
    async fn restart(&mut self, managers: Vec<String>) {
        self.stop_parts(Stop::Restart).await;
        let mut failed_starts = 0;
        while let Err(error) = self.start_from_files(&managers).await {
            self.crashes.fail(with_causes(&error));
            failed_starts += u32::from(has_resources());
            if failed_starts == MAX_FAILED_STARTS {
                return self.fail(error);
            }
            if let Err(stopping) = self.daemon.unless_stopping(sleep(START_RETRY)).await {
                return self.fail(stopping);
            }
        }
    }

    async fn start_from_files(&mut self, managers: &[String]) -> Result<(), NodeError> {
        let mut config = self.config()?;
        if let Part::Manager { managers: known, .. } = &mut config.part {
            known.splice(0..0, managers.iter().cloned());
        }
        self.start_parts(config, StoreSource::Disk).await
    }

    /// Starts the parts of the state that the files describe. It is the only function that starts
    /// parts.
    async fn start_parts(
        &mut self,
        mut config: NodeConfig,
        source: StoreSource,
    ) -> Result<(), NodeError> {
        let daemon = self.daemon.clone();
        let mut files = daemon.dir.files(config.part.role());
        files.locked_keys &= self.keys.is_none();
        let (mut state, store) = files.state();
        if state == NodeState::Failed {
            return Err(daemon.dir.refusal());
        }
        if store == Store::Remove {
            self.keys = None;
        }
        daemon.dir.prepare(store)?;
        daemon.peer_port_error.send_replace(None);
        if matches!(source, StoreSource::Disk) {
            peers::update(&daemon, &mut config).await?;
        }
        let identity = NodeIdentity::load(&daemon.dir.certificates())?;
        // Open the networks before `init` creates a store, so that an error leaves no cluster.
        daemon.net.set_manager_port(config.listened(&daemon.options).port()).await?;
        let _ = daemon.net.get().await?;
        let mut manager = None;
        let (accepted, peers) = mpsc::channel(peer_port::BACKLOG);
        if state == NodeState::Manager {
            let keys = self.open_keys()?.sealer();
            manager =
                ManagerParts::start(&daemon, &config, &identity, &keys, source, accepted).await?;
        }
        if state == NodeState::Manager && manager.is_none() {
            // The next session reports the role of a manager, which leads to another attempt.
            config.part = Part::Worker {
                advertise: config.part.advertise(),
                managers: config.part.managers().clone(),
            };
            state = NodeState::Worker;
        }
        let (rotation, tls) = RootRotation::new(&identity, state == NodeState::Locked);
        let own = manager.as_ref().map(ManagerParts::local_address);
        let peers = match manager {
            Some(_) => PeerPort::Manager(peers),
            None => PeerPort::open(&daemon, config.listened(&daemon.options)).await,
        };
        let port = peers.number(&daemon, &config);
        let agent =
            start_agent(&daemon, &self.containers, &config, own, port, &identity, tls).await;
        let agent = match agent {
            Ok(agent) => agent,
            Err(error) => {
                // The next attempt needs the port and the files.
                if let Some(manager) = manager {
                    manager.stop().await;
                }
                return Err(error);
            }
        };
        let keys = manager.as_ref().and_then(|_| self.keys.take());
        let (events, receiver) = mpsc::channel(1);
        let mut parts = Parts::new(config, agent, manager, events);
        parts.serve_peers(peers, self.containers.clone(), &identity);
        parts.watch(&daemon, &identity, rotation, keys, self.role_attempts);
        self.parts = Some(parts);
        self.events = receiver;
        self.state = state;
        if state == NodeState::Locked {
            tracing::warn!("this manager is locked: run `swarm unlock`; its tasks keep running");
        }
        Ok(())
    }

    async fn stop_parts(&mut self, why: Stop) {
        self.restart_at = None;
        let Some(parts) = self.parts.take() else { return };
        self.daemon.peer_port_error.send_replace(None);
        self.changing();
        self.state = NodeState::Inactive;
        if let Some(keys) = parts.stop(why).await {
            self.keys = Some(keys);
        }
    }

    async fn ready(&self) -> Result<(), NodeError> {
        let parts = self.parts.as_ref().ok_or(NodeError::NoMember)?;
        self.daemon.unless_stopping(parts.ready()).await?
    }

    fn config(&self) -> Result<NodeConfig, NodeError> {
        NodeConfig::load(self.daemon.dir.path())?.ok_or(NodeError::NoMember)
    }

    fn open_keys(&mut self) -> Result<&KeyFile, NodeError> {
        let keys = match self.keys.take() {
            Some(keys) => keys,
            None => self.daemon.dir.open_keys()?,
        };
        Ok(self.keys.insert(keys))
    }

    fn fail(&mut self, error: NodeError) {
        self.state = NodeState::Failed;
        self.failure.get_or_insert_with(|| Arc::new(error));
    }

    /// Announces to the services that the parts are about to change.
    fn changing(&self) {
        self.membership.send_replace(Membership::Changing);
        self.view.send_replace(None);
    }

    fn publish(&self) {
        let member = self.parts.as_ref().map(|parts| parts.view.clone());
        self.membership.send_replace(match &member {
            Some(member) => Membership::Member(member.parts.clone()),
            None if matches!(self.state, NodeState::Inactive) => Membership::None,
            None => Membership::Stopped,
        });
        let state = self.state;
        let failure = self.failure.clone();
        self.view.send_replace(Some(View { state, failure, member }));
    }
}

fn has_resources() -> bool {
    has_descriptors() && has_threads()
}

/// Waits until that time, or forever.
async fn until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// The advertise address for a manager on this node, once its port can be opened.
async fn manager_address(
    listened: SocketAddr,
    advertise: Option<SocketAddr>,
    managers: &[String],
) -> Result<SocketAddr, NodeError> {
    drop(listen(listened).await?);
    match advertise {
        Some(advertise) => Ok(advertise),
        None => advertise::usual(managers, listened),
    }
}
