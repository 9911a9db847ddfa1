//! The agent of a node: keeps a session with a manager, runs the assigned tasks on the node's
//! containerd, and reports their states.
//!
//! [`session`] talks to the managers, and [`worker`] holds the tasks. [`task::step`] decides the
//! next step of a task, and [`executor`] carries it out. [`reporter`] keeps unsent reports, and
//! [`store`] keeps the data that must survive a restart.
//!
//! Without a manager the agent keeps running its tasks. Containers also survive a stop of the
//! agent. The next agent adopts them from the store, before any manager answers.
#![warn(missing_docs)]

mod assignment;
mod attachments;
mod backoff;
mod containers;
mod description;
mod disk_pressure;
mod events;
mod executor;
mod image_cleanup;
mod image_needs;
mod lease;
mod managers;
mod network;
mod payloads;
mod peer;
mod peer_images;
mod record_files;
mod recovery_limit;
mod reporter;
mod session;
mod session_client;
mod shutdown_drain;
mod spare_images;
mod standalone;
mod store;
mod task;
mod tenure;
mod volumes;
mod worker;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_crypto::tls::{self, Credentials};
use swarm_net::Net;
use swarm_runtime::Runtime;
use swarm_supervisor::catch;
use swarm_types::object::node::TlsInfo;
use swarm_types::{Node, TaskId};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

pub use crate::attachments::{AttachError, Attachments};
use crate::backoff::Backoff;
pub use crate::containers::{
    ContainerError, ContainerExposure, ContainerOptions, ContainerService, Containers,
    HostAccessCheck,
};
pub use crate::description::{boot_id, failed_parts};
pub use crate::events::container_event;
use crate::executor::containerd::Containerd;
pub use crate::executor::{bridge_resolv_conf, host_servers};
use crate::image_cleanup::ImageCleanup;
pub use crate::image_needs::{ImageNeed, image_names};
use crate::lease::Lease;
use crate::managers::Managers;
pub use crate::network::{LocalNetworkError, NetworkOptions, Networks};
use crate::payloads::Payloads;
pub use crate::payloads::release_payloads;
pub use crate::peer::Peer;
pub use crate::peer_images::PeerImages;
use crate::reporter::Reporter;
pub use crate::session::reverse_tunnel::{Calls, keep_tunnel};
use crate::session::{End, Sessions};
pub use crate::shutdown_drain::stop_containers;
pub use crate::spare_images::SpareImages;
use crate::standalone::Standalone;
pub use crate::store::{Attempts, LocalHealth, LocalTask, ProbeRecord, StoreError};
use crate::store::{LocalTasks, Opened, Store};
pub use crate::task::health::HealthState;
use crate::volumes::Jobs;
pub use crate::volumes::{
    CopyFailure, Imported, NodeVolumes, export_volume, import_volume, sweep_archives,
};
use crate::worker::Worker;

/// The decision which assignments a node applies. It uses no clock and no I/O, for the simulator.
pub mod pure {
    pub use crate::assignment::{
        AppliedIndex, Assignment, Extent, NetworkChanges, Payload, PayloadChanges, Unreadable,
    };
    pub use crate::session::assignments::{AssignmentStream, RejectedAssignment};
}

/// The agent's session, worker and task runners on the caller's [`Executor`](simulation::Executor),
/// for tests that have no containerd.
pub mod simulation {
    pub use crate::executor::{Cause, ExecError, Executor, Exit, Found, Pid, Prepared};
    pub use crate::session::simulated::{ManagerLink, SimulatedAgent};
    pub use crate::session_client::SessionClient;
    pub use crate::task::health::{Check, Probed};
}

/// How long the store may take to write its last records.
const CLOSE_DEADLINE: Duration = Duration::from_secs(5);

/// Settings of an agent, besides managers and credentials.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where containers run.
    pub runtime: Runtime,
    /// The network of the host.
    pub net: Net,
    /// Connects tasks to it and to the networks of the cluster.
    pub networks: Networks,
    /// The containers of this node that belong to no task.
    pub containers: Option<Containers>,
    /// Directory of the data that must survive a restart. Created if it is missing.
    pub state_dir: PathBuf,
    /// Directory of secrets, configs and the state of networks. A reboot deletes them and stops all
    /// containers.
    pub run_dir: PathBuf,
    /// Version of the daemon, shown as the node's engine version.
    pub engine_version: String,
    /// The image of the node's builders, which the cleanup keeps.
    pub builder_image: String,
    /// Name of the node; empty means the machine's host name.
    pub hostname: String,
    /// Labels of the machine, `engine.labels` to constraints.
    pub labels: BTreeMap<String, String>,
    /// Address for other nodes; `None` means the address that the managers see.
    pub addr: Option<IpAddr>,
    /// Address for traffic between containers of different nodes; `None` means `addr`.
    pub data_path_addr: Option<Ipv4Addr>,
    /// Port for calls of other nodes; 0 if this node does not listen.
    pub peer_port: u16,
    /// The trusted root, and the issuer of the node's certificate. After a change, the agent opens
    /// a new session to report both to the managers.
    pub tls: watch::Receiver<TlsInfo>,
    /// Receives connections from managers. Only the service `Tasks` may be served on them.
    pub calls: Calls,
}

