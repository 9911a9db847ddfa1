//! The manager of a node: the replicated store, and the servers and loops that use it.
//!
//! [`raft_join`] keeps the store a member of the raft group. [`autolock`] and [`own_key`] keep its keys
//! under the unlock key of the cluster.

pub(crate) mod address_change;
pub(crate) mod autolock;
mod election_timeout;
mod image_reader;
pub(crate) mod own_key;
pub(crate) mod peers;
pub(crate) mod raft_join;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use swarm_crypto::Sealer;
use swarm_crypto::tls::Connection;
use swarm_manager::{Authority, Manager, manager_channel};
use swarm_raft::{Dial, OpenError, Raft, StopReason};
use swarm_types::text::with_causes;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::NodeError;
use crate::daemon::Daemon;
use crate::event::Event;
use crate::identity::NodeIdentity;
use crate::new_cluster::Content;
use crate::node_config::{NodeConfig, Part};
use crate::renewal::{Signer, renew_expired};
use image_reader::RuntimeImages;
use raft_join::RaftJoin;

/// Origin of a manager's store.
pub(crate) enum StoreSource {
    /// The disk. If it has no store, the cluster provides one.
    Disk,
    /// A new cluster.
    New(Content),
    /// The disk. This manager becomes the only member.
    Forced,
    /// The managers of the cluster that the node joins, in that epoch.
    Joining { epoch: u64 },
}

/// A running manager with its store.
#[derive(Debug)]
pub(crate) struct ManagerParts {
    pub(crate) raft: Raft,
    pub(crate) server: Manager,
    /// Set if the cluster may count the vote of a new manager, but has not confirmed it.
    pub(crate) undecided: Option<NodeError>,
}

impl ManagerParts {
    /// Opens the store and starts the manager. Returns `None` without a store on the disk or from
    /// the cluster. After an error neither store nor manager runs.
    pub(crate) async fn start(
        daemon: &Daemon,
        config: &NodeConfig,
        identity: &NodeIdentity,
        keys: &Sealer,
        source: StoreSource,
        peers: mpsc::Sender<Connection>,
    ) -> Result<Option<Self>, NodeError> {
        let Part::Manager { advertise, managers } = &config.part else { return Ok(None) };
        let listener = listen(config.listened(&daemon.options)).await?;
        own_key::load(&daemon.dir, identity, keys)?;
        let timeout = election_timeout::choose(&daemon.options.state_dir, managers).await;
        let credentials = identity.manager.clone();
        let options =
            swarm_raft::Options::new(daemon.dir.raft(), config.node, advertise.to_string());
        let options = swarm_raft::Options {
            dial: Dial::new(move |to, state| manager_channel(to, &credentials, state)),
            ..options.with_election_timeout(timeout)
        };
        let is_joining = matches!(source, StoreSource::Joining { .. });
        let Some(raft) = open_store(daemon, managers, identity, options, keys, source).await?
        else {
            return Ok(None);
        };
        let signer = Signer::Own(Authority::new(config.node, raft.clone()));
        if let Err(error) = renew_expired(&identity.files, &identity.credentials, &signer).await {
            tracing::warn!(error, "this manager's certificate was not renewed");
        }
        let server = Manager::start(swarm_manager::Options {
            node: config.node,
            raft: raft.clone(),
            credentials: identity.manager.clone(),
            listener,
            peers,
            users: daemon.users.clone(),
            images: Some(Arc::new(RuntimeImages(daemon.runtime.clone()))),
            audit: daemon.audit.clone(),
        });
        let server = match server {
            Ok(server) => server,
            Err(error) => {
                raft.shutdown().await;
                return Err(NodeError::io("serve", Path::new("the managers' port"))(error));
            }
        };
        let manager = Self { raft, server, undecided: None };
        if is_joining {
            let join = RaftJoin::new(daemon, config, &manager.raft, identity);
            return manager.admitted(daemon, join).await.map(Some);
        }
        Ok(Some(manager))
    }