/// The managers an agent starts with, `HOST:PORT` each.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Known {
    /// The manager on this node, which is always preferred.
    pub own: Option<String>,
    /// Other managers. The managers that the agent stored in an earlier run are tried first.
    pub others: Vec<String>,
}

/// Whether the agent has a session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AgentState {
    /// The agent looks for a manager that serves it. Its tasks keep running.
    Searching {
        /// Why the last manager did not serve it, for the user; empty before the first try.
        why: String,
        /// Known managers, `HOST:PORT` each.
        managers: Vec<String>,
    },
    /// The agent has a session.
    Connected {
        /// The manager, `HOST:PORT`.
        manager: String,
        /// All managers that this manager knows, `HOST:PORT` each.
        managers: Vec<String>,
        /// The node as the managers store it; `None` if this version cannot read it.
        node: Option<Box<Node>>,
        /// The trusted root, and the issuer for the certificate of the node. Empty if the manager
        /// does not send them.
        tls: TlsInfo,
    },
    /// The managers removed the node permanently. Its tasks end.
    Removed {
        /// The message of the managers.
        why: String,
    },
    /// The agent stopped because it cannot write its store. Containers keep running.
    Failed {
        /// The error message for the user.
        why: String,
    },
    /// The agent was stopped.
    Stopped,
}

impl AgentState {
    /// The managers that the agent may connect to, `HOST:PORT` each. Empty once the agent has
    /// stopped.
    #[must_use]
    pub fn managers(&self) -> &[String] {
        match self {
            Self::Searching { managers, .. } | Self::Connected { managers, .. } => managers,
            Self::Removed { .. } | Self::Failed { .. } | Self::Stopped => &[],
        }
    }
}

/// A running agent. Dropping it also stops it, but does not wait for the end.
#[derive(Debug)]
pub struct Agent {
    state: watch::Receiver<AgentState>,
    tasks: LocalTasks,
    attachments: Attachments,
    volumes: NodeVolumes,
    peer_images: PeerImages,
    spare_images: SpareImages,
    end: watch::Sender<Option<End>>,
    host_stops: watch::Sender<bool>,
    sessions: JoinHandle<()>,
    /// Closed when the store has released its files.
    closed: oneshot::Receiver<()>,
}

/// The managers that the agent with this state directory stored last, `HOST:PORT` each. Call it
/// only while no agent uses the directory.
///
/// # Errors
///
/// [`StoreError`] if the store is damaged.
pub async fn stored_managers(state_dir: &Path) -> Result<Vec<String>, StoreError> {
    let Opened { store, stored, closed } = Store::open(state_dir).await?;
    drop(store);
    // The sender is only dropped, so this always returns an error.
    let _ = timeout(CLOSE_DEADLINE, closed).await;
    Ok(stored.managers)
}

impl Agent {
    /// Starts an agent. It continues with the tasks in its store, and connects to one of the
    /// managers.
    ///
    /// # Errors
    ///
    /// [`StoreError`] if the store is damaged. The agent has changed no container then.
    pub async fn start(
        options: Options,
        managers: Known,
        credentials: Credentials,
    ) -> Result<Self, StoreError> {
        let Options {
            runtime,
            net,
            networks,
            containers,
            state_dir,
            run_dir,
            engine_version,
            builder_image,
            hostname,
            labels,
            addr,
            data_path_addr: source,
            peer_port,
            tls,
            calls,
        } = options;
        let Opened { mut store, stored, closed } = Store::open(&state_dir).await?;
        store.tasks.publish_to(runtime.events().clone());
        let data_path_addr = source.map(IpAddr::V4).or(addr);
        let present = watch::Sender::default();
        let peer_images =
            PeerImages::new(runtime.clone(), credentials.clone(), present.subscribe());
        let spare_images = SpareImages::new(runtime.clone(), peer_images.clone());
        let (images, image_warning) = ImageCleanup::new(
            runtime.clone(),
            peer_images.clone(),
            spare_images.clone(),
            &builder_image,
        );
        let held_ports = networks.held_ports();
        let requests = networks.request_feed();
        if let Some(containers) = &containers {
            containers.answer_for(store.tasks.clone());
        }
        let containers = containers.map(|it| Arc::new(it) as Arc<dyn Standalone>);
        let identity = description::Identity {
            hostname,
            engine_version,
            labels,
            data_path_addr,
            peer_port,
            net: Some(net.clone()),
            held_ports: held_ports.clone(),
            runtime: Some(runtime.clone()),
            containers: containers.clone(),
            image_warning: Some(image_warning),
            credentials: Some(credentials.clone()),
        };
        let reporter = Reporter::default();
        let Known { own, others } = managers;
        let managers = Managers::new(own, [stored.managers.clone(), others].concat());
        let (state, receiver) = watch::channel(AgentState::Searching {
            why: String::new(),
            managers: managers.known(),
        });
        let node = description::facts(&description::describe(&identity, TlsInfo::default(), None));
        let records = networks.records();
        let attachments = Attachments::new(
            &run_dir,
            records.clone(),
            net,
            store.tasks.clone(),
            present.subscribe(),
        );
        let source = source.unwrap_or(Ipv4Addr::UNSPECIFIED);
        let progress = networks.enter_cluster(source, attachments.clone());
        // Containers can write to `files`, so it must not be on the small file system of `/run`.
        let files = state_dir.join("files");
        let payloads = Payloads::new(&run_dir);
        let jobs = Jobs::new(credentials.clone(), containers.clone(), peer_images.clone());
        let volumes =
            NodeVolumes::new(runtime.clone(), present.subscribe(), store.tasks.clone(), jobs);
        let lease = Lease::load(runtime.lease_watchdog(&run_dir));
        let executor = Arc::new(Containerd {
            stops: Default::default(),
            empty_at_start: Default::default(),
            runtime,
            networks: Some(networks),
            others: containers,
            records: Some(records),
            volumes: Some(volumes.clone()),
            peer_images: Some(peer_images.clone()),
            node,
            files,
            payloads,
        });
        let applied = stored.applied;
        let tasks = store.tasks.clone();
        let connected = receiver.clone();
        let (host_stops, host_stopping) = watch::channel(false);
        let sessions = Sessions {
            dial: Box::new(move |manager| {
                let manager = manager.to_owned();
                let credentials = credentials.clone();
                Box::pin(async move { Ok(tls::connected(&manager, &credentials).await?) })
            }),
            describe: {
                let tls = tls.clone();
                Box::new(move || {
                    let manager = connected.borrow().managers().first().cloned();
                    let tls = tls.borrow().clone();
                    description::describe(&identity, tls, manager.as_deref())
                })
            },
            tls,
            held_ports,
            boot_id: description::boot_id(),
            addr: addr.map(|addr| addr.to_string()).unwrap_or_default(),
            managers,
            worker: Worker::adopt(executor, reporter.clone(), store.clone(), stored, lease),
            volumes: Some(volumes.clone()),
            store,
            reporter,
            state,
            calls,
            applied,
            progress,
            requests,
            images: Some(images),
            backoff: Backoff::default(),
            host_stops: host_stopping,
            present,
        };
        let (end, ended) = watch::channel(None);
        let sessions = tokio::spawn(async move {
            // A panic closes the channel of the state, and the node then starts another agent.
            let _ = catch("agent", sessions.run(ended)).await;
        });
        Ok(Self {
            state: receiver,
            tasks,
            attachments,
            volumes,
            peer_images,
            spare_images,
            end,
            host_stops,
            sessions,
            closed,
        })
    }

    /// The present state and every later one. The channel closes early if the agent has panicked.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<AgentState> {
        self.state.clone()
    }

    /// The tasks of this node as the agent sees them, and every later change. Available without a
    /// session.
    #[must_use]
    pub fn tasks(&self) -> watch::Receiver<BTreeMap<TaskId, LocalTask>> {
        self.tasks.subscribe()
    }

    /// The containers of other programs on this node.
    #[must_use]
    pub fn attachments(&self) -> Attachments {
        self.attachments.clone()
    }

    /// The volumes of this node in the cluster.
    #[must_use]
    pub fn volumes(&self) -> NodeVolumes {
        self.volumes.clone()
    }

    /// This node's part in the exchange of images.
    #[must_use]
    pub fn peer_images(&self) -> PeerImages {
        self.peer_images.clone()
    }

    /// The spare copies of images on this node.
    #[must_use]
    pub fn spare_images(&self) -> SpareImages {
        self.spare_images.clone()
    }

    /// Ends the session and waits a few seconds until the agent has stopped. Containers keep
    /// running. Start the next agent at once: managers treat a silent node as failed.
    pub async fn stop(self) {
        self.ended(End::Stop).await;
    }

    /// Does as [`Agent::stop`], but first announces to the managers that the daemon stops.
    pub async fn stop_daemon(self) {
        self.ended(End::StopDaemon).await;
    }

    /// Announces to the managers that the host shuts down. Returns when all tasks have ended, when
    /// the tasks are to stay, or when no manager answers: half a minute at most.
    pub async fn drain_for_shutdown(&self) {
        self.host_stops.send_replace(true);
        shutdown_drain::drained(self.state(), self.tasks()).await;
    }

    /// Ends and removes all tasks of this node, then does as [`Agent::stop`]. Takes up to a minute:
    /// the grace period of a task is cut to 50 s.
    pub async fn leave(self) {
        self.ended(End::Leave).await;
    }

    async fn ended(mut self, how: End) {
        self.end.send_replace(Some(how));
        // An error only means that the runtime shuts down.
        let _ = (&mut self.sessions).await;
        // The next agent of this process opens the same files. The sender is only dropped, so the
        // result is always an error.
        let _ = timeout(CLOSE_DEADLINE, &mut self.closed).await;
    }
}