    /// Waits until the raft group admits this new manager. After a refusal, the manager stops and
    /// `node.toml` is removed. If the answer is lost, the manager keeps running: the group may list it
    /// as a voter, and a missing voter can cost the quorum.
    async fn admitted(mut self, daemon: &Daemon, join: RaftJoin) -> Result<Self, NodeError> {
        let admitted = daemon.unless_stopping(join.within(raft_join::ADMISSION_TIMEOUT)).await;
        let Err(error) = admitted.and_then(|admitted| admitted) else { return Ok(self) };
        self.undecided = raft_join::undecided(&error, &self.raft);
        if self.undecided.is_some() {
            return Ok(self);
        }
        let raft = self.raft.clone();
        self.stop().await;
        // Keep `node.toml` if the raft group may have admitted this manager. The next start completes
        // the join.
        if !matches!(error, NodeError::Stopping) && raft_join::undecided(&error, &raft).is_none() {
            NodeConfig::end(daemon.dir.path())?;
        }
        Err(error)
    }

    /// Stops the manager and its store. Transfers the leadership before, so that writes need not wait
    /// for an election.
    pub(crate) async fn stop(self) {
        // Transfer leadership before the server stops: the election needs this manager's port.
        if let Err(error) = self.raft.hand_over(Instant::now() + self.raft.hand_over_time()).await {
            tracing::warn!(%error, "no other manager leads yet");
        }
        self.server.stop().await;
        self.raft.shutdown().await;
    }

    /// Address at which the agent of this node reaches the manager.
    pub(crate) fn local_address(&self) -> SocketAddr {
        let mut address = self.server.address();
        match address {
            SocketAddr::V4(it) if it.ip().is_unspecified() => {
                address.set_ip(Ipv4Addr::LOCALHOST.into());
            }
            SocketAddr::V6(it) if it.ip().is_unspecified() => {
                address.set_ip(Ipv6Addr::LOCALHOST.into());
            }
            _ => {}
        }
        address
    }
}

/// Waits until the store fails. The manager stops with it.
pub(crate) async fn failure(raft: Raft) -> Event {
    let stopped = raft.stopped().wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
    match stopped.unwrap_or(StopReason::ShutDown) {
        reason @ (StopReason::State(_) | StopReason::Copy(_)) => Event::Failed(reason.into()),
        reason => {
            // Until the restart, this member must not keep the others from electing a leader.
            raft.shutdown().await;
            Event::Crashed(reason.into())
        }
    }
}

/// Opens the managers' port.
pub(crate) async fn listen(address: SocketAddr) -> Result<TcpListener, NodeError> {
    TcpListener::bind(address).await.map_err(|source| NodeError::Listen { address, source })
}

/// Opens the store. Returns `None` if there is none and no other manager provides one.
async fn open_store(
    daemon: &Daemon,
    managers: &[String],
    identity: &NodeIdentity,
    options: swarm_raft::Options,
    keys: &Sealer,
    source: StoreSource,
) -> Result<Option<Raft>, NodeError> {
    let keys = keys.clone();
    let raft = match source {
        StoreSource::Disk => match Raft::open(options.clone(), keys.clone()).await {
            Err(OpenError::Absent { .. } | OpenError::Unfinished { .. })
                if !managers.is_empty() =>
            {
                let epoch = peers::epoch(&daemon.dir, managers, &identity.credentials);
                // The votes of a lost store are lost too, so the node becomes another member.
                let joined = match daemon.unless_stopping(epoch).await? {
                    Ok(epoch) => {
                        Raft::join(options, keys, epoch).await.map_err(|error| with_causes(&error))
                    }
                    Err(why) => Err(why),
                };
                return Ok(match joined {
                    Ok(raft) => {
                        tracing::warn!("there is no store: joining the other managers again");
                        Some(raft)
                    }
                    Err(why) => {
                        tracing::warn!(why, "this manager has no store: it is a worker for now");
                        None
                    }
                });
            }
            opened => opened?,
        },
        StoreSource::New(content) => {
            let raft = match content {
                Content::New(first) => Raft::bootstrap(options, keys, first).await?,
                Content::Backup { state, epoch } => {
                    Raft::restore(options, keys, state, epoch).await?
                }
            };
            // From here on the node is a member. An interruption before this leaves no cluster.
            if let Err(error) = NodeConfig::confirm(daemon.dir.path()) {
                raft.shutdown().await;
                return Err(error);
            }
            raft
        }
        StoreSource::Forced => Raft::force_new(options, keys).await?,
        StoreSource::Joining { epoch } => Raft::join(options, keys, epoch).await?,
    };
    Ok(Some(raft))
}
